//! Errors of calls to other hosts.

use std::error::Error;

use tonic::{Code, ConnectError, Status};
use uuid::Uuid;

/// Why a call to another host failed, classified by what the caller may do next.
#[derive(Debug)]
pub enum HostCallError {
    /// The host responded with this status.
    Refused(Status),
    /// The host does not own the call's target and did nothing. Look up the owner and retry.
    Moved,
    /// The host could not be reached, so the call had no effect.
    NotReached,
    /// The host was reached but did not respond. The outcome is unknown.
    Lost,
}

impl std::fmt::Display for HostCallError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Refused(status) => status.message(),
            Self::Moved => "it is not the owner",
            Self::NotReached => "it is unreachable",
            Self::Lost => "no response",
        })
    }
}

impl HostCallError {
    /// Classifies the status of a failed call.
    #[must_use]
    pub fn from_status(status: Status) -> Self {
        // A status that came from the other host has no source.
        match status.source() {
            None if is_moved(&status) => Self::Moved,
            None => Self::Refused(status),
            Some(source) if is_connect_error(source) => Self::NotReached,
            Some(_) => Self::Lost,
        }
    }

    /// Whether the call certainly had no effect.
    #[must_use]
    pub fn had_no_effect(&self) -> bool {
        matches!(self, Self::Moved | Self::NotReached)
    }
}

/// Whether a status says that the host does not own the call's target.
#[must_use]
pub fn is_moved(status: &Status) -> bool {
    status.code() == Code::Unavailable && status.metadata().contains_key(MOVED)
}

fn is_connect_error(error: &(dyn Error + 'static)) -> bool {
    error.is::<ConnectError>() || error.source().is_some_and(is_connect_error)
}

/// The process to which a status redirects a poll, if any.
#[must_use]
pub fn poll_redirect_target(status: &Status) -> Option<Uuid> {
    status.metadata().get(POLL_REDIRECT)?.to_str().ok()?.parse().ok()
}

/// Metadata key of a status that ends a poll. The value is the process that has work for the poller.
pub const POLL_REDIRECT: &str = "meridian-wanted-at";

/// Metadata key of a status: the host does not own the call's target and did nothing.
pub const MOVED: &str = "meridian-moved";

#[cfg(test)]
mod tests {
    use tonic::metadata::MetadataValue;

    use super::*;

    #[test]
    fn statuses_are_classified() {
        let broken = || std::io::Error::other("broken");
        let mut moved = Status::unavailable("elsewhere");
        moved.metadata_mut().insert(MOVED, MetadataValue::from_static("true"));
        check(moved, "Moved");
        check(Status::unavailable("busy"), "Refused");
        check(Status::not_found("gone"), "Refused");
        check(Status::from_error(Box::new(ConnectError(Box::new(broken())))), "NotReached");
        check(Status::from_error(Box::new(broken())), "Lost");
    }

    #[track_caller]
    fn check(status: Status, expected: &str) {
        let found = format!("{:?}", HostCallError::from_status(status));
        assert!(found.starts_with(expected), "{found}");
    }
}
