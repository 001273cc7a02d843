//! Calls of one workflow on another, and the answers.

use super::{Failure, Reply, Response};
use crate::ids::{EventId, RunId, RunKey};

/// A call of one workflow on another.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct CallId {
    /// The run that calls.
    pub run: RunKey,
    /// The event that began it.
    pub event: EventId,
    /// Whether the run had closed.
    pub is_left: bool,
}

/// What the other workflow answered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Answer {
    /// It did what was wanted; the run that did, if that matters.
    Done(Option<RunId>),
    /// It never will.
    Refused(Why),
}

/// Why a call was refused for good.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Why {
    /// There is no such run, or it is over.
    NotFound,
    /// Another run is in the way of a start.
    AlreadyExists,
    /// It has taken as many as it may, or cannot take this one.
    Limit,
}

impl Answer {
    /// What a reply means; `None`: nobody knows, or not now. The call has to be repeated.
    #[must_use]
    pub fn of(reply: &Reply) -> Option<Self> {
        Some(match reply {
            Ok(Response::Started(started)) => Self::Done(RunId::parse(&started.first_execution_run_id).ok()),
            Ok(_) => Self::Done(None),
            Err(Failure::NotFound(_)) => Self::Refused(Why::NotFound),
            Err(Failure::AlreadyStarted { .. }) => Self::Refused(Why::AlreadyExists),
            Err(Failure::InvalidArgument(_)) => Self::Refused(Why::Limit),
            Err(_) => return None,
        })
    }
}
