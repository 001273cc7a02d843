//! The quorum's replicated state machine. Members that have applied the same log prefix have the same state.

use std::collections::{BTreeMap, VecDeque};

use replicator_types::{
    ids::{ClusterId, NamespaceId},
    time::Timestamp,
    version::{ClusterName, FailoverVersion, failover::next_version},
};

use crate::{
    command::{Action, Command, Failover},
    journal::{JournalEntry, Kind, MAX_JOURNAL_ENTRIES},
    policy::{Durability, Mode, Policy},
};

/// Identifies a member within one store incarnation. Never 0.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct MemberId(pub u64);

/// A member of the group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Peer {
    /// The member's id.
    pub id: MemberId,
    /// The name of the member's cluster, or of the witness.
    pub name: ClusterName,
    /// The `host:port` at which other members reach it.
    pub address: String,
    /// How the member's cluster numbers failover versions; `None` for a witness.
    pub versions: Option<Versions>,
    /// The log index at which the member joined.
    pub joined: u64,
}

/// How a cluster numbers failover versions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Versions {
    /// The initial failover version.
    pub initial: ClusterId,
    /// The failover version increment.
    pub increment: i64,
}

/// The state that results from applying the log.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Decisions {
    /// The index of the last applied entry.
    pub index: u64,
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
}

impl Governed {
    /// Whether a cluster has every acknowledged write, or is not required to.
    #[must_use]
    pub fn is_safe_in(&self, cluster: &ClusterName) -> bool {
        match &self.sync_replica {
            Some(sync_replica) => sync_replica == cluster,
            None => self.policy.durability != Durability::RemoteOrWait,
        }
    }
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

    /// Applies the entry at `index`.
    pub(crate) fn apply(&mut self, index: u64, command: &Command) -> Result<(), Refusal> {
        self.index = index;
        match &command.action {
            Action::SetPolicy { namespace, name, policy, active_cluster, version } => {
                self.set_policy(index, command, *namespace, (name, policy, active_cluster, *version))
            }
            Action::Accept { namespace, revision, by, incarnation, version } => {
                self.accept(index, command, (*namespace, *revision), (by, *incarnation, *version))
            }
            Action::Failover(request) => self.fail_over(index, command, request),
            Action::SetSyncReplica { namespace, revision, sync_replica } => {
                self.set_sync_replica(index, command, (*namespace, *revision), sync_replica.as_ref())
            }
            Action::Pause { namespace, is_paused } => self.pause(index, command, *namespace, *is_paused),
            Action::Join(peer) => {
                let name = peer.name.to_string();
                self.members.insert(peer.id, Peer { joined: index, ..peer.clone() });
                self.append_journal(index, command, name, Kind::Joined);
                Ok(())
            }
            Action::Promote(_) => Ok(()),
            Action::Leave(id) => {
                let gone = self.members.remove(id).ok_or("it is not a member")?;
                // Should the cluster join again, it gets no lease before it has applied that later entry.
                if self.named(&gone.name).is_none() {
                    self.last_takeover.remove(&gone.name);
                }
                self.append_journal(index, command, gone.name.to_string(), Kind::Left);
                Ok(())
            }
            Action::Advise { namespace, to } => {
                let name = self.governed(*namespace)?.name.clone();
                self.append_journal(index, command, name, Kind::Advised(to.clone()));
                Ok(())
            }
        }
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
        (by, incarnation, version): (&ClusterName, u64, FailoverVersion),
    ) -> Result<(), Refusal> {
        let is_leased = self.namespaces.get(&namespace).is_some_and(|governed| self.is_leased(governed));
        let governed = self.governed(namespace)?;
        if governed.revision != revision {
            return Err(STALE_REVISION.into());
        }
        let has_failed_over = governed.ownership == Ownership::Unleased && governed.version < version;
        if governed.active_cluster != *by && !has_failed_over {
            return Err(format!("the namespace is active in cluster {}", governed.active_cluster));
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
        let Failover { namespace, revision, from, to, version, is_forced_takeover, is_complete } = request;
        if *is_forced_takeover {
            self.last_takeover.insert(from.clone(), index);
        }
        let versions = self.cluster(to).and_then(|peer| peer.versions);
        let versions = versions.ok_or_else(|| format!("cluster {to} has no member in the quorum"))?;
        let is_leased = self.namespaces.get(namespace).is_some_and(|governed| self.is_leased(governed));
        let governed = self.governed(*namespace)?;
        if governed.revision != *revision || governed.active_cluster != *from {
            return Err(STALE_REVISION.into());
        }
        if *is_forced_takeover && !(is_leased && matches!(governed.ownership, Ownership::Held(_))) {
            return Err("the active cluster may be serving the namespace without a lease".into());
        }
        if let Some(sync_replica) =
            governed.sync_replica.as_ref().filter(|sync_replica| !is_complete && *sync_replica != to)
        {
            return Err(not_sync_replica(sync_replica, to));
        }
        governed.version = next_version(versions.initial, versions.increment, governed.version.max(*version));
        governed.active_cluster = to.clone();
        governed.sync_replica = None;
        governed.revision = index;
        governed.since = command.at;
        governed.ownership = if is_leased { Ownership::Vacant } else { Ownership::Unleased };
        let (name, version) = (governed.name.clone(), governed.version);
        self.append_journal(index, command, name, Kind::FailedOver { from: from.clone(), to: to.clone(), version });
        Ok(())
    }

    fn set_sync_replica(
        &mut self,
        index: u64,
        command: &Command,
        (namespace, revision): (NamespaceId, u64),
        sync_replica: Option<&ClusterName>,
    ) -> Result<(), Refusal> {
        let governed = self.governed(namespace)?;
        if governed.revision != revision {
            return Err(STALE_REVISION.into());
        }
        // Invalidates commands that were based on the previous state.
        governed.revision = index;
        let before = std::mem::replace(&mut governed.sync_replica, sync_replica.cloned());
        let name = governed.name.clone();
        if before.as_ref() == sync_replica {
            return Ok(());
        }
        self.append_journal(
            index,
            command,
            name,
            sync_replica.map_or(Kind::SyncReplicaCleared, |sync_replica| Kind::SyncReplicaSet(sync_replica.clone())),
        );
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

#[cfg(test)]
#[path = "decisions_tests.rs"]
mod tests;

/// The error for a failover to a cluster other than the synchronous replica.
pub(crate) fn not_sync_replica(sync_replica: &ClusterName, to: &ClusterName) -> String {
    format!("cluster {sync_replica} has every acknowledged write, and {to} may not: fail over to {sync_replica}")
}

/// The error for a command with a stale revision.
const STALE_REVISION: &str = "another decision about the namespace was made in the meantime";
