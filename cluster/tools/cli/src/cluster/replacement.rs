//! `meridian cluster add`, `move`, `retire` and `replace`. Their steps are in [`replacement`].

use std::{fmt, rc::Rc, time::Duration};

use channel::Transport;
use futures_util::future::LocalBoxFuture;
use os::Failed;
use reports::{text::Text, time};
use serde::Serialize;
use tonic::Status;

use crate::{
    CommandResult, Output,
    connection::Address,
    failover::{Failover, FailoverResult, HandoverLimits},
    output::confirm,
    progress,
};

/// The steps of a replacement, in order.
#[derive(Debug, clap::Subcommand)]
pub enum Replacement {
    /// Add a new cluster beside the queried one: connect it to all clusters, copy the global namespaces to it, and wait
    /// until it has caught up. It also joins the quorum and the failover policies.
    Add(Add),
    /// Fail over every namespace that is active in one cluster to another, gracefully, and prefer that one in their
    /// policies.
    Move(Move),
    /// Remove a cluster permanently from its namespaces, the policies, the quorum and its peers.
    Retire(Retire),
    /// Replace a cluster that has lost its database and has no backup. Start it on an empty one first.
    Replace(Replace),
}

impl Replacement {
    /// Run the step.
    ///
    /// # Errors
    ///
    /// [`Failed`]. What was done so far stays, and the command can be run again.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        let reach = |address: &Address, yes| procedures::replacement::Address {
            address: address.address.clone(),
            operator: Rc::new(CommandLine { options: address.clone(), output, yes }),
        };
        match self {
            Self::Add(Add { new, patience, address }) => {
                let step = procedures::replacement::Add {
                    new: new.clone(),
                    patience: *patience,
                    address: reach(address, false),
                };
                step.run().await?.write(output)
            }
            Self::Move(Move { from, to, limits, address }) => {
                let hand_over = async |source: &str, namespace: &str| {
                    Failover::graceful(&at(address, source), namespace, [from, to], *limits).await
                };
                let failovers =
                    procedures::replacement::move_namespaces(&reach(address, false), [from, to], hand_over).await?;
                Moved { from: from.as_str().into(), to: to.as_str().into(), failovers }.write(output)
            }
            Self::Replace(Replace { cluster, yes, patience, address }) => {
                let (clusters, address) = (cluster.clone(), reach(address, *yes));
                let replaced =
                    procedures::replacement::Replace { clusters, patience: *patience, address }.run().await?;
                replaced.iter().try_for_each(|it| it.write(output))
            }
            Self::Retire(Retire { cluster, force, yes, patience, address }) => {
                let (cluster, address) = (cluster.clone(), reach(address, *yes));
                procedures::replacement::Retire { cluster, force: *force, patience: *patience, address }
                    .run()
                    .await?
                    .write(output)
            }
        }
    }
}

/// Options for adding a cluster.
#[derive(Debug, clap::Args)]
pub struct Add {
    /// The gRPC address of the new cluster, as the other clusters and this command reach it.
    #[arg(value_name = "HOST:PORT")]
    new: String,
    /// Give up after this time without progress. The copy goes on.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = time::parse)]
    patience: Duration,
    #[command(flatten)]
    address: Address,
}

/// Options for moving namespaces.
#[derive(Debug, clap::Args)]
pub struct Move {
    /// The cluster that the namespaces leave.
    #[arg(value_name = "CLUSTER")]
    from: String,
    /// The cluster that takes its place.
    #[arg(long, value_name = "CLUSTER")]
    to: String,
    #[command(flatten)]
    limits: HandoverLimits,
    #[command(flatten)]
    address: Address,
}

#[derive(Debug, Serialize)]
struct Moved {
    from: Text,
    to: Text,
    failovers: Vec<FailoverResult>,
}

impl fmt::Display for Moved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, failovers } = self;
        write!(f, "No global namespace is active in {from}. Moved to {to}: {}.", failovers.len())
    }
}

/// Options for retiring a cluster.
#[derive(Debug, clap::Args)]
pub struct Retire {
    /// The cluster to retire. Send the command to another one.
    cluster: String,
    /// Do not contact the cluster, because it is lost. What it has not replicated is lost with it.
    #[arg(long)]
    force: bool,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
    /// Give up after this time without progress.
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = time::parse)]
    patience: Duration,
    #[command(flatten)]
    address: Address,
}

/// Options for replacing a cluster.
#[derive(Debug, clap::Args)]
pub struct Replace {
    /// The cluster. It must run at its old address, with its old configuration. Send the command to another one. Name all clusters that have lost their databases.
    #[arg(required = true)]
    cluster: Vec<String>,
    /// Skip the confirmation prompt.
    #[arg(long)]
    yes: bool,
    /// Give up after this time without progress. The copy goes on.
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = time::parse)]
    patience: Duration,
    #[command(flatten)]
    address: Address,
}

struct CommandLine {
    options: Address,
    output: Output,
    yes: bool,
}

impl procedures::replacement::Operator for CommandLine {
    fn connect<'a>(&'a self, address: &'a str) -> LocalBoxFuture<'a, Result<Transport, Failed>> {
        Box::pin(async { at(&self.options, address).connect().await.map(Transport::new) })
    }

    fn failed(&self, address: &str, doing: &str, status: &Status) -> Failed {
        at(&self.options, address).failed(doing, status)
    }

    fn note(&self, text: &str) {
        progress::note(text);
    }

    fn confirm(&self, question: &str) -> bool {
        self.yes || self.output == Output::Text && confirm(question)
    }
}

/// Another cluster, with the same credentials.
fn at(options: &Address, address: &str) -> Address {
    Address { address: address.into(), ..options.clone() }
}
