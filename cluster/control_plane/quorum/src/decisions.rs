//! The quorum's replicated state machine. Members that have applied the same log prefix have the same state.
//!
//! # The in-sync set
//!
//! Each share has a set of members whose stores have every acknowledged write: that of the active cluster, and that
//! of the synchronous replica, if there is one. A restored store has a new member, which is in no set. Unless its policy
//! allows data loss, only an operator can give a synchronous namespace to a cluster outside the set.
//!
//! | Decision | The set afterwards |
//! | --- | --- |
//! | A replica enters, replaces another, or is dropped | The active cluster, and the new replica if any |
//! | Handover | Both sides |
//! | Any other failover; a pause; the start of automatic failover | The active cluster |
//! | A move into an existing share, or of a part out of one | Unchanged |
//!
//! Unless it has handed them over itself, the replica of an existing share does not count for the IDs that move in, until
//! the active cluster confirms that it has their earlier writes. Until then the cluster that has handed them over stays in the
//! set for those IDs, and the active cluster does not serve them ([`Share::old_sides`]).
//!
//! If a cluster is restored while its share of a split namespace has no replica, it accepts the share with all IDs marked as
//! [lost](Share::lost). It can then protect and take over other IDs, and its in-sync set covers only those.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use replicator_types::{
    defects::{Defect, planted},
    ids::NamespaceId,
    version::ClusterName,
};

use crate::{
    governed::{Governed, Ownership, Share},
    journal::JournalEntry,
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
    /// The quorum was rebuilt from the state in a backup, and no operator has set a policy since.
    pub is_from_backup: bool,
    /// For each member cluster, the log index of the last forced takeover from it.
    pub(crate) last_takeover: BTreeMap<ClusterName, u64>,
}

impl Decisions {
    /// The member of the cluster with this name. Among several store incarnations the earliest counts: it is removed as
    /// soon as a later one has followed the log, and a later one that never does may be long dead.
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

    /// Whether a cluster's store has every acknowledged write of a share.
    #[must_use]
    pub fn is_in_sync(&self, share: &Share, cluster: &ClusterName) -> bool {
        let Some(peer) = self.cluster(cluster).filter(|_| share.lost.is_empty()) else { return false };
        let counts_for_all_ids = *cluster == share.cluster || share.unconfirmed.is_empty();
        let has_handed_all_over = share.old_sides.get(&peer.id).is_some_and(|ids| ids.includes(&share.ids));
        share.in_sync.contains(&peer.id) && counts_for_all_ids || has_handed_all_over
    }

    /// Whether the quorum may promote a cluster: it has every acknowledged write, or is not required to.
    #[must_use]
    pub fn may_promote(&self, namespace: &Governed, share: &Share, cluster: &ClusterName) -> bool {
        !namespace.policy.is_lossless()
            || self.is_in_sync(share, cluster)
            || planted(Defect::OutOfSyncReplicaIsPromoted)
    }

    /// Whether a member of the active cluster must not serve a share, because its store was restored.
    #[must_use]
    pub fn has_lost_writes(&self, namespace: &Governed, share: &Share, member: MemberId) -> bool {
        // Before the first lease, an operator may have failed the namespace over without the quorum.
        let is_judged =
            share.ownership != Ownership::Unleased || self.is_leased(namespace) && self.is_of(&share.cluster, member);
        self.has_in_sync_sets() && namespace.policy.is_lossless() && is_judged && !share.in_sync.contains(&member)
    }

    /// Whether a cluster has a share that it must not serve, because its store was restored.
    #[must_use]
    pub fn has_lost_share(&self, namespace: &Governed, cluster: &ClusterName) -> bool {
        let own = namespace.shares.get(cluster).zip(self.cluster(cluster));
        own.is_some_and(|(share, peer)| self.has_lost_writes(namespace, share, peer.id))
    }

    /// Whether a member whose store was restored accepts its cluster's share as lost: no replica can take it over, and other
    /// shares may need the cluster.
    pub(crate) fn may_accept_as_lost(&self, namespace: &Governed, share: &Share, member: MemberId) -> bool {
        let has_replaced_old_member = self.cluster(&share.cluster).is_some_and(|peer| peer.id == member);
        let has_other_copy = share.sync_replica.is_some() || !share.old_sides.is_empty();
        namespace.placement.is_split() && has_replaced_old_member && !has_other_copy
    }

    pub(crate) fn is_of(&self, cluster: &ClusterName, member: MemberId) -> bool {
        self.members.get(&member).is_some_and(|peer| peer.name == *cluster)
    }

    /// Whether a failover loses nothing that the policy protects. A target that `is_complete` has what the active cluster has,
    /// which may have been restored.
    pub(crate) fn keeps_writes(&self, governed: &Governed, share: &Share, to: &ClusterName, is_complete: bool) -> bool {
        let is_source_whole = self.may_promote(governed, share, &share.cluster);
        (is_complete && is_source_whole || self.may_promote(governed, share, to)) && !self.has_lost_share(governed, to)
    }
}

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
                "durability" => {
                    self.omit_durability(before);
                    let has_lost_replica = before.is_synchronous() && !self.is_synchronous();
                    notice =
                        has_lost_replica.then_some("its durability is local now, because remote needs mode automatic");
                }
                other => return Err(format!("keep: a policy has no field {other:?}")),
            }
        }
        Ok(notice)
    }

    /// Sets the durability for a request that names none. A policy that becomes automatic gets zero RPO, and a policy that stays
    /// automatic keeps its durability.
    pub fn omit_durability(&mut self, before: &Self) {
        (self.durability, self.is_local_by_choice) = match (before.mode, self.mode) {
            (Mode::Automatic, Mode::Automatic) => (before.durability, before.is_local_by_choice),
            (Mode::Manual | Mode::Recommend, Mode::Automatic) => (Durability::Remote, false),
            (_, Mode::Manual | Mode::Recommend) => (Durability::Local, false),
        };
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
