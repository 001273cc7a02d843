//! Converts decisions and commands to and from their wire form. Invalid messages are rejected here.

use std::{collections::BTreeMap, fmt};

use proto::meridian::{
    placement::v1::{IdRange, Purpose, VersionEntry},
    quorum::v1 as wire,
};
use replicator_types::{
    ids::{ClusterId, NamespaceId},
    placement::{ClusterMap, IdSet, Placement, VersionMap},
    time::{Timestamp, duration, proto_duration},
    version::{ClusterName, FailoverVersion},
};

use crate::{
    command::{Accept, Action, Command, Failover, MovedIds, SetClusters, SetSyncReplica},
    decisions::Decisions,
    governed::{ClusterList, Governed, Ownership, Share},
    journal::{JournalEntry, Kind, Loss},
    peer::{MemberId, Peer, Rules, Versions},
    policy::{Durability, Mode, Policy},
};

/// A message that no member of this release would have written.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Malformed(pub &'static str);

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is missing, malformed, or of a newer release", self.0)
    }
}

impl std::error::Error for Malformed {}

/// Parses a namespace id from its wire form.
pub(crate) fn namespace_of(bytes: &[u8]) -> Result<NamespaceId, Malformed> {
    bytes.try_into().map(NamespaceId::from_bytes).map_err(|_| Malformed("namespace_id"))
}

/// Converts a namespace id to its wire form.
pub(crate) fn namespace_bytes(namespace: NamespaceId) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(namespace.as_bytes())
}

/// Parses a set of workflow IDs.
pub(crate) fn ids_of(ranges: &[IdRange]) -> Result<IdSet, Malformed> {
    IdSet::from_wire(ranges).ok_or(Malformed("ids"))
}

/// Encodes unconfirmed or lost IDs. An empty list means no IDs here, whereas in [`IdSet::to_wire`] it means all.
fn marks_to_wire(ids: &IdSet) -> Vec<IdRange> {
    match ids {
        _ if ids.is_empty() => Vec::new(),
        _ if ids.is_all() => vec![IdRange { is_included: true, ..IdRange::default() }],
        _ => ids.to_wire(),
    }
}

fn marks_of(ranges: &[IdRange]) -> Result<IdSet, Malformed> {
    if ranges.is_empty() { Ok(IdSet::NONE) } else { ids_of(ranges) }
}

/// Parses a placement, of which a message also has the cluster and the version of home.
pub(crate) fn placement_of(cluster: &str, version: i64, entries: &[VersionEntry]) -> Result<Placement, Malformed> {
    Placement::from_wire(cluster, version, entries).ok_or(Malformed("version_map"))
}

/// Parses an optional cluster name.
fn name(name: &str) -> Option<ClusterName> {
    (!name.is_empty()).then(|| name.into())
}

fn time(time: Option<&prost_types::Timestamp>) -> Timestamp {
    time.map(Timestamp::from).unwrap_or_default()
}

impl From<&Policy> for wire::Policy {
    fn from(policy: &Policy) -> Self {
        let mode = match policy.mode {
            Mode::Manual => wire::Mode::Unspecified,
            Mode::Recommend => wire::Mode::Recommend,
            Mode::Automatic => wire::Mode::Automatic,
        };
        Self {
            mode: mode.into(),
            order: policy.order.iter().map(ToString::to_string).collect(),
            is_fast: policy.is_fast,
            minimum_stay: Some(proto_duration(policy.minimum_stay)),
            returns: policy.fails_back,
            is_local_by_choice: policy.is_local_by_choice,
            allows_data_loss: policy.allows_data_loss,
            replica_timeout: policy.replica_timeout.map(proto_duration),
            max_lag: policy.max_lag.map(proto_duration),
            durability: match policy.durability {
                Durability::Local => wire::Durability::Unspecified,
                Durability::Remote => wire::Durability::Remote,
                Durability::RemoteOrWait => wire::Durability::RemoteOrWait,
            }
            .into(),
        }
    }
}

impl TryFrom<&wire::Policy> for Policy {
    type Error = Malformed;

    fn try_from(policy: &wire::Policy) -> Result<Self, Malformed> {
        let mode = match wire::Mode::try_from(policy.mode) {
            Ok(wire::Mode::Unspecified) => Mode::Manual,
            Ok(wire::Mode::Recommend) => Mode::Recommend,
            Ok(wire::Mode::Automatic) => Mode::Automatic,
            Err(_) => return Err(Malformed("policy.mode")),
        };
        Ok(Self {
            mode,
            order: policy.order.iter().map(|name| name.as_str().into()).collect(),
            is_fast: policy.is_fast,
            minimum_stay: duration(policy.minimum_stay.as_ref()),
            fails_back: policy.returns,
            is_local_by_choice: policy.is_local_by_choice,
            allows_data_loss: policy.allows_data_loss,
            replica_timeout: Some(duration(policy.replica_timeout.as_ref())).filter(|time| !time.is_zero()),
            max_lag: Some(duration(policy.max_lag.as_ref())).filter(|time| !time.is_zero()),
            durability: match wire::Durability::try_from(policy.durability) {
                Ok(wire::Durability::Unspecified) => Durability::Local,
                Ok(wire::Durability::Remote) => Durability::Remote,
                Ok(wire::Durability::RemoteOrWait) => Durability::RemoteOrWait,
                Err(_) => return Err(Malformed("policy.durability")),
            },
        })
    }
}

impl From<&Peer> for wire::Member {
    fn from(peer: &Peer) -> Self {
        Self {
            id: peer.id.0,
            name: peer.name.to_string(),
            address: peer.address.clone(),
            is_witness: peer.versions.is_none(),
            initial_failover_version: peer.versions.map_or(0, |versions| versions.initial.0.into()),
            failover_version_increment: peer.versions.map_or(0, |versions| versions.increment),
            joined: peer.joined,
        }
    }
}

impl TryFrom<&wire::Member> for Peer {
    type Error = Malformed;

    fn try_from(member: &wire::Member) -> Result<Self, Malformed> {
        if member.id == 0 || member.name.is_empty() {
            return Err(Malformed("member"));
        }
        let versions = match member.is_witness {
            true => None,
            false => {
                let increment = member.failover_version_increment;
                let initial = i32::try_from(member.initial_failover_version).ok();
                let initial = initial.filter(|initial| (1..increment).contains(&i64::from(*initial)));
                let initial = ClusterId(initial.ok_or(Malformed("member.initial_failover_version"))?);
                Some(Versions { initial, increment })
            }
        };
        let name = member.name.as_str().into();
        Ok(Self { id: MemberId(member.id), name, address: member.address.clone(), versions, joined: member.joined })
    }
}

impl From<&Share> for wire::Share {
    fn from(share: &Share) -> Self {
        let (ownership, incarnation) = match share.ownership {
            Ownership::Unleased => (wire::Tenancy::Unspecified, 0),
            Ownership::Vacant => (wire::Tenancy::Vacant, 0),
            Ownership::Held(incarnation) => (wire::Tenancy::Held, incarnation),
        };
        Self {
            cluster: share.cluster.to_string(),
            revision: share.revision,
            tenancy: ownership.into(),
            incarnation,
            since: Some(share.since.into()),
            sync_replica: share.sync_replica.as_ref().map(ToString::to_string).unwrap_or_default(),
            in_sync: share.in_sync.iter().map(|id| id.0).collect(),
            unprotected_since: share.unprotected_since.map(Into::into),
            unconfirmed: marks_to_wire(&share.unconfirmed),
            old_sides: share
                .old_sides
                .iter()
                .map(|(id, ids)| wire::OldSide { member: id.0, ids: ids.to_wire() })
                .collect(),
            lost: marks_to_wire(&share.lost),
        }
    }
}

fn share_of(share: &wire::Share, placement: &Placement) -> Result<Share, Malformed> {
    let ownership = match wire::Tenancy::try_from(share.tenancy) {
        Ok(wire::Tenancy::Unspecified) => Ownership::Unleased,
        Ok(wire::Tenancy::Vacant) => Ownership::Vacant,
        Ok(wire::Tenancy::Held) => Ownership::Held(share.incarnation),
        Err(_) => return Err(Malformed("tenancy")),
    };
    let cluster = ClusterName::from(share.cluster.as_str());
    let old_sides = share.old_sides.iter().map(|it| Ok((member(it.member)?, ids_of(&it.ids)?)));
    Ok(Share {
        ids: placement.share_of(&cluster),
        cluster,
        revision: share.revision,
        ownership,
        since: time(share.since.as_ref()),
        sync_replica: name(&share.sync_replica),
        in_sync: share.in_sync.iter().copied().map(member).collect::<Result<_, _>>()?,
        unconfirmed: marks_of(&share.unconfirmed)?,
        old_sides: old_sides.collect::<Result<_, _>>()?,
        lost: marks_of(&share.lost)?,
        unprotected_since: share.unprotected_since.as_ref().map(Timestamp::from),
    })
}

impl From<&ClusterList> for wire::ClusterList {
    fn from(list: &ClusterList) -> Self {
        Self { names: list.names.iter().map(ToString::to_string).collect(), config_version: list.config_version }
    }
}

impl From<&wire::ClusterList> for ClusterList {
    fn from(list: &wire::ClusterList) -> Self {
        Self { names: names(&list.names), config_version: list.config_version }
    }
}

impl From<&Governed> for wire::Governed {
    fn from(governed: &Governed) -> Self {
        let home = wire::Share::from(governed.home());
        let shares = governed.shares.values().filter(|_| governed.placement.is_split());
        Self {
            namespace_id: bytes::Bytes::new(),
            name: governed.name.clone(),
            policy: Some((&governed.policy).into()),
            holder: home.cluster,
            failover_version: governed.placement.home().version.0,
            revision: home.revision,
            tenancy: home.tenancy,
            incarnation: home.incarnation,
            since: home.since,
            is_paused: governed.is_paused,
            governed_from: governed.governed_from,
            in_sync: home.in_sync,
            unprotected_since: home.unprotected_since,
            partner: home.sync_replica,
            unconfirmed: home.unconfirmed,
            old_sides: home.old_sides,
            lost: home.lost,
            clusters: governed.clusters.as_ref().map(Into::into),
            temporary: marks_to_wire(&governed.temporary),
            version_map: governed.placement.to_wire(),
            shares: shares.map(Into::into).collect(),
            placed: governed.placed.to_wire(),
        }
    }
}

impl TryFrom<&wire::Governed> for Governed {
    type Error = Malformed;

    fn try_from(governed: &wire::Governed) -> Result<Self, Malformed> {
        let placement = placement_of(&governed.holder, governed.failover_version, &governed.version_map)?;
        let home = [wire::Share {
            cluster: governed.holder.clone(),
            revision: governed.revision,
            tenancy: governed.tenancy,
            incarnation: governed.incarnation,
            since: governed.since,
            sync_replica: governed.partner.clone(),
            in_sync: governed.in_sync.clone(),
            unprotected_since: governed.unprotected_since,
            unconfirmed: governed.unconfirmed.clone(),
            old_sides: governed.old_sides.clone(),
            lost: governed.lost.clone(),
        }];
        let shares = if governed.shares.is_empty() { &home[..] } else { &governed.shares };
        let shares = shares.iter().map(|it| share_of(it, &placement).map(|share| (share.cluster.clone(), share)));
        let shares: BTreeMap<_, _> = shares.collect::<Result<_, _>>()?;
        if !shares.keys().eq(&placement.clusters_of(&IdSet::ALL)) {
            return Err(Malformed("shares"));
        }
        Ok(Self {
            name: governed.name.clone(),
            policy: governed.policy.as_ref().ok_or(Malformed("policy"))?.try_into()?,
            placement,
            shares,
            placed: ClusterMap::from_wire(&governed.placed).ok_or(Malformed("placed"))?,
            temporary: marks_of(&governed.temporary)?,
            clusters: governed.clusters.as_ref().map(Into::into),
            is_paused: governed.is_paused,
            governed_from: governed.governed_from,
        })
    }
}

impl From<&JournalEntry> for wire::Deed {
    fn from(entry: &JournalEntry) -> Self {
        let mut message = Self {
            index: entry.index,
            at: Some(entry.at.into()),
            who: entry.requester.clone(),
            why: entry.reason.clone(),
            what: entry.subject.clone(),
            ids: entry.ids.to_wire(),
            ..Self::default()
        };
        let kind = match &entry.kind {
            Kind::FailedOver { from, to, version, loss } => {
                message.may_lose_writes = match loss {
                    Loss::Unjudged => None,
                    Loss::Excluded => Some(false),
                    Loss::Possible => Some(true),
                };
                (message.from, message.to, message.failover_version) = (from.to_string(), to.to_string(), version.0);
                wire::Kind::Moved
            }
            Kind::Policy => wire::Kind::Policy,
            Kind::Paused => wire::Kind::Paused,
            Kind::Resumed => wire::Kind::Resumed,
            Kind::Joined => wire::Kind::Joined,
            Kind::Left => wire::Kind::Left,
            Kind::SyncReplicaSet(by) => {
                message.to = by.to_string();
                wire::Kind::Confirmed
            }
            Kind::SyncReplicaCleared => wire::Kind::Alone,
            Kind::Blocked(to) => {
                message.to = to.to_string();
                wire::Kind::Blocked
            }
            Kind::Advised(to) => {
                message.to = to.to_string();
                wire::Kind::Advised
            }
        };
        message.kind = kind.into();
        message
    }
}

impl TryFrom<&wire::Deed> for JournalEntry {
    type Error = Malformed;

    fn try_from(entry: &wire::Deed) -> Result<Self, Malformed> {
        let kind = match wire::Kind::try_from(entry.kind) {
            Ok(wire::Kind::Moved) => Kind::FailedOver {
                from: entry.from.as_str().into(),
                to: entry.to.as_str().into(),
                version: FailoverVersion(entry.failover_version),
                loss: match entry.may_lose_writes {
                    None => Loss::Unjudged,
                    Some(false) => Loss::Excluded,
                    Some(true) => Loss::Possible,
                },
            },
            Ok(wire::Kind::Policy) => Kind::Policy,
            Ok(wire::Kind::Paused) => Kind::Paused,
            Ok(wire::Kind::Resumed) => Kind::Resumed,
            Ok(wire::Kind::Joined) => Kind::Joined,
            Ok(wire::Kind::Left) => Kind::Left,
            Ok(wire::Kind::Confirmed) => Kind::SyncReplicaSet(entry.to.as_str().into()),
            Ok(wire::Kind::Alone) => Kind::SyncReplicaCleared,
            Ok(wire::Kind::Blocked) => Kind::Blocked(entry.to.as_str().into()),
            Ok(wire::Kind::Advised) => Kind::Advised(entry.to.as_str().into()),
            Ok(wire::Kind::Unspecified) | Err(_) => return Err(Malformed("kind")),
        };
        let (requester, reason, subject) = (entry.who.clone(), entry.why.clone(), entry.what.clone());
        Ok(Self {
            index: entry.index,
            at: time(entry.at.as_ref()),
            requester,
            reason,
            subject,
            ids: ids_of(&entry.ids)?,
            kind,
        })
    }
}

impl From<&Decisions> for wire::Decisions {
    fn from(decisions: &Decisions) -> Self {
        let governed = |(id, governed): (&NamespaceId, &Governed)| wire::Governed {
            namespace_id: namespace_bytes(*id),
            ..governed.into()
        };
        Self {
            members: decisions.members.values().map(Into::into).collect(),
            namespaces: decisions.namespaces.iter().map(governed).collect(),
            index: decisions.index,
            is_paused: decisions.is_paused,
            journal: decisions.journal.iter().map(Into::into).collect(),
            rules: decisions.rules.0,
            is_from_backup: decisions.is_from_backup,
            deposed: decisions.last_takeover.iter().map(|(name, index)| (name.to_string(), *index)).collect(),
        }
    }
}

impl TryFrom<&wire::Decisions> for Decisions {
    type Error = Malformed;

    fn try_from(decisions: &wire::Decisions) -> Result<Self, Malformed> {
        let members = decisions.members.iter().map(Peer::try_from);
        let members: BTreeMap<_, _> = members.map(|peer| peer.map(|peer| (peer.id, peer))).collect::<Result<_, _>>()?;
        let mut namespaces = BTreeMap::new();
        for governed in &decisions.namespaces {
            namespaces.insert(namespace_of(&governed.namespace_id)?, governed.try_into()?);
        }
        Ok(Self {
            index: decisions.index,
            members,
            namespaces,
            is_paused: decisions.is_paused,
            journal: decisions.journal.iter().map(JournalEntry::try_from).collect::<Result<_, _>>()?,
            rules: rules(decisions.rules)?,
            is_from_backup: decisions.is_from_backup,
            last_takeover: decisions.deposed.iter().map(|(name, index)| (name.as_str().into(), *index)).collect(),
        })
    }
}

impl From<&Command> for wire::Order {
    fn from(command: &Command) -> Self {
        use wire::order::What as Wire;
        let what = match &command.action {
            Action::SetPolicy { namespace, name, policy, placement } => Wire::SetPolicy(wire::SetPolicy {
                namespace_id: namespace_bytes(*namespace),
                name: name.clone(),
                policy: Some(policy.into()),
                holder: placement.home().cluster.to_string(),
                failover_version: placement.home().version.0,
                version_map: placement.to_wire(),
            }),
            Action::Accept(accept) => Wire::Accept(wire::Accept {
                namespace_id: namespace_bytes(accept.namespace),
                revision: accept.revision,
                by: accept.by.to_string(),
                member: accept.member.map_or(0, |id| id.0),
                incarnation: accept.incarnation,
                failover_version: accept.versions.lowest().0,
                version_map: accept.versions.to_wire(),
            }),
            Action::Failover(failover) => Wire::Move(wire::Move {
                namespace_id: namespace_bytes(failover.namespace),
                ids: failover.ids.to_wire(),
                revision: failover.revision,
                from: failover.from.to_string(),
                to: failover.to.to_string(),
                failover_version: failover.version.0,
                is_seizure: failover.is_forced_takeover,
                is_complete: failover.is_complete,
                is_automatic: failover.is_automatic,
                purpose: failover.purpose.into(),
            }),
            Action::SetSyncReplica(set) => Wire::Pair(wire::Pair {
                member: set.member.map_or(0, |id| id.0),
                namespace_id: namespace_bytes(set.namespace),
                cluster: set.cluster.as_ref().map(ToString::to_string).unwrap_or_default(),
                revision: set.revision,
                partner: set.sync_replica.as_ref().map(ToString::to_string).unwrap_or_default(),
                confirms_moved_ids: set.moved_ids == MovedIds::Confirmed,
                releases_moved_ids: set.moved_ids == MovedIds::Released,
            }),
            Action::SetClusters(set) => Wire::SetClusters(wire::SetClusters {
                namespace_id: namespace_bytes(set.namespace),
                clusters: Some((&set.clusters).into()),
                is_recorded: set.is_recorded,
            }),
            Action::Coalesce { namespace, revision } => {
                Wire::Coalesce(wire::Coalesce { namespace_id: namespace_bytes(*namespace), revision: *revision })
            }
            Action::Place(namespace) => Wire::Place(wire::Place { namespace_id: namespace_bytes(*namespace) }),
            Action::Pause { namespace, is_paused } => Wire::Pause(wire::Pause {
                namespace_id: namespace.map(namespace_bytes).unwrap_or_default(),
                is_paused: *is_paused,
            }),
            Action::Join(peer) => Wire::Join(peer.into()),
            Action::Promote(id) => Wire::Enfranchise(id.0),
            Action::Upgrade(rules) => Wire::Upgrade(rules.0),
            Action::Leave(id) => Wire::Leave(id.0),
            Action::Advise { namespace, ids, to } => Wire::Advise(wire::Advise {
                namespace_id: namespace_bytes(*namespace),
                ids: ids.to_wire(),
                to: to.to_string(),
            }),
        };
        let (who, why, ticket) = (command.requester.clone(), command.reason.clone(), command.ticket);
        Self { at: Some(command.at.into()), who, why, ticket, what: Some(what) }
    }
}

impl TryFrom<&wire::Order> for Command {
    type Error = Malformed;

    fn try_from(command: &wire::Order) -> Result<Self, Malformed> {
        use wire::order::What as Wire;
        let action = match command.what.as_ref().ok_or(Malformed("order.what"))? {
            Wire::SetPolicy(set) => Action::SetPolicy {
                namespace: namespace_of(&set.namespace_id)?,
                name: set.name.clone(),
                policy: set.policy.as_ref().ok_or(Malformed("policy"))?.try_into()?,
                placement: placement_of(&set.holder, set.failover_version, &set.version_map)?,
            },
            Wire::Accept(accept) => Action::Accept(Accept {
                namespace: namespace_of(&accept.namespace_id)?,
                revision: accept.revision,
                by: accept.by.as_str().into(),
                member: member(accept.member).ok(),
                incarnation: accept.incarnation,
                versions: VersionMap::from_wire(accept.failover_version, &accept.version_map),
            }),
            Wire::Move(failover) => Action::Failover(Failover {
                namespace: namespace_of(&failover.namespace_id)?,
                ids: ids_of(&failover.ids)?,
                revision: failover.revision,
                from: failover.from.as_str().into(),
                to: failover.to.as_str().into(),
                version: FailoverVersion(failover.failover_version),
                is_forced_takeover: failover.is_seizure,
                is_complete: failover.is_complete,
                is_automatic: failover.is_automatic,
                purpose: Purpose::try_from(failover.purpose).map_err(|_| Malformed("purpose"))?,
            }),
            Wire::Pair(pair) => Action::SetSyncReplica(SetSyncReplica {
                namespace: namespace_of(&pair.namespace_id)?,
                revision: pair.revision,
                sync_replica: name(&pair.partner),
                member: member(pair.member).ok(),
                cluster: name(&pair.cluster),
                moved_ids: match (pair.confirms_moved_ids, pair.releases_moved_ids) {
                    (true, _) => MovedIds::Confirmed,
                    (false, true) => MovedIds::Released,
                    (false, false) => MovedIds::Unchanged,
                },
            }),
            Wire::SetClusters(set) => Action::SetClusters(SetClusters {
                namespace: namespace_of(&set.namespace_id)?,
                clusters: set.clusters.as_ref().ok_or(Malformed("clusters"))?.into(),
                is_recorded: set.is_recorded,
            }),
            Wire::Coalesce(coalesce) => {
                Action::Coalesce { namespace: namespace_of(&coalesce.namespace_id)?, revision: coalesce.revision }
            }
            Wire::Place(place) => Action::Place(namespace_of(&place.namespace_id)?),
            Wire::Pause(pause) => Action::Pause {
                namespace: (!pause.namespace_id.is_empty()).then(|| namespace_of(&pause.namespace_id)).transpose()?,
                is_paused: pause.is_paused,
            },
            Wire::Join(peer) => Action::Join(peer.try_into()?),
            Wire::Enfranchise(id) => Action::Promote(member(*id)?),
            Wire::Upgrade(version) => Action::Upgrade(rules(*version)?),
            Wire::Leave(id) => Action::Leave(member(*id)?),
            Wire::Advise(advise) => Action::Advise {
                namespace: namespace_of(&advise.namespace_id)?,
                ids: ids_of(&advise.ids)?,
                to: advise.to.as_str().into(),
            },
        };
        let (requester, reason, ticket) = (command.who.clone(), command.why.clone(), command.ticket);
        Ok(Self { at: time(command.at.as_ref()), requester, reason, ticket, action })
    }
}

fn rules(version: u32) -> Result<Rules, Malformed> {
    Some(Rules(version)).filter(|rules| *rules <= Rules::NEWEST).ok_or(Malformed("rules"))
}

fn member(id: u64) -> Result<MemberId, Malformed> {
    if id == 0 { Err(Malformed("member")) } else { Ok(MemberId(id)) }
}

/// Parses a list of cluster names.
pub(crate) fn names(list: &[String]) -> Vec<ClusterName> {
    list.iter().map(|name| name.as_str().into()).collect()
}
