//! How each command changes the replicated state. [`crate::decisions`] has the rules of the in-sync set, and
//! [`crate::earlier_rules`] explains the branches for the entries of a stored log.

use std::collections::BTreeMap;

use proto::meridian::placement::v1::Purpose;
use replicator_types::{
    ids::NamespaceId,
    placement::{Assignment, IdSet, Placement},
    probes::{Probe, reach, reach_if},
    version::{
        ClusterName, FailoverVersion,
        failover::{next_version, version_after_restore},
    },
};

use crate::{
    command::{Accept, Action, Command, Failover, MovedIds, QUORUM, SetClusters, SetSyncReplica},
    decisions::Decisions,
    governed::{Governed, Ownership, Share},
    journal::{JournalEntry, Kind, Loss, MAX_JOURNAL_ENTRIES},
    peer::{MemberId, Peer},
    policy::{Mode, Policy},
};

/// Why a command had no effect.
pub(crate) type Refusal = String;

impl Decisions {
    /// Applies the entry at `index`.
    pub(crate) fn apply(&mut self, index: u64, command: &Command) -> Result<(), Refusal> {
        self.index = index;
        let verdict = self.apply_command(command);
        debug_assert_eq!(self.validate(), Ok(()), "after entry {index}: {command:?}");
        verdict
    }

    fn apply_command(&mut self, command: &Command) -> Result<(), Refusal> {
        let shares = self.namespaces.iter().flat_map(|(id, it)| it.shares.values().map(|share| (*id, share)));
        let protected = shares.filter(|(_, it)| it.sync_replica.is_some()).map(|(id, it)| (id, it.ids.clone()));
        let (protected, leased) = (Vec::from_iter(protected), self.leased());
        self.apply_action(command)?;
        if self.has_in_sync_sets() {
            if matches!(command.action, Action::SetPolicy { .. } | Action::Pause { .. }) {
                let begun = self.leased().into_iter().filter(|(id, placement)| leased.get(id) != Some(placement));
                begun.for_each(|(namespace, _)| self.begin_in_sync_sets(namespace));
                self.release_lost_ids();
            }
            protected.iter().for_each(|(namespace, ids)| self.record_lost_replicas(command, *namespace, ids));
        }
        Ok(())
    }

    /// The namespaces whose active clusters need a lease.
    fn leased(&self) -> BTreeMap<NamespaceId, Placement> {
        let leased = self.namespaces.iter().filter(|(_, it)| self.is_leased(it));
        leased.map(|(id, it)| (*id, it.placement.clone())).collect()
    }

    /// A set begins with the policy, not with the first lease: the active cluster may be restored in between.
    fn begin_in_sync_sets(&mut self, namespace: NamespaceId) {
        let mut governed = self.namespaces[&namespace].clone();
        for share in governed.shares.values_mut() {
            if !share.in_sync.iter().any(|member| self.is_of(&share.cluster, *member)) {
                share.in_sync = self.cluster(&share.cluster).map(|peer| peer.id).into_iter().collect();
            }
        }
        self.namespaces.insert(namespace, governed);
    }

    /// A pause, or a policy that allows data loss, accepts the loss. The lost IDs resume under a version that no lost event has.
    fn release_lost_ids(&mut self) {
        let mut namespaces = std::mem::take(&mut self.namespaces);
        for governed in namespaces.values_mut().filter(|it| !(it.policy.is_lossless() && self.is_leased(it))) {
            let (highest, mut placement) = (governed.placement.highest().version, governed.placement.clone());
            for share in governed.shares.values_mut().filter(|it| !it.lost.is_empty()) {
                let lost = std::mem::replace(&mut share.lost, IdSet::NONE);
                // The replica has never counted for these IDs.
                if share.sync_replica.is_some() {
                    share.unconfirmed = share.unconfirmed.union(&lost);
                }
                share.revision = self.index;
                // A cluster cannot leave the quorum while it has a share.
                let Some(versions) = self.cluster(&share.cluster).and_then(|peer| peer.versions) else { continue };
                let version = version_after_restore(versions.initial, versions.increment, highest);
                placement = placement.with(&lost, &Assignment { version, cluster: share.cluster.clone() });
            }
            governed.placement = placement;
        }
        self.namespaces = namespaces;
    }

    /// If a command has left IDs without their synchronous replica, shrinks the in-sync set and tells operators.
    fn record_lost_replicas(&mut self, command: &Command, namespace: NamespaceId, protected: &IdSet) {
        let Some(governed) = self.namespaces.get_mut(&namespace) else { return };
        let mut lost = IdSet::NONE;
        for share in governed.shares.values_mut().filter(|it| it.sync_replica.is_none() && it.ids.overlaps(protected)) {
            share.in_sync.retain(|id| self.members.get(id).is_some_and(|peer| peer.name == share.cluster));
            share.unprotected_since = Some(command.at);
            lost = lost.union(&share.ids.intersection(protected).without(&share.lost));
        }
        if !lost.is_empty() {
            let name = governed.name.clone();
            self.append_journal(command, name, lost, Kind::SyncReplicaCleared);
        }
    }

    fn apply_action(&mut self, command: &Command) -> Result<(), Refusal> {
        match &command.action {
            Action::SetPolicy { namespace, name, policy, placement } => {
                self.set_policy(command, *namespace, name, policy, placement)
            }
            Action::Accept(request) => self.accept(command, request),
            Action::Failover(request) => self.fail_over(command, request),
            Action::SetSyncReplica(request) => self.set_sync_replica(command, request),
            Action::SetClusters(request) => self.set_clusters(request),
            Action::Coalesce { namespace, revision } => self.coalesce(*namespace, *revision),
            Action::Place(namespace) => {
                let mut governed = self.governed(*namespace)?;
                governed.record_placement(&governed.temporary.clone());
                self.namespaces.insert(*namespace, governed);
                Ok(())
            }
            Action::Pause { namespace, is_paused } => self.pause(command, *namespace, *is_paused),
            Action::Join(peer) => {
                self.members.insert(peer.id, Peer { joined: self.index, ..peer.clone() });
                self.append_journal(command, peer.name.to_string(), IdSet::ALL, Kind::Joined);
                Ok(())
            }
            Action::Promote(_) => Ok(()),
            Action::Upgrade(rules) => {
                self.upgrade(*rules);
                Ok(())
            }
            Action::Leave(id) => self.leave(command, *id),
            Action::Advise { namespace, ids, to } => {
                let governed = self.governed(*namespace)?;
                let is_blocked = governed.policy.mode == Mode::Automatic && self.has_in_sync_sets();
                let kind = if is_blocked { Kind::Blocked } else { Kind::Advised };
                self.append_journal(command, governed.name, ids.clone(), kind(to.clone()));
                Ok(())
            }
        }
    }

    fn leave(&mut self, command: &Command, id: MemberId) -> Result<(), Refusal> {
        let gone = self.members.remove(&id).ok_or("it is not a member")?;
        // Should the cluster join again, it gets no lease before it has applied that later entry.
        if self.named(&gone.name).is_none() {
            self.last_takeover.remove(&gone.name);
        }
        for share in self.namespaces.values_mut().flat_map(|governed| governed.shares.values_mut()) {
            share.old_sides.remove(&id);
            if share.in_sync.remove(&id) && share.sync_replica.as_ref() == Some(&gone.name) {
                reach(Probe::ReplicaLeavesQuorum);
                share.drop_replica();
                share.revision = self.index;
            }
        }
        self.append_journal(command, gone.name.to_string(), IdSet::ALL, Kind::Left);
        Ok(())
    }

    /// A copy of a namespace's state, to be changed and stored again.
    fn governed(&self, namespace: NamespaceId) -> Result<Governed, Refusal> {
        self.namespaces.get(&namespace).cloned().ok_or_else(|| "the quorum does not govern the namespace".to_owned())
    }

    fn set_policy(
        &mut self,
        command: &Command,
        namespace: NamespaceId,
        name: &str,
        policy: &Policy,
        placement: &Placement,
    ) -> Result<(), Refusal> {
        policy.check(self)?;
        if !self.knows_options_of(policy) {
            return Err("has an option that the quorum did not know before its upgrade: set it again".into());
        }
        self.is_from_backup = false;
        // Members of release 0.5 lack this field, so a change of only the field must change nothing else.
        if let Some(known) = self.namespaces.get_mut(&namespace) {
            known.policy.is_local_by_choice = policy.is_local_by_choice;
        }
        let (index, before) = (self.index, self.namespaces.get(&namespace));
        if before.map_or(policy.mode == Mode::Manual, |known| known.policy == *policy) {
            return Ok(());
        }
        let mut governed = match before {
            Some(known) => Governed { policy: policy.clone(), governed_from: index, ..known.clone() },
            None => Governed::new(name.to_owned(), policy.clone(), placement.clone(), index, command.at),
        };
        // Where the log has decided the active cluster, the log is authoritative.
        let moved = placement.versions().ahead_of(&governed.placement.versions());
        if !moved.is_empty() {
            for cluster in placement.clusters_of(&moved) {
                governed.shares.insert(cluster.clone(), Share::new(cluster, index, command.at));
            }
            governed.set_placement(governed.placement.merge(placement), index);
            governed.record_placement(&moved);
            (governed.name, governed.is_paused) = (name.to_owned(), false);
        }
        // A cluster that did not need a lease may not know yet that it does.
        for share in governed.shares.values_mut().filter(|_| policy.mode != Mode::Automatic) {
            if share.ownership != Ownership::Unleased {
                (share.ownership, share.revision) = (Ownership::Unleased, index);
            }
            share.drop_replica();
        }
        governed.shares.values_mut().filter(|_| !policy.is_synchronous()).for_each(|share| share.old_sides.clear());
        self.namespaces.insert(namespace, governed);
        self.append_journal(command, name.to_owned(), IdSet::ALL, Kind::Policy);
        Ok(())
    }

    /// A replica that the list lacks stays until its share has another one, or drops it. The record follows after that.
    fn set_clusters(&mut self, SetClusters { namespace, clusters, .. }: &SetClusters) -> Result<(), Refusal> {
        let mut governed = self.governed(*namespace)?;
        if let Some(active) = governed.shares.keys().find(|cluster| !clusters.names.contains(cluster)) {
            return Err(format!(
                "the namespace is active in cluster {active}, which must stay in its list of clusters"
            ));
        }
        governed.clusters = Some(clusters.clone());
        self.namespaces.insert(*namespace, governed);
        Ok(())
    }

    fn coalesce(&mut self, namespace: NamespaceId, revision: u64) -> Result<(), Refusal> {
        let mut governed = self.governed(namespace)?;
        let share = governed.part(&IdSet::ALL).filter(|it| it.revision == revision).ok_or(STALE_REVISION)?;
        if !share.lost.is_empty() {
            return Err("some workflow IDs wait for an operator, because their cluster was restored".into());
        }
        governed.placement = Placement::uniform(governed.placement.highest().clone());
        governed.shares.insert(share.cluster.clone(), Share { revision: self.index, ..share });
        self.namespaces.insert(namespace, governed);
        Ok(())
    }

    fn accept(&mut self, command: &Command, request: &Accept) -> Result<(), Refusal> {
        let Accept { namespace, revision, by, member, incarnation, versions } = request;
        let (mut governed, member) = (self.governed(*namespace)?, member.filter(|_| self.has_in_sync_sets()));
        let own = governed.shares.get(by);
        let restored = own.zip(member).filter(|(own, member)| self.has_lost_writes(&governed, own, *member));
        let is_restored = restored.is_some();
        if restored.is_some_and(|(own, member)| !self.may_accept_as_lost(&governed, own, member)) {
            return Err(format!("cluster {by} may lack acknowledged writes"));
        }
        let raised = versions.ahead_of(&governed.placement.versions());
        let sources = governed.shares.values().filter(|it| it.cluster != *by && it.ids.overlaps(&raised));
        let sources = Vec::from_iter(sources.map(|it| it.only(&raised)));
        let active_in = |share: &Share| format!("the namespace is active in cluster {}", share.cluster);
        let mut share = own.or(sources.first()).ok_or_else(|| active_in(governed.home()))?.clone();
        if governed.revision_of(by, &raised) != Some(*revision) {
            return Err(STALE_REVISION.into());
        }
        if let Some(leased) = sources.iter().find(|it| it.ownership != Ownership::Unleased) {
            return Err(active_in(leased));
        }
        // Under a version that the log has not assigned, the cluster may have written alone.
        if let Some(member) = member.filter(|it| !raised.is_empty() || !share.in_sync.contains(it)) {
            share.in_sync = [member].into();
            share.drop_protection();
        }
        if is_restored {
            reach(Probe::ShareIsAcceptedAsLost);
            share.lost = share.ids.union(&raised);
        }
        if !sources.is_empty() {
            reach(Probe::LogFollowsFailover);
            share.since = command.at;
            share.drop_protection();
        }
        let ownership = if self.is_leased(&governed) { Ownership::Held(*incarnation) } else { Ownership::Unleased };
        governed.shares.insert(by.clone(), Share { cluster: by.clone(), ownership, revision: self.index, ..share });
        let claimed = versions.only(&raised).map(|version| Assignment { version: *version, cluster: by.clone() });
        governed.set_placement(governed.placement.merge(&claimed), self.index);
        for Share { cluster: from, ids, .. } in sources {
            governed.record_placement(&ids);
            let version = governed.placement.version_of(&ids);
            let kind = Kind::FailedOver { from, to: by.clone(), version, loss: Loss::Unjudged };
            self.append_journal(command, governed.name.clone(), ids, kind);
        }
        self.namespaces.insert(*namespace, governed);
        Ok(())
    }

    fn fail_over(&mut self, command: &Command, request: &Failover) -> Result<(), Refusal> {
        let Failover { namespace, ids, from, to, version, is_forced_takeover, is_complete, .. } = request;
        if *is_forced_takeover {
            reach(Probe::ForcedTakeover);
            self.last_takeover.insert(from.clone(), self.index);
        }
        let target = self.cluster(to).and_then(|peer| Some((peer.id, peer.versions?)));
        let (target, versions) = target.ok_or_else(|| format!("cluster {to} has no member in the quorum"))?;
        let mut governed = self.governed(*namespace)?;
        let source = self.check_failover(&governed, request)?;
        let is_synchronous = governed.policy.is_synchronous() && self.is_leased(&governed) && self.has_in_sync_sets();
        // The source's member, if it has every write and has handed them over.
        let old_side = match self.cluster(from).map(|peer| peer.id).filter(|id| source.in_sync.contains(id)) {
            Some(member) if *is_complete && is_synchronous && source.lost.is_empty() => Some(member),
            _ => None,
        };
        let has_writes_of_source = old_side.is_some() || self.is_in_sync(&source, to);
        let loss = match is_synchronous {
            false => Loss::Unjudged,
            // With the failover, a restored target also resumes its own share.
            true if has_writes_of_source && !self.has_lost_share(&governed, to) => Loss::Excluded,
            true => Loss::Possible,
        };
        let mut command = command.clone();
        if loss == Loss::Possible {
            reach(Probe::FailoverOutOfSync);
            let separator = if command.reason.is_empty() { "" } else { "; " };
            command.reason += &format!("{separator}{to} was not in sync, so acknowledged writes may be lost");
        }
        let mut share = self.receiving_share(&governed, &source, (to, target), old_side);
        if let Some(member) = old_side.filter(|it| self.has_planned_changes() && !share.in_sync.contains(it)) {
            reach(Probe::OldSideProtectsMovedIds);
            let handed_over = share.old_sides.entry(member).or_default();
            *handed_over = handed_over.union(ids);
        }
        // The target writes nothing under the version of its lost IDs.
        let above_lost =
            (!share.lost.is_empty()).then(|| FailoverVersion(governed.placement.version_of(&share.lost).0 + 1));
        let lowest = governed.placement.highest().version.max(*version).max(above_lost.unwrap_or_default());
        let version = next_version(versions.initial, versions.increment, lowest);
        governed.shares.insert(to.clone(), Share { since: command.at, ..share });
        governed.set_placement(governed.placement.with(ids, &Assignment { version, cluster: to.clone() }), self.index);
        match if self.has_planned_changes() { request.purpose } else { Purpose::Unspecified } {
            Purpose::Unspecified if command.requester != QUORUM => governed.record_placement(ids),
            Purpose::Unspecified | Purpose::Return => governed.temporary = governed.temporary.without(ids),
            Purpose::Temporary => governed.temporary = governed.temporary.union(ids),
        }
        // The failover has overtaken the removal of its target.
        if let Some(list) = governed.clusters.as_mut().filter(|list| !list.names.contains(to)) {
            list.names.push(to.clone());
        }
        let kind = Kind::FailedOver { from: from.clone(), to: to.clone(), version, loss };
        self.append_journal(&command, governed.name.clone(), ids.clone(), kind);
        self.namespaces.insert(*namespace, governed);
        Ok(())
    }

    /// The state of the target's share after a failover. `old_side`: the source's member, if it has every write and
    /// has handed them over.
    fn receiving_share(
        &self,
        governed: &Governed,
        source: &Share,
        (to, target): (&ClusterName, MemberId),
        old_side: Option<MemberId>,
    ) -> Share {
        // A cluster that has a share keeps serving it, under the same lease.
        if let Some(mut share) = governed.shares.get(to).cloned() {
            if self.has_lost_share(governed, to) {
                share.in_sync = [target].into();
                share.drop_protection();
            }
            if share.sync_replica.is_some() && old_side.is_none_or(|member| !share.in_sync.contains(&member)) {
                share.unconfirmed = share.unconfirmed.union(&source.ids);
            }
            return share;
        }
        let old_side = old_side.filter(|_| governed.prepared_replicas().any(|it| *it == source.cluster));
        Share {
            ownership: if self.is_leased(governed) { Ownership::Vacant } else { Ownership::Unleased },
            sync_replica: old_side.map(|_| source.cluster.clone()),
            in_sync: old_side.into_iter().chain([target]).filter(|_| self.has_in_sync_sets()).collect(),
            unprotected_since: source.unprotected_since,
            ..Share::new(to.clone(), self.index, source.since)
        }
    }

    /// Returns the part of the source's share that moves.
    fn check_failover(&self, governed: &Governed, request: &Failover) -> Result<Share, Refusal> {
        let Failover { ids, revision, from, to, is_forced_takeover, is_complete, is_automatic, .. } = request;
        let source = governed.part(ids).filter(|it| it.revision == *revision && it.cluster == *from && from != to);
        let source = source.ok_or(STALE_REVISION)?;
        if *is_forced_takeover && !(self.is_leased(governed) && matches!(source.ownership, Ownership::Held(_))) {
            return Err("the active cluster may be serving the namespace without a lease".into());
        }
        match (self.has_in_sync_sets(), &source.sync_replica) {
            (true, _) if *is_automatic && !self.keeps_writes(governed, &source, to, *is_complete) => {
                Err(format!("cluster {to} may lack acknowledged writes"))
            }
            (false, Some(sync_replica)) if !is_complete && sync_replica != to => {
                Err(not_sync_replica(sync_replica, to))
            }
            _ => Ok(source),
        }
    }

    fn set_sync_replica(&mut self, command: &Command, request: &SetSyncReplica) -> Result<(), Refusal> {
        let SetSyncReplica { namespace, cluster, revision, sync_replica, member, moved_ids } = request;
        let (mut governed, confirms_moved_ids) = (self.governed(*namespace)?, *moved_ids == MovedIds::Confirmed);
        let share = governed.shares.get(cluster.as_ref().unwrap_or(&governed.home().cluster));
        let mut share = share.filter(|it| it.revision == *revision).ok_or(STALE_REVISION)?.clone();
        let entry = match sync_replica {
            Some(replica) if share.sync_replica == *sync_replica && confirms_moved_ids => {
                Some(Kind::SyncReplicaSet(replica.clone()))
            }
            _ if share.sync_replica == *sync_replica => None,
            Some(replica) if !governed.lists(replica) => {
                return Err(format!("cluster {replica} is not in the namespace's list of clusters"));
            }
            Some(replica) if self.has_in_sync_sets() => {
                let member = member.filter(|id| self.members.contains_key(id)).ok_or("the replica is not a member")?;
                share.in_sync.retain(|id| self.is_of(&share.cluster, *id));
                share.in_sync.insert(member);
                Some(Kind::SyncReplicaSet(replica.clone()))
            }
            Some(replica) => Some(Kind::SyncReplicaSet(replica.clone())),
            // `record_lost_replicas` follows.
            None => (!self.has_in_sync_sets()).then_some(Kind::SyncReplicaCleared),
        };
        if matches!(entry, Some(Kind::SyncReplicaSet(_))) {
            share.old_sides.clear();
        } else if *moved_ids == MovedIds::Released && !share.old_sides.is_empty() {
            self.append_journal(command, governed.name.clone(), share.arriving(), Kind::SyncReplicaCleared);
            share.old_sides.clear();
        }
        if share.sync_replica != *sync_replica || confirms_moved_ids {
            let ends_replica = share.sync_replica.is_some() && share.sync_replica != *sync_replica;
            reach_if(
                ends_replica,
                if sync_replica.is_some() { Probe::ReplicaIsReplaced } else { Probe::ReplicaIsDropped },
            );
            (share.sync_replica, share.unconfirmed) = (sync_replica.clone(), IdSet::NONE);
        }
        if let Some(kind) = entry {
            self.append_journal(command, governed.name.clone(), share.ids.without(&share.lost), kind);
        }
        // The new revision invalidates commands that were based on the previous state.
        governed.shares.insert(share.cluster.clone(), Share { revision: self.index, ..share });
        self.namespaces.insert(*namespace, governed);
        Ok(())
    }

    fn pause(&mut self, command: &Command, namespace: Option<NamespaceId>, is_paused: bool) -> Result<(), Refusal> {
        let (was_paused, name) = match namespace {
            None => (std::mem::replace(&mut self.is_paused, is_paused), String::new()),
            Some(id) => {
                let before = self.governed(id)?;
                self.namespaces.insert(id, Governed { is_paused, ..before.clone() });
                (before.is_paused, before.name)
            }
        };
        if was_paused == is_paused {
            return Ok(());
        }
        // A partitioned cluster may not know that it needs a lease again.
        for (_, governed) in self.namespaces.iter_mut().filter(|(id, _)| namespace.is_none_or(|only| only == **id)) {
            governed.governed_from = self.index;
            for share in governed.shares.values_mut() {
                (share.ownership, share.revision) = (Ownership::Unleased, self.index);
                share.drop_protection();
            }
        }
        self.append_journal(command, name, IdSet::ALL, if is_paused { Kind::Paused } else { Kind::Resumed });
        Ok(())
    }

    pub(crate) fn append_journal(&mut self, command: &Command, subject: String, ids: IdSet, kind: Kind) {
        let Command { at, requester, reason, .. } = command.clone();
        self.journal.push_back(JournalEntry { index: self.index, at, requester, reason, subject, ids, kind });
        let surplus = self.journal.len().saturating_sub(MAX_JOURNAL_ENTRIES);
        self.journal.drain(..surplus);
    }
}

/// The error for a failover to a cluster other than the synchronous replica.
pub(crate) fn not_sync_replica(sync_replica: &ClusterName, to: &ClusterName) -> String {
    format!("cluster {sync_replica} has every acknowledged write, and {to} may not: fail over to {sync_replica}")
}

/// The error for a command with a stale revision.
pub(crate) const STALE_REVISION: &str = "another decision about the namespace was made in the meantime";
