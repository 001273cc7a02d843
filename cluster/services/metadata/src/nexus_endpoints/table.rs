//! The table of Nexus endpoints, and how the tables of two clusters are merged.

use std::{cmp::Ordering, sync::Arc};

use prost::Message;
use proto::{
    meridian::nexus::v1 as wire,
    temporal::api::nexus::v1::{Endpoint, EndpointSpec},
};
use replicator_types::{nexus, routing::next_change_time, time::Timestamp};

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

/// Merges in what is newer in `theirs`. A deletion wins, then the later change. Returns the ids of the endpoints of
/// which a concurrent change is known to be overridden.
///
/// The winner gets a version above that of the change it overrides. That
/// refuses the update of an operator who had read the overridden one.
pub(super) fn merge(ours: &mut wire::Endpoints, theirs: &wire::Endpoints) -> Vec<String> {
    let rank = |endpoint: &wire::Endpoint| {
        let content = wire::Endpoint { version: 0, ..endpoint.clone() }.encode_to_vec();
        (endpoint.spec.is_none(), last_change(endpoint), content)
    };
    let mut overridden = Vec::new();
    for (id, their) in &theirs.all {
        let our = ours.all.entry(id.clone()).or_insert_with(|| their.clone());
        let (winner, loser) = match rank(our).cmp(&rank(their)) {
            Ordering::Less => (their, &*our),
            Ordering::Greater => (&*our, their),
            Ordering::Equal => {
                our.version = our.version.max(their.version);
                continue;
            }
        };
        // A change that was made in knowledge of another has a higher version.
        if winner.version <= loser.version && winner.spec != loser.spec {
            overridden.push(id.clone());
        }
        *our = wire::Endpoint { version: winner.version.max(loser.version.saturating_add(1)), ..winner.clone() };
    }
    overridden
}

/// The time of a change of `old`: `now`, but later than the change that it replaces, whichever clock made that.
pub(super) fn next_change(old: &wire::Endpoint, now: Timestamp) -> Timestamp {
    last_change(old).map_or(now, |last| Timestamp(next_change_time(last.0, now)))
}

fn last_change(endpoint: &wire::Endpoint) -> Option<Timestamp> {
    time(endpoint.changed.or(endpoint.created))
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
        let a = endpoints(&[("1", 2, "", 1), ("2", 2, "left", 1), ("3", 3, "newer", 2), ("4", 1, "twin", 9)]);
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

    /// The table after an operator has renamed endpoint `1`, when the clock shows `now`.
    fn renamed(old: &wire::Endpoints, name: &str, now: i64) -> wire::Endpoints {
        let old = &old.all["1"];
        let spec = Some(EndpointSpec { name: name.into(), ..EndpointSpec::default() });
        let changed = Some(next_change(old, Timestamp::from_millis(now)).into());
        let new = wire::Endpoint { version: old.version + 1, spec, changed, ..old.clone() };
        wire::Endpoints { all: [("1".into(), new)].into() }
    }

    #[test]
    fn a_later_change_beats_two_earlier_ones() {
        let first = endpoints(&[("1", 1, "first", 1)]);
        let (a, b) = (renamed(&renamed(&first, "old", 2), "corrected", 3), renamed(&first, "new", 4));
        for (ours, theirs) in [(&a, &b), (&b, &a)] {
            let mut both = ours.clone();
            assert_eq!(merge(&mut both, theirs), ["1"]);
            assert_eq!(both.all["1"], wire::Endpoint { version: 4, ..b.all["1"].clone() });
            let before = both.clone();
            assert!(merge(&mut both, &a).is_empty() && merge(&mut both, &b).is_empty());
            assert_eq!(both, before);
        }
    }

    #[test]
    fn a_change_made_in_knowledge_of_another_wins_despite_a_slow_clock() {
        let mut a = renamed(&endpoints(&[("1", 1, "first", 1)]), "old", 1000);
        let b = renamed(&a, "new", 2);
        assert!(merge(&mut a, &b).is_empty());
        assert_eq!(a, b);
    }
}
