//! The messages that a shard's task receives.

use std::{collections::BTreeSet, sync::Arc};

use replicator::{
    ids::{NamespaceId, TaskId},
    io::{Frame, QuarantinedTask, Reply, Request, StreamKey},
    namespace::Namespace,
    shard::{Confirmation, Standing},
    time::Timestamp,
    version::ClusterName,
    workflow::transaction::limits::Limits,
};
use tokio::sync::{mpsc, oneshot};
use tracing::Span;

use crate::room::Waiting;

/// Everything that can wake a shard.
pub(crate) enum Event {
    /// A request of a caller, with its part of the host's memory. The span is the caller's, if calls are traced. A
    /// query also has a channel that closes when its caller has gone.
    Request(Box<Request>, oneshot::Sender<Reply>, Waiting, Span, Option<oneshot::Receiver<()>>),
    /// A namespace is new or has changed.
    Namespace(Box<Namespace>),
    /// The limits of runs have changed.
    Limits(Arc<Limits>),
    /// A stream opened; frames for the other end go to the channel. The number distinguishes it from later streams of
    /// the same key.
    StreamOpened(StreamKey, u64, mpsc::UnboundedSender<Frame>),
    /// A frame arrived on a stream.
    StreamFrame(StreamKey, u64, Box<Frame>),
    /// A stream is gone.
    StreamClosed(StreamKey, u64),
    /// A namespace is to be handed over to this cluster.
    WatchHandover(NamespaceId, ClusterName),
    /// Somebody asks what peers do not have.
    Standings(oneshot::Sender<Vec<Standing>>),
    /// Whether the shard has had a full resend of a namespace.
    IsSeeded(NamespaceId, oneshot::Sender<bool>),
    /// How the writes of a namespace are confirmed.
    Confirmation(NamespaceId, oneshot::Sender<Confirmation>),
    /// Which clusters' writes to a namespace may be missing.
    Unheard(NamespaceId, oneshot::Sender<BTreeSet<ClusterName>>),
    /// Which runs wait for the archives.
    Unarchived(oneshot::Sender<Vec<(NamespaceId, usize, Timestamp)>>),
    /// A request of an operator about the quarantine.
    Quarantine(Ask),
    /// Matching has lost some tasks.
    OfferAgain,
    /// Other hosts declared this one dead.
    Doubt,
    /// The shard moves to another host.
    Release,
    /// The process is about to end.
    Stop,
}

/// An operator's request about the quarantine of one shard.
pub(crate) enum Ask {
    /// List the tasks.
    List(oneshot::Sender<Vec<QuarantinedTask>>),
    /// Try this task now. The answer is whether it is the first of its run.
    Retry(TaskId, oneshot::Sender<bool>),
    /// Skip these tasks. The answer comes when they are gone.
    Skip(Vec<TaskId>, oneshot::Sender<Reply>),
}
