//! Validation that needs only the request. Each family of checks has a file, and the first error is returned.
//!
//! The core checks what depends on the run, and rejects unimplemented features by name. The messages are those of
//! Temporal's server, because people search for them.

mod activity;
mod execution;
mod limits;
mod nexus;
mod pause;
mod poll;
mod priority;
mod queue;
mod reset;
mod retry;
mod schedule;
mod signal;
mod start;
mod time;
mod update;
mod update_with_start;

pub(crate) use crate::validation::{
    activity::{
        CANCEL_TOO_LARGE, HEARTBEAT_TOO_LARGE, RESULT_TOO_LARGE, activity_failure, by_id, command_fields,
        fail_too_large, shrink, standalone_activity,
    },
    execution::{chain, execution},
    limits::{SizeLimits, blob, identity, page_size, page_size_within, request_id},
    nexus::{callbacks, operation_id, operation_token, standalone_operation},
    pause::{pause, pause_texts},
    poll::{build_id, deployment, deployment_name, poll},
    priority::priority,
    queue::task_queue,
    reset::reset,
    schedule::{schedule, schedule_id},
    signal::signal,
    start::{signal_with_start, start},
    update::{update, update_ref},
    update_with_start::update_with_start,
};

use crate::errors::Error;

/// The outcome of a check.
pub(crate) type Check = Result<(), Error>;

/// A field that asks for a behaviour which the server lacks.
pub(crate) fn unset<T>(field: &str, value: Option<&T>) -> Check {
    value.map_or(Ok(()), |_| Err(Error::unsupported(field)))
}

fn refuse(message: impl Into<String>) -> Check {
    Err(Error::invalid(message))
}

/// The error message, for tests.
#[cfg(test)]
fn text(check: Check) -> Option<String> {
    check.err().map(|error| {
        let status = tonic::Status::from(error);
        assert_eq!(status.code(), tonic::Code::InvalidArgument, "{status:?}");
        status.message().to_owned()
    })
}
