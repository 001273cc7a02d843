//! What the failure of a call about one run means to a batch job.

use prost::{Message, Name};
use proto::{
    google::rpc,
    temporal::api::errordetails::v1::{
        NamespaceInvalidStateFailure, NamespaceNotActiveFailure, NamespaceNotFoundFailure,
    },
};
use tonic::{Code, Status};

/// Only a refusal that concerns the run counts as a failure of the job.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Setback {
    RunNotFound,
    /// A failover, an outage, overload or a soft deletion. The job waits, for however long it lasts.
    Transient,
    RunRefused,
}

impl Setback {
    /// The status may be that of another share.
    pub(super) fn of(status: &Status) -> Self {
        match status.code() {
            _ if concerns_namespace(status) => Self::Transient,
            Code::NotFound => Self::RunNotFound,
            Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded | Code::Cancelled => Self::Transient,
            _ => Self::RunRefused,
        }
    }
}

fn concerns_namespace(status: &Status) -> bool {
    let of_namespace = [
        NamespaceNotActiveFailure::type_url(),
        NamespaceNotFoundFailure::type_url(),
        NamespaceInvalidStateFailure::type_url(),
    ];
    let details = rpc::Status::decode(status.details()).unwrap_or_default().details;
    details.iter().any(|detail| of_namespace.contains(&detail.type_url))
}

#[cfg(test)]
mod tests {
    use proto::temporal::api::enums::v1::NamespaceState;
    use replicator::io::Failure;

    use super::*;
    use crate::errors::Error;

    #[test]
    fn the_state_of_the_namespace_holds_a_job() {
        let soft_deleted = Error::NamespaceInvalidState {
            namespace: "shop".into(),
            state: NamespaceState::SoftDeleted,
            allowed: vec![NamespaceState::Registered],
        };
        let not_active = Failure::NotActive { namespace: "shop".into(), current: "a".into(), active: "b".into() };
        for error in [soft_deleted, not_active.into(), Error::NamespaceNotFound("shop".into())] {
            assert_eq!(Setback::of(&error.clone().into()), Setback::Transient, "{error:?}");
        }
        assert_eq!(Setback::of(&Status::not_found("no such run")), Setback::RunNotFound);
        assert_eq!(Setback::of(&Status::failed_precondition("the run is paused")), Setback::RunRefused);
    }
}
