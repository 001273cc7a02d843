//! Moves of workflow IDs to another cluster. The failover of a namespace is the move of all its IDs.

use alloc::format;

use proto::temporal::server::api::enums::v1::NamespaceOperation;

use super::{Change, Federation, Namespace, NamespaceState, Refusal, refusal::invalid};
use crate::{
    placement::{Assignment, IdSet},
    time::Timestamp,
    version::{ClusterName, Topology},
};

/// How far the author of a failover accepts a loss. It travels in a header, because Temporal's request has no field for it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Force {
    /// The failover is graceful, unless the active cluster is down. A request without the header means this.
    IfActiveIsDown,
    /// The failover is forced, if some member hears its target.
    IfTargetIsHeard,
    /// The failover is forced, also to a cluster that may be down. A cluster that is cut off steps down in this way.
    Always,
}

impl Force {
    /// The name of the header.
    pub const HEADER: &str = "meridian-force";

    /// The value of the header.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::IfActiveIsDown => "if-active-is-down",
            Self::IfTargetIsHeard => "if-target-is-heard",
            Self::Always => "always",
        }
    }

    /// Reads the value of the header.
    #[must_use]
    pub fn parse(value: &str) -> Option<Self> {
        [Self::IfActiveIsDown, Self::IfTargetIsHeard, Self::Always].into_iter().find(|force| force.as_str() == value)
    }
}

/// Makes `to` active for some IDs, without asking the clusters that have them.
///
/// # Errors
///
/// As [`check`].
pub fn force(
    old: &Namespace,
    ids: &IdSet,
    to: &ClusterName,
    now: Timestamp,
    federation: &Federation,
) -> Result<Change, Refusal> {
    check(old, ids, to, &federation.topology)?;
    let mut namespace = old.clone();
    apply(&mut namespace, ids, to, now, &federation.topology)?;
    Ok(Change { namespace, publish: Some(NamespaceOperation::Update) })
}

/// Gives all IDs the highest version, so that the map has one entry. Nothing does this unasked: it fails the workflow
/// tasks that are running, and can override a forced failover that this cluster has not heard of.
///
/// # Errors
///
/// If the namespace is split, or is being handed over.
pub fn coalesce(old: &Namespace, now: Timestamp) -> Result<Change, Refusal> {
    if old.placement.is_split() || old.replication_state.pause().is_some() {
        return Err(Refusal::FailedPrecondition(format!(
            "namespace {} is split or is being handed over: move all of it to one cluster first",
            old.name
        )));
    }
    let mut namespace = old.clone();
    namespace.assign(&IdSet::ALL, old.placement.highest(), now);
    Ok(Change { namespace, publish: old.is_replicated().then_some(NamespaceOperation::Update) })
}

/// Checks that some IDs can move to a cluster.
///
/// # Errors
///
/// The reason why they cannot.
pub fn check(namespace: &Namespace, ids: &IdSet, to: &ClusterName, topology: &Topology) -> Result<(), Refusal> {
    check_movable(namespace)?;
    let name = &namespace.name;
    if !namespace.is_on(to) {
        return invalid(format!("namespace {name} is not in cluster {to}"));
    }
    if !topology.is_connected(to) {
        return invalid(format!("cluster {to} is not known here, or not connected"));
    }
    if ids.is_all() { Ok(()) } else { check_split(namespace, ids, topology) }
}

pub(super) fn check_movable(namespace: &Namespace) -> Result<(), Refusal> {
    let name = &namespace.name;
    if !namespace.is_global {
        return invalid(format!("namespace {name} is local to its cluster and cannot be failed over"));
    }
    if namespace.state == NamespaceState::Deleted {
        return invalid(format!("namespace {name} is being deleted"));
    }
    Ok(())
}

fn check_split(namespace: &Namespace, ids: &IdSet, topology: &Topology) -> Result<(), Refusal> {
    let refuse = |why| Err(Refusal::FailedPrecondition(format!("namespace {} cannot be split: {why}", namespace.name)));
    if let Some((cluster, _)) = topology.find_temporal(namespace.members()) {
        return refuse(format!("cluster {cluster} is Temporal; finish the migration first"));
    }
    // Concurrent moves may have exceeded the limits. Moves that add nothing must remain possible then.
    let [before, after] = [&IdSet::NONE, ids].map(|ids| {
        let map = namespace.placement.zip(ids, |old, is_moved| (!is_moved).then_some(old.version));
        (map.ranges().filter(|(_, buckets, _)| buckets.start == 0).count() - 1, map.ranges().count())
    });
    if before.0.max(MAX_PREFIXES) < after.0 || before.1.max(MAX_ENTRIES) < after.1 {
        return invalid(format!(
            "ids: a namespace can have at most {MAX_PREFIXES} prefixes and {MAX_ENTRIES} ranges of buckets"
        ));
    }
    if ids.ranges().any(|(prefix, ..)| MAX_PREFIX_BYTES < prefix.len()) {
        return invalid(format!("ids: a prefix can have at most {MAX_PREFIX_BYTES} bytes"));
    }
    Ok(())
}

/// Gives the next version of `to` to those of the IDs that are elsewhere.
pub(super) fn apply(
    namespace: &mut Namespace,
    ids: &IdSet,
    to: &ClusterName,
    now: Timestamp,
    topology: &Topology,
) -> Result<(), Refusal> {
    let Some(version) = topology.next_version(to, namespace.failover_base()) else {
        return invalid(format!("Invalid cluster name: {to}"));
    };
    namespace.assign(
        &ids.without(&namespace.placement.share_of(to)),
        &Assignment { version, cluster: to.clone() },
        now,
    );
    Ok(())
}

const MAX_PREFIXES: usize = 16;
const MAX_ENTRIES: usize = 128;
const MAX_PREFIX_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::namespace::{
        merge::{ExistingNamespaces, merge},
        replication::{describe, task_from_response},
        stored,
        tests::{abc, at, global},
    };

    fn moved(old: &Namespace, ids: &IdSet, to: &str) -> Result<Namespace, Refusal> {
        force(old, ids, &to.into(), at(9), &abc()).map(|change| change.namespace)
    }

    fn versions(namespace: &Namespace) -> [i64; 2] {
        ["eu-1", "us-1"].map(|id| namespace.assignment(&id.into()).version.0)
    }

    #[test]
    fn only_the_selected_ids_get_a_new_version() {
        let europe = IdSet::select("eu-", 100);
        let split = moved(&global(&["a", "b"], 1), &europe, "b").unwrap();
        assert_eq!(versions(&split), [2, 1]);
        assert_eq!(stored::decode(&stored::encode(&split)).unwrap(), split);
        assert!(coalesce(&split, at(10)).is_err());
        let back = moved(&split, &europe, "a").unwrap();
        assert_eq!(versions(&back), [11, 1]);
        assert_eq!(versions(&coalesce(&back, at(10)).unwrap().namespace), [11, 11]);
    }

    #[test]
    fn a_split_that_races_with_a_failover_converges() {
        let (old, europe) = (global(&["a", "b"], 1), IdSet::select("eu-", 100));
        let split = moved(&moved(&old, &europe, "b").unwrap(), &europe, "a").unwrap();
        let whole = moved(&old, &IdSet::ALL, "b").unwrap();
        for (ours, theirs) in [(&split, &whole), (&whole, &split)] {
            let known = ExistingNamespaces { by_id: Some(ours), by_name: Some(ours) };
            let task = task_from_response(describe(theirs));
            assert_eq!(versions(&merge(known, &task, &"a".into()).unwrap().unwrap()), [11, 2]);
        }
    }

    #[test]
    fn many_drills_do_not_look_like_a_restore() {
        let sample = IdSet::select("", 5);
        let drill = |it: Namespace, _| moved(&moved(&it, &sample, "b").unwrap(), &sample, "a").unwrap();
        let drilled = (0..2_000).fold(global(&["a", "b"], 1), drill);
        assert_eq!((drilled.placement.highest().version.0, drilled.version_step_bound()), (20_001, 9));
        assert_eq!(stored::decode(&stored::encode(&drilled)).unwrap().version_step_bound(), 9);
        assert_eq!(global(&["a", "b"], 20_001).version_step_bound(), 20_001, "its history is unknown");
    }

    #[test]
    fn prefixes_are_bounded() {
        let prefix = |number: usize| IdSet::select(&format!("{number}-"), 100);
        let full =
            (0..MAX_PREFIXES).fold(global(&["a", "b"], 1), |it, number| moved(&it, &prefix(number), "b").unwrap());
        assert!(moved(&full, &prefix(MAX_PREFIXES), "b").is_err());
        assert!(moved(&full, &prefix(0), "a").is_ok());
        assert!(moved(&global(&["a", "b"], 1), &IdSet::select(&"x".repeat(129), 100), "b").is_err());
    }
}
