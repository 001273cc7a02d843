//! Recovery of namespaces after a cluster's store was restored from a backup.
//!
//! Operators who restore a cluster have often failed its namespaces over first, which the backup does not show. The
//! cluster therefore asks every other cluster first. If a namespace is still active here, it resumes under a version
//! far above any that it may have had since the backup, so that new events never reuse the id and version of a lost
//! event. The same applies to a namespace that has no other cluster left, because operators remove clusters that are
//! permanently lost.
//!
//! A quorum may keep some workflow IDs of a split namespace for an operator's decision. The namespace resumes without them:
//! they keep their version, and are [suspended](Namespace::is_suspended) until they get a new one.

use proto::temporal::server::api::enums::v1::NamespaceOperation;

use super::{Change, Federation, Namespace};
use crate::{
    ids::{FailoverVersion, StoreIncarnation, WorkflowId},
    placement::Assignment,
    time::Timestamp,
    version::ClusterName,
};

/// Whether other clusters must be asked about a namespace before this cluster resumes it: once in every store
/// incarnation except the first. This includes a local namespace, which may have become global after the backup.
#[must_use]
pub fn needs_recovery(namespace: &Namespace, store_incarnation: StoreIncarnation) -> bool {
    store_incarnation.is_restored() && namespace.resumed_in != Some(store_incarnation)
}

/// Like [`needs_recovery`], but only for a global namespace, whose shards also wait.
#[must_use]
pub fn needs_shard_recovery(namespace: &Namespace, store_incarnation: StoreIncarnation) -> bool {
    namespace.is_global && needs_recovery(namespace, store_incarnation)
}

/// Resumes a namespace after every other cluster was asked in this store incarnation, with a new version for this
/// cluster's share. Returns `None` if there is nothing to resume.
#[must_use]
pub fn resume(
    old: &Namespace,
    store_incarnation: StoreIncarnation,
    now: Timestamp,
    federation: &Federation,
) -> Option<Change> {
    if !needs_shard_recovery(old, store_incarnation) {
        return None;
    }
    let me = federation.topology.current();
    let mut change = resume_unchanged(old, store_incarnation, me, None);
    // Two restores of one backup must not resume under the same version.
    let offset = i64::from(store_incarnation.random_part() % RANDOM_ROUNDS) * federation.topology.increment();
    let version =
        federation.topology.version_after_restore(me, FailoverVersion(old.failover_base().0.saturating_add(offset)))?;
    if old.has_share_in(me) {
        change.namespace.assign(&old.share_of(me), &Assignment { version, cluster: me.clone() }, now);
        change.namespace.version_floor = version;
    }
    if !old.is_active_in(me) {
        change.namespace.min_next_version = version;
    }
    change.namespace.resumed_at = Some(now);
    Some(change)
}

/// Resumes under the record's version: the quorum has already assigned a new one, or the namespace is local. This
/// cluster's IDs with versions up to `suspended` stay suspended.
#[must_use]
pub fn resume_unchanged(
    old: &Namespace,
    store_incarnation: StoreIncarnation,
    here: &ClusterName,
    suspended: Option<FailoverVersion>,
) -> Change {
    let lowest = suspended.map_or(FailoverVersion::EMPTY, |it| FailoverVersion(it.0.saturating_add(1)));
    // Other IDs may have moved since this cluster's share got its new version.
    let own = old.placement.values().filter(|it| it.cluster == *here && lowest <= it.version).min();
    let namespace = Namespace {
        resumed_in: Some(store_incarnation),
        version_floor: own.unwrap_or(old.placement.highest()).version.max(lowest),
        min_next_version: old.min_next_version.max(lowest),
        resumed_at: None,
        ..super::handover::change::release(old).namespace
    };
    // A standby also sends the record: a change that it made after the backup may have reached only some clusters.
    let publish = namespace.is_replicated().then_some(NamespaceOperation::Update);
    Change { namespace, publish }
}

/// The first record that a store has of a peer's namespace. The store may replace a lost one, which had the older versions of its name.
pub(super) fn join(received: Namespace) -> Namespace {
    Namespace { version_floor: received.placement.lowest().version, ..received }
}

/// Records a failover to this cluster that is known only from the events written under it, and suspends the namespace so that it
/// resumes above that version. No cluster may write to a run whose version is above the namespace's. Which other IDs
/// moved with the workflow is unknown, so all do that have its version.
#[must_use]
pub fn reinstate_failover(
    old: &Namespace,
    workflow: &WorkflowId,
    version: FailoverVersion,
    now: Timestamp,
    federation: &Federation,
) -> Option<Change> {
    let (topology, known) = (&federation.topology, old.assignment(workflow));
    if version <= known.version || !topology.is_mine(version) || old.is_removed() {
        return None;
    }
    let mut namespace = Namespace { resumed_in: None, ..super::handover::change::release(old).namespace };
    namespace.assign(
        &old.placement.map(|it| it == known),
        &Assignment { version, cluster: topology.current().clone() },
        now,
    );
    Some(Change { namespace, publish: None })
}

/// Suspends a namespace again if a failover to this cluster arrives that is older than its recovery. A lost store may
/// have written under that version. A failover that uses the recovery's minimum is newer, whatever the clocks say.
pub(super) fn suspend_if_outdated(old: &Namespace, mut new: Namespace, here: &ClusterName) -> Namespace {
    let is_outdated = |version: FailoverVersion| {
        let failed_over_at = new.failover_history.iter().find(|(_, it)| *it == version).map(|(time, _)| *time);
        version < old.version_floor || version != old.min_next_version && failed_over_at < old.resumed_at
    };
    let outdated = new
        .placement
        .zip(&old.placement, |now, before| now != before && now.cluster == *here && is_outdated(now.version));
    if !outdated.is_empty() {
        new.resumed_in = None;
    }
    new
}

/// A restored cluster skips up to this many versions of its own at random.
const RANDOM_ROUNDS: u32 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        namespace::tests::{abc, at, global, summary},
        placement::{IdSet, Placement},
    };

    #[test]
    fn an_active_namespace_resumes_far_above_any_lost_version() {
        check(&global(&["a", "b"], 11), 2, Some("global, active a of a b, version 10011 (9s: 10011), told"));
        check(&global(&["b", "a"], 12), 2, Some("global, active b of b a, version 12, told"));
    }

    #[test]
    fn a_namespace_without_other_clusters_also_gets_a_new_version() {
        check(&global(&["a"], 11), 2, Some("global, active a of a, version 10011 (9s: 10011)"));
    }

    #[test]
    fn a_namespace_is_resumed_once_in_each_store_incarnation_but_the_first() {
        check(&global(&["a", "b"], 11), 1, None);
        let resumed = Namespace {
            resumed_in: Some(StoreIncarnation::from_number(2)),
            version_floor: FailoverVersion(10_011),
            ..global(&["a", "b"], 10_011)
        };
        check(&resumed, 2, None);
        check(&resumed, 3, Some("global, active a of a b, version 20011 (9s: 20011), told"));
    }

    #[test]
    fn a_restored_standby_is_not_active_under_a_version_that_its_lost_store_may_have_had() {
        let standby =
            resume(&global(&["b", "a"], 12), StoreIncarnation::from_number(2), at(9), &abc()).unwrap().namespace;
        assert_eq!(standby.failover_base(), FailoverVersion(10_021));
        for (seconds, is_suspended) in [(8, true), (10, false)] {
            let mut late =
                Namespace { placement: Placement::whole("a".into(), FailoverVersion(21)), ..standby.clone() };
            late.record_failover(at(seconds));
            assert_eq!(suspend_if_outdated(&standby, late, &"a".into()).resumed_in.is_none(), is_suspended);
        }
    }

    #[test]
    fn a_failover_that_only_events_show_is_reinstated_and_resumed() {
        let incarnation = StoreIncarnation::from_number(2);
        let standby = resume(&global(&["b", "a"], 12), incarnation, at(9), &abc()).unwrap().namespace;
        let reinstate =
            |version| reinstate_failover(&standby, &"order".into(), FailoverVersion(version), at(10), &abc());
        assert!(reinstate(11).is_none() && reinstate(50_012).is_none());
        let resumed = resume(&reinstate(50_011).unwrap().namespace, incarnation, at(10), &abc()).unwrap().namespace;
        assert_eq!((resumed.home().cluster.as_str(), resumed.home().version), ("a", FailoverVersion(60_011)));
    }

    #[test]
    fn the_version_of_an_earlier_restore_is_not_used_again() {
        let active =
            resume(&global(&["a", "b"], 11), StoreIncarnation::from_number(2), at(9), &abc()).unwrap().namespace;
        let mut earlier =
            Namespace { placement: Placement::whole("a".into(), FailoverVersion(50_011)), ..active.clone() };
        earlier.record_failover(at(5));
        assert_eq!(suspend_if_outdated(&active, earlier, &"a".into()).resumed_in, None);
    }

    #[test]
    fn suspended_ids_wait_for_a_new_version_and_ids_that_move_in_do_not() {
        let (here, europe) = (ClusterName::from("a"), IdSet::select("eu-", 100));
        let assign = |namespace: &mut Namespace, ids: &IdSet, cluster: &str, version| {
            namespace.assign(ids, &Assignment { version: FailoverVersion(version), cluster: cluster.into() }, at(1));
        };
        let mut split = global(&["b", "a"], 2);
        assign(&mut split, &europe, "a", 11);
        let mut resumed =
            resume_unchanged(&split, StoreIncarnation::from_number(2), &here, Some(FailoverVersion(11))).namespace;
        assert_eq!((resumed.share_of(&here), resumed.executed_ids(&here)), (europe.clone(), IdSet::NONE));
        assign(&mut resumed, &europe.complement(), "a", 21);
        assert_eq!(resumed.executed_ids(&here), europe.complement());
        assign(&mut resumed, &europe, "a", 10_021);
        assert_eq!(resumed.executed_ids(&here), IdSet::ALL);
    }

    #[track_caller]
    fn check(namespace: &Namespace, store_incarnation: i64, expected: Option<&str>) {
        let resumed = resume(namespace, StoreIncarnation::from_number(store_incarnation), at(9), &abc())
            .map(|change| summary(&change));
        assert_eq!(resumed.as_deref(), expected);
    }
}
