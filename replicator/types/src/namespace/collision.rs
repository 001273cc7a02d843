//! Namespace name collisions: two clusters each registered a namespace under the same name before one of the two was
//! shared.
//!
//! Clusters identify a namespace by id, but callers by name. A call for one of the two may be forwarded to a cluster
//! where the name belongs to the other, and would reach the wrong namespace there.

use alloc::{string::String, vec::Vec};
use core::fmt;

use proto::temporal::{
    api::replication::v1::NamespaceReplicationConfig,
    server::api::{adminservice::v1::GetNamespaceResponse, replication::v1::NamespaceTaskAttributes},
};

use super::{Namespace, federation::distinct};
use crate::{ids::NamespaceId, version::ClusterName};

/// The namespace that a cluster has under a given name.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct NameClaim {
    /// The cluster.
    by: ClusterName,
    /// `None` if the namespace is not registered yet.
    id: Option<NamespaceId>,
    /// The namespace's current or intended clusters; empty if it is local.
    clusters: Vec<ClusterName>,
    active: ClusterName,
}

/// A shared namespace is configured for a cluster where another namespace has its name.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Collision {
    /// The name of both namespaces.
    pub name: String,
    /// A cluster that has the shared namespace.
    pub from: ClusterName,
    /// The id of the shared namespace; `None` if it is not registered yet.
    pub id: Option<NamespaceId>,
    /// The cluster that has the other namespace.
    pub to: ClusterName,
    /// The id of the other namespace.
    pub other: NamespaceId,
    /// Whether the shared namespace is configured to be active in `to`.
    is_active_there: bool,
}

impl NameClaim {
    /// A namespace of cluster `by`, as `by` knows it.
    #[must_use]
    pub fn from_namespace(namespace: &Namespace, by: &ClusterName) -> Self {
        let clusters = if namespace.is_global { namespace.members().cloned().collect() } else { Vec::new() };
        Self { by: by.clone(), id: Some(namespace.id), clusters, active: namespace.home().cluster.clone() }
    }

    /// A namespace of cluster `by` after a change, but with its current active cluster. A namespace that is not
    /// registered yet has no id, so that users do not search for one.
    #[must_use]
    pub fn after_change(old: Option<&Namespace>, new: &Namespace, by: &ClusterName) -> Self {
        let active = old.map_or(by, |old| &old.home().cluster).clone();
        Self { id: old.map(|old| old.id), active, ..Self::from_namespace(new, by) }
    }

    /// The namespace's id; `None` if it is not registered yet.
    #[must_use]
    pub fn id(&self) -> Option<NamespaceId> {
        self.id
    }

    /// Whether both are the same namespace.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.id == other.id
    }

    /// Parses cluster `by`'s response to `AdminService.GetNamespace`; `None` if it is malformed.
    #[must_use]
    pub fn from_response(response: &GetNamespaceResponse, by: &ClusterName) -> Option<Self> {
        let replication = response.replication_config.as_ref().filter(|_| response.is_global_namespace);
        Self::read(&response.info.as_ref()?.id, replication, by)
    }

    /// A shared namespace, as cluster `by` sent it.
    #[must_use]
    pub fn from_task(task: &NamespaceTaskAttributes, by: &ClusterName) -> Option<Self> {
        Self::read(&task.id, task.replication_config.as_ref(), by)
    }

    fn read(id: &str, replication: Option<&NamespaceReplicationConfig>, by: &ClusterName) -> Option<Self> {
        let id = Some(NamespaceId::parse(id).ok()?);
        let active = replication.map_or("", |config| config.active_cluster_name.as_str());
        let clusters = replication.map_or(&[][..], |config| &config.clusters);
        let named = clusters.iter().map(|cluster| cluster.cluster_name.as_str());
        let clusters = distinct(named.chain((!active.is_empty()).then_some(active)));
        Some(Self { by: by.clone(), id, clusters, active: active.into() })
    }
}

/// Returns the collision between two clusters' namespaces of the same name. There is none if they have no cluster in
/// common.
#[must_use]
pub fn between(name: &str, one: &NameClaim, another: &NameClaim) -> Option<Collision> {
    if one.is_same(another) {
        return None;
    }
    let pairs = [(one, another), (another, one)];
    let (shared, other) = pairs.into_iter().find(|(shared, other)| shared.clusters.contains(&other.by))?;
    Some(Collision {
        name: name.into(),
        from: shared.by.clone(),
        id: shared.id,
        to: other.by.clone(),
        other: other.id?,
        is_active_there: shared.active == other.by,
    })
}

/// The other clusters that a change adds to a namespace or makes active. In each, the name must be free or belong to
/// this namespace.
#[must_use]
pub fn affected_clusters(old: Option<&Namespace>, new: &Namespace, here: &ClusterName) -> Vec<ClusterName> {
    let is_affected = |cluster: &ClusterName| {
        old.is_none_or(|old| {
            let is_promoted = new.has_share_in(cluster) && !old.has_share_in(cluster);
            !old.is_global || !old.is_on(cluster) || is_promoted
        })
    };
    let others = new.members().filter(|cluster| new.is_global && *cluster != here && is_affected(cluster));
    others.cloned().collect()
}

impl fmt::Display for Collision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, from, to, other, .. } = self;
        write!(f, "namespace {name:?} of cluster {from}")?;
        if let Some(id) = self.id {
            write!(f, ", id {id},")?;
        }
        write!(f, " cannot be in cluster {to} too, where another namespace has this name, id {other}: ")?;
        if self.is_active_there {
            write!(f, "make {from} the active cluster of the one in {from}, by force; then ")?;
        }
        write!(f, "remove {to} from its clusters, and use another name for the namespace that both should share")
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::{
        namespace::{
            replication::describe,
            tests::{days, global, id},
        },
        placement::Placement,
    };

    fn local(by: &str, number: u128) -> Namespace {
        Namespace::local(id(number), "n", by.into(), days(1))
    }

    #[test]
    fn namespaces_of_one_name_collide_if_one_spans_both_clusters() {
        let a = |namespace: &Namespace| NameClaim::from_namespace(namespace, &"a".into());
        let b = |namespace: &Namespace| NameClaim::from_response(&describe(namespace), &"b".into()).unwrap();
        let ends = |found: Option<Collision>| found.map(|found| (found.from.to_string(), found.to.to_string()));
        let check = |ours: &Namespace, theirs: &Namespace, expected: Option<(&str, &str)>| {
            let expected = expected.map(|(from, to)| (from.into(), to.into()));
            assert_eq!(ends(between("n", &a(ours), &b(theirs))), expected);
        };
        let shared = global(&["a", "b"], 1);
        check(&shared, &shared, None);
        check(&shared, &local("b", 2), Some(("a", "b")));
        check(&local("a", 2), &shared, Some(("b", "a")));
        check(&global(&["a"], 1), &local("b", 2), None);
        check(&local("a", 2), &global(&["b", "c"], 2), None);
    }

    #[test]
    fn the_message_names_both_namespaces_and_the_fix() {
        let other = NameClaim::from_namespace(&local("b", 2), &"b".into());
        let message = |ours: NameClaim| between("n", &ours, &other).unwrap().to_string();
        assert_eq!(
            message(NameClaim::from_namespace(&global(&["a", "b"], 1), &"a".into())),
            "namespace \"n\" of cluster a, id 00000000-0000-0000-0000-000000000001, cannot be in cluster b too, where \
             another namespace has this name, id 00000000-0000-0000-0000-000000000002: remove b from its clusters, \
             and use another name for the namespace that both should share"
        );
        let moved = global(&["b", "a"], 2);
        let unregistered = message(NameClaim::after_change(None, &moved, &"a".into()));
        assert!(unregistered.starts_with("namespace \"n\" of cluster a cannot be in cluster b"), "{unregistered}");
        assert!(unregistered.ends_with(
            "000002: remove b from its clusters, and use another name for the namespace that both should share"
        ));
        let by_force = "make a the active cluster of the one in a, by force; then remove b from its clusters";
        assert!(message(NameClaim::from_namespace(&moved, &"a".into())).contains(by_force));
        assert!(
            !message(NameClaim::after_change(Some(&global(&["a", "b"], 1)), &moved, &"a".into())).contains(by_force)
        );
    }

    #[test]
    fn clusters_affected_by_a_change() {
        let check = |old: Option<&Namespace>, new: &Namespace, expected: &[&str]| {
            let found = affected_clusters(old, new, &"a".into());
            assert_eq!(found.iter().map(ClusterName::as_str).collect::<Vec<_>>(), expected);
        };
        let (one, two) = (global(&["a"], 1), global(&["a", "b"], 1));
        let moved = Namespace { placement: Placement::whole("b".into(), two.home().version), ..two.clone() };
        check(None, &two, &["b"]);
        check(None, &local("a", 1), &[]);
        check(Some(&local("a", 1)), &one, &[]);
        check(Some(&local("a", 1)), &two, &["b"]);
        check(Some(&one), &global(&["a", "b", "c"], 1), &["b", "c"]);
        check(Some(&two), &two, &[]);
        check(Some(&two), &one, &[]);
        check(Some(&two), &moved, &["b"]);
        check(Some(&moved), &two, &[]);
    }
}
