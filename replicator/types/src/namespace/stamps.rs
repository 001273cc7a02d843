//! The stamps that order the changes of each setting of a namespace.

use alloc::{
    collections::BTreeMap,
    string::{String, ToString},
};
use core::fmt;

use proto::meridian::replication::v1::{SettingStamp, SettingStamps};

use crate::{time::Timestamp, version::ClusterName};

/// A part of the settings that is changed and merged independently of the others.
///
/// The state is not among them: it only moves forward, so it needs no stamp.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Field {
    /// The description.
    Description,
    /// The owner's email address.
    OwnerEmail,
    /// The retention.
    Retention,
    /// The whole list of clusters. Merged by element, it would be empty after two clusters removed each other.
    Clusters,
    /// Whether histories are archived.
    HistoryArchivalState,
    /// Where histories are archived. It is set no later than archival is enabled, and never cleared.
    HistoryArchivalUri,
    /// Whether visibility records are archived.
    VisibilityArchivalState,
    /// Where visibility records are archived.
    VisibilityArchivalUri,
    /// A custom entry, by key.
    Data(String),
    /// A bad binary, by checksum.
    BadBinary(String),
    /// A search attribute and its type, by name.
    SearchAttribute(String),
}

/// When and where a field was changed. Of two stamps, the greater one wins.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Stamp {
    /// A hybrid logical clock: the cluster's time, but later than every change that the record had merged.
    pub time: Timestamp,
    /// The cluster that made the change.
    pub cluster: ClusterName,
    /// How often a merge has reassigned a search attribute since that change.
    pub reassignments: u32,
}

/// The stamps of a namespace's settings. Callers of the API never see them.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Stamps {
    /// The config version of the record without stamps from which the settings descend; 0 for a namespace that always
    /// had stamps. Only stamps of the same base are comparable.
    pub base: i64,
    /// The last change of each field that was changed since then. The stamp of a removed element is its tombstone.
    pub fields: BTreeMap<Field, Stamp>,
    /// The time of each cluster's latest change that the record has merged.
    pub seen: BTreeMap<ClusterName, Timestamp>,
}

impl Stamps {
    /// The stamp of a change that `cluster` makes `now`.
    pub(super) fn next(&self, now: Timestamp, cluster: &ClusterName) -> Stamp {
        let times = self.seen.values().copied().chain(self.fields.values().map(|stamp| stamp.time));
        let time = times.max().map_or(now, |latest| now.max(Timestamp(latest.0.saturating_add(1))));
        Stamp { time, cluster: cluster.clone(), reassignments: 0 }
    }

    /// Whether the record has merged the change with this stamp.
    pub(super) fn has_seen(&self, stamp: &Stamp) -> bool {
        self.seen.get(&stamp.cluster).is_some_and(|seen| stamp.time <= *seen)
    }

    /// Converts to the message for peers and stores.
    pub(super) fn to_wire(&self) -> SettingStamps {
        let stamp = |(field, stamp): (&Field, &Stamp)| SettingStamp {
            field: field.name().into(),
            key: field.key().unwrap_or_default().into(),
            time: stamp.time.0,
            cluster: stamp.cluster.to_string(),
            reassignments: stamp.reassignments,
        };
        SettingStamps {
            base: self.base,
            fields: self.fields.iter().map(stamp).collect(),
            seen: self.seen.iter().map(|(cluster, time)| (cluster.to_string(), time.0)).collect(),
            ..SettingStamps::default()
        }
    }

    /// Parses the stamps of a record with this config version. A record that has none is its own base. Stamps of
    /// unknown fields are ignored.
    pub(super) fn from_wire(stamps: Option<&SettingStamps>, config_version: i64) -> Self {
        let Some(stamps) = stamps else { return Self { base: config_version, ..Self::default() } };
        let stamp = |stamp: &SettingStamp| {
            let (time, cluster) = (Timestamp(stamp.time), stamp.cluster.as_str().into());
            Some((Field::parse(&stamp.field, &stamp.key)?, Stamp { time, cluster, reassignments: stamp.reassignments }))
        };
        Self {
            base: stamps.base,
            fields: stamps.fields.iter().filter_map(stamp).collect(),
            seen: stamps.seen.iter().map(|(cluster, time)| (cluster.as_str().into(), Timestamp(*time))).collect(),
        }
    }
}

impl Field {
    /// The name in messages and logs.
    fn name(&self) -> &'static str {
        match self {
            Self::Description => "description",
            Self::OwnerEmail => "owner_email",
            Self::Retention => "retention",
            Self::Clusters => "clusters",
            Self::HistoryArchivalState => "history_archival_state",
            Self::HistoryArchivalUri => "history_archival_uri",
            Self::VisibilityArchivalState => "visibility_archival_state",
            Self::VisibilityArchivalUri => "visibility_archival_uri",
            Self::Data(_) => "data",
            Self::BadBinary(_) => "bad_binaries",
            Self::SearchAttribute(_) => "search_attributes",
        }
    }

    /// The key, if this is an element of a map.
    fn key(&self) -> Option<&str> {
        match self {
            Self::Data(key) | Self::BadBinary(key) | Self::SearchAttribute(key) => Some(key),
            _ => None,
        }
    }

    fn parse(name: &str, key: &str) -> Option<Self> {
        let all = [
            Self::Description,
            Self::OwnerEmail,
            Self::Retention,
            Self::Clusters,
            Self::HistoryArchivalState,
            Self::HistoryArchivalUri,
            Self::VisibilityArchivalState,
            Self::VisibilityArchivalUri,
            Self::Data(key.into()),
            Self::BadBinary(key.into()),
            Self::SearchAttribute(key.into()),
        ];
        all.into_iter().find(|field| field.name() == name)
    }
}

impl fmt::Display for Field {
    /// For example, `retention` or `data[team]`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        self.key().map_or(Ok(()), |key| write!(f, "[{key}]"))
    }
}
