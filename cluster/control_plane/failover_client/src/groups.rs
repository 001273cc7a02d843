//! Namespaces that fail over together, and in order. Membership is an entry of a namespace's data.

use std::collections::BTreeMap;

use proto::temporal::api::workflowservice::v1::DescribeNamespaceResponse;
use replicator_types::namespace::GroupMembership;

/// A group of namespaces.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// The names of its namespaces, in the order in which they move.
    pub members: Vec<String>,
}

/// The members of each group, in their order.
#[must_use]
pub fn groups_of(namespaces: &[DescribeNamespaceResponse]) -> BTreeMap<String, Vec<String>> {
    let infos = namespaces.iter().filter_map(|it| it.namespace_info.as_ref());
    let mut members = Vec::from_iter(infos.filter_map(|info| Some((GroupMembership::of(&info.data)?, &info.name))));
    members.sort();
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (membership, name) in members {
        groups.entry(membership.group).or_default().push(name.clone());
    }
    groups
}
