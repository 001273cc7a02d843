//! Requests from runs to Nexus handlers and callback receivers, and their results.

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

/// Identifies an outbound request of a run.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct OutboundId {
    /// The run.
    pub run: RunKey,
    /// What the request is for.
    pub purpose: Purpose,
    /// The version of the event that caused the request. Another branch may have a different event with the same id.
    pub version: FailoverVersion,
}

/// What a request is for.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Purpose {
    /// To start the operation that this event scheduled.
    Start(EventId),
    /// To cancel the operation that this event scheduled.
    Cancel(EventId),
    /// To deliver the callback with this number.
    Callback(u32),
}

/// A request. It may be sent more than once.
#[derive(Clone, Debug, PartialEq)]
pub enum Outbound {
    /// Start an operation.
    Start {
        /// The attributes of the scheduled event.
        operation: Arc<NexusOperationScheduledEventAttributes>,
        /// The reference that the operation's callback must carry.
        reference: Reference,
        /// A link to the caller.
        link: Box<Link>,
        /// How long the caller waits for the operation to complete.
        timeout: Option<Duration>,
    },
    /// Request cancellation of an operation.
    Cancel {
        /// The attributes of the scheduled event.
        operation: Arc<NexusOperationScheduledEventAttributes>,
        /// The handler's token for the operation.
        token: String,
    },
    /// Report the completion of a run.
    Callback {
        /// The receiver.
        to: callback::Nexus,
        /// The completion to report.
        completion: Arc<Completion>,
    },
}

/// The result of an outbound request.
#[derive(Clone, Debug, PartialEq)]
pub enum Delivery {
    /// The operation runs asynchronously under this token, and its handler will call back.
    Started(String, Vec<Link>),
    /// The operation completed synchronously.
    Ended(Outcome, Vec<Link>),
    /// The cancellation request or the callback was accepted.
    Accepted,
    /// The request was rejected permanently.
    Refused(Failure),
    /// The request failed and must be retried.
    Failed(Failure),
    /// The request was not sent, for the given reason. Its destination is blocked for the given duration.
    Blocked(String, Duration),
}
