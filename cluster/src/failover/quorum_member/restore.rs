//! How the quorum rules on the namespaces of a cluster that was restored from a backup.
//!
//! The backup may predate a failover, a policy or the quorum itself. So the cluster asks its peers whether it is a
//! member. If it is, it waits until the quorum has readmitted it. A namespace under a policy then gets its new failover
//! version through a log entry. That entry names a revision, so it has no effect if the quorum has failed the namespace
//! over in the meantime.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use metadata::{Arbiter, Metadata, Peer, Ruling};
use proto::meridian::quorum::v1::{GreetRequest, Membership};
use quorum::{Governed, Mode, Tenancy, Tenure, What};
use replicator::{namespace::Namespace, version::ClusterName};
use tonic::Code;

use super::{
    Quorum,
    driver::{Event, Look},
    ways::Ways,
};

/// Returns the arbiter that rules on the namespaces of `metadata`.
pub(crate) fn arbiter(quorum: Quorum, ways: Ways, metadata: Metadata) -> Arbiter {
    let restore = Arc::new(Restore { quorum, ways, metadata, answers: Mutex::default() });
    Arc::new(move |namespace, peers| {
        let restore = restore.clone();
        Box::pin(async move { restore.rule(namespace, &peers).await })
    })
}

/// This member's reply to a restored cluster that asks whether it is a member.
pub(crate) fn membership(cluster: &str, look: &Look, tenure: &Tenure) -> Membership {
    let decisions = &tenure.decisions;
    let was_removed = decisions.index != 0 && !decisions.members.contains_key(&look.me.id);
    if tenure.is_lost {
        Membership::Unknown
    } else if look.group == 0 || was_removed {
        Membership::Unspecified
    } else if decisions.named(&cluster.into()).is_some() {
        Membership::Member
    } else if look.leader.is_some() {
        Membership::NoMember
    } else {
        Membership::Unknown
    }
}

struct Restore {
    quorum: Quorum,
    ways: Ways,
    metadata: Metadata,
    /// Cached responses of peers, which cannot change while this cluster is not a member.
    answers: Mutex<BTreeMap<ClusterName, Membership>>,
}

impl Restore {
    async fn rule(&self, namespace: Arc<Namespace>, peers: &[Peer]) -> Result<Ruling, String> {
        let tenure = self.quorum.tenure.borrow().clone();
        if tenure.decisions.index == 0 {
            return self.check_no_member(&tenure, peers).await.map(|()| Ruling::Ungoverned);
        }
        let Some(governed) = tenure.decisions.namespaces.get(&namespace.id) else { return Ok(Ruling::Ungoverned) };
        if namespace.failover_version < governed.version {
            return Err("a quorum decision has not been recorded yet".into());
        }
        // A cluster that is not a member learns of no further decisions.
        let is_member = tenure.decisions.named(&self.quorum.cluster).is_some();
        if governed.policy.mode == Mode::Manual || !is_member {
            return Ok(Ruling::Ungoverned);
        }
        if namespace.is_active_in(&self.quorum.cluster) {
            self.take_new_version(namespace, governed, tenure.incarnation).await?;
        }
        Ok(Ruling::Decided)
    }

    /// Succeeds if no quorum counts this cluster as a member.
    async fn check_no_member(&self, tenure: &Tenure, peers: &[Peer]) -> Result<(), String> {
        let mut is_dismissed = false;
        for peer in peers {
            match self.ask(peer).await? {
                Membership::Member => return Err(NOT_TAKEN_BACK.into()),
                Membership::Unknown => return Err(format!("cluster {} does not know the quorum's members", peer.name)),
                Membership::NoMember => is_dismissed = true,
                Membership::Unspecified => {}
            }
        }
        match (tenure.is_lost, is_dismissed) {
            (false, _) => Ok(()),
            (true, false) => Err(NOT_TAKEN_BACK.into()),
            (true, true) => {
                self.quorum.events.send(Event::Dismissed).map_err(|_| "the quorum member has stopped".into())
            }
        }
    }

    async fn ask(&self, peer: &Peer) -> Result<Membership, String> {
        let answers = || self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = answers().get(&peer.name) {
            return Ok(*known);
        }
        let request = GreetRequest { cluster: self.quorum.cluster.to_string() };
        let answer = match self.ways.ask(peer.name.as_str(), &peer.address, request).await {
            Ok(answer) => answer.membership(),
            // The peer is Temporal, release 0.1, or a multi-host cluster.
            Err(status) if status.code() == Code::Unimplemented => Membership::Unspecified,
            Err(status) => {
                return Err(format!("cannot ask cluster {} about the quorum: {}", peer.name, status.message()));
            }
        };
        if matches!(answer, Membership::Unspecified | Membership::NoMember) {
            answers().insert(peer.name.clone(), answer);
        }
        Ok(answer)
    }

    /// Has the quorum assign a failover version that no lost event has to a namespace that is active here. Waits until
    /// the namespace record has that version.
    async fn take_new_version(
        &self,
        mut namespace: Arc<Namespace>,
        governed: &Governed,
        incarnation: u64,
    ) -> Result<(), String> {
        let here = &self.quorum.cluster;
        if governed.holder != *here && governed.tenancy != Tenancy::Free {
            return Err(format!("according to the quorum, it is active in cluster {}", governed.holder));
        }
        let version = self.metadata.clusters().view().federation.topology.leap(here, namespace.failover_version);
        let version = version.expect("a cluster knows itself");
        let (id, revision) = (namespace.id, governed.revision);
        let accept = What::Accept { namespace: id, revision, by: here.clone(), incarnation, version };
        let accepted = self.quorum.wish(here.as_str(), "it was restored from a backup", accept, false).await;
        accepted.map_err(|status| status.message().to_owned())?;
        while namespace.failover_version < version {
            namespace = self.metadata.namespaces().changed(&namespace).await.ok_or("the namespace no longer exists")?;
        }
        Ok(())
    }
}

const NOT_TAKEN_BACK: &str = "the quorum has not readmitted this cluster yet";
