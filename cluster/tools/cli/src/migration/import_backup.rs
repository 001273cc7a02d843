//! The side of `meridian import-backup` that calls the cluster. The program opens the backup.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use os::Failed;
use procedures::migration::import_backup::{Activation, Backup, ImportBackup, State};
use replicator_types::ids::NamespaceId;
use reports::{text::Text, time};

use super::connecting::connect_to_meridian;
use crate::{CommandResult as _, Output, connection::Address};

/// What to copy from a backup, and where to.
#[derive(Debug, clap::Args)]
pub struct BackupCopy {
    /// The namespace in the backup.
    #[arg(short, long, value_parser = NonEmptyStringValueParser::new())]
    pub namespace: String,
    /// Copy only the runs that this visibility query selects, and the children that they wait for.
    #[arg(long, value_name = "QUERY", value_parser = NonEmptyStringValueParser::new())]
    pub query: Option<String>,
    /// The name of the copy. By default it has the old name, which must then be free.
    #[arg(long = "as", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// The retention period of the copy, instead of the old one. It counts from the close of each run.
    #[arg(long, value_name = "TIME", value_parser = time::parse)]
    retention: Option<Duration>,
    /// Replicate the copy to this cluster at its activation, instead of the old ones. Can be repeated. Name the cluster of
    /// --address to replicate it to no other.
    #[arg(long = "cluster", value_name = "CLUSTER")]
    clusters: Vec<String>,
    /// After the copy, start running its workflows and schedules, and replicate it.
    #[arg(long)]
    activate: bool,
    /// Activate the copy although something is not carried.
    #[arg(long, requires = "activate")]
    force: bool,
    /// Stop waiting for a peer after this time without progress. Replication goes on.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = time::parse)]
    patience: Duration,
    #[command(flatten)]
    address: Address,
}

impl BackupCopy {
    /// Runs one pass over a backup. A copy that does not exist yet gets `new_id`.
    ///
    /// # Errors
    ///
    /// [`Failed`]. The same command can be run again.
    pub async fn run(&self, backup: &dyn Backup, new_id: NamespaceId, output: Output) -> Result<(), Failed> {
        let import = ImportBackup {
            name: self.name.as_ref().unwrap_or(&self.namespace).clone(),
            new_id,
            query: self.query.clone().unwrap_or_default(),
            retention: self.retention,
            clusters: self.clusters.clone(),
            activation: match (self.activate, self.force) {
                (false, _) => Activation::Later,
                (true, false) => Activation::IfComplete,
                (true, true) => Activation::Forced,
            },
            patience: self.patience,
        };
        let outcome = import.run(backup, &connect_to_meridian(&self.address).await?).await?;
        outcome.write(output)?;
        if self.activate && outcome.state() == State::Inactive {
            return Err(Failed(
                "the copy was not activated, because something is not carried; --force accepts that".into(),
            ));
        }
        match outcome.lagging() {
            [] => Ok(()),
            lagging => Err(Failed(format!("the copy is active, but {} has not caught up", Text::cells(lagging, ", ")))),
        }
    }
}
