//! The first state of a quorum that replaces one without a majority.
//!
//! The survivor's copy of the log may lack the last decisions, and the lost members may still be serving behind a partition. So the
//! new state trusts no in-sync set, and gives the shares of absent clusters higher versions, as a forced failover does.

use std::collections::{BTreeMap, BTreeSet};

use replicator_types::{
    ids::NamespaceId,
    placement::{Assignment, IdSet, Placement},
    time::Timestamp,
    version::{
        ClusterName, FailoverVersion,
        failover::{next_version, version_after_restore},
    },
};

use crate::{
    command::{Action, Command},
    decisions::Decisions,
    governed::{Governed, Ownership, Share},
    journal::{Kind, Loss, MOVED},
    peer::{MemberId, Peer, Rules},
};

/// The member that founds the new quorum.
pub struct Founder<'a> {
    pub(crate) me: &'a Peer,
    /// Where each of its cluster's namespaces is active, according to their records.
    pub(crate) records: &'a BTreeMap<NamespaceId, Placement>,
    pub(crate) now: Timestamp,
    /// The last log index that it has applied.
    pub(crate) known_index: u64,
}

/// What is left of the old quorum.
#[derive(Clone, Debug, Default)]
pub struct Remains {
    /// The newest copy of its state.
    pub decisions: Decisions,
    /// The other members that answer with their own stores.
    pub present: BTreeSet<MemberId>,
    /// Who asks for the new quorum.
    pub requester: String,
    /// The reason given.
    pub reason: String,
}

impl Founder<'_> {
    /// The decisions with which the new quorum begins. The old members stay, so that each joins when it comes back.
    #[must_use]
    pub fn rebuild(&self, remains: &Remains) -> Decisions {
        let old = &remains.decisions;
        // The old quorum may go on behind a partition, but it commits less than one entry each millisecond.
        let index = u64::try_from(self.now.0 / 1_000_000).unwrap_or(0).max(old.index.max(self.known_index) + 1);
        // Every share begins anew, so earlier rules leave nothing to upgrade.
        let mut new = Decisions { index, rules: Rules::NEWEST, last_takeover: BTreeMap::new(), ..old.clone() };
        new.members.retain(|_, peer| peer.name != self.me.name);
        new.members.insert(self.me.id, Peer { joined: index, ..self.me.clone() });
        let separator = if remains.reason.is_empty() { "" } else { ": " };
        let reason = format!("it has rebuilt the quorum{separator}{}", remains.reason);
        new.append_journal(&self.command(remains, reason), self.me.name.to_string(), IdSet::ALL, Kind::Joined);
        for (id, governed) in &old.namespaces {
            let governed = self.rebuild_namespace(*id, governed, remains, &mut new);
            new.namespaces.insert(*id, governed);
        }
        new
    }

    fn rebuild_namespace(&self, id: NamespaceId, old: &Governed, remains: &Remains, new: &mut Decisions) -> Governed {
        let record = self.records.get(&id);
        let mut placement = record.map_or_else(|| old.placement.clone(), |record| old.placement.merge(record));
        let mut journal = Vec::new();
        for source in old.shares.values() {
            let moved = placement.shares_of(&source.ids).filter(|(to, _)| *to != source.cluster);
            for (to, ids) in moved {
                let (from, version) = (source.cluster.clone(), placement.version_of(&ids));
                journal.push((Kind::FailedOver { from, to, version, loss: Loss::Unjudged }, ids, MOVED));
            }
        }
        let is_leased = new.is_leased(old);
        let shares = Vec::from_iter(placement.shares_of(&IdSet::ALL));
        for (from, ids) in shares.into_iter().filter(|(from, _)| is_leased && !self.is_present(from, remains)) {
            let Some(heir) = self.heir(id, old, &from, remains) else { continue };
            let Some(versions) = heir.versions else { continue };
            let version = next_version(versions.initial, versions.increment, above(&placement));
            placement = placement.with(&ids, &Assignment { version, cluster: heir.name.clone() });
            journal.push((Kind::FailedOver { from, to: heir.name.clone(), version, loss: Loss::Possible }, ids, TAKEN));
        }
        // Lost IDs resume, under a version that no lost event has.
        for share in old.shares.values().filter(|it| !it.lost.is_empty()) {
            let Some(versions) = new.cluster(&share.cluster).and_then(|peer| peer.versions) else { continue };
            let version = version_after_restore(versions.initial, versions.increment, placement.highest().version);
            let ids = share.lost.intersection(&placement.share_of(&share.cluster));
            placement = placement.with(&ids, &Assignment { version, cluster: share.cluster.clone() });
        }
        let share = |(cluster, ids): (ClusterName, IdSet)| {
            let since = old.shares.get(&cluster).filter(|it| it.ids == ids).map_or(self.now, |it| it.since);
            let share = Share {
                ids,
                ownership: if is_leased { Ownership::Vacant } else { Ownership::Unleased },
                in_sync: new.cluster(&cluster).map(|peer| peer.id).into_iter().collect(),
                unprotected_since: old.policy.is_synchronous().then_some(self.now),
                ..Share::new(cluster.clone(), new.index, since)
            };
            (cluster, share)
        };
        let shares = placement.shares_of(&IdSet::ALL).map(share).collect();
        for (kind, ids, reason) in journal {
            new.append_journal(&self.command(remains, reason.into()), old.name.clone(), ids, kind);
        }
        // The list of clusters may be outdated too, so the log takes it from the record again.
        Governed { placement, shares, clusters: None, governed_from: new.index, ..old.clone() }
    }

    fn is_present(&self, cluster: &ClusterName, remains: &Remains) -> bool {
        let member = remains.decisions.cluster(cluster);
        *cluster == self.me.name || member.is_some_and(|peer| remains.present.contains(&peer.id))
    }

    /// The cluster that takes an absent one's share: its synchronous replica, or else the founder, or else any of the policy.
    fn heir<'a>(
        &'a self,
        id: NamespaceId,
        old: &Governed,
        from: &ClusterName,
        remains: &'a Remains,
    ) -> Option<&'a Peer> {
        let replica = old.shares.get(from).and_then(Share::complete_replica);
        let has_namespace = |cluster: &ClusterName| {
            old.lists(cluster)
                && old.policy.order.contains(cluster)
                && (*cluster != self.me.name || self.records.contains_key(&id))
        };
        let mut candidates = replica.into_iter().chain([&self.me.name]).chain(&old.policy.order);
        let heir = candidates.find(|cluster| self.is_present(cluster, remains) && has_namespace(cluster))?;
        if *heir == self.me.name { Some(self.me) } else { remains.decisions.cluster(heir) }
    }

    /// What the journal records of the operator's command.
    fn command(&self, remains: &Remains, reason: String) -> Command {
        let (requester, action) = (remains.requester.clone(), Action::Join(self.me.clone()));
        Command { at: self.now, requester, reason, ticket: 0, action }
    }
}

fn above(placement: &Placement) -> FailoverVersion {
    FailoverVersion(placement.highest().version.0 + 1)
}

const TAKEN: &str = "the quorum was rebuilt without its cluster, so acknowledged writes may be lost";
