//! The work that is parked at a slot until its workflow is ready to decide.

use alloc::{boxed::Box, string::String, vec::Vec};

use proto::temporal::server::api::replication::v1::ReplicationTask;

use crate::{
    ids::{NamespaceId, RunId, RunKey, TaskId, WorkflowKey},
    io::{Call, CallId, CallOutcome, Delivery, OutboundId, Request, RequestId, StreamKey},
    stream::{Incoming, incoming::IncomingKind},
    task::{HistoryTask, TaskKey},
    workflow::activities::activity_attempt::UndeliveredStart,
};

/// One item of work for a workflow.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Work {
    /// A caller's request.
    Request(RequestId, Box<Request>),
    /// A task that is due, or must be dispatched to matching again.
    Task(Box<HistoryTask>),
    /// A task from a peer.
    Incoming(Box<InboundTask>),
    /// Flush the run's buffered events, because the namespace is active elsewhere or is being handed over.
    FlushBuffer(RunKey),
    /// Retry the run's tasks that were started before a failover, and are lost.
    RetryLostTasks(RunKey),
    /// The outcome of a call to another workflow.
    CallCompleted(CallId, CallOutcome),
    /// The result of a request to a Nexus handler or callback receiver.
    DeliveryCompleted(OutboundId, Box<Delivery>),
    /// Check the run for outbound requests to send.
    CheckOutbound(RunKey),
    /// Take a turn to find out whether the workflow has buffered events, because replies are waiting on that.
    CheckBuffer,
    /// Take back the start of an activity of the current run, because the synchronous replica has not confirmed it.
    RevertStart(UndeliveredStart),
    /// Send the whole run to a peer shard as part of a resync.
    Resync(RunKey, StreamKey),
}

impl Work {
    /// Whether this is the request `id`, and a query or a poll for an update.
    pub(super) fn is_read_only_request(&self, id: RequestId) -> bool {
        let is_read_only = |call: &Call| matches!(call, Call::Query { .. } | Call::PollUpdate(_));
        matches!(self, Self::Request(request_id, request) if *request_id == id && is_read_only(&request.call))
    }

    /// Detaches the caller of this request. An update is still executed, but nobody waits for it.
    pub(super) fn detach_caller(&mut self, id: RequestId) {
        let Self::Request(request_id, request) = self else { return };
        if let Call::Update(update) | Call::UpdateWithStart(_, update) = &mut request.call
            && *request_id == id
        {
            update.wait_policy = None;
        }
    }

    /// The run that made the call or request, if this is the result of one.
    pub(super) fn outbound_result_for(&self) -> Option<RunId> {
        match self {
            Self::CallCompleted(CallId { run, .. }, _) | Self::DeliveryCompleted(OutboundId { run, .. }, _) => {
                Some(run.run)
            }
            _ => None,
        }
    }

    /// The runs that must be loaded before the work can be decided, besides the current run, which always is.
    pub(super) fn required_runs(&self) -> Vec<RunId> {
        match self {
            Self::Request(_, request) => request.run.into_iter().collect(),
            Self::Task(task) => [task.run.run].into(),
            Self::Incoming(inbound) => {
                let (next, base) = match &inbound.incoming.kind {
                    IncomingKind::History(history) => {
                        let base = history.base.as_ref().map(|base| base.run);
                        (
                            history.new_run.as_ref().map(|new| new.run),
                            base.or_else(|| history.reset_base(inbound.incoming.run.run)),
                        )
                    }
                    IncomingKind::Reference { new_run, state, .. } => {
                        (new_run.as_ref().map(|new| new.run), state.as_ref().and_then(|state| state.successor))
                    }
                    IncomingKind::Deletion { removal, .. } => {
                        (removal.as_ref().and_then(|removal| removal.successor), None)
                    }
                    IncomingKind::Activity { .. } => (None, None),
                };
                [inbound.incoming.run.run].into_iter().chain(next).chain(base).collect()
            }
            Self::CheckBuffer | Self::RevertStart(_) => Vec::new(),
            Self::CallCompleted(id, _) => [id.run.run].into(),
            Self::DeliveryCompleted(id, _) => [id.run.run].into(),
            Self::FlushBuffer(run) | Self::RetryLostTasks(run) | Self::CheckOutbound(run) | Self::Resync(run, _) => {
                [run.run].into()
            }
        }
    }
}

/// A task that was received from a peer.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct InboundTask {
    /// The stream on which the task arrived.
    pub(super) stream: StreamKey,
    /// The parsed task.
    pub(super) incoming: Incoming,
    /// How the task reached the shard.
    pub(super) origin: InboundOrigin,
}

impl InboundTask {
    /// Whether later tasks of a run wait for this one: it belongs to that run, or was fetched for a task that does.
    pub(super) fn blocks(&self, run: RunId) -> bool {
        self.incoming.run.run == run || self.origin == InboundOrigin::Fetched(run)
    }

    /// The stream's task to acknowledge once this one is durable.
    pub(super) fn task_to_ack(&self) -> Option<(StreamKey, TaskId)> {
        matches!(self.origin, InboundOrigin::Streamed(_)).then_some((self.stream, self.incoming.task))
    }
}

/// How a peer's task reached the shard.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum InboundOrigin {
    /// As a task of the stream, which is acknowledged once it is durable.
    Streamed(Box<ReplicationTask>),
    /// As a retry of the task that is quarantined under this key.
    Quarantined(TaskKey),
    /// Attached to another task, which waits for it and is acknowledged later.
    Piggybacked,
    /// Fetched because a later task, which belongs to this run, depends on it.
    Fetched(RunId),
    /// From a caller, who waits until it is durable or rejected.
    Requested(RequestId),
}

/// A peer's task that cannot be applied.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct RejectedTask {
    /// The stream on which the task arrived.
    pub(super) stream: StreamKey,
    /// The task's id at its source.
    pub(super) source_task_id: TaskId,
    /// The task's run.
    pub(super) run: RunKey,
    /// The task.
    pub(super) task: Box<ReplicationTask>,
    /// Why the task cannot be applied; empty if it is only blocked behind another.
    pub(super) reason: String,
}

/// The state of a namespace's peers, as far as the result of a fetch depends on it.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchPeers {
    /// The source was restored. It responds only after its resync, which is waiting for the task that needs the fetch.
    pub(super) is_source_recovering: bool,
    /// A member other than the source may have written what has not arrived.
    pub(super) has_unquiesced_third: bool,
    /// Some peer was restored from a backup.
    pub(super) has_restored: bool,
}

/// The placeholder run for tasks that name none.
pub(super) fn unknown_run() -> RunKey {
    let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([0; 16]), workflow: "".into() };
    RunKey { workflow, run: RunId::from_bytes([0; 16]) }
}
