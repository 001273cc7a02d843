//! The work that is parked at a slot until its workflow is ready to decide.

use alloc::{boxed::Box, string::String, vec::Vec};

use proto::temporal::server::api::replication::v1::ReplicationTask;

use crate::{
    ids::{NamespaceId, RunId, RunKey, TaskId, WorkflowKey},
    io::{Answer, Call, CallId, Delivery, OutboundId, Request, RequestId, StreamKey},
    stream::{Incoming, incoming::IncomingKind},
    task::{HistoryTask, TaskKey},
};

/// One item of work for a workflow.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Work {
    /// A caller's request.
    Request(RequestId, Box<Request>),
    /// A task that is due, or must be dispatched to matching again.
    Task(Box<HistoryTask>),
    /// A task from a peer.
    Incoming(Box<Arrival>),
    /// Flush the run's buffered events, because the namespace is active elsewhere or is being handed over.
    Moved(RunKey),
    /// The outcome of a call to another workflow.
    Called(CallId, Answer),
    /// The result of a request to a Nexus handler or callback receiver.
    Delivered(OutboundId, Box<Delivery>),
    /// Check the run for outbound requests to send.
    Call(RunKey),
    /// Take a turn to find out whether the workflow has buffered events, because replies are waiting on that.
    Look,
    /// Send the whole run to a peer shard as part of a resync.
    Seed(RunKey, StreamKey),
}

impl Work {
    /// Whether this is the request `id`, and a query or a poll for an update.
    pub(super) fn is_question(&self, id: RequestId) -> bool {
        let is_question = |call: &Call| matches!(call, Call::Query { .. } | Call::PollUpdate(_));
        matches!(self, Self::Request(asked, request) if *asked == id && is_question(&request.call))
    }

    /// Detaches the caller of this request. An update is still executed, but nobody waits for it.
    pub(super) fn forget_caller(&mut self, id: RequestId) {
        let Self::Request(asked, request) = self else { return };
        if let Call::Update(update) | Call::UpdateWithStart(_, update) = &mut request.call
            && *asked == id
        {
            update.wait_policy = None;
        }
    }

    /// The runs that must be loaded before the work can be decided, besides the current run, which always is.
    pub(super) fn runs(&self) -> Vec<RunId> {
        match self {
            Self::Request(_, request) => request.run.into_iter().collect(),
            Self::Task(task) => [task.run.run].into(),
            Self::Incoming(arrival) => {
                let (next, base) = match &arrival.incoming.kind {
                    IncomingKind::History(history) => {
                        (history.new_run.as_ref().map(|new| new.run), history.base.as_ref().map(|base| base.run))
                    }
                    IncomingKind::Reference { new_run, .. } => (new_run.as_ref().map(|new| new.run), None),
                    IncomingKind::Deletion { removal, .. } => {
                        (removal.as_ref().and_then(|removal| removal.successor), None)
                    }
                    IncomingKind::Activity { .. } => (None, None),
                };
                [arrival.incoming.run.run].into_iter().chain(next).chain(base).collect()
            }
            Self::Look => Vec::new(),
            Self::Called(id, _) => [id.run.run].into(),
            Self::Delivered(id, _) => [id.run.run].into(),
            Self::Moved(run) | Self::Call(run) | Self::Seed(run, _) => [run.run].into(),
        }
    }
}

/// A task that was received from a peer.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Arrival {
    /// The stream on which the task arrived.
    pub(super) stream: StreamKey,
    /// The parsed task.
    pub(super) incoming: Incoming,
    /// How the task reached the shard.
    pub(super) how: How,
}

impl Arrival {
    /// The stream's task to acknowledge once this one is durable.
    pub(super) fn acknowledges(&self) -> Option<(StreamKey, TaskId)> {
        matches!(self.how, How::Streamed(_)).then_some((self.stream, self.incoming.task))
    }
}

/// How a peer's task reached the shard.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum How {
    /// As a task of the stream, which is acknowledged once it is durable.
    Streamed(Box<ReplicationTask>),
    /// As a retry of the task that is quarantined under this key.
    Quarantined(TaskKey),
    /// Attached to another task, which waits for it and is acknowledged later.
    Ahead,
    /// Fetched because a later task, which belongs to this run, depends on it.
    Fetched(RunId),
}

/// A peer's task that cannot be applied.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Refused {
    /// The stream on which the task arrived.
    pub(super) stream: StreamKey,
    /// The task's id at its source.
    pub(super) source: TaskId,
    /// The task's run.
    pub(super) run: RunKey,
    /// The task.
    pub(super) task: Box<ReplicationTask>,
    /// Why the task cannot be applied; empty if it is only blocked behind another.
    pub(super) reason: String,
}

/// The placeholder run for tasks that name none.
pub(super) fn unknown_run() -> RunKey {
    let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([0; 16]), workflow: "".into() };
    RunKey { workflow, run: RunId::from_bytes([0; 16]) }
}
