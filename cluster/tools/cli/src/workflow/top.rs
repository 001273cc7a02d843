//! `meridian workflow top`: what uses the database.

use os::Failed;
use proto::meridian::timeline::v1::{GetUsageRequest, timeline_service_client::TimelineServiceClient};
use reports::usage::Usage;

use crate::{CommandResult, Output, connection::Address};

/// Show the busiest and the largest workflows of the queried cluster, and the size of its database.
#[derive(Debug, clap::Args)]
pub struct WorkflowTop {
    #[command(flatten)]
    address: Address,
}

impl WorkflowTop {
    /// Print the lists.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let usage = TimelineServiceClient::new(self.address.connect().await?).get_usage(GetUsageRequest {}).await;
        Usage::from(usage.map_err(|status| self.address.failed("list the workflows", &status))?.into_inner())
            .write(output)
    }
}
