//! What a scenario needs of the machines that it runs on.

use futures_util::future::BoxFuture;
use scenario::Faults;
use tonic::transport::Channel;

/// The running members of a deployment. An error is a sentence for the user.
pub trait Testbed: Send + Sync {
    /// The processes that applications can call, in the order of their clusters. No fault cuts these channels.
    fn endpoints(&self) -> Vec<Endpoint>;

    /// Checks the endpoint with this index. A frozen one may never answer.
    fn health(&self, endpoint: usize) -> BoxFuture<'_, Health>;

    /// Makes these the faults that are in effect, and repairs all others.
    fn apply<'a>(&'a self, faults: &'a Faults) -> BoxFuture<'a, Result<(), String>>;

    /// Backs a cluster's database up.
    fn back_up<'a>(&'a self, cluster: &'a str) -> BoxFuture<'a, Result<(), String>>;

    /// Replaces the database of a killed cluster by its latest backup.
    fn restore<'a>(&'a self, cluster: &'a str) -> BoxFuture<'a, Result<(), String>>;

    /// Runs a task beside the members.
    fn spawn(&self, task: BoxFuture<'static, ()>);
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
