//! What the failure of a call about one run means to a batch job.

use std::time::Duration;

use proto::{
    grpc::detail,
    meridian::batch::v1::DamagedWorkflowFailure,
    temporal::api::{
        enums::v1::ResourceExhaustedCause,
        errordetails::v1::{
            NamespaceInvalidStateFailure, NamespaceNotActiveFailure, NamespaceNotFoundFailure, ResourceExhaustedFailure,
        },
    },
};
use tonic::{Code, Status};

/// Only what concerns the run counts as a failure of the job.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Setback {
    RunNotFound,
    /// A failover, an outage, overload or a soft deletion. The job waits, for however long it lasts.
    Transient,
    /// The workflow is damaged or busy. The job waits for [`TROUBLE_PATIENCE`], and then goes on without it.
    RunTroubled,
    RunRefused,
}

/// Long enough for a repair from a peer, and for a workflow task to end.
pub(crate) const TROUBLE_PATIENCE: Duration = Duration::from_secs(5);

impl Setback {
    /// The status may be that of another share.
    pub(crate) fn of(status: &Status) -> Self {
        match status.code() {
            _ if concerns_namespace(status) => Self::Transient,
            _ if concerns_one_workflow(status) => Self::RunTroubled,
            Code::NotFound => Self::RunNotFound,
            Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded | Code::Cancelled => Self::Transient,
            _ => Self::RunRefused,
        }
    }
}

fn concerns_namespace(status: &Status) -> bool {
    detail::<NamespaceNotActiveFailure>(status).is_some()
        || detail::<NamespaceNotFoundFailure>(status).is_some()
        || detail::<NamespaceInvalidStateFailure>(status).is_some()
}

fn concerns_one_workflow(status: &Status) -> bool {
    let is_busy = |exhausted: ResourceExhaustedFailure| exhausted.cause() == ResourceExhaustedCause::BusyWorkflow;
    detail::<DamagedWorkflowFailure>(status).is_some() || detail(status).is_some_and(is_busy)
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

    #[test]
    fn only_the_trouble_of_one_workflow_is_not_waited_out() {
        let exhausted =
            |cause: ResourceExhaustedCause| Failure::ResourceExhausted { message: "no".into(), cause: cause.into() };
        for (failure, expected) in [
            (Failure::Damaged("a batch".into()), Setback::RunTroubled),
            (exhausted(ResourceExhaustedCause::BusyWorkflow), Setback::RunTroubled),
            (exhausted(ResourceExhaustedCause::SystemOverloaded), Setback::Transient),
            (Failure::Unavailable("the store".into()), Setback::Transient),
        ] {
            assert_eq!(Setback::of(&Error::from(failure.clone()).into()), expected, "{failure:?}");
        }
    }
}
