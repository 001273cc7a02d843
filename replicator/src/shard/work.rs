//! What waits at a slot until its workflow is ready to decide.

use alloc::{boxed::Box, string::String, vec::Vec};

use proto::temporal::server::api::replication::v1::ReplicationTask;

use crate::{
    ids::{NamespaceId, RunId, RunKey, TaskId, WorkflowKey},
    io::{Answer, Call, CallId, Delivery, OutboundId, Request, RequestId, StreamKey},
    stream::{Incoming, incoming::IncomingKind},
    task::{HistoryTask, TaskKey},
};

/// One thing to decide about a workflow.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Work {
    /// A caller wants something.
    Request(RequestId, Box<Request>),
    /// A task is due, or is to be offered to matching once more.
    Task(Box<HistoryTask>),
    /// A peer sent something.
    Incoming(Box<Arrival>),
    /// The namespace is active elsewhere, or is being handed over: write the events that the run has buffered.
    Moved(RunKey),
    /// Another workflow has answered a call.
    Called(CallId, Answer),
    /// A request to a Nexus handler or to the receiver of a callback is over.
    Delivered(OutboundId, Box<Delivery>),
    /// Look again at what the run wants of other workflows.
    Call(RunKey),
    /// Answers wait to learn whether the workflow has buffered events. A turn shows that.
    Look,
    /// A peer's shard needs all of the run for a full resend.
    Seed(RunKey, StreamKey),
}

impl Work {
    /// Whether it is the question that a caller sent with this request.
    pub(super) fn is_question(&self, id: RequestId) -> bool {
        let is_question = |call: &Call| matches!(call, Call::Query { .. } | Call::PollUpdate(_));
        matches!(self, Self::Request(asked, request) if *asked == id && is_question(&request.call))
    }

    /// The caller of this request has gone. An update is still carried out, but nobody waits for it.
    pub(super) fn forget_caller(&mut self, id: RequestId) {
        let Self::Request(asked, request) = self else { return };
        if let Call::Update(update) | Call::UpdateWithStart(_, update) = &mut request.call
            && *asked == id
        {
            update.wait_policy = None;
        }
    }

    /// The runs that have to be known before it can be decided; the current one always is.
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

/// Something that a peer sent.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Arrival {
    /// The stream on which it came.
    pub(super) stream: StreamKey,
    /// What it contains.
    pub(super) incoming: Incoming,
    /// How it came.
    pub(super) how: How,
}

impl Arrival {
    /// The task of the stream that is acknowledged when this is durable.
    pub(super) fn acknowledges(&self) -> Option<(StreamKey, TaskId)> {
        matches!(self.how, How::Streamed(_)).then_some((self.stream, self.incoming.task))
    }
}

/// How something came from a peer.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum How {
    /// As a task of the stream, which is acknowledged when it is durable.
    Streamed(Box<ReplicationTask>),
    /// It was in quarantine under this key, and is tried again.
    Quarantined(TaskKey),
    /// It came with a task that waits for it, and that is acknowledged later.
    Ahead,
    /// It was fetched because a later task needs it, which is of this run.
    Fetched(RunId),
}

/// A peer's task that cannot be applied.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Refused {
    /// The stream on which it came.
    pub(super) stream: StreamKey,
    /// Its id there.
    pub(super) source: TaskId,
    /// Its run.
    pub(super) run: RunKey,
    /// The task.
    pub(super) task: Box<ReplicationTask>,
    /// Why it cannot be applied; empty when it waits behind another.
    pub(super) reason: String,
}

/// The run of tasks that name none.
pub(super) fn unknown_run() -> RunKey {
    let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([0; 16]), workflow: "".into() };
    RunKey { workflow, run: RunId::from_bytes([0; 16]) }
}
