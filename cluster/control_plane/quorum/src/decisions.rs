//! The quorum's replicated state machine. Members that have applied the same log prefix have the same state.
//!
//! # The in-sync set
//!
//! Each namespace has a set of members whose stores have every acknowledged write: that of the active cluster, and that
//! of the synchronous replica, if there is one. A restored store has a new member, which is in no set. Unless its policy
//! allows data loss, only an operator can give a synchronous namespace to a cluster outside the set.
//!
//! | Decision | The set afterwards |
//! | --- | --- |
//! | A replica enters, replaces another, or is dropped | The active cluster, and the new replica if any |
//! | Handover | Both sides |
//! | Any other failover; a pause; the start of automatic failover | The active cluster |

#[cfg(test)]
#[path = "decisions_tests.rs"]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use replicator_types::{
    defects::{Defect, planted},
    ids::NamespaceId,
    time::Timestamp,
    version::{ClusterName, FailoverVersion, failover::next_version},
};

use crate::{
    command::{Action, Command, Failover},
    journal::{JournalEntry, Kind, MAX_JOURNAL_ENTRIES},
    peer::{MemberId, Peer, Rules},
    policy::{Durability, Mode, Policy},
};

/// The state that results from applying the log.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Decisions {
    /// The index of the last applied entry.
    pub index: u64,
    /// The rules in force.
    pub rules: Rules,
    /// The members.
    pub members: BTreeMap<MemberId, Peer>,
    /// Namespaces that have, or had, a policy that is not manual.
    pub namespaces: BTreeMap<NamespaceId, Governed>,
    /// Automatic failover is paused for all namespaces, and no cluster needs a lease.
    pub is_paused: bool,
    /// The latest journal entries, oldest first.
    pub journal: VecDeque<JournalEntry>,
    /// For each member cluster, the log index of the last forced takeover from it.
    pub(crate) last_takeover: BTreeMap<ClusterName, u64>,
}

/// A namespace that the quorum governs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Governed {
    /// The namespace's name.
    pub name: String,
    /// The failover policy.
    pub policy: Policy,
    /// The active cluster.
    pub active_cluster: ClusterName,
    /// The failover version.
    pub version: FailoverVersion,
    /// The log index of the last change to where the namespace is active or who serves it. A command that names another
    /// revision is stale.
    pub revision: u64,
    /// Who may serve the namespace.
    pub ownership: Ownership,
    /// When the active cluster became active.
    pub since: Timestamp,
    /// Whether automatic failover is paused.
    pub is_paused: bool,
    /// The log index of the last change to whether the namespace needs a lease. A cluster that has not applied that
    /// entry must not become active.
    pub governed_from: u64,
    /// The synchronous replica, if there is a cluster that is guaranteed to have every acknowledged write.
    pub sync_replica: Option<ClusterName>,
    /// The in-sync set. Empty before [`Rules::IN_SYNC_SETS`].
    pub in_sync: BTreeSet<MemberId>,
    /// When the namespace last lost its synchronous replica. Only for messages.
    pub unprotected_since: Option<Timestamp>,
}

/// Who may serve a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ownership {
    /// The active cluster, possibly without a lease: it may not know yet that it needs one.
    Unleased,
    /// No cluster, until the active cluster accepts the namespace.
    Vacant,
    /// This process incarnation of the active cluster, while it holds a lease.
    Held(u64),
}

/// Why a command had no effect.
pub type Refusal = String;

impl Decisions {
    /// The member of the cluster with this name. Among several store incarnations the earliest counts: it is removed as
    /// soon as a later one becomes a voter, and a later one that never does may be long dead.
    #[must_use]
    pub fn cluster(&self, name: &ClusterName) -> Option<&Peer> {
        self.members
            .values()
            .filter(|peer| peer.name == *name && peer.versions.is_some())
            .min_by_key(|peer| peer.joined)
    }

    /// A member, by its name.
    #[must_use]
    pub fn named(&self, name: &ClusterName) -> Option<&Peer> {
        self.members.values().find(|peer| peer.name == *name)
    }

    /// Whether a namespace fails over automatically, so that its active cluster needs a lease.
    #[must_use]
    pub fn is_leased(&self, namespace: &Governed) -> bool {
        namespace.policy.mode == Mode::Automatic && !namespace.is_paused && !self.is_paused
    }

    /// A namespace, if its outputs wait for its in-sync set.
    #[must_use]
    pub fn synchronous(&self, namespace: NamespaceId) -> Option<&Governed> {
        self.namespaces.get(&namespace).filter(|it| it.policy.is_synchronous() && self.is_leased(it))
    }

    /// Whether in-sync sets are in force.
    #[must_use]
    pub fn has_in_sync_sets(&self) -> bool {
        Rules::IN_SYNC_SETS <= self.rules
    }

    /// Whether a cluster's store is in the in-sync set of a namespace.
    #[must_use]
    pub fn is_in_sync(&self, namespace: &Governed, cluster: &ClusterName) -> bool {
        self.cluster(cluster).is_some_and(|peer| namespace.in_sync.contains(&peer.id))
    }

    /// Whether the quorum may promote a cluster: it has every acknowledged write, or is not required to.
    #[must_use]
    pub fn may_promote(&self, namespace: &Governed, cluster: &ClusterName) -> bool {
        if self.has_in_sync_sets() {
            return !namespace.policy.is_lossless()
                || self.is_in_sync(namespace, cluster)
                || planted(Defect::DroppedReplicaIsPromoted);
        }
        match &namespace.sync_replica {
            Some(sync_replica) => sync_replica == cluster,
            None => namespace.policy.durability != Durability::RemoteOrWait,
        }
    }

    /// Whether a member of the active cluster must not serve a namespace, because its store was restored.
    #[must_use]
    pub fn has_lost_writes(&self, namespace: &Governed, member: MemberId) -> bool {
        // Before the first lease, an operator may have failed the namespace over without the quorum.
        let is_judged = namespace.ownership != Ownership::Unleased
            || self.is_leased(namespace) && self.is_of_active_cluster(namespace, member);
        self.has_in_sync_sets() && namespace.policy.is_lossless() && is_judged && !namespace.in_sync.contains(&member)
    }

    fn is_of_active_cluster(&self, namespace: &Governed, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|peer| peer.name == namespace.active_cluster)
    }

    /// Applies the entry at `index`.
    pub(crate) fn apply(&mut self, index: u64, command: &Command) -> Result<(), Refusal> {
        self.index = index;
        let protected = self.namespaces.iter().filter(|(_, governed)| governed.sync_replica.is_some());
        let protected: Vec<NamespaceId> = protected.map(|(id, _)| *id).collect();
        let leased = self.leased();
        self.apply_action(index, command)?;
        if self.has_in_sync_sets() {
            if matches!(command.action, Action::SetPolicy { .. } | Action::Pause { .. }) {
                self.leased().difference(&leased).for_each(|(namespace, _)| self.begin_in_sync_set(*namespace));
            }
            protected.into_iter().for_each(|namespace| self.record_lost_replica(index, command, namespace));
        }
        Ok(())
    }

    /// The namespaces whose active cluster needs a lease, with their failover versions.
    fn leased(&self) -> BTreeSet<(NamespaceId, FailoverVersion)> {
        self.namespaces.iter().filter(|(_, it)| self.is_leased(it)).map(|(id, it)| (*id, it.version)).collect()
    }

    /// The set begins with the policy, not with the first lease: the active cluster may be restored in between.
    fn begin_in_sync_set(&mut self, namespace: NamespaceId) {
        let governed = &self.namespaces[&namespace];
        if !governed.in_sync.iter().any(|member| self.is_of_active_cluster(governed, *member)) {
            let in_sync = self.cluster(&governed.active_cluster).map(|peer| peer.id).into_iter().collect();
            self.namespaces.entry(namespace).and_modify(|governed| governed.in_sync = in_sync);
        }
    }

    /// If a command has left a namespace without its synchronous replica, shrinks the in-sync set and tells operators.
    fn record_lost_replica(&mut self, index: u64, command: &Command, namespace: NamespaceId) {
        let Some(governed) = self.namespaces.get_mut(&namespace).filter(|it| it.sync_replica.is_none()) else { return };
        governed.in_sync.retain(|id| self.members.get(id).is_some_and(|peer| peer.name == governed.active_cluster));
        governed.unprotected_since = Some(command.at);
        let name = governed.name.clone();
        self.append_journal(index, command, name, Kind::SyncReplicaCleared);
    }

    fn apply_action(&mut self, index: u64, command: &Command) -> Result<(), Refusal> {
        match &command.action {
            Action::SetPolicy { namespace, name, policy, active_cluster, version } => {
                self.set_policy(index, command, *namespace, (name, policy, active_cluster, *version))
            }
            Action::Accept { namespace, revision, by, member, incarnation, version } => {
                self.accept(index, command, (*namespace, *revision), (by, *member, *incarnation, *version))
            }
            Action::Failover(request) => self.fail_over(index, command, request),
            Action::SetSyncReplica { namespace, revision, sync_replica, member } => {
                self.set_sync_replica(index, command, (*namespace, *revision), sync_replica.as_ref(), *member)
            }
            Action::Pause { namespace, is_paused } => self.pause(index, command, *namespace, *is_paused),
            Action::Join(peer) => {
                let name = peer.name.to_string();
                self.members.insert(peer.id, Peer { joined: index, ..peer.clone() });
                self.append_journal(index, command, name, Kind::Joined);
                Ok(())
            }
            Action::Promote(_) => Ok(()),
            Action::Upgrade(rules) => {
                self.upgrade(index, *rules);
                Ok(())
            }
            Action::Leave(id) => {
                let gone = self.members.remove(id).ok_or("it is not a member")?;
                // Should the cluster join again, it gets no lease before it has applied that later entry.
                if self.named(&gone.name).is_none() {
                    self.last_takeover.remove(&gone.name);
                }
                for governed in self.namespaces.values_mut() {
                    if governed.in_sync.remove(id) && governed.sync_replica.take_if(|name| *name == gone.name).is_some()
                    {
                        governed.revision = index;
                    }
                }
                self.append_journal(index, command, gone.name.to_string(), Kind::Left);
                Ok(())
            }
            Action::Advise { namespace, to } => {
                let governed = self.governed(*namespace)?;
                let (name, is_automatic) = (governed.name.clone(), governed.policy.mode == Mode::Automatic);
                let kind = if is_automatic && self.has_in_sync_sets() { Kind::Blocked } else { Kind::Advised };
                self.append_journal(index, command, name, kind(to.clone()));
                Ok(())
            }
        }
    }

    /// A replica that was named under the earlier rules may lack the writes of a third cluster, so it must enter again.
    fn upgrade(&mut self, index: u64, rules: Rules) {
        if !self.has_in_sync_sets() {
            let mut namespaces = std::mem::take(&mut self.namespaces);
            for governed in namespaces.values_mut() {
                governed.in_sync.extend(self.cluster(&governed.active_cluster).map(|peer| peer.id));
                (governed.sync_replica, governed.revision) = (None, index);
            }
            self.namespaces = namespaces;
        }
        self.rules = self.rules.max(rules);
    }

    fn governed(&mut self, namespace: NamespaceId) -> Result<&mut Governed, Refusal> {
        self.namespaces.get_mut(&namespace).ok_or_else(|| "the quorum does not govern the namespace".to_owned())
    }

    fn set_policy(
        &mut self,
        index: u64,
        command: &Command,
        namespace: NamespaceId,
        (name, policy, active_cluster, version): (&str, &Policy, &ClusterName, FailoverVersion),
    ) -> Result<(), Refusal> {
        policy.check(self)?;
        let before = self.namespaces.get(&namespace);
        if before.map_or(policy.mode == Mode::Manual, |known| known.policy == *policy) {
            return Ok(());
        }
        // If the log has decided the active cluster, the log is authoritative.
        let known = before.filter(|known| known.version >= version).cloned();
        let fresh = || Governed {
            name: name.to_owned(),
            policy: policy.clone(),
            active_cluster: active_cluster.clone(),
            version,
            revision: index,
            ownership: Ownership::Unleased,
            since: command.at,
            is_paused: false,
            governed_from: index,
            sync_replica: None,
            in_sync: BTreeSet::new(),
            unprotected_since: None,
        };
        let next = known.map(|known| Governed { policy: policy.clone(), governed_from: index, ..known });
        let next = next.unwrap_or_else(fresh);
        // A cluster that did not need a lease may not know yet that it does.
        let ownership = if policy.mode == Mode::Automatic { next.ownership } else { Ownership::Unleased };
        let revision = if ownership == next.ownership { next.revision } else { index };
        let sync_replica = next.sync_replica.filter(|_| policy.mode == Mode::Automatic);
        self.namespaces.insert(namespace, Governed { ownership, revision, sync_replica, ..next });
        self.append_journal(index, command, name.to_owned(), Kind::Policy);
        Ok(())
    }

    fn accept(
        &mut self,
        index: u64,
        command: &Command,
        (namespace, revision): (NamespaceId, u64),
        (by, member, incarnation, version): (&ClusterName, Option<MemberId>, u64, FailoverVersion),
    ) -> Result<(), Refusal> {
        let member = member.filter(|_| self.has_in_sync_sets());
        if self.namespaces.get(&namespace).zip(member).is_some_and(|(it, member)| self.has_lost_writes(it, member)) {
            return Err(format!("cluster {by} may lack acknowledged writes"));
        }
        let is_leased = self.namespaces.get(&namespace).is_some_and(|governed| self.is_leased(governed));
        let governed = self.governed(namespace)?;
        if governed.revision != revision {
            return Err(STALE_REVISION.into());
        }
        let has_failed_over = governed.ownership == Ownership::Unleased && governed.version < version;
        if governed.active_cluster != *by && !has_failed_over {
            return Err(format!("the namespace is active in cluster {}", governed.active_cluster));
        }
        // Under a version that the log has not assigned, the cluster may have written alone.
        if let Some(member) = member.filter(|it| governed.version < version || !governed.in_sync.contains(it)) {
            (governed.in_sync, governed.sync_replica) = ([member].into(), None);
        }
        let from = std::mem::replace(&mut governed.active_cluster, by.clone());
        governed.version = governed.version.max(version);
        governed.ownership = if is_leased { Ownership::Held(incarnation) } else { Ownership::Unleased };
        governed.revision = index;
        if from != *by {
            governed.since = command.at;
            governed.sync_replica = None;
            let (name, version) = (governed.name.clone(), governed.version);
            self.append_journal(index, command, name, Kind::FailedOver { from, to: by.clone(), version });
        }
        Ok(())
    }

    fn fail_over(&mut self, index: u64, command: &Command, request: &Failover) -> Result<(), Refusal> {
        let Failover { namespace, from, to, version, is_forced_takeover, is_complete, .. } = request;
        if *is_forced_takeover {
            self.last_takeover.insert(from.clone(), index);
        }
        let target = self.cluster(to).and_then(|peer| Some((peer.id, peer.versions?)));
        let (target, versions) = target.ok_or_else(|| format!("cluster {to} has no member in the quorum"))?;
        let mut governed = self.governed(*namespace)?.clone();
        self.check_failover(&governed, request)?;
        let mut command = command.clone();
        governed.sync_replica = None;
        if self.has_in_sync_sets() {
            let is_synchronous = governed.policy.is_synchronous() && self.is_leased(&governed);
            let old_side = self.cluster(from).map(|peer| peer.id).filter(|id| governed.in_sync.contains(id));
            let old_side = old_side.filter(|_| *is_complete && is_synchronous);
            if is_synchronous && old_side.is_none() && !governed.in_sync.contains(&target) {
                let separator = if command.reason.is_empty() { "" } else { "; " };
                command.reason += &format!("{separator}{to} was not in sync, so acknowledged writes may be lost");
            }
            governed.in_sync = old_side.into_iter().chain([target]).collect();
            governed.sync_replica = old_side.map(|_| from.clone());
        }
        governed.version = next_version(versions.initial, versions.increment, governed.version.max(*version));
        governed.active_cluster = to.clone();
        governed.revision = index;
        governed.since = command.at;
        governed.ownership = if self.is_leased(&governed) { Ownership::Vacant } else { Ownership::Unleased };
        let (name, version) = (governed.name.clone(), governed.version);
        self.namespaces.insert(*namespace, governed);
        self.append_journal(index, &command, name, Kind::FailedOver { from: from.clone(), to: to.clone(), version });
        Ok(())
    }

    /// Whether a failover loses nothing that the policy protects. A target that `is_complete` has what the active cluster has,
    /// which may have been restored.
    pub(crate) fn keeps_writes(&self, governed: &Governed, to: &ClusterName, is_complete: bool) -> bool {
        let is_source_whole = !self.has_in_sync_sets() || self.may_promote(governed, &governed.active_cluster);
        is_complete && is_source_whole || self.may_promote(governed, to)
    }

    fn check_failover(&self, governed: &Governed, request: &Failover) -> Result<(), Refusal> {
        let Failover { revision, from, to, is_forced_takeover, is_complete, is_automatic, .. } = request;
        if governed.revision != *revision || governed.active_cluster != *from {
            return Err(STALE_REVISION.into());
        }
        if *is_forced_takeover && !(self.is_leased(governed) && matches!(governed.ownership, Ownership::Held(_))) {
            return Err("the active cluster may be serving the namespace without a lease".into());
        }
        match (self.has_in_sync_sets(), &governed.sync_replica) {
            (true, _) if *is_automatic && !self.keeps_writes(governed, to, *is_complete) => {
                Err(format!("cluster {to} may lack acknowledged writes"))
            }
            (false, Some(sync_replica)) if !is_complete && sync_replica != to => {
                Err(not_sync_replica(sync_replica, to))
            }
            _ => Ok(()),
        }
    }

    fn set_sync_replica(
        &mut self,
        index: u64,
        command: &Command,
        (namespace, revision): (NamespaceId, u64),
        sync_replica: Option<&ClusterName>,
        member: Option<MemberId>,
    ) -> Result<(), Refusal> {
        let mut governed = self.governed(namespace)?.clone();
        if governed.revision != revision {
            return Err(STALE_REVISION.into());
        }
        let name = governed.name.clone();
        match sync_replica {
            _ if governed.sync_replica.as_ref() == sync_replica => {}
            Some(replica) if self.has_in_sync_sets() => {
                let member = member.filter(|id| self.members.contains_key(id)).ok_or("the replica is not a member")?;
                governed.in_sync.retain(|id| self.members.get(id).is_some_and(|it| it.name == governed.active_cluster));
                governed.in_sync.insert(member);
                self.append_journal(index, command, name, Kind::SyncReplicaSet(replica.clone()));
            }
            Some(replica) => self.append_journal(index, command, name, Kind::SyncReplicaSet(replica.clone())),
            // `record_lost_replica` follows.
            None if self.has_in_sync_sets() => {}
            None => self.append_journal(index, command, name, Kind::SyncReplicaCleared),
        }
        // The new revision invalidates commands that were based on the previous state.
        self.namespaces
            .insert(namespace, Governed { revision: index, sync_replica: sync_replica.cloned(), ..governed });
        Ok(())
    }

    fn pause(
        &mut self,
        index: u64,
        command: &Command,
        namespace: Option<NamespaceId>,
        is_paused: bool,
    ) -> Result<(), Refusal> {
        let (was_paused, name) = match namespace {
            None => (std::mem::replace(&mut self.is_paused, is_paused), String::new()),
            Some(id) => {
                let governed = self.governed(id)?;
                (std::mem::replace(&mut governed.is_paused, is_paused), governed.name.clone())
            }
        };
        if was_paused == is_paused {
            return Ok(());
        }
        // A partitioned cluster may not know that it needs a lease again.
        for (_, governed) in self.namespaces.iter_mut().filter(|(id, _)| namespace.is_none_or(|only| only == **id)) {
            governed.ownership = Ownership::Unleased;
            governed.sync_replica = None;
            governed.revision = index;
            governed.governed_from = index;
        }
        self.append_journal(index, command, name, if is_paused { Kind::Paused } else { Kind::Resumed });
        Ok(())
    }

    fn append_journal(&mut self, index: u64, command: &Command, subject: String, kind: Kind) {
        let Command { at, requester, reason, .. } = command;
        self.journal.push_back(JournalEntry {
            index,
            at: *at,
            requester: requester.clone(),
            reason: reason.clone(),
            subject,
            kind,
        });
        let surplus = self.journal.len().saturating_sub(MAX_JOURNAL_ENTRIES);
        self.journal.drain(..surplus);
    }
}

/// The error for a failover to a cluster other than the synchronous replica.
pub(crate) fn not_sync_replica(sync_replica: &ClusterName, to: &ClusterName) -> String {
    format!("cluster {sync_replica} has every acknowledged write, and {to} may not: fail over to {sync_replica}")
}

/// The error for a command with a stale revision.
const STALE_REVISION: &str = "another decision about the namespace was made in the meantime";

impl Policy {
    /// How long a cluster must be unhealthy before the quorum acts.
    #[must_use]
    pub fn fault_timeout(&self) -> Duration {
        if self.is_fast { Duration::from_millis(1_500) } else { Duration::from_secs(5) }
    }

    /// Whether writes wait for a synchronous replica.
    #[must_use]
    pub fn is_synchronous(&self) -> bool {
        self.durability != Durability::Local
    }

    /// Whether the quorum may only promote a cluster that has every acknowledged write.
    #[must_use]
    pub fn is_lossless(&self) -> bool {
        self.is_synchronous() && !self.allows_data_loss
    }

    /// How long a write waits before its synchronous replica counts as missing.
    #[must_use]
    pub fn replica_timeout(&self) -> Duration {
        self.replica_timeout.unwrap_or(Duration::from_secs(2))
    }

    /// Copies the named fields from the policy `before`. Returns a notice if a field cannot be kept.
    ///
    /// # Errors
    ///
    /// If there is no such field.
    pub fn keep(&mut self, fields: &[String], before: &Self) -> Result<Option<&'static str>, String> {
        let mut notice = None;
        for field in fields {
            match field.as_str() {
                "order" => self.order.clone_from(&before.order),
                "is_fast" => self.is_fast = before.is_fast,
                "minimum_stay" => self.minimum_stay = before.minimum_stay,
                "returns" => self.fails_back = before.fails_back,
                "allows_data_loss" => self.allows_data_loss = before.allows_data_loss,
                "replica_timeout" => self.replica_timeout = before.replica_timeout,
                "max_lag" => self.max_lag = before.max_lag,
                "durability" if self.mode == Mode::Automatic || before.durability == Durability::Local => {
                    self.durability = before.durability;
                }
                "durability" => notice = Some("its durability is local now, because remote needs mode automatic"),
                other => return Err(format!("keep: a policy has no field {other:?}")),
            }
        }
        Ok(notice)
    }

    /// Whether it has an option that a member without in-sync sets would drop.
    pub(crate) fn needs_in_sync_sets(&self) -> bool {
        self.allows_data_loss || self.replica_timeout.is_some() || self.max_lag.is_some()
    }

    /// Checks that the group can carry out the policy.
    ///
    /// # Errors
    ///
    /// The reason why it cannot, as a sentence without a subject: "needs ...".
    pub fn check(&self, decisions: &Decisions) -> Result<(), String> {
        if self.durability != Durability::Local && self.mode != Mode::Automatic {
            return Err(
                "needs mode automatic for this durability, because the quorum decides who confirms writes".into()
            );
        }
        if self.needs_in_sync_sets() && !decisions.has_in_sync_sets() {
            return Err(
                "cannot set a maximum lag or a replica timeout, or allow data loss, until the quorum has three \
                        voters, and every member runs release 0.4 and has finalized its upgrade"
                    .into(),
            );
        }
        if self.mode == Mode::Manual {
            return Ok(());
        }
        if self.order.len() < 2 {
            return Err("needs at least two clusters in its order".into());
        }
        if let Some(unknown) = self.order.iter().find(|name| decisions.cluster(name).is_none()) {
            return Err(format!("names cluster {unknown}, which has no member in the quorum"));
        }
        if self.mode == Mode::Automatic && decisions.members.len() < 3 {
            return Err("needs a quorum of at least three members: of two, neither can tell whether the other one is \
                        dead or cut off. Add a third cluster or a witness"
                .into());
        }
        Ok(())
    }
}
