//! The record of the moves that canaries and drills make: when each is due, and where its workflow IDs belong.
//!
//! The owner of a move records it before anything moves, and postpones its deadline while it runs. If the owner dies, the deadline
//! passes, and the clusters return the IDs themselves.

use std::time::Duration;

use prost::Message as _;
use proto::meridian::{
    evacuation::v1::Evacuations,
    shares::v1::{MovedPart, TemporaryMove, TemporaryMoveState as State, TemporaryMoves},
};
use replicator::{namespace::Namespace, placement::IdSet, time::Timestamp, version::ClusterName};
use tonic::Status;

use crate::{
    document::{Document, Replicated},
    evacuations::evacuated_clusters,
};

impl Replicated for TemporaryMoves {
    const NAME: &'static str = "temporary moves";

    /// The parts are those of the later deadline. Everything else only grows.
    fn merge_copy(&mut self, other: Self) {
        for (owner, mut theirs) in other.by_owner {
            let ours = self.by_owner.entry(owner).or_default();
            let age =
                |it: &TemporaryMove| (deadline(it), Vec::from_iter(it.parts.iter().map(MovedPart::encode_to_vec)));
            if age(ours) < age(&theirs) {
                std::mem::swap(ours, &mut theirs);
            }
            (ours.state, ours.is_ended) = (ours.state.max(theirs.state), ours.is_ended || theirs.is_ended);
            ours.drill_id = theirs.drill_id.max(std::mem::take(&mut ours.drill_id));
            ours.settled_by.extend(theirs.settled_by);
            ours.settled_by.sort();
            ours.settled_by.dedup();
            if ours.is_ended {
                (ours.parts, ours.settled_by) = Default::default();
            }
        }
        while MAX_MOVES < self.by_owner.len()
            && let Some(oldest) =
                self.by_owner.iter().min_by_key(|(_, it)| deadline(it)).map(|(owner, _)| owner.clone())
        {
            self.by_owner.remove(&oldest);
        }
    }
}

impl Document<TemporaryMoves> {
    /// Records a move, or postpones its deadline. Returns whether its owner may go on.
    pub async fn renew(
        &self,
        owner: &str,
        mut next: TemporaryMove,
        now: Timestamp,
        lease: Duration,
    ) -> Result<bool, Status> {
        if let Some(known) = self.get().by_owner.get(owner) {
            if known.state() != State::Unspecified {
                return Ok(false);
            }
            for (part, known) in next.parts.iter_mut().zip(&known.parts) {
                part.failover_version = known.failover_version;
            }
            if next.parts == known.parts && now + lease * 3 / 4 < deadline(known) {
                return Ok(true);
            }
            next.deadline = Some((now + lease).max(deadline(known) + Duration::from_millis(1)).into());
        }
        next.deadline.get_or_insert((now + lease).into());
        self.add(owner, next).await.map(|()| true)
    }

    /// Records that nobody postpones the deadline of a move any more.
    pub async fn finish(&self, owner: &str, state: State) -> Result<(), Status> {
        self.amend(owner, TemporaryMove { state: state.into(), ..TemporaryMove::default() }).await
    }

    /// Records that the owner of a move has returned its IDs itself.
    pub async fn end(&self, owner: &str) -> Result<(), Status> {
        self.amend(owner, TemporaryMove { state: State::Returning.into(), is_ended: true, ..TemporaryMove::default() })
            .await
    }

    /// Records that a cluster has seen every part of a move where it belongs. The move ends when both sides of each part have.
    pub async fn settle(&self, owner: &str, cluster: &str) -> Result<(), Status> {
        let Some(known) = self.get().by_owner.get(owner).cloned() else { return Ok(()) };
        let has_settled = |it: &String| it == cluster || known.settled_by.contains(it);
        let is_ended = known.parts.iter().all(|it| has_settled(&it.from_cluster) && has_settled(&it.to_cluster));
        self.add(owner, TemporaryMove { settled_by: vec![cluster.into()], is_ended, ..known.clone() }).await
    }

    async fn amend(&self, owner: &str, change: TemporaryMove) -> Result<(), Status> {
        if self.get().by_owner.contains_key(owner) { self.add(owner, change).await } else { Ok(()) }
    }

    async fn add(&self, owner: &str, moved: TemporaryMove) -> Result<(), Status> {
        self.merge(TemporaryMoves { by_owner: [(owner.into(), moved)].into() }).await
    }
}

/// The moves that a cluster has not seen settled yet.
pub fn unsettled<'a>(
    all: &'a TemporaryMoves,
    cluster: &'a str,
) -> impl Iterator<Item = (&'a String, &'a TemporaryMove)> {
    all.by_owner.iter().filter(move |(_, it)| !it.is_ended && it.settled_by.iter().all(|name| name != cluster))
}

/// Whether the owner of a move has finished, or has let its deadline pass.
#[must_use]
pub fn is_over(moved: &TemporaryMove, now: Timestamp) -> bool {
    moved.state() != State::Unspecified || deadline(moved) <= now
}

/// The parts of a move whose IDs must return once it is over. A later move of the same namespace takes its place.
pub fn parts_to_return<'a>(all: &'a TemporaryMoves, moved: &'a TemporaryMove) -> impl Iterator<Item = &'a MovedPart> {
    moved.parts.iter().filter(move |part| moved.state() != State::Kept && !is_superseded(all, moved, part))
}

/// Whether a later move concerns the namespace of a part.
#[must_use]
pub fn is_superseded(all: &TemporaryMoves, moved: &TemporaryMove, part: &MovedPart) -> bool {
    let later = all.by_owner.values().filter(|other| deadline(moved) < deadline(other));
    later.flat_map(|other| &other.parts).any(|other| other.namespace == part.namespace)
}

/// The IDs of a part that are not where they belong, and the cluster to which they belong.
///
/// Some IDs belong wherever the rest of their namespace is, because that may have failed over meanwhile. If the rest is split, an
/// operator has taken the placement over. A whole namespace belongs to the cluster that it has left, unless it has moved again.
#[must_use]
pub fn stranded(
    part: &MovedPart,
    namespace: &Namespace,
    evacuations: &Evacuations,
    increment: i64,
) -> Option<(IdSet, ClusterName)> {
    let (ids, placement) = (IdSet::from_wire(&part.ids)?, &namespace.placement);
    let belongs = if ids.is_all() {
        let origin = ClusterName::from(part.from_cluster.as_str());
        let has_moved_once = placement.highest().version.0 < part.failover_version.saturating_add(increment);
        let is_open = namespace.is_on(&origin) && !evacuated_clusters(evacuations, &namespace.name).contains(&origin);
        (has_moved_once && is_open).then_some(origin)?
    } else {
        let mut clusters = placement.clusters_of(&ids.complement()).into_iter();
        clusters.next().filter(|_| clusters.next().is_none())?
    };
    let away = ids.without(&placement.share_of(&belongs));
    (!away.is_empty()).then_some((away, belongs))
}

fn deadline(moved: &TemporaryMove) -> Timestamp {
    moved.deadline.map(Timestamp::from).unwrap_or_default()
}

/// More than the canaries and drills that can run at a time.
const MAX_MOVES: usize = 2_000;

#[cfg(test)]
mod tests {
    use replicator::{ids::NamespaceId, placement::Assignment, version::FailoverVersion};

    use super::*;

    fn part(percent: u32) -> MovedPart {
        let (namespace, from_cluster, to_cluster) = ("shop".into(), "a".into(), "b".into());
        MovedPart {
            namespace,
            ids: IdSet::select("", percent).to_wire(),
            from_cluster,
            to_cluster,
            failover_version: 1,
        }
    }

    /// Where the IDs of a move return, after failovers of so many percent to these clusters under these versions.
    fn returns(percent: u32, failovers: &[(u32, &str, i64)]) -> Option<String> {
        let (id, clusters) = (NamespaceId::from_bytes([1; 16]), ["a", "b", "c"].map(Into::into).into());
        let mut namespace = Namespace::global(id, "shop", clusters, FailoverVersion(1), Duration::from_secs(86_400));
        for (percent, cluster, version) in failovers {
            let assignment = Assignment { version: FailoverVersion(*version), cluster: (*cluster).into() };
            namespace.placement = namespace.placement.with(&IdSet::select("", *percent), &assignment);
        }
        stranded(&part(percent), &namespace, &Evacuations::default(), 10).map(|(_, to)| to.to_string())
    }

    #[test]
    fn ids_return_to_the_rest_of_their_namespace() {
        assert_eq!(returns(5, &[]), None, "nothing has moved");
        assert_eq!(returns(5, &[(5, "b", 2)]).as_deref(), Some("a"));
        assert_eq!(returns(5, &[(5, "c", 3)]).as_deref(), Some("a"), "c has taken over from b");
        assert_eq!(returns(5, &[(100, "c", 3), (5, "b", 2)]).as_deref(), Some("c"), "c has taken over from a");
        assert_eq!(returns(5, &[(100, "b", 2)]), None, "b has taken over from a");
        assert_eq!(returns(5, &[(30, "b", 2)]), None, "an operator has moved more");
    }

    #[test]
    fn a_whole_namespace_returns_only_from_the_move_itself() {
        assert_eq!(returns(100, &[(100, "b", 2)]).as_deref(), Some("a"));
        assert_eq!(returns(100, &[(100, "b", 12)]), None);
    }

    #[test]
    fn copies_merge_in_any_order() {
        let moved = |seconds: i64, percent, state: State, settled_by: &[&str]| TemporaryMove {
            deadline: Some(Timestamp::from_millis(1_000 * seconds).into()),
            state: state.into(),
            parts: vec![part(percent)],
            settled_by: settled_by.iter().map(ToString::to_string).collect(),
            ..TemporaryMove::default()
        };
        let copy = |moved| TemporaryMoves { by_owner: [("canary".into(), moved)].into() };
        let (one, other) =
            (copy(moved(1, 10, State::Abandoned, &["b"])), copy(moved(2, 50, State::Unspecified, &["a"])));
        for (mut ours, theirs) in [(one.clone(), other.clone()), (other, one)] {
            ours.merge_copy(theirs);
            assert_eq!(ours, copy(moved(2, 50, State::Abandoned, &["a", "b"])));
        }
    }
}
