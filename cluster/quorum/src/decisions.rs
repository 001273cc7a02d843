//! The quorum's replicated state machine. Members that have applied the same log prefix have the same state.

use std::collections::{BTreeMap, VecDeque};

use replicator_types::{
    ids::{ClusterId, NamespaceId},
    time::Timestamp,
    version::{ClusterName, FailoverVersion, failover::next_version},
};

use crate::{
    journal::{Deed, KEPT, Kind},
    order::{Move, Order, What},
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
    pub journal: VecDeque<Deed>,
    /// For each cluster, the log index of the last forced takeover from it.
    pub(crate) deposed: BTreeMap<ClusterName, u64>,
}

/// A namespace that the quorum governs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Governed {
    /// The namespace's name.
    pub name: String,
    /// The failover policy.
    pub policy: Policy,
    /// The active cluster.
    pub holder: ClusterName,
    /// The failover version.
    pub version: FailoverVersion,
    /// The log index of the last change to where the namespace is active or who serves it. A command that names another
    /// revision is stale.
    pub revision: u64,
    /// Who may serve the namespace.
    pub tenancy: Tenancy,
    /// When the active cluster became active.
    pub since: Timestamp,
    /// Whether automatic failover is paused.
    pub is_paused: bool,
    /// The log index of the last change to whether the namespace needs a lease. A cluster that has not applied that
    /// entry must not become active.
    pub governed_from: u64,
    /// The synchronous replica, if there is a cluster that is guaranteed to have every acknowledged write.
    pub partner: Option<ClusterName>,
}

impl Governed {
    /// Whether a cluster has every acknowledged write, or is not required to.
    #[must_use]
    pub fn is_safe_in(&self, cluster: &ClusterName) -> bool {
        match &self.partner {
            Some(partner) => partner == cluster,
            None => self.policy.durability != Durability::RemoteOrWait,
        }
    }
}

/// Who may serve a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tenancy {
    /// The active cluster, possibly without a lease: it may not know yet that it needs one.
    Free,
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
    pub(crate) fn apply(&mut self, index: u64, order: &Order) -> Result<(), Refusal> {
        self.index = index;
        match &order.what {
            What::SetPolicy { namespace, name, policy, holder, version } => {
                self.set_policy(index, order, *namespace, (name, policy, holder, *version))
            }
            What::Accept { namespace, revision, by, incarnation, version } => {
                self.accept(index, order, (*namespace, *revision), (by, *incarnation, *version))
            }
            What::Move(wanted) => self.shift(index, order, wanted),
            What::Pair { namespace, revision, partner } => {
                self.pair(index, order, (*namespace, *revision), partner.as_ref())
            }
            What::Pause { namespace, is_paused } => self.pause(index, order, *namespace, *is_paused),
            What::Join(peer) => {
                let name = peer.name.to_string();
                self.members.insert(peer.id, Peer { joined: index, ..peer.clone() });
                self.note(index, order, name, Kind::Joined);
                Ok(())
            }
            What::Enfranchise(_) => Ok(()),
            What::Leave(id) => {
                let gone = self.members.remove(id).ok_or("it is not a member")?;
                self.note(index, order, gone.name.to_string(), Kind::Left);
                Ok(())
            }
            What::Advise { namespace, to } => {
                let name = self.governed(*namespace)?.name.clone();
                self.note(index, order, name, Kind::Advised(to.clone()));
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
        order: &Order,
        namespace: NamespaceId,
        (name, policy, holder, version): (&str, &Policy, &ClusterName, FailoverVersion),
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
            holder: holder.clone(),
            version,
            revision: index,
            tenancy: Tenancy::Free,
            since: order.at,
            is_paused: false,
            governed_from: index,
            partner: None,
        };
        let next = known.map(|known| Governed { policy: policy.clone(), governed_from: index, ..known });
        let next = next.unwrap_or_else(fresh);
        // A cluster that did not need a lease may not know yet that it does.
        let tenancy = if policy.mode == Mode::Automatic { next.tenancy } else { Tenancy::Free };
        let revision = if tenancy == next.tenancy { next.revision } else { index };
        let partner = next.partner.filter(|_| policy.mode == Mode::Automatic);
        self.namespaces.insert(namespace, Governed { tenancy, revision, partner, ..next });
        self.note(index, order, name.to_owned(), Kind::Policy);
        Ok(())
    }

    fn accept(
        &mut self,
        index: u64,
        order: &Order,
        (namespace, revision): (NamespaceId, u64),
        (by, incarnation, version): (&ClusterName, u64, FailoverVersion),
    ) -> Result<(), Refusal> {
        let is_leased = self.namespaces.get(&namespace).is_some_and(|governed| self.is_leased(governed));
        let governed = self.governed(namespace)?;
        if governed.revision != revision {
            return Err(OVERTAKEN.into());
        }
        let has_moved = governed.tenancy == Tenancy::Free && governed.version < version;
        if governed.holder != *by && !has_moved {
            return Err(format!("the namespace is active in cluster {}", governed.holder));
        }
        let from = std::mem::replace(&mut governed.holder, by.clone());
        governed.version = governed.version.max(version);
        governed.tenancy = if is_leased { Tenancy::Held(incarnation) } else { Tenancy::Free };
        governed.revision = index;
        if from != *by {
            governed.since = order.at;
            governed.partner = None;
            let (name, version) = (governed.name.clone(), governed.version);
            self.note(index, order, name, Kind::Moved { from, to: by.clone(), version });
        }
        Ok(())
    }

    fn shift(&mut self, index: u64, order: &Order, wanted: &Move) -> Result<(), Refusal> {
        let Move { namespace, revision, from, to, version, is_seizure, is_complete } = wanted;
        if *is_seizure {
            self.deposed.insert(from.clone(), index);
        }
        let versions = self.cluster(to).and_then(|peer| peer.versions);
        let versions = versions.ok_or_else(|| format!("cluster {to} has no member in the quorum"))?;
        let is_leased = self.namespaces.get(namespace).is_some_and(|governed| self.is_leased(governed));
        let governed = self.governed(*namespace)?;
        if governed.revision != *revision || governed.holder != *from {
            return Err(OVERTAKEN.into());
        }
        if *is_seizure && !(is_leased && matches!(governed.tenancy, Tenancy::Held(_))) {
            return Err("the active cluster may be serving the namespace without a lease".into());
        }
        if let Some(partner) = governed.partner.as_ref().filter(|partner| !is_complete && *partner != to) {
            return Err(lacks(partner, to));
        }
        governed.version = next_version(versions.initial, versions.increment, governed.version.max(*version));
        governed.holder = to.clone();
        governed.partner = None;
        governed.revision = index;
        governed.since = order.at;
        governed.tenancy = if is_leased { Tenancy::Vacant } else { Tenancy::Free };
        let (name, version) = (governed.name.clone(), governed.version);
        self.note(index, order, name, Kind::Moved { from: from.clone(), to: to.clone(), version });
        Ok(())
    }

    fn pair(
        &mut self,
        index: u64,
        order: &Order,
        (namespace, revision): (NamespaceId, u64),
        partner: Option<&ClusterName>,
    ) -> Result<(), Refusal> {
        let governed = self.governed(namespace)?;
        if governed.revision != revision {
            return Err(OVERTAKEN.into());
        }
        // Invalidates commands that were based on the previous state.
        governed.revision = index;
        let before = std::mem::replace(&mut governed.partner, partner.cloned());
        let name = governed.name.clone();
        if before.as_ref() == partner {
            return Ok(());
        }
        self.note(index, order, name, partner.map_or(Kind::Alone, |partner| Kind::Confirmed(partner.clone())));
        Ok(())
    }

    fn pause(
        &mut self,
        index: u64,
        order: &Order,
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
            governed.tenancy = Tenancy::Free;
            governed.partner = None;
            governed.revision = index;
            governed.governed_from = index;
        }
        self.note(index, order, name, if is_paused { Kind::Paused } else { Kind::Resumed });
        Ok(())
    }

    fn note(&mut self, index: u64, order: &Order, what: String, kind: Kind) {
        let Order { at, who, why, .. } = order;
        self.journal.push_back(Deed { index, at: *at, who: who.clone(), why: why.clone(), what, kind });
        let surplus = self.journal.len().saturating_sub(KEPT);
        self.journal.drain(..surplus);
    }
}

#[cfg(test)]
#[path = "decisions_tests.rs"]
mod tests;

/// The error for a failover to a cluster other than the synchronous replica.
pub(crate) fn lacks(partner: &ClusterName, to: &ClusterName) -> String {
    format!("cluster {partner} has every acknowledged write, and {to} may not: fail over to {partner}")
}

/// The error for a command with a stale revision.
const OVERTAKEN: &str = "another decision about the namespace was made in the meantime";
