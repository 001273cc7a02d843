//! Status reports that members send about themselves and their clusters several times per second. Reports are transient
//! and not stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::meridian::quorum::v1 as wire;
use replicator_types::{
    ids::NamespaceId,
    time::{duration, proto_duration},
    version::ClusterName,
};

use crate::{
    decisions::{MemberId, Peer},
    timing::{FRESH, Steady},
    wire::{Malformed, names, namespace_bytes, namespace_of},
};

/// The status of a member and its cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Report {
    /// The member's applied index.
    pub applied: u64,
    /// Clusters that hold an unexpired lease grant from the member.
    pub promised: Vec<ClusterName>,
    /// The fault that impairs the member's cluster, if any.
    pub trouble: Option<Trouble>,
    /// The cluster's status for each namespace that the quorum governs.
    pub standings: BTreeMap<NamespaceId, Standing>,
}

/// A fault that prevents a cluster from serving normally.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Trouble {
    /// A human-readable description.
    pub text: String,
    /// How long the cluster has been unhealthy.
    pub lasted: Duration,
    /// Whether the cluster cannot write at all. Otherwise it is only slow.
    pub is_down: bool,
}

/// A cluster's status for one namespace.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Standing {
    /// What prevents the cluster from taking over the namespace.
    pub obstacle: Option<String>,
    /// If the cluster is active: the synchronous replica, which must have a write before it is acknowledged. Not sent
    /// to other members.
    pub partner: Option<Partner>,
    /// If the cluster is active: the clusters that lack only the most recent writes. Not sent to other members.
    pub near: BTreeSet<ClusterName>,
}

/// The synchronous replica that the shards currently use.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Partner {
    /// The replica's cluster.
    pub name: ClusterName,
    /// Whether the replica has every write that was ever acknowledged.
    pub is_complete: bool,
    /// Whether callers have waited too long for the replica.
    pub is_late: bool,
}

impl From<&Report> for wire::Report {
    fn from(report: &Report) -> Self {
        let Trouble { text, lasted, is_down } = report.trouble.clone().unwrap_or_default();
        let standing = |(id, standing): (&NamespaceId, &Standing)| wire::Standing {
            namespace_id: namespace_bytes(*id),
            obstacle: standing.obstacle.clone().unwrap_or_default(),
        };
        Self {
            applied: report.applied,
            promised: report.promised.iter().map(ToString::to_string).collect(),
            trouble: text,
            troubled_for: Some(proto_duration(lasted)),
            is_down,
            standings: report.standings.iter().map(standing).collect(),
        }
    }
}

impl TryFrom<&wire::Report> for Report {
    type Error = Malformed;

    fn try_from(report: &wire::Report) -> Result<Self, Malformed> {
        let given = |text: &String| (!text.is_empty()).then(|| text.clone());
        let mut standings = BTreeMap::new();
        for standing in &report.standings {
            standings.insert(
                namespace_of(&standing.namespace_id)?,
                Standing { obstacle: given(&standing.obstacle), ..Standing::default() },
            );
        }
        Ok(Self {
            applied: report.applied,
            promised: names(&report.promised),
            trouble: given(&report.trouble).map(|text| Trouble {
                text,
                lasted: duration(report.troubled_for.as_ref()),
                is_down: report.is_down,
            }),
            standings,
        })
    }
}

/// The latest report of every member.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    latest: BTreeMap<MemberId, (Steady, Report)>,
    /// When each member became known here. A member cannot have been silent for longer.
    known_since: BTreeMap<MemberId, Steady>,
}

impl Reports {
    pub(crate) fn hear(&mut self, from: MemberId, now: Steady, report: Report) {
        self.latest.insert(from, (now, report));
    }

    /// Sets the current members.
    pub(crate) fn expect(&mut self, members: &BTreeMap<MemberId, Peer>, now: Steady) {
        self.latest.retain(|id, _| members.contains_key(id));
        self.known_since.retain(|id, _| members.contains_key(id));
        for id in members.keys() {
            self.known_since.entry(*id).or_insert(now);
        }
    }

    /// When a member became known here.
    pub(crate) fn known_since(&self, member: MemberId) -> Steady {
        self.known_since.get(&member).copied().unwrap_or_default()
    }

    /// A member's latest report, and its age.
    pub(crate) fn of(&self, member: MemberId, now: Steady) -> Option<(&Report, Duration)> {
        self.latest.get(&member).map(|(at, report)| (report, now.since(*at)))
    }

    /// A member's latest report, if it is recent.
    pub(crate) fn fresh(&self, member: MemberId, now: Steady) -> Option<&Report> {
        self.of(member, now).filter(|(_, ago)| *ago <= FRESH).map(|(report, _)| report)
    }

    /// Whether a majority of the voters has no unexpired lease grant to a cluster.
    pub(crate) fn have_let_go(&self, cluster: &ClusterName, voters: &[u64], now: Steady) -> bool {
        let free = voters.iter().filter(|voter| {
            self.fresh(MemberId(**voter), now).is_some_and(|report| !report.promised.contains(cluster))
        });
        voters.len() / 2 < free.count()
    }
}
