//! What a scenario needs of the machines that it runs on.

use futures_util::future::{BoxFuture, LocalBoxFuture};
use scenario::{CommandLine, Faults};
use tonic::transport::Channel;

/// The running members of a deployment. An error is a sentence for the user.
pub trait Testbed: Send + Sync {
    /// The processes that applications can call, in the order of their clusters. No fault cuts these channels.
    fn endpoints(&self) -> Vec<Endpoint>;

    /// Checks the endpoint with this index. A frozen one may never answer.
    fn health(&self, endpoint: usize) -> BoxFuture<'_, Health>;

    /// Makes these the faults that are in effect, and repairs all others.
    fn apply<'a>(&'a self, faults: &'a Faults) -> BoxFuture<'a, Result<(), String>>;

    /// The faults that are in effect.
    fn faults(&self) -> Faults;

    /// Backs a cluster's database up. No two backups have the same number.
    fn back_up<'a>(&'a self, cluster: &'a str, number: usize) -> BoxFuture<'a, Result<(), String>>;

    /// Replaces the database of a killed member.
    fn replace_database<'a>(&'a self, member: &'a str, by: Replacement) -> BoxFuture<'a, Result<(), String>>;

    /// Damages a run of a killed cluster. `backup`: the number of that cluster's latest backup, for a rollback.
    fn damage<'a>(&'a self, damage: &'a scenario::Damage, backup: Option<usize>) -> BoxFuture<'a, Result<(), String>>;

    /// Runs a command of `meridian` against a cluster, and answers its questions with yes. Returns what it has printed, as an
    /// error if it has failed. To drop the future is to kill the command.
    fn run_command<'a>(&'a self, via: &'a str, line: &'a CommandLine) -> LocalBoxFuture<'a, Result<String, String>>;

    /// Runs a task beside the members.
    fn spawn(&self, task: BoxFuture<'static, ()>);
}

/// What takes the place of a member's database.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Replacement {
    /// The backup with this number, marked as restored.
    Backup(usize),
    /// An empty database. The present one is destroyed.
    Empty,
    /// An empty database. The present one is set aside.
    TemporaryEmpty,
    /// The database that was set aside.
    SetAside,
}

/// A process that serves the public API.
#[derive(Clone)]
pub struct Endpoint {
    /// The name of its cluster.
    pub cluster: String,
    /// A connection to it.
    pub channel: Channel,
}

/// The result of a health check, from best to worst.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Health {
    /// `/routable` passes.
    Routable,
    /// The process answers, but `/routable` fails.
    Answering,
    /// It does not answer.
    Down,
}
