//! Decides the next step of one move of an evacuation or a failback, and whether a failed step is tried again.

use failover_client::is_already_handing_over;
use proto::meridian::evacuation::v1::{EvacuationRequest, Move};
use replicator::{
    placement::{IdSet, Placement},
    version::{ClusterName, FailoverVersion},
};
use tonic::{Code, Status};

/// A move as it was planned.
#[derive(Clone, Debug)]
pub(super) struct Order {
    selection: Selection,
    /// The workflow IDs of the plan.
    ids: IdSet,
    to: ClusterName,
    /// The namespace's highest version when the plan was made.
    planned_at: FailoverVersion,
    is_forced: bool,
}

/// Which workflow IDs move.
#[derive(Clone, Debug)]
enum Selection {
    /// An evacuation takes all that this cluster has by now.
    ShareOf(ClusterName),
    /// A failback takes those of its plan, wherever they are.
    Planned,
}

/// What the target does next.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// Its record is older than the plan. A cluster that has just come back may believe that it is still active.
    AwaitRecord,
    /// The IDs have arrived.
    Done,
    /// Nothing is left to move, because another failover has taken IDs to this cluster.
    Overtaken(ClusterName),
    HandOver(IdSet),
    Force(IdSet),
}

impl Order {
    pub(super) fn new(request: &EvacuationRequest, planned: &Move) -> Self {
        Self {
            selection: match request.is_failback {
                true => Selection::Planned,
                false => Selection::ShareOf(request.cluster.as_str().into()),
            },
            ids: IdSet::from_wire(&planned.ids).unwrap_or_default(),
            to: planned.to_cluster.as_str().into(),
            planned_at: FailoverVersion(planned.old_version),
            is_forced: request.is_forced,
        }
    }

    /// Decides by the target's record of the namespace.
    pub(super) fn next_step(&self, placement: &Placement) -> Step {
        if placement.highest().version < self.planned_at {
            return Step::AwaitRecord;
        }
        let unmoved = self.unmoved_ids(placement);
        let ids = match &self.selection {
            Selection::ShareOf(evacuated) => placement.share_of(evacuated),
            Selection::Planned => unmoved.clone(),
        };
        match (ids.is_empty(), self.is_forced) {
            (true, _) => placement.clusters_of(&unmoved).into_iter().next().map_or(Step::Done, Step::Overtaken),
            (false, true) => Step::Force(ids),
            (false, false) => Step::HandOver(ids),
        }
    }

    /// The workflow IDs of the plan that are not in the target.
    pub(super) fn unmoved_ids(&self, placement: &Placement) -> IdSet {
        self.ids.without(&placement.share_of(&self.to))
    }
}

/// Why a step has failed. The strings are for the operator.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Setback {
    /// The cause may pass by itself.
    Passing(String),
    /// Only an operator can remove the cause.
    Lasting(String),
}

impl Setback {
    pub(super) fn reason(&self) -> &str {
        match self {
            Self::Passing(reason) | Self::Lasting(reason) => reason,
        }
    }
}

impl From<Status> for Setback {
    fn from(status: Status) -> Self {
        let reason = status.message().to_owned();
        match status.code() {
            // A handover that an earlier attempt began ends by itself.
            Code::FailedPrecondition if is_already_handing_over(&status) => Self::Passing(reason),
            Code::FailedPrecondition | Code::InvalidArgument | Code::PermissionDenied | Code::Unimplemented => {
                Self::Lasting(reason)
            }
            _ => Self::Passing(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use failover_client::already_handing_over;
    use replicator::placement::Assignment;

    use super::*;

    /// The first 30 % of the IDs are in one cluster, and the others in another, under one version.
    fn placement(first: &str, rest: &str, version: i64) -> Placement {
        let (version, first_ids) = (FailoverVersion(version), IdSet::select("", 30));
        Placement::whole(rest.into(), version).with(&first_ids, &Assignment { version, cluster: first.into() })
    }

    #[test]
    fn an_evacuation_moves_the_share_of_its_cluster_and_a_failback_what_it_has_planned() {
        let (first, all) = (IdSet::select("", 30), IdSet::ALL);
        let of_a = EvacuationRequest { cluster: "a".into(), ..EvacuationRequest::default() };
        let forced = EvacuationRequest { is_forced: true, ..of_a.clone() };
        let failback = EvacuationRequest { cluster: "b".into(), is_failback: true, ..EvacuationRequest::default() };
        let planned = Move { to_cluster: "b".into(), ids: first.to_wire(), old_version: 11, ..Move::default() };
        for (request, placement, expected) in [
            (&of_a, placement("a", "c", 1), Step::AwaitRecord),
            (&of_a, placement("a", "c", 11), Step::HandOver(first.clone())),
            (&of_a, placement("a", "a", 21), Step::HandOver(all)),
            (&forced, placement("a", "c", 11), Step::Force(first.clone())),
            (&of_a, placement("b", "c", 12), Step::Done),
            (&of_a, placement("c", "c", 13), Step::Overtaken("c".into())),
            (&failback, placement("c", "c", 13), Step::HandOver(first.clone())),
            (&failback, placement("b", "c", 12), Step::Done),
        ] {
            assert_eq!(Order::new(request, &planned).next_step(&placement), expected, "{request:?} with {placement:?}");
        }
    }

    #[test]
    fn only_a_refusal_ends_a_move_at_once() {
        for (status, is_lasting) in [
            (Status::unavailable(""), false),
            (Status::aborted(""), false),
            (already_handing_over("shop"), false),
            (Status::failed_precondition(""), true),
            (Status::permission_denied(""), true),
        ] {
            assert_eq!(matches!(Setback::from(status.clone()), Setback::Lasting(_)), is_lasting, "{status}");
        }
    }
}
