//! Output commit: what the synchronous replica must have before an output leaves the cluster.
//!
//! By default that is every write of the output's workflow. This file has all exceptions.

use alloc::string::String;

use crate::{
    ids::EventId,
    io::{Call, Failure, Reply, Response, StartedActivity},
};

/// What an output depends on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Dependency {
    /// The workflow's events, except the start of a workflow task. If a failover loses the start of a task, the task is
    /// handed out again, as after a timeout.
    Events,
    /// Every write of the workflow that has a replication task.
    Writes,
    /// Those, and its buffered events, which have none if a peer cannot read them.
    Buffer,
    /// Those writes, and the buffered signal with this request id.
    Signal(String),
    /// Those writes, and the removal that follows a deletion.
    Removal,
    /// The same, for a reply that only says that a run is not there.
    Absence,
    /// Those writes, among them the start of the activity with this scheduled event.
    ActivityStart(EventId),
}

impl Dependency {
    /// What the reply to a call may depend on; `None` if it never waits.
    pub(super) fn of_call(call: &Call) -> Option<Self> {
        Some(match call {
            // Replication and operators need these to end an outage. The last one reveals nothing.
            Call::UnconfirmedView | Call::Divergence | Call::InputOutcomes(_) | Call::ResetSticky => return None,
            Call::Signal(signal) if !signal.request_id.is_empty() => Self::Signal(signal.request_id.clone()),
            Call::SignalWithStart(signal) if !signal.request_id.is_empty() => Self::Signal(signal.request_id.clone()),
            Call::StartActivity { scheduled, .. } => Self::ActivityStart(*scheduled),
            Call::Delete => Self::Removal,
            Call::ExternalRequest(_) => Self::Buffer,
            call if call.acknowledges_write() => Self::Buffer,
            _ => Self::Writes,
        })
    }

    /// What the reply does depend on.
    pub(super) fn of_reply(self, reply: &Reply) -> Option<Self> {
        match reply {
            // These say nothing about the workflow.
            Err(Failure::Unavailable(_) | Failure::Damaged(_) | Failure::NotActive { .. } | Failure::ShardMoved) => {
                None
            }
            Err(Failure::NotFound(_)) => Some(Self::Absence),
            Err(_) => Some(Self::Writes),
            // SDKs cancel an activity whose heartbeat hangs.
            Ok(Response::Heartbeat { cancel_requested: false, is_paused: false, is_reset: false }) => None,
            Ok(Response::WorkflowTask(_)) => Some(Self::Events),
            // With a limit on attempts, a lost start would allow one attempt too many.
            Ok(Response::ActivityTask(task)) if !has_limited_attempts(task) => Some(Self::Events),
            Ok(_) => Some(self),
        }
    }

    /// Whether the output tells its receiver that a write has succeeded.
    pub(super) fn is_acknowledgement(&self) -> bool {
        !matches!(self, Self::Events | Self::Writes | Self::Absence | Self::ActivityStart(_))
    }
}

/// Whether a reply answers a worker's poll with a task.
pub(super) fn hands_out_task(reply: &Reply) -> bool {
    matches!(reply, Ok(Response::WorkflowTask(_) | Response::ActivityTask(_)))
}

pub(super) fn has_limited_attempts(task: &StartedActivity) -> bool {
    task.poll.retry_policy.as_ref().is_none_or(|policy| policy.maximum_attempts != 0)
}
