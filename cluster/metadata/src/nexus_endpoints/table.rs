//! The table of Nexus endpoints, and how the tables of two clusters are merged.

use std::sync::Arc;

use prost::Message;
use proto::{
    meridian::nexus::v1 as wire,
    temporal::api::nexus::v1::{Endpoint, EndpointSpec},
};
use replicator_types::{nexus, time::Timestamp};

/// A snapshot of the endpoints. Deleted ones remain as tombstones without a specification, so that no peer brings them
/// back.
#[derive(Debug, Default)]
pub struct Table {
    pub(super) stored: wire::Endpoints,
    /// The version of the document in the store.
    pub(super) version: Option<i64>,
    /// The digest of the whole table.
    pub(super) digest: u64,
    names: Arc<nexus::Endpoints>,
}

impl Table {
    pub(super) fn new(stored: wire::Endpoints, version: Option<i64>) -> Self {
        // Partitioned clusters may each have assigned the same name. It resolves to the older endpoint.
        let mut named: Vec<_> = stored
            .all
            .iter()
            .filter_map(|(id, endpoint)| Some((time(endpoint.created), id, &endpoint.spec.as_ref()?.name)))
            .collect();
        named.sort_unstable();
        let mut names = nexus::Endpoints::new();
        for (_, id, name) in named {
            names.entry(name.clone()).or_insert_with(|| id.clone());
        }
        let digest = crate::documents::digest(&stored);
        Self { stored, version, digest, names: Arc::new(names) }
    }

    /// Endpoint ids by name.
    #[must_use]
    pub fn names(&self) -> &Arc<nexus::Endpoints> {
        &self.names
    }

    /// The specification of an endpoint.
    #[must_use]
    pub fn spec(&self, id: &str) -> Option<&EndpointSpec> {
        self.stored.all.get(id)?.spec.as_ref()
    }

    /// Whether the endpoint with this id was deleted. An id that is merely unknown may still arrive from a peer.
    #[must_use]
    pub fn was_deleted(&self, id: &str) -> bool {
        self.stored.all.get(id).is_some_and(|endpoint| endpoint.spec.is_none())
    }

    /// An endpoint as operators see it.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<Endpoint> {
        let endpoint = self.stored.all.get(id)?;
        Some(Endpoint {
            version: endpoint.version,
            id: id.into(),
            spec: Some(endpoint.spec.clone()?),
            created_time: endpoint.created,
            last_modified_time: endpoint.changed,
            url_prefix: format!("/nexus/endpoints/{id}/services"),
        })
    }

    /// The endpoints from an id on, ordered by id.
    pub fn from(&self, first: &str) -> impl Iterator<Item = Endpoint> {
        self.stored.all.range(first.to_owned()..).filter_map(|(id, _)| self.get(id))
    }
}

/// Merges in what is newer in `theirs`. A deletion wins, then the higher version, then the later change.
pub(super) fn merge(ours: &mut wire::Endpoints, theirs: &wire::Endpoints) {
    let rank = |endpoint: &wire::Endpoint| {
        (endpoint.spec.is_none(), endpoint.version, time(endpoint.changed), endpoint.encode_to_vec())
    };
    for (id, their) in &theirs.all {
        if ours.all.get(id).is_none_or(|our| our != their && rank(our) < rank(their)) {
            ours.all.insert(id.clone(), their.clone());
        }
    }
}

fn time(time: Option<impl Into<Timestamp>>) -> Option<Timestamp> {
    time.map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each tuple is an id, a version, a name (empty if deleted) and a creation time.
    fn endpoints(all: &[(&str, i64, &str, i64)]) -> wire::Endpoints {
        let endpoint = |&(id, version, name, created): &(&str, i64, &str, i64)| {
            let spec = (!name.is_empty()).then(|| EndpointSpec { name: name.into(), ..EndpointSpec::default() });
            (
                id.to_owned(),
                wire::Endpoint { version, spec, created: Some(Timestamp::from_millis(created).into()), changed: None },
            )
        };
        wire::Endpoints { all: all.iter().map(endpoint).collect() }
    }

    #[test]
    fn concurrent_changes_converge_after_a_merge() {
        let a = endpoints(&[("1", 2, "", 1), ("2", 2, "left", 1), ("3", 3, "newer", 1), ("4", 1, "twin", 9)]);
        let b = endpoints(&[("1", 7, "changed", 1), ("2", 2, "right", 1), ("3", 2, "older", 1), ("5", 1, "twin", 8)]);
        let [at_a, at_b] = [(&a, &b), (&b, &a)].map(|(ours, theirs)| {
            let mut ours = ours.clone();
            merge(&mut ours, theirs);
            Table::new(ours, None)
        });
        assert_eq!((&at_a.stored, at_a.digest), (&at_b.stored, at_b.digest));
        assert!(at_a.was_deleted("1"));
        assert_eq!((at_a.names["newer"].as_str(), at_a.names["twin"].as_str()), ("3", "5"));
    }
}
