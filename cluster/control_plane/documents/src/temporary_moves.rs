//! The record of the moves that canaries and drills make: when each is due, and where its workflow IDs belong.
//!
//! The owner of a move records it before anything moves, and renews it while it runs. If the owner dies, each process notices the
//! absence of renewals on its own monotonic clock, and the clusters return the IDs themselves.
//!
//! A renewal raises the move's deadline. The deadline is a logical clock, which orders renewals and moves. Only release 0.5 compares it
//! with a wall clock.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prost::Message as _;
use proto::meridian::{
    evacuation::v1::Evacuations,
    shares::v1::{MovedPart, TemporaryMove, TemporaryMoveState as State, TemporaryMoves},
};
use replicator::{namespace::Namespace, placement::IdSet, time::Timestamp, version::ClusterName};
use tokio::time::Instant;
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

/// When this process has seen the moves renewed, by its monotonic clock. Clones share all state.
#[derive(Clone, Default)]
pub struct Renewals(Arc<Mutex<BTreeMap<String, Sighting>>>);

struct Sighting {
    deadline: Timestamp,
    /// When this process first saw that deadline.
    since: Instant,
    /// When this process last renewed the move itself.
    renewed: Option<Instant>,
}

impl Renewals {
    /// The moves that a cluster has not seen settled, and whose owners have finished, or have been silent for a whole lease.
    /// The silence counts from the first call that has seen the last renewal.
    pub fn over<'a>(
        &self,
        all: &'a TemporaryMoves,
        cluster: &'a str,
        now: Instant,
    ) -> Vec<(&'a String, &'a TemporaryMove)> {
        let mut sightings = self.lock();
        sightings.retain(|owner, _| all.by_owner.get(owner).is_some_and(|it| !it.is_ended));
        let over = unsettled(all, cluster).filter(|(owner, moved)| {
            let first = Sighting { deadline: deadline(moved), since: now, renewed: None };
            let seen = sightings.entry(String::clone(owner)).or_insert(first);
            if seen.deadline < deadline(moved) {
                (seen.deadline, seen.since) = (deadline(moved), now);
            }
            moved.state() != State::Unspecified || seen.since + lease(moved) <= now
        });
        over.collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Sighting>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last_own(&self, owner: &str) -> Option<Instant> {
        self.lock().get(owner)?.renewed
    }

    fn note_own(&self, owner: &str, deadline: Timestamp, at: Instant) {
        self.lock().insert(owner.into(), Sighting { deadline, since: at, renewed: Some(at) });
    }
}

impl Document<TemporaryMoves> {
    /// Records a move, or renews it. Returns whether its owner may go on.
    pub async fn renew(
        &self,
        renewals: &Renewals,
        owner: &str,
        mut next: TemporaryMove,
        now: Timestamp,
    ) -> Result<bool, Status> {
        let (all, lease, at) = (self.get(), lease(&next), Instant::now());
        if let Some(known) = all.by_owner.get(owner) {
            if known.state() != State::Unspecified {
                return Ok(false);
            }
            for (part, known) in next.parts.iter_mut().zip(&known.parts) {
                part.failover_version = known.failover_version;
            }
            if next.parts == known.parts && renewals.last_own(owner).is_some_and(|last| at < last + lease / 4) {
                return Ok(true);
            }
        }
        let deadline = next_deadline(&all, now + lease);
        next.deadline = Some(deadline.into());
        self.add(owner, next).await?;
        renewals.note_own(owner, deadline, at);
        Ok(true)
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

/// A new deadline is above all known ones, whichever clocks have set those.
fn next_deadline(all: &TemporaryMoves, by_own_clock: Timestamp) -> Timestamp {
    all.by_owner.values().map(|it| deadline(it) + Duration::from_millis(1)).fold(by_own_clock, Ord::max)
}

/// How long a move lasts without a renewal.
fn lease(moved: &TemporaryMove) -> Duration {
    if moved.drill_id.is_empty() { CANARY_LEASE } else { DRILL_LEASE }
}

/// A canary goes on if its source restarts within this time.
pub const CANARY_LEASE: Duration = Duration::from_secs(60);

/// Twice the time after which the process that runs a drill is considered gone.
const DRILL_LEASE: Duration = Duration::from_secs(20);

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

    fn drill_until(seconds: i64) -> TemporaryMoves {
        let deadline = Some(Timestamp::from_millis(1_000 * seconds).into());
        let moved = TemporaryMove { deadline, drill_id: "1".into(), ..TemporaryMove::default() };
        TemporaryMoves { by_owner: [("drill 1".into(), moved)].into() }
    }

    #[test]
    fn a_move_is_over_after_a_lease_without_renewals_whatever_its_deadline() {
        let (renewals, start) = (Renewals::default(), Instant::now());
        for (elapsed, until, is_over) in [(0, 1, false), (19, 1, false), (20, 2, false), (39, 2, false), (40, 2, true)]
        {
            let over = renewals.over(&drill_until(until), "a", start + Duration::from_secs(elapsed)).len();
            assert_eq!(over, usize::from(is_over), "after {elapsed} s");
        }
    }

    #[test]
    fn a_new_deadline_is_above_all_known_ones() {
        let next = [5_000, 20_000].map(|own| next_deadline(&drill_until(10), Timestamp::from_millis(own)));
        assert_eq!(next, [10_001, 20_000].map(Timestamp::from_millis));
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
