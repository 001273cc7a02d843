//! The changes to a namespace's record during a handover. Each is validated against the record at the time of the
//! write, because another change may have come first.

use alloc::{collections::BTreeSet, format};

use proto::temporal::server::api::enums::v1::NamespaceOperation;

use crate::{
    namespace::{
        Change, Federation, Namespace, Pause, ReplicationState, moves,
        refusal::{Refusal, invalid},
    },
    placement::{Assignment, IdSet, Placement},
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

/// Pauses the writes of some workflows until `until`, so that `to` can take over. The change is local to this cluster and is not replicated.
///
/// # Errors
///
/// If the namespace is not active here under `version`, or cannot be handed over.
pub fn pause_writes(
    old: &Namespace,
    ids: &IdSet,
    to: &ClusterName,
    version: FailoverVersion,
    until: Timestamp,
    federation: &Federation,
) -> Result<Change, Refusal> {
    check(old, ids, to, federation)?;
    check_version(old, ids, version)?;
    let pause = Pause { to: Some(to.clone()), until, ids: ids.clone() };
    let namespace = Namespace { replication_state: ReplicationState::Handover(pause), ..old.clone() };
    Ok(Change { namespace, publish: None })
}

/// Makes `to` the active cluster.
///
/// # Errors
///
/// If the deadline has passed, writes are not paused for `to`, or `to` cannot take over.
pub fn switch(
    old: &Namespace,
    ids: &IdSet,
    to: &ClusterName,
    version: FailoverVersion,
    now: Timestamp,
    before: Timestamp,
    federation: &Federation,
) -> Result<Change, Refusal> {
    check(old, ids, to, federation)?;
    check_version(old, ids, version)?;
    if old.replication_state.pause().is_none_or(|pause| pause.to.as_ref() != Some(to) || pause.ids != *ids) {
        return invalid("writes are no longer paused");
    }
    if before <= now {
        return invalid("the deadline for the switch has passed");
    }
    failed_over(old, ids, to, now, federation)
}

/// Resumes writes, if they are paused.
#[must_use]
pub fn release(old: &Namespace) -> Change {
    let namespace = Namespace { replication_state: ReplicationState::Normal, ..old.clone() };
    Change { namespace, publish: None }
}

/// Makes this cluster active again, because the target has not confirmed that it is active under `version`.
///
/// # Errors
///
/// If another failover happened in the meantime.
pub fn take_back(
    old: &Namespace,
    ids: &IdSet,
    version: FailoverVersion,
    now: Timestamp,
    federation: &Federation,
) -> Result<Change, Refusal> {
    check_version(old, ids, version)?;
    failed_over(old, ids, federation.topology.current(), now, federation)
}

/// Applies the failovers that the quorum has decided, the latest of them at `at`. Returns `None` if the record has them
/// all, or later ones.
#[must_use]
pub fn quorum_failover(old: &Namespace, decided: &Placement, at: Timestamp, federation: &Federation) -> Option<Change> {
    let moved = decided.versions().ahead_of(&old.placement.versions());
    if moved.is_empty() {
        return None;
    }
    let mut namespace = old.clone();
    for assignment in BTreeSet::from_iter(decided.values()) {
        namespace.assign(&decided.map(|it| it == assignment), assignment, at);
    }
    // Every cluster with a quorum member writes this itself. The others receive it from the new active cluster.
    let is_promoted = decided.share_of(federation.topology.current()).overlaps(&moved);
    Some(Change { namespace, publish: is_promoted.then_some(NamespaceOperation::Update) })
}

/// Sets or clears the synchronous replica and the cluster that is to replace it. Returns `None` if nothing changes.
#[must_use]
pub fn set_sync_replica(
    old: &Namespace,
    sync_replica: Option<&ClusterName>,
    next: Option<&ClusterName>,
) -> Option<Change> {
    let namespace = Namespace { sync_replica: sync_replica.cloned(), next_sync_replica: next.cloned(), ..old.clone() };
    (namespace != *old).then_some(Change { namespace, publish: None })
}

/// Checks that this cluster can hand some workflows over to `to`.
///
/// # Errors
///
/// The reason why it cannot.
pub fn check(namespace: &Namespace, ids: &IdSet, to: &ClusterName, federation: &Federation) -> Result<(), Refusal> {
    moves::check_movable(namespace)?;
    let (name, sources) = (&namespace.name, namespace.placement.clusters_of(ids));
    if sources.iter().all(|source| source == to) {
        return invalid(format!("namespace {name} is active in {to} already"));
    }
    match sources.iter().find(|source| *source != federation.topology.current()) {
        Some(other) => invalid(format!("namespace {name} is active in {other}, which alone can hand it over")),
        None => moves::check(namespace, ids, to, &federation.topology),
    }
}

fn check_version(namespace: &Namespace, ids: &IdSet, version: FailoverVersion) -> Result<(), Refusal> {
    let now = namespace.placement.version_of(ids);
    match namespace.placement.values().find(|it| it.version == now && now != version) {
        Some(Assignment { cluster, .. }) => {
            invalid(format!("the namespace was failed over in the meantime, to {cluster} under version {now}"))
        }
        None => Ok(()),
    }
}

fn failed_over(
    old: &Namespace,
    ids: &IdSet,
    to: &ClusterName,
    now: Timestamp,
    federation: &Federation,
) -> Result<Change, Refusal> {
    let mut namespace = old.clone();
    moves::apply(&mut namespace, ids, to, now, &federation.topology)?;
    Ok(Change { namespace, publish: Some(NamespaceOperation::Update) })
}

#[cfg(test)]
mod tests {
    use alloc::string::{String, ToString};

    use super::*;
    use crate::namespace::tests::{abc, at, global, id, summary};

    const V1: FailoverVersion = FailoverVersion(1);

    fn paused() -> Namespace {
        pause_writes(&global(&["a", "b"], 1), &IdSet::ALL, &"b".into(), V1, at(20), &abc()).unwrap().namespace
    }

    #[test]
    fn what_each_step_writes() {
        let old = global(&["a", "b"], 1);
        check(
            pause_writes(&old, &IdSet::ALL, &"b".into(), V1, at(20), &abc()),
            Ok("paused for b until 20s, global, active a of a b, version 1"),
        );
        let failed_over = "global, active b of a b, version 2 (9s: 2), told";
        check(switch(&paused(), &IdSet::ALL, &"b".into(), V1, at(9), at(10), &abc()), Ok(failed_over));
        check(Ok(release(&paused())), Ok("global, active a of a b, version 1"));
        let failed_over = switch(&paused(), &IdSet::ALL, &"b".into(), V1, at(9), at(10), &abc()).unwrap().namespace;
        let back = "global, active a of a b, version 11 (9s: 2, 11s: 11), told";
        check(take_back(&failed_over, &IdSet::ALL, FailoverVersion(2), at(11), &abc()), Ok(back));
    }

    #[test]
    fn what_a_quorum_decided_is_written_once() {
        let (old, version) = (global(&["a", "b"], 1), FailoverVersion(12));
        let decided = |old: &Namespace, to: &str, version| {
            quorum_failover(old, &Placement::whole(to.into(), version), at(9), &abc())
        };
        let failed_over = decided(&old, "b", version).unwrap();
        assert_eq!(summary(&failed_over), "global, active b of a b, version 12 (9s: 12)");
        assert_eq!(decided(&failed_over.namespace, "b", version), None);
        let back = decided(&failed_over.namespace, "a", FailoverVersion(21)).unwrap();
        assert_eq!(summary(&back), "global, active a of a b, version 21 (9s: 12, 9s: 21), told");
    }

    #[test]
    fn what_cannot_be_handed_over() {
        let stop = |old: &Namespace, to: &str| pause_writes(old, &IdSet::ALL, &to.into(), V1, at(20), &abc());
        let local = Namespace::local(id(1), "n", "a".into(), core::time::Duration::from_secs(1));
        check(stop(&local, "b"), Err("namespace n is local to its cluster and cannot be failed over"));
        check(stop(&global(&["a", "b"], 1), "a"), Err("namespace n is active in a already"));
        check(stop(&global(&["b", "a"], 2), "c"), Err("namespace n is active in b, which alone can hand it over"));
        check(stop(&global(&["a"], 1), "b"), Err("namespace n is not in cluster b"));
        check(stop(&global(&["a", "c"], 1), "c"), Err("cluster c is not known here, or not connected"));
        let later = "the namespace was failed over in the meantime, to a under version 11";
        check(stop(&global(&["a", "b"], 11), "b"), Err(later));
    }

    #[test]
    fn a_switch_requires_a_pause_for_its_target_and_meets_its_deadline() {
        let switch =
            |old: &Namespace, now, before| switch(old, &IdSet::ALL, &"b".into(), V1, at(now), at(before), &abc());
        check(switch(&global(&["a", "b"], 1), 9, 10), Err("writes are no longer paused"));
        check(switch(&paused(), 10, 10), Err("the deadline for the switch has passed"));
    }

    #[track_caller]
    fn check(found: Result<Change, Refusal>, expected: Result<&str, &str>) {
        let found = found.map(|change| summary(&change)).map_err(|refusal| refusal.to_string());
        assert_eq!(found.as_deref().map_err(String::as_str), expected);
    }
}
