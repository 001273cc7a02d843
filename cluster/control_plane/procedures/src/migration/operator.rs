//! What the steps need from the program that runs them.

use std::time::Duration;

use channel::Transport;
use futures_util::future::LocalBoxFuture;
use os::Failed;
use proto::temporal::api::common::v1::WorkflowExecution;
use reports::text::Text;
use tonic::Status;

/// The operator's end of the connection to one cluster.
pub trait Operator {
    /// Shows a line of progress.
    fn note(&self, text: &str);

    /// Begins a progress bar, which takes how many `unit` are done and an estimate of their total.
    fn progress_bar(&self, label: String, unit: &'static str) -> Box<dyn FnMut(i64, i64)>;

    /// Describes the error of a call. `doing` completes the phrase "cannot ...".
    fn failed(&self, doing: &str, status: &Status) -> Failed;

    /// The one address, with its port, at which the cluster was reached.
    fn dialed_address(&self) -> String;

    /// A connection to Meridian's operator services.
    fn connect(&self) -> LocalBoxFuture<'_, Result<Transport, Failed>>;

    /// Hands a namespace over from one cluster to another. Returns for how long writes were paused.
    fn hand_over<'a>(
        &'a self,
        namespace: &'a str,
        clusters: [&'a str; 2],
        limits: HandoverLimits,
    ) -> LocalBoxFuture<'a, Result<Duration, Failed>>;

    /// Compares a namespace with its copy in a peer.
    fn compare<'a>(&'a self, namespace: &'a str, peer: &'a str) -> LocalBoxFuture<'a, Result<Comparison, Failed>>;
}

/// How long the phases of a handover may take.
#[derive(Clone, Copy, Debug)]
pub struct HandoverLimits {
    /// The pause of writes.
    pub max_pause: Duration,
    /// The time before it, in which the target catches up.
    pub catch_up: Duration,
}

/// The result of comparing two copies of a namespace.
pub struct Comparison {
    /// How many runs this cluster has.
    pub runs: i64,
    /// Why the copies do not count as equal, if they do not.
    pub failure: Option<Failed>,
    /// The runs that differ.
    pub different: Vec<WorkflowExecution>,
    /// Why a run differs, if that is known of any.
    pub cause: Option<Text>,
}
