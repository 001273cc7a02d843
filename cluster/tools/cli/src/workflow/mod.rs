//! `meridian workflow`: commands for inspecting workflows.

pub mod divergence;
pub mod pending;
pub(crate) mod run_options;
pub mod top;
pub mod tree;

use os::Failed;

use crate::Output;

/// Commands for inspecting workflows.
#[derive(Debug, clap::Subcommand)]
pub enum Workflow {
    /// Show what a run waits for, and whether any worker polls for it.
    Pending(pending::WorkflowPending),
    /// Show the busiest and the largest workflows, and the size of the database.
    Top(top::WorkflowTop),
    /// Show the history branches of a run and which cluster wrote each.
    Tree(tree::WorkflowTree),
    /// Show the outcome of events on losing branches.
    #[command(visible_alias = "conflicts")]
    Divergence(divergence::WorkflowDivergence),
}

impl Workflow {
    pub(crate) async fn run(&self, output: Output) -> Result<(), Failed> {
        match self {
            Self::Pending(command) => command.run(output).await,
            Self::Top(command) => command.run(output).await,
            Self::Tree(command) => command.run(output).await,
            Self::Divergence(command) => command.run(output).await,
        }
    }
}
