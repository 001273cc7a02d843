//! `meridian cluster add`, `move` and `retire`: replace a cluster by another one while its namespaces are served.
//! `replace` does it for a cluster that has lost its database.
//!
//! Each command derives what is left to do from the state of the clusters, so it can be interrupted and run again.

mod add;
mod moving;
mod replace;
mod retire;
mod survey;

use system::Failed;

use super::Output;

/// The steps of a replacement, in order.
#[derive(Debug, clap::Subcommand)]
pub enum Replacement {
    /// Add a new cluster beside the queried one: connect it to all clusters, copy the global namespaces to it, and wait
    /// until it has caught up. It also joins the quorum and the failover policies.
    Add(add::Add),
    /// Fail over every namespace that is active in one cluster to another, gracefully, and prefer that one in their
    /// policies.
    Move(moving::Move),
    /// Remove a cluster permanently from its namespaces, the policies, the quorum and its peers.
    Retire(retire::Retire),
    /// Replace a cluster that has lost its database and has no backup. Start it on an empty one first.
    Replace(replace::Replace),
}

impl Replacement {
    /// Run the step.
    ///
    /// # Errors
    ///
    /// [`Failed`]. What was done so far stays, and the command can be run again.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        match self {
            Self::Add(command) => command.run(output).await,
            Self::Move(command) => command.run(output).await,
            Self::Replace(command) => command.run(output).await,
            Self::Retire(command) => command.run(output).await,
        }
    }
}
