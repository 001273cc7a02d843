//! Calls from one workflow to another, and their outcomes.

use super::{Failure, Reply, Response};
use crate::ids::{EventId, RunId, RunKey};

/// Identifies a call from one workflow to another.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct CallId {
    /// The calling run.
    pub run: RunKey,
    /// The event that initiated the call.
    pub event: EventId,
    /// Whether the calling run had closed.
    pub is_after_close: bool,
}

/// The outcome of a call to another workflow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CallOutcome {
    /// The call succeeded; with the run that handled it, where relevant.
    Done(Option<RunId>),
    /// The call was rejected permanently.
    Refused(RefusalReason),
}

/// Why a call was rejected permanently.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RefusalReason {
    /// The run does not exist, or has closed.
    NotFound,
    /// The start conflicts with an existing run.
    AlreadyExists,
    /// The target has reached a limit, or cannot accept this call.
    Limit,
}

impl CallOutcome {
    /// Interprets a reply. `None`: the outcome is unknown or the failure is transient, so the call must be retried.
    #[must_use]
    pub fn from_reply(reply: &Reply) -> Option<Self> {
        Some(match reply {
            Ok(Response::Started(started)) => Self::Done(RunId::parse(&started.first_execution_run_id).ok()),
            Ok(_) => Self::Done(None),
            Err(Failure::NotFound(_)) => Self::Refused(RefusalReason::NotFound),
            Err(Failure::AlreadyStarted { .. }) => Self::Refused(RefusalReason::AlreadyExists),
            Err(Failure::InvalidArgument(_)) => Self::Refused(RefusalReason::Limit),
            Err(_) => return None,
        })
    }
}
