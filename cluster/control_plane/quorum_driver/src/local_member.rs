//! The handle of a member that runs in this process, and the events that it takes.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use proto::meridian::{internal::v1::RenewLeaseResponse, quorum::v1 as wire};
use quorum::{
    Action, ClusterFault, Confirmation, Decisions, Group, LeaseState, MemberId, NamespaceStatus, Peer, Remains,
    Unprotected,
};
use replicator::{
    ids::NamespaceId,
    placement::Placement,
    version::{ClusterName, FailoverVersion},
};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

/// An input to the member.
pub(crate) enum Event {
    /// Packets from other members.
    Packets(Vec<wire::Packet>),
    /// A proposal for the quorum to decide.
    Propose {
        requester: String,
        reason: String,
        action: Action,
        has_stepped_down: bool,
        reply: oneshot::Sender<Result<(), String>>,
    },
    /// Bootstrap a group. The reply says whether the member did.
    Bootstrap(oneshot::Sender<bool>),
    /// Reply with the decisions that a new quorum would begin with.
    PlanRebuild(Box<Remains>, oneshot::Sender<Decisions>),
    /// Found a new quorum, and reply with its first decisions.
    Rebuild(Box<Remains>, oneshot::Sender<Decisions>),
    /// The voters whose stores are gone, if the others are no majority.
    LostVoters(Vec<ClusterName>),
    /// Those who answer at the addresses of silent members, and are refused for their release.
    Outdated(Vec<Peer>),
    /// Report the member's view of the group.
    Inspect(oneshot::Sender<GroupView>),
    /// A namespace's active cluster and failover version, according to this cluster's record.
    Record(NamespaceId, Placement),
    /// An operator forced a namespace to this cluster without the quorum.
    Force(NamespaceId, FailoverVersion),
    /// Who is about to do that; `None`: the attempt has failed.
    ForceRequester(NamespaceId, Option<String>),
    /// The cluster was restored, and has been removed from the group that its backup belonged to.
    Removed,
    /// A host of this cluster renews its copy of the lease state.
    Renew(u128, Confirmation, oneshot::Sender<RenewLeaseResponse>),
    /// The cluster's health.
    Health(Option<ClusterFault>, BTreeMap<NamespaceId, NamespaceStatus>),
    /// The shards wait for the requested synchronous replica of a namespace.
    SyncReplicaSet(NamespaceId),
    /// The member's state was persisted, with this document version. `None`: another process owns the member.
    Written(Option<i64>),
}

/// The member's view of the group.
pub(crate) struct GroupView {
    pub(crate) me: Peer,
    pub(crate) group: Group,
    pub(crate) decisions: Arc<Decisions>,
    /// The decisions in the backup of a restored store that no group has readmitted.
    pub(crate) backup: Option<Arc<Decisions>>,
    pub(crate) leader: Option<Peer>,
    pub(crate) lease: Option<Duration>,
    /// For each member: its id, whether it is a voter, the time since the last contact, and the fault that it reports.
    pub(crate) members: Vec<(MemberId, bool, Option<Duration>, Option<String>)>,
    pub(crate) findings: Vec<String>,
    pub(crate) unprotected: Vec<Unprotected>,
    /// The namespaces that were failed over without the quorum, until the log has that.
    pub(crate) unlogged: Vec<NamespaceId>,
    pub(crate) may_be_outdated: bool,
    /// Other members that do not report.
    pub(crate) silent: Vec<Peer>,
    /// See [`Event::Outdated`].
    pub(crate) outdated: Vec<Peer>,
    /// By the name of a member: that it denies this member's calls, or the reverse, as a clause.
    pub(crate) denials: BTreeMap<String, String>,
    /// See [`Event::LostVoters`].
    pub(crate) lost_voters: Vec<ClusterName>,
}

/// A handle to a member that runs in this process.
#[derive(Clone)]
pub(super) struct LocalMember {
    pub(crate) events: mpsc::UnboundedSender<Event>,
    /// Closed when the member stops.
    pub(super) lease_state: watch::Receiver<Arc<LeaseState>>,
    /// Whether any call may need a lease check.
    pub(super) governs: Arc<AtomicBool>,
}

impl LocalMember {
    /// Sends an event. A member that has stopped needs none.
    pub(super) fn send(&self, event: Event) {
        let _ = self.events.send(event);
    }

    /// Sends an event, and waits for the reply.
    pub(super) async fn call<T>(&self, event: impl FnOnce(oneshot::Sender<T>) -> Event) -> Result<T, Status> {
        let (reply_to, reply) = oneshot::channel();
        self.send(event(reply_to));
        reply
            .await
            .map_err(|_| Status::unavailable("this cluster's quorum member has stopped in this process; see the log"))
    }

    /// Submits a proposal and waits for its result. Returns a log index that includes the decision.
    pub(super) async fn propose(
        &self,
        requester: String,
        reason: String,
        action: Action,
        has_stepped_down: bool,
    ) -> Result<u64, Status> {
        let verdict = self.call(|reply| Event::Propose { requester, reason, action, has_stepped_down, reply }).await?;
        verdict.map_err(Status::failed_precondition)?;
        Ok(self.lease_state.borrow().decisions.index)
    }
}

/// Why an outdated member is refused, with the way out. A witness has nothing to finalize.
pub(crate) fn outdated_clause(peer: &Peer) -> String {
    let name = &peer.name;
    match peer.versions {
        None => format!("witness {name} runs a release before 0.5: upgrade it to 0.5 or 0.6"),
        Some(_) => format!(
            "cluster {name} runs a release before 0.5, or has not finalized 0.5: upgrade it to 0.5 and run `meridian \
             upgrade finalize`, or stop it and upgrade it straight to 0.6"
        ),
    }
}
