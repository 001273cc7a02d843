//! Status reports that members send about themselves and their clusters several times per second. Reports are transient
//! and not stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::meridian::quorum::v1 as wire;
use replicator_types::{
    ids::NamespaceId,
    namespace::GroupMembership,
    placement::VersionMap,
    time::{duration, proto_duration},
    version::ClusterName,
};

use crate::{
    in_sync::Enforced,
    peer::{MemberId, Peer, Rules},
    timing::{MAX_REPORT_AGE, MonotonicTime},
    wire::{Malformed, names, namespace_bytes, namespace_of},
};

/// The status of a member and its cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Report {
    /// The member's applied index.
    pub applied: u64,
    /// Clusters that hold an unexpired lease grant from the member.
    pub granted_to: Vec<ClusterName>,
    /// The fault that impairs the member's cluster, if any.
    pub fault: Option<ClusterFault>,
    /// The cluster's status for each namespace that the quorum governs.
    pub statuses: BTreeMap<NamespaceId, NamespaceStatus>,
    /// The members whose packets reach this one directly.
    pub heard: BTreeSet<MemberId>,
}

/// A fault that prevents a cluster from serving normally.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ClusterFault {
    /// A human-readable description.
    pub text: String,
    /// How long the cluster has been unhealthy.
    pub lasted: Duration,
    /// Whether the cluster cannot write at all. Otherwise it is only slow.
    pub is_down: bool,
}

/// A cluster's status for one namespace.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct NamespaceStatus {
    /// What prevents the cluster from taking over the namespace.
    pub obstacle: Option<Obstacle>,
    /// The clusters that the namespace is kept from, because an operator has evacuated them.
    pub evacuated: Vec<ClusterName>,
    /// For each cluster, the number of the latest evacuation or failback that the reporting cluster knows.
    pub evacuation_numbers: BTreeMap<ClusterName, i64>,
    /// The group that the namespace moves with.
    pub group: Option<GroupMembership>,
    /// If the cluster has a share: the clusters that the share's named placement prefers.
    pub order: Vec<ClusterName>,
    /// The failover versions under which the quorum has made the cluster active, and zero for the other workflow IDs.
    /// The member sets this.
    pub active_versions: VersionMap,
    /// The cluster has the writes that third clusters made before these failover versions.
    pub complete_versions: VersionMap,
    /// If the cluster is active: an upper bound on the lag of each peer for which one is known.
    pub lags: BTreeMap<ClusterName, Duration>,
    /// If the cluster is active: whether a write has waited for longer than the policy's replica timeout.
    pub is_replica_late: bool,
    /// If the cluster is active: whether its proposal to go on without the replica may still commit. The member sets this.
    pub is_replica_leaving: bool,
    /// Whether the cluster gives up writes that it has confirmed, and so must leave the in-sync set.
    pub has_withdrawn: bool,
    /// The replicas that every shard waits for, or would wait for if it were active. Not sent to other members.
    pub enforced: Enforced,
    /// Whether the newest of them has every write of this cluster that was acknowledged. Not sent to other members.
    pub is_replica_complete: bool,
    /// If the cluster is active: the clusters that lack only the most recent writes. Not sent to other members.
    pub nearly_caught_up: BTreeSet<ClusterName>,
}

/// Why a cluster should not take a namespace over, as a clause.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Obstacle {
    /// The cluster lacks writes of the runs that have tasks in its quarantine, and of no others.
    Quarantine(String),
    /// Any workflow of the namespace may be affected.
    Namespace(String),
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Quarantine(clause) | Self::Namespace(clause)) = self;
        f.write_str(clause)
    }
}

impl From<&Report> for wire::Report {
    fn from(report: &Report) -> Self {
        let ClusterFault { text, lasted, is_down } = report.fault.clone().unwrap_or_default();
        let status = |(id, status): (&NamespaceId, &NamespaceStatus)| wire::Standing {
            namespace_id: namespace_bytes(*id),
            obstacle: status.obstacle.as_ref().map(ToString::to_string).unwrap_or_default(),
            is_obstacle_quarantine: matches!(status.obstacle, Some(Obstacle::Quarantine(_))),
            evacuated: status.evacuated.iter().map(ToString::to_string).collect(),
            evacuation_numbers: status.evacuation_numbers.iter().map(|(name, it)| (name.to_string(), *it)).collect(),
            group: status.group.as_ref().map(|it| it.group.clone()).unwrap_or_default(),
            position: status.group.as_ref().map_or(0, |it| it.position),
            order: status.order.iter().map(ToString::to_string).collect(),
            active_version: status.active_versions.lowest().0,
            active_version_map: status.active_versions.to_wire(),
            complete_version: status.complete_versions.lowest().0,
            complete_version_map: status.complete_versions.to_wire(),
            lags: status.lags.iter().map(|(name, lag)| (name.to_string(), proto_duration(*lag))).collect(),
            is_replica_late: status.is_replica_late,
            is_replica_leaving: status.is_replica_leaving,
            has_withdrawn: status.has_withdrawn,
        };
        Self {
            applied: report.applied,
            promised: report.granted_to.iter().map(ToString::to_string).collect(),
            trouble: text,
            troubled_for: Some(proto_duration(lasted)),
            is_down,
            known_rules: Rules::NEWEST.0,
            finalized_rules: Rules::NEWEST.0,
            heard: report.heard.iter().map(|id| id.0).collect(),
            standings: report.statuses.iter().map(status).collect(),
        }
    }
}

impl TryFrom<&wire::Report> for Report {
    type Error = Malformed;

    fn try_from(report: &wire::Report) -> Result<Self, Malformed> {
        let given = |text: &String| (!text.is_empty()).then(|| text.clone());
        let mut statuses = BTreeMap::new();
        for status in &report.standings {
            statuses.insert(
                namespace_of(&status.namespace_id)?,
                NamespaceStatus {
                    obstacle: given(&status.obstacle).map(if status.is_obstacle_quarantine {
                        Obstacle::Quarantine
                    } else {
                        Obstacle::Namespace
                    }),
                    evacuated: names(&status.evacuated),
                    evacuation_numbers: BTreeMap::from_iter(
                        status.evacuation_numbers.iter().map(|(name, it)| (name.as_str().into(), *it)),
                    ),
                    group: given(&status.group).map(|group| GroupMembership { group, position: status.position }),
                    order: names(&status.order),
                    active_versions: VersionMap::from_wire(status.active_version, &status.active_version_map),
                    complete_versions: VersionMap::from_wire(status.complete_version, &status.complete_version_map),
                    lags: status.lags.iter().map(|(name, lag)| (name.as_str().into(), duration(Some(lag)))).collect(),
                    is_replica_late: status.is_replica_late,
                    is_replica_leaving: status.is_replica_leaving,
                    has_withdrawn: status.has_withdrawn,
                    ..NamespaceStatus::default()
                },
            );
        }
        Ok(Self {
            applied: report.applied,
            granted_to: names(&report.promised),
            fault: given(&report.trouble).map(|text| ClusterFault {
                text,
                lasted: duration(report.troubled_for.as_ref()),
                is_down: report.is_down,
            }),
            statuses,
            heard: report.heard.iter().copied().map(MemberId).collect(),
        })
    }
}

/// The latest report of every member.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    latest: BTreeMap<MemberId, (MonotonicTime, Report)>,
    /// When each member became known here. A member cannot have been silent for longer.
    known_since: BTreeMap<MemberId, MonotonicTime>,
}

impl Reports {
    pub(crate) fn record(&mut self, from: MemberId, now: MonotonicTime, report: Report) {
        self.latest.insert(from, (now, report));
    }

    /// Sets the current members.
    pub(crate) fn set_members(&mut self, members: &BTreeMap<MemberId, Peer>, now: MonotonicTime) {
        self.latest.retain(|id, _| members.contains_key(id));
        self.known_since.retain(|id, _| members.contains_key(id));
        for id in members.keys() {
            self.known_since.entry(*id).or_insert(now);
        }
    }

    /// When a member became known here.
    pub(crate) fn known_since(&self, member: MemberId) -> MonotonicTime {
        self.known_since.get(&member).copied().unwrap_or_default()
    }

    /// A member's latest report, and its age.
    pub(crate) fn latest(&self, member: MemberId, now: MonotonicTime) -> Option<(&Report, Duration)> {
        self.latest.get(&member).map(|(at, report)| (report, now.since(*at)))
    }

    /// A member's latest report, if it is recent.
    pub(crate) fn fresh(&self, member: MemberId, now: MonotonicTime) -> Option<&Report> {
        self.latest(member, now).filter(|(_, ago)| *ago <= MAX_REPORT_AGE).map(|(report, _)| report)
    }

    /// Whether a majority of the voters has no unexpired lease grant to a cluster.
    pub(crate) fn is_lease_expired(&self, cluster: &ClusterName, voters: &[u64], now: MonotonicTime) -> bool {
        let free = voters.iter().filter(|voter| {
            self.fresh(MemberId(**voter), now).is_some_and(|report| !report.granted_to.contains(cluster))
        });
        voters.len() / 2 < free.count()
    }
}
