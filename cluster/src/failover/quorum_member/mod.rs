//! The quorum member of this cluster, or of a witness: the runtime around [`quorum::Member`], which makes all
//! decisions.
//!
//! One task owns the member (`driver`). `transport` sends its packets, `follower` applies its decisions to the namespace
//! records, and `health` reports the cluster's health to it. After a restore from a backup, `restore` rules on how each
//! namespace resumes. The rest of the cluster uses [`Quorum`] to submit proposals and to learn which namespaces it may
//! serve.

mod author;
mod driver;
mod follower;
mod health;
mod restore;
mod service;
mod transport;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use frontend::{Lease, NoLease};
use metadata::Namespaces;
use quorum::{Action, Denied, LeaseState, Mode, MonotonicTime, Ownership, Policy, command::Failover};
use replicator::{
    ids::NamespaceId,
    namespace::{Federation, Namespace, Refusal, handover::change},
    version::{ClusterName, FailoverVersion},
};
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

use self::driver::Event;
pub(crate) use self::{
    author::Author,
    driver::{Parts, start},
    follower::start as follow,
    health::start as watch_health,
    restore::arbiter,
    service::Service,
    transport::Transport,
};

/// Reads a monotonic clock that keeps running while the machine is suspended.
pub type MonotonicClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// The status of the quorum.
pub(crate) struct QuorumStatus {
    /// Whether the quorum has a leader, and so can make decisions.
    pub(crate) has_leader: bool,
    /// How many more members can fail without losing the majority.
    pub(crate) spare: usize,
    /// The time left on this cluster's lease.
    pub(crate) lease: Duration,
}

/// A member counts as present if the last contact was within this time.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the member. Clones share the member.
#[derive(Clone)]
pub(crate) struct Quorum {
    cluster: ClusterName,
    events: mpsc::UnboundedSender<Event>,
    lease_state: watch::Receiver<Arc<LeaseState>>,
    /// Whether any call may need a lease check.
    governs: Arc<AtomicBool>,
    monotonic: MonotonicClock,
}

impl Quorum {
    /// Returns the check by which the frontend learns whether the cluster may serve a namespace.
    pub(crate) fn lease(&self, namespaces: &Namespaces) -> Lease {
        let (quorum, namespaces) = (self.clone(), namespaces.clone());
        Arc::new(move |namespace| {
            if quorum.governs.load(Ordering::Relaxed) {
                quorum.check(namespace)?;
            }
            // The caller's copy of the record may predate the namespace's resumption.
            let is_waiting = |namespace: &Namespace| namespaces.needs_recovery(namespace);
            if is_waiting(namespace) && namespaces.get_by_id(namespace.id).is_none_or(|now| is_waiting(&now)) {
                let (name, cluster) = (&namespace.name, &quorum.cluster);
                let text = format!(
                    "cluster {cluster} was restored from a backup and is recovering namespace {name} from \
                         peers, try again"
                );
                return Err(NoLease { text, active: None });
            }
            Ok(())
        })
    }

    fn check(&self, namespace: &Namespace) -> Result<(), NoLease> {
        let now = MonotonicTime((self.monotonic)());
        let lease_state = self.lease_state.borrow();
        lease_state.check(&self.cluster, namespace.id, namespace.failover_version, now).map_err(|denied| {
            let (name, cluster) = (&namespace.name, &self.cluster);
            match denied {
                Denied::Elsewhere(active) => {
                    NoLease { text: format!("namespace {name} is active in cluster {active}"), active: Some(active) }
                }
                Denied::FailingOver => {
                    NoLease { text: format!("namespace {name} is failing over, try again"), active: None }
                }
                Denied::CutOff => NoLease {
                    text: format!(
                        "cluster {cluster} cannot reach a majority of the quorum that governs namespace {name}, \
                             try again"
                    ),
                    active: None,
                },
                Denied::NoSyncReplica => NoLease {
                    text: format!("namespace {name} has no synchronous replica, which its policy requires, try again"),
                    active: None,
                },
                Denied::Restored => NoLease {
                    text: format!(
                        "cluster {cluster} was restored from a backup and awaits readmission to the quorum, try \
                             again"
                    ),
                    active: None,
                },
            }
        })
    }

    /// All decisions that this cluster knows of.
    pub(crate) fn decisions(&self) -> Arc<quorum::Decisions> {
        self.lease_state.borrow().decisions.clone()
    }

    /// A receiver that is notified of every decision.
    pub(crate) fn watch(&self) -> watch::Receiver<Arc<LeaseState>> {
        self.lease_state.clone()
    }

    /// Whether every failover of a namespace must be decided by the quorum.
    pub(crate) fn controls_failover(&self, namespace: NamespaceId) -> bool {
        let lease_state = self.lease_state.borrow();
        lease_state.decisions.namespaces.get(&namespace).is_some_and(|governed| governed.policy.mode == Mode::Automatic)
    }

    /// Proposes a failover and waits until this cluster has applied the decision. Returns the namespace's failover
    /// version.
    ///
    /// `has_stepped_down`: this cluster is the active one and has stopped serving the namespace.
    ///
    /// # Errors
    ///
    /// The reason why the failover was rejected, or that its outcome is unknown.
    pub(crate) async fn fail_over(
        &self,
        namespace: &Namespace,
        to: &ClusterName,
        requester: &str,
        reason: &str,
        has_stepped_down: bool,
    ) -> Result<FailoverVersion, Status> {
        let governed = self.lease_state.borrow().decisions.namespaces.get(&namespace.id).cloned();
        let Some(governed) = governed else {
            return Err(Status::failed_precondition("the quorum does not govern the namespace"));
        };
        if governed.active_cluster == *to {
            return Ok(governed.version);
        }
        let failover = Failover {
            namespace: namespace.id,
            revision: governed.revision,
            from: governed.active_cluster,
            to: to.clone(),
            version: namespace.failover_version,
            is_forced_takeover: false,
            is_complete: has_stepped_down,
        };
        self.propose(requester, reason, Action::Failover(failover), has_stepped_down).await?;
        let decisions = self.lease_state.borrow().decisions.clone();
        let now = decisions.namespaces.get(&namespace.id).filter(|governed| governed.active_cluster == *to);
        now.map(|governed| governed.version).ok_or_else(|| Status::aborted("another failover happened in the meantime"))
    }

    /// Waits until the namespace's active cluster has accepted this failover version, or the namespace has a higher
    /// one.
    pub(crate) async fn wait_until_accepted(&self, namespace: NamespaceId, version: FailoverVersion) {
        let mut lease_state = self.lease_state.clone();
        let is_accepted = |lease_state: &Arc<LeaseState>| {
            lease_state.decisions.namespaces.get(&namespace).is_none_or(|governed| {
                version < governed.version || version == governed.version && governed.ownership != Ownership::Vacant
            })
        };
        // The sender is dropped only when the process ends.
        let _ = lease_state.wait_for(is_accepted).await;
    }

    /// Makes this cluster the active cluster of a namespace without a majority.
    ///
    /// # Errors
    ///
    /// If the namespace record cannot be changed.
    async fn force(&self, namespaces: &Namespaces, namespace: &Namespace) -> Result<FailoverVersion, Status> {
        let here = self.cluster.clone();
        let take = move |old: &Namespace, now, federation: &Federation| {
            let next = federation.topology.next_version(&here, FailoverVersion(old.failover_version.0 + 1));
            let version = next.expect("it is a known cluster");
            change::quorum_failover(old, &here, version, now, federation)
                .ok_or_else(|| Refusal::InvalidArgument("another failover happened in the meantime".into()))
        };
        let taken = namespaces.change(namespace.name.clone(), take).await?;
        let _ = self.events.send(Event::Force(taken.id, taken.failover_version));
        Ok(taken.failover_version)
    }

    /// Returns whether the quorum can make decisions, and the state of this cluster's lease.
    ///
    /// # Errors
    ///
    /// If there is no quorum.
    pub(crate) async fn status(&self) -> Result<QuorumStatus, Status> {
        if self.lease_state.borrow().decisions.members.is_empty() {
            return Err(Status::failed_precondition("there is no quorum"));
        }
        let (reply, view) = oneshot::channel();
        let view = self.call_member(Event::Inspect(reply), view).await?;
        let voters = view.members.iter().filter(|(_, votes, ..)| *votes);
        let present = voters
            .clone()
            .filter(|(_, _, last_contact, _)| last_contact.is_some_and(|ago| ago < CONTACT_TIMEOUT))
            .count();
        let spare = present.saturating_sub(voters.count() / 2 + 1);
        Ok(QuorumStatus { has_leader: view.leader.is_some(), spare, lease: view.lease.unwrap_or_default() })
    }

    /// Submits a proposal and waits for its result.
    async fn propose(
        &self,
        requester: &str,
        reason: &str,
        action: Action,
        has_stepped_down: bool,
    ) -> Result<(), Status> {
        let (reply, verdict) = oneshot::channel();
        let event = Event::Propose {
            requester: requester.to_owned(),
            reason: reason.to_owned(),
            action,
            has_stepped_down,
            reply,
        };
        self.call_member(event, verdict).await?.map_err(Status::failed_precondition)
    }

    async fn call_member<T>(&self, event: Event, reply: oneshot::Receiver<T>) -> Result<T, Status> {
        let gone = || Status::unavailable("this cluster's quorum member has stopped; see the log");
        self.events.send(event).map_err(|_| gone())?;
        reply.await.map_err(|_| gone())
    }

    /// Sets the policy of a namespace.
    async fn set_policy(
        &self,
        namespace: &Namespace,
        policy: Policy,
        requester: &str,
        reason: &str,
    ) -> Result<(), Status> {
        let action = Action::SetPolicy {
            namespace: namespace.id,
            name: namespace.name.clone(),
            policy,
            active_cluster: namespace.active.clone(),
            version: namespace.failover_version,
        };
        self.propose(requester, reason, action, false).await
    }
}
