//! Namespaces of a cluster whose store was restored from a backup.
//!
//! Operators who restore a cluster have often failed its namespaces over before, which the backup does not show. So
//! every other cluster is asked first. If a namespace is active here after all, it goes on under a version far above
//! any that it may have had since the backup, so that new events never reuse a lost event's id and version. The same
//! goes for a namespace that is in no other cluster any more, because operators remove clusters that are gone for good.

use proto::temporal::server::api::enums::v1::NamespaceOperation;

use super::{Change, Federation, Namespace};
use crate::{ids::Life, time::Timestamp};

/// Whether other clusters have to be asked about a namespace before this one goes on: in every life of the store but
/// the first, once. That includes a local namespace, which may have become global after the backup.
#[must_use]
pub fn is_waiting(namespace: &Namespace, life: Life) -> bool {
    life != Life::FIRST && namespace.resumed_in != Some(life)
}

/// The same for a global namespace, whose shards also wait.
#[must_use]
pub fn is_wanted(namespace: &Namespace, life: Life) -> bool {
    namespace.is_global && is_waiting(namespace, life)
}

/// Every other cluster was asked, in this life of the store: go on, and if the namespace is active here, under a new
/// version. `None` when nothing has to be resumed.
#[must_use]
pub fn resume(old: &Namespace, life: Life, now: Timestamp, federation: &Federation) -> Option<Change> {
    if !is_wanted(old, life) {
        return None;
    }
    let me = federation.topology.current();
    let mut change = resume_unchanged(old, life);
    if old.is_active_in(me) {
        change.namespace.failover_version = federation.topology.leap(me, old.failover_version)?;
        change.namespace.remember_failover(now);
    }
    Some(change)
}

/// Go on under the version that the record has: a quorum has given a new one already, or the namespace is local.
#[must_use]
pub fn resume_unchanged(old: &Namespace, life: Life) -> Change {
    let namespace = Namespace { resumed_in: Some(life), ..super::handover::change::release(old).namespace };
    // A standby sends the record, too: only some clusters may have heard of a change that it made after the backup.
    let publish = namespace.is_replicated().then_some(NamespaceOperation::Update);
    Change { namespace, publish }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namespace::tests::{abc, at, global, summary};

    #[test]
    fn what_is_active_here_goes_on_far_above_what_is_forgotten() {
        check(&global(&["a", "b"], 11), 2, Some("global, active a of a b, version 10011 (9s: 10011), told"));
        check(&global(&["b", "a"], 12), 2, Some("global, active b of b a, version 12, told"));
    }

    #[test]
    fn so_does_one_that_was_taken_from_all_other_clusters() {
        check(&global(&["a"], 11), 2, Some("global, active a of a, version 10011 (9s: 10011)"));
    }

    #[test]
    fn it_is_resumed_once_in_each_life_but_the_first() {
        check(&global(&["a", "b"], 11), 1, None);
        let resumed = Namespace { resumed_in: Some(Life::counted(2)), ..global(&["a", "b"], 10_011) };
        check(&resumed, 2, None);
        check(&resumed, 3, Some("global, active a of a b, version 20011 (9s: 20011), told"));
    }

    #[track_caller]
    fn check(namespace: &Namespace, life: i64, expected: Option<&str>) {
        let resumed = resume(namespace, Life::counted(life), at(9), &abc()).map(|change| summary(&change));
        assert_eq!(resumed.as_deref(), expected);
    }
}
