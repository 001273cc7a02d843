//! `meridian workflow pending`: what a run waits for, and whether any worker polls for it. The console shows the same.

use channel::Transport;
use os::Failed;
use proto::temporal::api::workflowservice::v1::DescribeWorkflowExecutionRequest;
use reports::pending::{Client, Pending};

use crate::{CommandResult, Output, connection::Address, workflow::run_options::RunOptions};

/// Show what a run waits for, and whether any worker polls for it.
#[derive(Debug, clap::Args)]
pub struct WorkflowPending {
    #[command(flatten)]
    target: RunOptions,
    #[command(flatten)]
    address: Address,
}

impl WorkflowPending {
    /// Print what the run waits for.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let channel = Transport::new(self.address.connect().await?);
        let execution = Some(self.target.execution());
        let request = DescribeWorkflowExecutionRequest { namespace: self.target.namespace.clone(), execution };
        let described = Client::new(channel.clone()).describe_workflow_execution(request).await;
        let described = described.map_err(|status| {
            self.address.failed(&format!("describe workflow {}", self.target.workflow_id), &status)
        })?;
        Pending::of(channel, &self.target.namespace, described.get_ref()).await.write(output)
    }
}
