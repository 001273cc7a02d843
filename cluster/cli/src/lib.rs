//! The commands of `meridian` that call a running server, a file for each, and how every command prints its result.
//!
//! This crate knows a server by its gRPC services alone. It opens no store and starts nothing.

pub mod apply;
pub mod divergence;
pub mod drill;
pub mod failover;
pub mod members;
pub mod policy;
pub mod quarantine;
pub mod quorum;
pub mod replication;
pub mod returned;
pub mod status;
pub mod verify;
pub mod visibility;
pub mod workflow_tree;

mod answer;
mod connection;
mod drain;
mod encryption;
mod quarantine_answer;
mod shards;
mod spoken;
mod standstill;
mod table;
mod text;
pub mod time;
pub mod tree;

use std::process::ExitCode;

use futures_util::future::LocalBoxFuture;
use system::Failed;

pub use self::{
    answer::{Answer, Output, write_all, write_failure, write_help, write_note, write_usage},
    table::Table,
    text::Text,
};

/// The commands that call a running server.
#[derive(Debug, clap::Subcommand)]
pub enum Remote {
    /// Look after lists that are apart from the store.
    #[command(subcommand)]
    Visibility(visibility::Visibility),
    /// Look at the processes of a cluster, or have one give what it has to the others.
    #[command(subcommand)]
    Cluster(members::Processes),
    /// Show clusters, namespaces and how far peers are behind.
    Status(status::Status),
    /// Make another cluster the active one of a namespace.
    Failover(failover::Failover),
    /// Show or say when a namespace moves by itself.
    Policy(policy::SetPolicy),
    /// Say of the namespaces in a file when they move by themselves.
    Apply(apply::Apply),
    /// Practise failovers, and keep evidence.
    #[command(subcommand)]
    Drill(drill::Drill),
    /// Look after the quorum that decides where namespaces are.
    #[command(subcommand)]
    Quorum(quorum::Members),
    /// Look after replication.
    #[command(subcommand)]
    Replication(replication::Replication),
    /// Look at workflows.
    #[command(subcommand)]
    Workflow(Workflow),
}

/// The commands about workflows.
#[derive(Debug, clap::Subcommand)]
pub enum Workflow {
    /// Show the branches of a run and who wrote them.
    Tree(workflow_tree::WorkflowTree),
    /// Show what became of events of branches that lost.
    Divergence(divergence::WorkflowDivergence),
}

impl Remote {
    /// Carry it out. The future is boxed, because the crate that polls an unboxed one compiles it.
    #[must_use]
    pub fn run(&self, output: Output) -> LocalBoxFuture<'_, Result<ExitCode, Failed>> {
        Box::pin(async move {
            match self {
                Self::Visibility(command) => command.run(output).await?,
                Self::Cluster(command) => command.run(output).await?,
                Self::Status(command) => command.run(output).await?,
                Self::Failover(command) => return command.run(output).await,
                Self::Policy(command) => command.run(output).await?,
                Self::Apply(command) => command.run(output).await?,
                Self::Drill(command) => command.run(output).await?,
                Self::Quorum(command) => command.run(output).await?,
                Self::Replication(command) => command.run(output).await?,
                Self::Workflow(Workflow::Tree(command)) => command.run(output).await?,
                Self::Workflow(Workflow::Divergence(command)) => command.run(output).await?,
            }
            Ok(ExitCode::SUCCESS)
        })
    }
}
