//! What a scenario needs of the machines that it runs on.

use std::{future::ready, time::Duration};

use futures_util::future::{BoxFuture, LocalBoxFuture};
use scenario::{Alteration, CommandLine, Faults};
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

    /// Changes machines or tables. `backup`: the number of that cluster's latest backup, for a rollback.
    fn alter<'a>(&'a self, alteration: &'a Alteration, _backup: Option<usize>) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(ready(Err(format!("{{{alteration}}} {NEEDS_SIMULATION}"))))
    }

    /// Hears of each write that the application is told of. Only a testbed that sees the databases can check it.
    fn on_acknowledged(&self, _acknowledged: &Acknowledged) {}

    /// Hears that a request which accepts a loss is about to be made, and again when it has ended.
    fn on_forced_request(&self) {}

    /// Whether faults have left none of these clusters a copy of some write to a workflow; `None` if the testbed cannot tell.
    fn has_lost_every_copy(&self, _namespace: &str, _workflow_id: &str, _clusters: &[String]) -> Option<bool> {
        None
    }

    /// Whether a fault has taken an acknowledged write out of a workflow's rows. A cluster notices such a loss only when it compares.
    fn has_lost_rows(&self, _namespace: &str, _workflow_id: &str) -> bool {
        false
    }

    /// Runs a command of `meridian` against a cluster, and answers its questions with yes. Returns what it has printed, as an
    /// error if it has failed. To drop the future is to kill the command.
    fn run_command<'a>(&'a self, via: &'a str, line: &'a CommandLine) -> LocalBoxFuture<'a, Result<String, String>>;

    /// Runs a task beside the members.
    fn spawn(&self, task: BoxFuture<'static, ()>);
}

/// A write that a client or a worker has been told of.
#[derive(Clone, Debug)]
pub struct Acknowledged {
    /// The workflow's namespace.
    pub namespace: String,
    /// The workflow.
    pub workflow_id: String,
    /// What was written.
    pub write: Write,
    /// The time since the successful attempt of the call was sent.
    pub took: Duration,
}

/// A write to a workflow, by what its caller knows of it. A `run` is a run ID.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs, reason = "the fields are those of the API")]
pub enum Write {
    /// A run was started.
    Start { run: String },
    /// A signal was accepted.
    Signal { request_id: String },
    /// An update was accepted.
    Update { update_id: String },
    /// A worker has seen this event in a workflow task.
    Event { run: String, event_id: i64, version: i64 },
    /// The completion of a workflow task was accepted.
    TaskCompletion { run: String, started_event_id: i64 },
    /// The command to complete the workflow was accepted.
    WorkflowCompletion { run: String },
    /// A worker has got an activity.
    Activity { run: String, activity_id: String },
    /// The result of an activity was accepted.
    ActivityResult { run: String, activity_id: String },
}

/// Follows the name of something that local clusters cannot do.
pub const NEEDS_SIMULATION: &str = "needs `meridian simulate`: a local cluster is a single ordinary process";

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
