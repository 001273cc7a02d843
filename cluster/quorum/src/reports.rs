//! What members say of themselves and their clusters, several times a second. It is true for a moment and not kept.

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

/// How a member and its cluster are.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Report {
    /// How far it has followed the log.
    pub applied: u64,
    /// Clusters to which it has promised something that still runs.
    pub promised: Vec<ClusterName>,
    /// What keeps its cluster from serving as it should.
    pub trouble: Option<Trouble>,
    /// How the cluster stands with each namespace about which the quorum decides.
    pub standings: BTreeMap<NamespaceId, Standing>,
}

/// What keeps a cluster from serving as it should.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Trouble {
    /// For people.
    pub text: String,
    /// For how long the cluster has not been well.
    pub lasted: Duration,
    /// It can write nothing. Otherwise it is only slow.
    pub is_down: bool,
}

/// How a cluster stands with a namespace.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Standing {
    /// What keeps it from taking the namespace over.
    pub obstacle: Option<String>,
    /// If the cluster has the namespace: who has to have a write before a caller is told of it. Other members do not hear
    /// that.
    pub partner: Option<Partner>,
    /// The same: clusters that lack no more than what was written in the last moment.
    pub near: BTreeSet<ClusterName>,
}

/// The cluster that confirms writes, by what the shards do now.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Partner {
    /// Which one.
    pub name: ClusterName,
    /// Whether it has everything that callers were ever promised.
    pub is_complete: bool,
    /// Whether callers have waited for it for too long.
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
    /// Since when each member is known here. It cannot have been silent for longer.
    known_since: BTreeMap<MemberId, Steady>,
}

impl Reports {
    pub(crate) fn hear(&mut self, from: MemberId, now: Steady, report: Report) {
        self.latest.insert(from, (now, report));
    }

    /// These are the members now.
    pub(crate) fn expect(&mut self, members: &BTreeMap<MemberId, Peer>, now: Steady) {
        self.latest.retain(|id, _| members.contains_key(id));
        self.known_since.retain(|id, _| members.contains_key(id));
        for id in members.keys() {
            self.known_since.entry(*id).or_insert(now);
        }
    }

    /// Since when a member is known here.
    pub(crate) fn known_since(&self, member: MemberId) -> Steady {
        self.known_since.get(&member).copied().unwrap_or_default()
    }

    /// What a member said last, and how long ago.
    pub(crate) fn of(&self, member: MemberId, now: Steady) -> Option<(&Report, Duration)> {
        self.latest.get(&member).map(|(at, report)| (report, now.since(*at)))
    }

    /// What a member said just now.
    pub(crate) fn fresh(&self, member: MemberId, now: Steady) -> Option<&Report> {
        self.of(member, now).filter(|(_, ago)| *ago <= FRESH).map(|(report, _)| report)
    }

    /// Whether a majority has promised a cluster nothing that still runs.
    pub(crate) fn have_let_go(&self, cluster: &ClusterName, voters: &[u64], now: Steady) -> bool {
        let free = voters.iter().filter(|voter| {
            self.fresh(MemberId(**voter), now).is_some_and(|report| !report.promised.contains(cluster))
        });
        voters.len() / 2 < free.count()
    }
}
