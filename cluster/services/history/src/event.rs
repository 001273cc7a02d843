//! The messages that a shard's task receives.

use std::{collections::BTreeSet, sync::Arc};

use proto::temporal::server::api::replication::v1::ReplicationTask;
use replicator::{
    ids::RunKey,
    task::{Category, TaskKey},
    workflow::{chains::record::StartClock, repair::Repair},
};
use replicator::{
    ids::{ClusterId, NamespaceId, RangeId, TaskId, WorkflowKey},
    io::{Frame, QuarantinedTask, Reply, Request, StreamKey},
    namespace::NamespaceSnapshot,
    shard::{NamespaceStatus, PeerReplicationStatus},
    stability::Waiting,
    time::Timestamp,
    version::ClusterName,
    workflow::transaction::limits::Limits,
};
use tokio::sync::oneshot;
use tracing::Span;

use crate::{
    admission::Permit,
    byte_budget::Reservation,
    health::{Answer, Question},
    stream_wire::FrameSink,
};

/// Everything that can wake a shard.
pub(crate) enum Event {
    /// A caller's request, with its memory reservation. The span is the caller's, if calls are traced.
    Request(Box<Request>, oneshot::Sender<Reply>, Reservation, Span, Option<Box<Waiter>>),
    /// A replication task of the named cluster that came on no stream. The reply is sent once it is durable.
    Apply(ClusterId, Box<ReplicationTask>, oneshot::Sender<Reply>),
    /// A request about damage. A reply to a write is sent once it is durable.
    Repair(RepairRequest),
    /// The clock is trusted again.
    ClockTrusted,
    /// These namespaces are new or have changed.
    Namespaces(NamespaceSnapshot, Arc<[NamespaceId]>),
    /// The worker deployments have changed.
    Routings,
    /// The run limits have changed.
    Limits(Arc<Limits>),
    /// A stream opened; frames for the other end go to the sink. The number distinguishes it from later streams of
    /// the same key.
    StreamOpened(StreamKey, u64, FrameSink),
    /// A frame arrived on a stream.
    StreamFrame(StreamKey, u64, Box<Frame>),
    /// A stream closed.
    StreamClosed(StreamKey, u64),
    /// A namespace is to be handed over to the named cluster.
    WatchHandover(NamespaceId, ClusterName),
    /// Asks for the replication lag of each peer.
    ReplicationLag(oneshot::Sender<Vec<PeerReplicationStatus>>),
    /// Asks whether the shard has completed a resync of a namespace.
    IsResynced(NamespaceId, oneshot::Sender<bool>),
    /// Asks for the health of some namespaces. Only a ready shard replies.
    Health(Question, oneshot::Sender<Answer>),
    /// A caller of this workflow has stopped waiting.
    Cancelled(WorkflowKey),
    /// Asks which clusters' writes to a namespace may be missing.
    MissingWriters(NamespaceId, oneshot::Sender<BTreeSet<ClusterName>>),
    /// Asks what the shard knows of a namespace and its clusters.
    NamespaceStatus(NamespaceId, oneshot::Sender<Option<NamespaceStatus>>),
    /// Asks which runs are waiting for archival.
    Unarchived(oneshot::Sender<Vec<(NamespaceId, usize, Timestamp)>>),
    /// An operator's request about the quarantine.
    Quarantine(QuarantineRequest),
    /// Asks for the hidden runs that wait for other clusters.
    UnstableRuns(oneshot::Sender<Vec<(NamespaceId, Waiting)>>),
    /// Matching has lost some tasks.
    OfferAgain,
    /// The store has this range for the shard, which is not the shard's own.
    StoredRange(Option<RangeId>),
    /// Other hosts declared this host dead, so the shard must be reacquired.
    Reacquire,
    /// The shard moves to another host.
    Release,
    /// The process is about to end.
    Stop,
}

impl Event {
    /// Whether the event changes no answer of the shard. Any other event is an input.
    pub(crate) fn is_question(&self) -> bool {
        matches!(
            self,
            Self::ReplicationLag(_)
                | Self::IsResynced(..)
                | Self::Health(..)
                | Self::MissingWriters(..)
                | Self::NamespaceStatus(..)
                | Self::Unarchived(_)
                | Self::UnstableRuns(_)
                | Self::Quarantine(QuarantineRequest::List(_))
        )
    }
}

/// An operator's request about the quarantine of one shard.
pub(crate) enum QuarantineRequest {
    /// List the tasks.
    List(oneshot::Sender<Vec<QuarantinedTask>>),
    /// Retry this task now. The reply says whether it is the first of its run.
    Retry(TaskId, oneshot::Sender<bool>),
    /// Skip these tasks. The reply is sent once they are removed.
    Skip(Vec<TaskId>, oneshot::Sender<Reply>),
}

/// A request about damage in one shard.
pub(crate) enum RepairRequest {
    /// Rewrite a run.
    Run(Box<Repair>, oneshot::Sender<Reply>),
    /// Delete a row of a queue that cannot be read.
    Task(Category, TaskKey, oneshot::Sender<Reply>),
    /// Asks for [`crate::History::evidence`].
    Evidence(RunKey, StartClock, oneshot::Sender<(bool, bool)>),
}

/// The caller of a request that may wait for a worker.
pub(crate) struct Waiter {
    /// Closes when the caller stops waiting.
    pub(crate) gone: oneshot::Receiver<()>,
    /// The request's slots, which it needs only until it is decided.
    pub(crate) permit: Option<Permit>,
}
