//! How the quorum rules on the namespaces of a cluster that was restored from a backup.
//!
//! The backup may predate a failover, a policy or the quorum itself. So the cluster asks its peers whether it is a
//! member. If it is, it waits until the quorum has readmitted it. A namespace under a policy then gets its new failover
//! version through a log entry. That entry names a revision, so it has no effect if the quorum has failed the namespace
//! over in the meantime. Lost workflow IDs get no new version, so they stay suspended.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use metadata::{Arbiter, Metadata, Peer, Ruling};
use proto::meridian::quorum::v1::{GreetRequest, Membership};
use quorum::{Accept, Action, Governed, LeaseState, Mode, Ownership};
use replicator::{
    namespace::Namespace,
    placement::{IdSet, VersionMap},
    probes::{Probe, reach},
    version::ClusterName,
};
use tonic::Code;

use crate::{Quorum, local_member::GroupView, transport::Transport};

/// Returns the arbiter that rules on the namespaces of `metadata`.
pub fn arbiter(quorum: Quorum, transport: Transport, metadata: Metadata) -> Arbiter {
    let restore = Arc::new(Restore { quorum, transport, metadata, responses: Mutex::default() });
    Arc::new(move |namespace, peers| {
        let restore = restore.clone();
        Box::pin(async move { restore.rule(namespace, &peers).await })
    })
}

/// This member's reply to a restored cluster that asks whether it is a member.
pub(crate) fn membership(cluster: &str, view: &GroupView, lease_state: &LeaseState) -> Membership {
    let decisions = &lease_state.decisions;
    let was_removed = decisions.index != 0 && !decisions.members.contains_key(&view.me.id);
    if lease_state.is_awaiting_readmission {
        Membership::Unknown
    } else if view.group.id == 0 || was_removed {
        Membership::Unspecified
    } else if decisions.named(&cluster.into()).is_some() {
        Membership::Member
    } else if view.leader.is_some() {
        Membership::NoMember
    } else {
        Membership::Unknown
    }
}

struct Restore {
    quorum: Quorum,
    transport: Transport,
    metadata: Metadata,
    /// Cached responses of peers, which cannot change while this cluster is not a member.
    responses: Mutex<BTreeMap<ClusterName, Membership>>,
}

impl Restore {
    async fn rule(&self, namespace: Arc<Namespace>, peers: &[Peer]) -> Result<Ruling, String> {
        let lease_state = self.quorum.lease_state.borrow().clone();
        if lease_state.decisions.index == 0 {
            return self.check_not_member(&lease_state, peers).await.map(|()| Ruling::Ungoverned);
        }
        let Some(governed) = lease_state.decisions.namespaces.get(&namespace.id) else { return Ok(Ruling::Ungoverned) };
        if !namespace.placement.covers(&governed.placement) {
            return Err("a quorum decision has not been recorded yet".into());
        }
        // A cluster that is not a member learns of no further decisions.
        let is_member = lease_state.decisions.named(&self.quorum.cluster).is_some();
        if governed.policy.mode == Mode::Manual || !is_member {
            return Ok(Ruling::Ungoverned);
        }
        let lost = governed.shares.get(&self.quorum.cluster).map_or(IdSet::NONE, |share| share.lost.clone());
        let intact = namespace.share_of(&self.quorum.cluster).without(&lost);
        if namespace.has_share_in(&self.quorum.cluster) {
            // The newest member of this name is that of the restored store.
            let members = lease_state.decisions.members.values().filter(|peer| peer.name == self.quorum.cluster);
            let own = members.max_by_key(|peer| peer.joined).zip(governed.shares.get(&self.quorum.cluster));
            if own.is_some_and(|(me, share)| lease_state.decisions.has_lost_writes(governed, share, me.id)) {
                return Err(
                    "the backup may lack acknowledged writes, so another cluster must take the namespace over".into()
                );
            }
        }
        if !intact.is_empty() {
            self.take_new_version(namespace, intact, governed, lease_state.incarnation).await?;
        }
        Ok(Ruling::Decided { suspended: (!lost.is_empty()).then(|| governed.placement.version_of(&lost)) })
    }

    /// Succeeds if no quorum counts this cluster as a member.
    async fn check_not_member(&self, lease_state: &LeaseState, peers: &[Peer]) -> Result<(), String> {
        let mut is_removed = false;
        for peer in peers {
            match self.query_membership(peer).await? {
                Membership::Member => return Err(NOT_READMITTED.into()),
                Membership::Unknown => return Err(format!("cluster {} does not know the quorum's members", peer.name)),
                Membership::NoMember => is_removed = true,
                Membership::Unspecified => {}
            }
        }
        match (lease_state.is_awaiting_readmission, is_removed) {
            (false, _) => Ok(()),
            (true, false) => Err(NOT_READMITTED.into()),
            (true, true) => self.quorum.report_removal().await.map_err(|status| status.message().to_owned()),
        }
    }

    async fn query_membership(&self, peer: &Peer) -> Result<Membership, String> {
        let responses = || self.responses.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = responses().get(&peer.name) {
            return Ok(*known);
        }
        let request = GreetRequest { cluster: self.quorum.cluster.to_string(), needs_decisions: false };
        let response = match self.transport.greet_with(peer.name.as_str(), &peer.address, request).await {
            Ok(response) => response.membership(),
            // Temporal has no quorum.
            Err(status) if peer.temporal.is_some() && status.code() == Code::Unimplemented => Membership::Unspecified,
            Err(status) => {
                return Err(format!("cannot ask cluster {} about the quorum: {}", peer.name, status.message()));
            }
        };
        if matches!(response, Membership::Unspecified | Membership::NoMember) {
            responses().insert(peer.name.clone(), response);
        }
        Ok(response)
    }

    /// Asks the quorum to give these IDs a new failover version, which no lost event has. Waits until
    /// the namespace record has that version.
    async fn take_new_version(
        &self,
        mut namespace: Arc<Namespace>,
        ids: IdSet,
        governed: &Governed,
        incarnation: u64,
    ) -> Result<(), String> {
        let here = &self.quorum.cluster;
        let mut others = governed.shares.values().filter(|it| it.cluster != *here && it.ids.overlaps(&ids));
        if let Some(other) = others.find(|it| it.ownership != Ownership::Unleased) {
            return Err(format!("according to the quorum, it is active in cluster {}", other.cluster));
        }
        reach(Probe::RestoredClusterTakesNewVersion);
        let (view, highest) = (self.metadata.clusters().view(), namespace.placement.highest().version);
        let version = view.federation.topology.version_after_restore(here, highest).expect("a cluster knows itself");
        let (versions, revision) = (VersionMap::uniform(version).only(&ids), governed.revision_of(here, &ids));
        let (by, revision) = (here.clone(), revision.unwrap_or_default());
        let accept = Action::Accept(Accept {
            namespace: namespace.id,
            revision,
            by,
            member: None,
            incarnation,
            versions: versions.clone(),
        });
        let accepted = self.quorum.propose(here.as_str(), "it was restored from a backup", accept, false).await;
        accepted.map_err(|status| status.message().to_owned())?;
        while !namespace.placement.versions().covers(&versions) {
            namespace = self.metadata.namespaces().changed(&namespace).await.ok_or("the namespace no longer exists")?;
        }
        Ok(())
    }
}

const NOT_READMITTED: &str = "the quorum has not readmitted this cluster yet";
