//! The outputs of a shard.

use alloc::{boxed::Box, string::String};

use bytes::Bytes;

use super::{
    CallId, Frame, Load, LoadId, Outbound, OutboundId, Reply, Report, Request, RequestId, StreamKey, Transaction,
};
use crate::{
    ids::{ClusterId, EventId, NamespaceId, RunKey, TaskId, WorkflowKey},
    routing::DispatchDirective,
    task::{DispatchQueue, HistoryTask, Offer, TaskKey},
    time::Timestamp,
    version::FailoverVersion,
};

/// An action that a shard asks its driver to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Read from the store, and pass the result to `handle_loaded`.
    Load(LoadId, Load),
    /// Write to the store, and pass the result to `handle_commit`.
    Commit(Box<Transaction>),
    /// Reply to a request.
    Reply(RequestId, Box<Reply>),
    /// Offer a task to matching. Offers may repeat; matching drops what it already has.
    Dispatch(Dispatch),
    /// Report to matching how many tasks have not been offered yet.
    StoredBacklog(Box<StoredBacklog>),
    /// A dispatched task is obsolete; matching may drop it.
    Withdraw(RunKey, EventId),
    /// A request from one workflow to another of its namespace: forward it to the target's shard, and pass the result
    /// to `handle_called`.
    Call(CallId, Box<Request>),
    /// Send a request to a Nexus handler or a callback receiver, and pass the result to `handle_delivery`.
    Outbound(OutboundId, Box<Outbound>),
    /// Ensure that a closed run is in the archives of its namespace, then call `handle_archived`.
    Archive(TaskKey, RunKey),
    /// Send to the other end of a stream.
    Frame(StreamKey, Box<Frame>),
    /// A change of a run is durable; wake the callers that wait for it.
    Notify(Notification),
    /// An event for metrics and logs.
    Report(Box<Report>),
    /// This shard's progress in the handover of a namespace.
    Handover(NamespaceId, HandoverProgress),
    /// A peer has sent back events that a lost store of this cluster wrote under this version, which is above the namespace's.
    /// See [`crate::namespace::recovery::reinstate_failover`].
    ReinstateFailover(WorkflowKey, FailoverVersion),
    /// A peer has a newer record of a namespace; fetch it from that peer.
    RefreshNamespace {
        /// The namespace.
        namespace: NamespaceId,
        /// The peer with the newer record.
        from: ClusterId,
    },
}

/// A peer's task that is quarantined because it could not be applied.
#[derive(Clone, Debug, PartialEq)]
pub struct QuarantinedTask {
    /// The task's run; nil ids if it has none.
    pub run: RunKey,
    /// The task's local id.
    pub task: TaskId,
    /// The stream on which the task arrived.
    pub from: StreamKey,
    /// The task's id at the source.
    pub source: TaskId,
    /// The task as it was sent: an encoded `temporal.server.api.replication.v1.ReplicationTask`.
    pub message: Bytes,
    /// Why the task was not applied; empty if it is blocked behind another task.
    pub reason: String,
    /// When the task was quarantined.
    pub since: Timestamp,
    /// The number of attempts since the shard was acquired.
    pub tries: u32,
}

/// How far a peer's shard is behind this one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Lag {
    /// The stream.
    pub stream: StreamKey,
    /// Whether the stream is open.
    pub is_open: bool,
    /// The number of unacknowledged tasks; `None` if they do not all fit in memory.
    pub tasks: Option<usize>,
    /// When the oldest of them was written.
    pub since: Option<Timestamp>,
}

/// A flow control limit that blocks a source from sending. Each bounds what the peer has to buffer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Limit {
    /// Tasks that were sent and that the peer has not finished.
    Tasks,
    /// The size of those tasks in bytes.
    Bytes,
}

impl Limit {
    /// All limits.
    pub const ALL: [Self; 2] = [Self::Tasks, Self::Bytes];

    /// The name shown to operators.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tasks => "tasks-in-flight",
            Self::Bytes => "bytes-in-flight",
        }
    }
}

/// A task that waits for a worker.
#[derive(Clone, Debug, PartialEq)]
pub struct Dispatch {
    /// The run.
    pub run: RunKey,
    /// Scheduled event of the task.
    pub scheduled: EventId,
    /// Attempt.
    pub attempt: i32,
    /// The queue in which the task waits.
    pub queue: DispatchQueue,
    /// When the attempt became ready.
    pub scheduled_time: Timestamp,
    /// Which workers may get the task, and its priority.
    pub directive: DispatchDirective,
}

impl Dispatch {
    /// The offer of a transfer task, if it has one.
    #[must_use]
    pub fn of(task: &HistoryTask) -> Option<Self> {
        task.offer().map(|offer| Self::new(task.run.clone(), offer.clone()))
    }

    /// The offer of a task of this run.
    #[must_use]
    pub fn new(run: RunKey, offer: Offer) -> Self {
        let Offer { scheduled, attempt, queue, scheduled_time, directive } = offer;
        Self { run, scheduled, attempt, queue, scheduled_time, directive }
    }
}

/// The tasks that wait in the store behind a task that was offered. Matching counts them for as long as it has that task,
/// or until the task is offered again.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredBacklog {
    /// The task that was offered.
    pub task: Dispatch,
    /// How many wait behind it.
    pub count: u64,
    /// By how much that has changed since the last report. Together with the offers, it gives the rate of new tasks.
    pub change: i64,
}

/// A durable change of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Notification {
    /// The run.
    pub run: RunKey,
    /// Id that its next event will get.
    pub next_event_id: EventId,
    /// Whether the run is still open.
    pub is_open: bool,
    /// The run's status, if this cluster has closed the run with this change.
    pub closed_as: Option<proto::temporal::api::enums::v1::WorkflowExecutionStatus>,
}

/// A shard's progress in the handover of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HandoverProgress {
    /// The target cluster has nearly caught up, and will have everything in a moment.
    NearlyCaughtUp,
    /// Writes are paused, none is in flight, and everything is durable in the target cluster.
    Drained,
}
