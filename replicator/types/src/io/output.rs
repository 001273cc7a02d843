//! What a shard wants of its world.

use alloc::{boxed::Box, string::String};

use bytes::Bytes;

use super::{
    CallId, Frame, Load, LoadId, Outbound, OutboundId, Reply, Report, Request, RequestId, StreamKey, Transaction,
};
use crate::{
    ids::{ClusterId, EventId, NamespaceId, RunKey, TaskId},
    routing::Directions,
    task::TaskKey,
    time::Timestamp,
};

/// What a shard wants of its world.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Read from the store and answer with `handle_loaded`.
    Load(LoadId, Load),
    /// Write to the store and answer with `handle_commit`.
    Commit(Box<Transaction>),
    /// Answer a request.
    Reply(RequestId, Box<Reply>),
    /// Offer a task to matching. Offers may repeat; matching drops what it already has.
    Dispatch(Dispatch),
    /// A dispatched task is no longer wanted; matching may forget it.
    Withdraw(RunKey, EventId),
    /// A workflow wants something of another one of its namespace: pass the request on to that one's shard, and answer
    /// with `handle_called`.
    Call(CallId, Box<Request>),
    /// Send a request to a Nexus handler or to the receiver of a callback, and answer with `handle_delivery`.
    Outbound(OutboundId, Box<Outbound>),
    /// Make sure that a closed run is in the archives of its namespace, and answer with `handle_archived`.
    Archive(TaskKey, RunKey),
    /// Send to the other end of a stream.
    Frame(StreamKey, Box<Frame>),
    /// A run changed, durably; whoever waits for it may look.
    Notify(Notification),
    /// Something that operators count or read.
    Report(Box<Report>),
    /// How far this shard is with handing a namespace over.
    Handover(NamespaceId, HandoverProgress),
    /// A namespace is behind what a peer knows; fetch it from there.
    RefreshNamespace {
        /// The namespace.
        namespace: NamespaceId,
        /// The peer that knows better.
        from: ClusterId,
    },
}

/// A peer's task in quarantine: it could not be applied.
#[derive(Clone, Debug, PartialEq)]
pub struct QuarantinedTask {
    /// Its run; nil ids if it names none.
    pub run: RunKey,
    /// Its number here.
    pub task: TaskId,
    /// The stream on which it came.
    pub from: StreamKey,
    /// Its number there.
    pub source: TaskId,
    /// The task as it was sent: an encoded `temporal.server.api.replication.v1.ReplicationTask`.
    pub message: Bytes,
    /// Why it was not applied; empty for one that waits behind another.
    pub reason: String,
    /// When it was put there.
    pub since: Timestamp,
    /// How often it was tried since the shard was taken.
    pub tries: u32,
}

/// How far a peer's shard is behind this one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Lag {
    /// The stream.
    pub stream: StreamKey,
    /// Whether the stream is open.
    pub is_open: bool,
    /// Tasks that it has not acknowledged; `None` when they are more than memory holds.
    pub tasks: Option<usize>,
    /// When the oldest of them was written.
    pub since: Option<Timestamp>,
}

/// What keeps a source from sending more. Each bounds what the peer has to hold.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Limit {
    /// Tasks that were sent to it and that it has not finished.
    Tasks,
    /// Bytes of them.
    Bytes,
}

impl Limit {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Tasks, Self::Bytes];

    /// As operators read it.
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
    /// Where it waits.
    pub queue: DispatchQueue,
    /// When the attempt became ready.
    pub scheduled_time: Timestamp,
    /// Who may have it, and how urgent it is.
    pub directions: Directions,
}

/// The task queue a task waits in.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum DispatchQueue {
    /// Workflow tasks; any worker of the queue.
    Workflow(String),
    /// Workflow tasks; the one worker that has the run cached. The second name is the queue to fall back to.
    Sticky(String, String),
    /// Activity tasks.
    Activity(String),
}

/// A durable change of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct Notification {
    /// The run.
    pub run: RunKey,
    /// Id that its next event will get.
    pub next_event_id: EventId,
    /// Whether it still runs.
    pub is_open: bool,
}

/// What a shard reports of a namespace that is being handed over.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum HandoverProgress {
    /// The new side is so near that it will have everything in a moment.
    Near,
    /// Writes are held back, nothing is under way, and everything is durable on the new side.
    Drained,
}
