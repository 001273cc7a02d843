//! `meridian replication`: commands for inspecting and repairing replication.

pub mod quarantine;
mod quarantine_output;
pub mod repair;
pub mod returned;
mod stall;
pub mod verify;

use os::Failed;

use crate::{
    Output, replication::quarantine::Quarantine, replication::repair::Repair, replication::returned::Returned,
    replication::verify::Verify, workflow::divergence::Report,
};

/// Commands for inspecting and repairing replication.
#[derive(Debug, clap::Subcommand)]
pub enum Replication {
    /// Inspect, retry or skip replication tasks that could not be applied.
    #[command(subcommand)]
    Quarantine(Quarantine),
    /// Repair or discard a run whose stored data is damaged.
    Repair(Repair),
    /// Show conflicting writes by two clusters, and how they were resolved.
    #[command(visible_alias = "conflicts")]
    Report(Report),
    /// Find open runs that may be stale copies of closed runs, and terminate them.
    Returned(Returned),
    /// Compare the data of two clusters.
    Verify(Verify),
}

impl Replication {
    /// Run the subcommand.
    ///
    /// # Errors
    ///
    /// [`Failed`].
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        match self {
            Self::Quarantine(quarantine) => quarantine.run(output).await,
            Self::Repair(repair) => repair.run(output).await,
            Self::Report(report) => report.run(output).await,
            Self::Returned(returned) => returned.run(output).await,
            Self::Verify(verify) => verify.run(output).await,
        }
    }
}
