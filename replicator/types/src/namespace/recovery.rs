//! Recovery of namespaces after a cluster's store was restored from a backup.
//!
//! Operators who restore a cluster have often failed its namespaces over first, which the backup does not show. The
//! cluster therefore asks every other cluster first. If a namespace is still active here, it resumes under a version
//! far above any that it may have had since the backup, so that new events never reuse the id and version of a lost
//! event. The same applies to a namespace that has no other cluster left, because operators remove clusters that are
//! permanently lost.

use proto::temporal::server::api::enums::v1::NamespaceOperation;

use super::{Change, Federation, Namespace};
use crate::{ids::Life, time::Timestamp};

/// Whether other clusters must be asked about a namespace before this cluster resumes it: once in every store
/// incarnation except the first. This includes a local namespace, which may have become global after the backup.
#[must_use]
pub fn is_waiting(namespace: &Namespace, life: Life) -> bool {
    life != Life::FIRST && namespace.resumed_in != Some(life)
}

/// Like [`is_waiting`], but only for a global namespace, whose shards also wait.
#[must_use]
pub fn is_wanted(namespace: &Namespace, life: Life) -> bool {
    namespace.is_global && is_waiting(namespace, life)
}

/// Resumes a namespace after every other cluster was asked in this store incarnation, under a new version if it is
/// active here. Returns `None` if there is nothing to resume.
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

/// Resumes under the record's version: the quorum has already assigned a new one, or the namespace is local.
#[must_use]
pub fn resume_unchanged(old: &Namespace, life: Life) -> Change {
    let namespace = Namespace { resumed_in: Some(life), ..super::handover::change::release(old).namespace };
    // A standby also sends the record: a change that it made after the backup may have reached only some clusters.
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
