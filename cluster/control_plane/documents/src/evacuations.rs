//! The replicated record of evacuations: how copies merge, and what follows from it.

use proto::meridian::evacuation::v1::{Evacuation, Evacuations};
use replicator::version::ClusterName;

use crate::document::Replicated;

impl Replicated for Evacuations {
    const NAME: &'static str = "evacuations";

    /// The later evacuation of a cluster replaces the earlier one. Within one, only a move's target writes its state.
    fn merge_copy(&mut self, other: Self) {
        for (cluster, theirs) in other.by_cluster {
            let ours = self.by_cluster.entry(cluster).or_default();
            let rank = |it: &Evacuation| (it.number, it.start_time.map(|time| (time.seconds, time.nanos)));
            if rank(ours) < rank(&theirs) {
                *ours = theirs;
            } else if rank(ours) == rank(&theirs) {
                ours.is_aborted |= theirs.is_aborted;
                for (ours, theirs) in
                    ours.moves.iter_mut().zip(theirs.moves).filter(|(ours, theirs)| ours.state < theirs.state)
                {
                    *ours = theirs;
                }
            }
        }
    }
}

/// The clusters that a namespace is kept from.
pub fn evacuated_clusters(all: &Evacuations, namespace: &str) -> Vec<ClusterName> {
    all.by_cluster
        .iter()
        .filter(|(_, it)| health::is_evacuated(it, namespace))
        .map(|(cluster, _)| cluster.as_str().into())
        .collect()
}

#[cfg(test)]
mod tests {
    use proto::meridian::evacuation::v1::{Move, MoveState};

    use super::*;

    fn copy(number: i64, states: &[MoveState], is_aborted: bool) -> Evacuations {
        let moves = states.iter().map(|state| Move { state: (*state).into(), ..Move::default() }).collect();
        Evacuations {
            by_cluster: [("a".into(), Evacuation { number, moves, is_aborted, ..Evacuation::default() })].into(),
        }
    }

    #[test]
    fn copies_merge_in_any_order() {
        use MoveState::{Failed, Moved, Moving, Unspecified as Waiting};
        let cases = [
            (copy(1, &[Moved, Waiting], false), copy(1, &[Moving, Failed], true), copy(1, &[Moved, Failed], true)),
            (copy(1, &[Moved, Moved], true), copy(2, &[Waiting], false), copy(2, &[Waiting], false)),
            (Evacuations::default(), copy(1, &[Moving], false), copy(1, &[Moving], false)),
        ];
        for (one, other, merged) in cases {
            for (mut ours, theirs) in [(one.clone(), other.clone()), (other, one)] {
                ours.merge_copy(theirs);
                assert_eq!(ours, merged);
            }
        }
    }
}
