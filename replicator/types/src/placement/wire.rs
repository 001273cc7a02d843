//! The form in which maps are sent and stored. A uniform map has no entries, so that the messages of an ordinary namespace
//! are those of releases without shares.

use alloc::{string::ToString, vec::Vec};

use proto::meridian::{
    placement::v1::{IdRange, VersionEntry},
    replication::v1::Settled,
};

use super::{Assignment, ClusterMap, IdMap, IdSet, Placement, VersionMap, id_map::Entry};
use crate::{ids::NamespaceId, version::FailoverVersion};

impl IdSet {
    /// The entries; none for all IDs.
    #[must_use]
    pub fn to_wire(&self) -> Vec<IdRange> {
        let ranges = self.ranges().filter(|_| !self.is_all());
        ranges
            .map(|(prefix, buckets, is_included)| IdRange {
                prefix: prefix.into(),
                first_bucket: buckets.start,
                is_included: *is_included,
            })
            .collect()
    }

    /// `None` if the entries are malformed.
    #[must_use]
    pub fn from_wire(ranges: &[IdRange]) -> Option<Self> {
        parse(
            ranges.iter().map(|it| Entry {
                prefix: it.prefix.clone(),
                first_bucket: it.first_bucket,
                value: it.is_included,
            }),
            true,
        )
    }
}

impl VersionMap {
    /// The entries; none if all IDs have one version.
    #[must_use]
    pub fn to_wire(&self) -> Vec<VersionEntry> {
        let encode = |it: &Entry<FailoverVersion>| VersionEntry {
            prefix: it.prefix.clone(),
            first_bucket: it.first_bucket,
            version: it.value.0,
            ..VersionEntry::default()
        };
        self.entries().iter().map(encode).collect()
    }

    /// The message with which replication streams name the versions of a namespace.
    #[must_use]
    pub fn to_announcement(&self, namespace: NamespaceId) -> Settled {
        Settled { namespace_id: namespace.to_string(), failover_version: self.lowest().0, version_map: self.to_wire() }
    }

    /// The map of a message that also has its `lowest` version. Malformed entries add nothing to that.
    #[must_use]
    pub fn from_wire(lowest: i64, entries: &[VersionEntry]) -> Self {
        let entries = entries.iter().map(|it| entry(it, FailoverVersion(it.version)));
        parse(entries, FailoverVersion(lowest)).unwrap_or(Self::uniform(FailoverVersion(lowest)))
    }
}

impl Placement {
    /// The entries; none if all IDs have one version.
    #[must_use]
    pub fn to_wire(&self) -> Vec<VersionEntry> {
        if self.as_uniform().is_some() { Vec::new() } else { self.to_entries() }
    }

    /// The entries, even if there is only one.
    #[must_use]
    pub fn to_entries(&self) -> Vec<VersionEntry> {
        let entries = self.ranges().map(|(prefix, buckets, it)| VersionEntry {
            prefix: prefix.into(),
            first_bucket: buckets.start,
            version: it.version.0,
            cluster: it.cluster.to_string(),
        });
        entries.collect()
    }

    /// The placement of a message that also has the cluster and the version of its home; `None` if it is malformed.
    #[must_use]
    pub fn from_wire(cluster: &str, version: i64, entries: &[VersionEntry]) -> Option<Self> {
        if entries.iter().any(|it| it.cluster.is_empty() || (0 < it.version) != (0 < version)) {
            return None;
        }
        let assignment =
            |cluster: &str, version| Assignment { version: FailoverVersion(version), cluster: cluster.into() };
        parse(entries.iter().map(|it| entry(it, assignment(&it.cluster, it.version))), assignment(cluster, version))
    }
}

impl ClusterMap {
    /// The entries, without versions; none if no ID has a cluster.
    #[must_use]
    pub fn to_wire(&self) -> Vec<VersionEntry> {
        let ranges = self.ranges().filter(|_| self.as_uniform() != Some(&None));
        ranges
            .map(|(prefix, buckets, cluster)| VersionEntry {
                prefix: prefix.into(),
                first_bucket: buckets.start,
                version: 0,
                cluster: cluster.as_ref().map(ToString::to_string).unwrap_or_default(),
            })
            .collect()
    }

    /// `None` if the entries are malformed.
    #[must_use]
    pub fn from_wire(entries: &[VersionEntry]) -> Option<Self> {
        parse(entries.iter().map(|it| entry(it, (!it.cluster.is_empty()).then(|| it.cluster.as_str().into()))), None)
    }
}

fn entry<T>(wire: &VersionEntry, value: T) -> Entry<T> {
    Entry { prefix: wire.prefix.clone(), first_bucket: wire.first_bucket, value }
}

fn parse<T: Clone + PartialEq>(entries: impl Iterator<Item = Entry<T>>, if_empty: T) -> Option<IdMap<T>> {
    let entries = Vec::from_iter(entries);
    if entries.is_empty() { Some(IdMap::uniform(if_empty)) } else { IdMap::from_entries(&entries) }
}
