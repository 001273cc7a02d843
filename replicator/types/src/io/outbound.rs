//! Requests of runs to Nexus handlers and to the receivers of callbacks, and what comes of them.

use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use core::time::Duration;

use proto::{
    meridian::nexus::v1::{Completion, Outcome, Reference},
    temporal::api::{
        common::v1::{Link, callback},
        failure::v1::Failure,
        history::v1::NexusOperationScheduledEventAttributes,
    },
};

use crate::{
    ids::{EventId, RunKey},
    version::FailoverVersion,
};

/// Names a request of a run.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct OutboundId {
    /// The run.
    pub run: RunKey,
    /// What it is for.
    pub purpose: Purpose,
    /// The version of the event that led to it. Another branch may have another event of the same id.
    pub version: FailoverVersion,
}

/// What a request is for.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Purpose {
    /// To start the operation that this event scheduled.
    Start(EventId),
    /// To cancel it.
    Cancel(EventId),
    /// To deliver the callback of this number.
    Callback(u32),
}

/// A request. It may be sent more than once.
#[derive(Clone, Debug, PartialEq)]
pub enum Outbound {
    /// Start an operation.
    Start {
        /// As it was scheduled.
        operation: Arc<NexusOperationScheduledEventAttributes>,
        /// What its callback has to name.
        reference: Reference,
        /// Leads to the caller.
        link: Box<Link>,
        /// How long the caller waits for the end.
        timeout: Option<Duration>,
    },
    /// Ask an operation to stop.
    Cancel {
        /// As it was scheduled.
        operation: Arc<NexusOperationScheduledEventAttributes>,
        /// What its handler calls it.
        token: String,
    },
    /// Say how a run ended.
    Callback {
        /// To whom.
        to: callback::Nexus,
        /// What.
        completion: Arc<Completion>,
    },
}

/// What came of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Delivery {
    /// The operation goes on under this token, and its handler will call back.
    Started(String, Vec<Link>),
    /// The operation is over already.
    Ended(Outcome, Vec<Link>),
    /// The cancel request or the callback was taken.
    Accepted,
    /// It was refused for good.
    Refused(Failure),
    /// It failed, and is to be repeated.
    Failed(Failure),
    /// It was not sent, for this reason. Nothing goes to its destination for so long.
    Blocked(String, Duration),
}
