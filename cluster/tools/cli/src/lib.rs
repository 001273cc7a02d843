//! The `meridian` commands that call a running server, and the output formatting of all commands. A command is the file or the
//! folder of its name.
//!
//! This crate uses only a server's gRPC services. It opens no store and starts nothing.

pub mod apply;
pub mod cluster;
mod connection;
pub mod doctor;
pub mod drill;
pub mod evacuation;
pub mod failover;
pub mod group;
pub mod interpreter;
pub mod migration;
pub mod placement;
pub mod policy;
pub mod protection;
pub mod quorum;
pub mod replication;
pub mod rewind;
pub mod scenarios;
pub mod setup;
pub mod status;
pub mod stopping;
pub mod store_output;
pub mod terminal;
pub mod upgrade;
pub mod visibility;
pub mod workers;
pub mod workflow;

mod output;
mod progress;

use std::process::ExitCode;

use futures_util::future::LocalBoxFuture;
use os::Failed;

pub use self::{
    connection::profile,
    output::{CommandResult, Output, write_all, write_failure, write_help, write_note, write_usage},
};

/// Commands that call a running server.
#[derive(Debug, clap::Subcommand)]
pub enum Remote {
    /// Manage visibility stores that are separate from the main database.
    #[command(subcommand)]
    Visibility(visibility::Visibility),
    /// Inspect or drain the processes of a cluster; add a cluster, move namespaces to it, retire or replace one.
    #[command(subcommand)]
    Cluster(cluster::Processes),
    /// Show or finalize the upgrade of a cluster to a new release.
    #[command(subcommand)]
    Upgrade(upgrade::Upgrade),
    /// Show what is wrong, and the clusters, namespaces and replication lag.
    Status(status::Status),
    /// Check whether a failover would work, for every namespace.
    Doctor(doctor::Doctor),
    /// Print the configuration of a HAProxy that gives applications one address for all clusters.
    ProxyConfig(setup::ProxyConfig),
    /// Fail a namespace over to another cluster.
    Failover(failover::Failover),
    /// Show where the workflow IDs of a namespace are active.
    Placement(placement::ShowPlacement),
    /// Move all namespaces that are active in a cluster to other clusters.
    Evacuate(evacuation::Evacuate),
    /// Bring back the namespaces that have left a cluster.
    Failback(evacuation::Failback),
    /// Show or set whose workers get the tasks of a namespace.
    Workers(workers::Workers),
    /// Protect namespaces from deletion, or show which are protected.
    Protect(protection::Protect),
    /// Allow the deletion of namespaces again.
    Unprotect(protection::Unprotect),
    /// Soft-delete a namespace, or restore it.
    #[command(subcommand)]
    Namespace(stopping::NamespaceCommand),
    /// Stop the dispatch of tasks, while starts and signals are still accepted.
    Hold(stopping::SetHold),
    /// Reset the workflows of a namespace to where they were at an earlier time.
    Rewind(Box<rewind::Rewind>),
    /// Manage groups of namespaces that fail over together.
    #[command(subcommand)]
    Group(group::Group),
    /// Show or set a namespace's failover policy.
    Policy(policy::SetPolicy),
    /// Apply failover policies from a file.
    Apply(apply::Apply),
    /// Run disaster recovery drills and record evidence.
    #[command(subcommand)]
    Drill(drill::Drill),
    /// Write and check scenario files, for `simulate` and `test`.
    #[command(subcommand)]
    Scenario(scenarios::Scenarios),
    /// Manage the quorum that decides automatic failovers.
    #[command(subcommand)]
    Quorum(quorum::QuorumCommand),
    /// Inspect and repair replication.
    #[command(subcommand)]
    Replication(replication::Replication),
    /// Move namespaces from a running Temporal cluster to this one, and back.
    Migrate(Box<migration::Migrate>),
    /// Copy a namespace from Temporal through its public API, or load histories from files.
    Import(Box<migration::Import>),
    /// Inspect workflows.
    #[command(subcommand)]
    Workflow(workflow::Workflow),
}

impl Remote {
    /// Run the command. The future is boxed because an unboxed one would be compiled by the crate that polls it.
    pub fn run(&self, output: Output) -> LocalBoxFuture<'_, Result<ExitCode, Failed>> {
        Box::pin(async move {
            match self {
                Self::Visibility(command) => command.run(output).await?,
                Self::Cluster(command) => command.run(output).await?,
                Self::Upgrade(command) => command.run(output).await?,
                Self::Status(command) => return command.run(output).await,
                Self::Doctor(command) => return command.run(output).await,
                Self::Evacuate(command) => return command.run(output).await,
                Self::Failback(command) => return command.run(output).await,
                Self::Workers(command) => command.run(output).await?,
                Self::Protect(command) => command.run(output).await?,
                Self::Unprotect(command) => command.run(output).await?,
                Self::Namespace(command) => command.run(output).await?,
                Self::Hold(command) => command.run(output).await?,
                Self::Rewind(command) => return command.run(output).await,
                Self::Group(command) => command.run(output).await?,
                Self::Failover(command) => return command.run(output).await,
                Self::Placement(command) => command.run(output).await?,
                Self::Policy(command) => command.run(output).await?,
                Self::Apply(command) => command.run(output).await?,
                Self::Drill(command) => command.run(output).await?,
                Self::Scenario(command) => return command.run(output).await,
                Self::Quorum(command) => command.run(output).await?,
                Self::Replication(command) => command.run(output).await?,
                Self::Migrate(command) => return command.run(output).await,
                Self::Import(command) => command.run(output).await?,
                Self::ProxyConfig(command) => command.run(output).await?,
                Self::Workflow(command) => command.run(output).await?,
            }
            Ok(ExitCode::SUCCESS)
        })
    }
}
