//! The quorum member of this cluster, or of a witness: the runtime around [`quorum::Member`], which makes all
//! decisions.
//!
//! One task owns the member (`driver`). `transport` sends its packets, `follower` applies its decisions to the namespace
//! records, and `health` reports the cluster's health to it. After a restore from a backup, `restore` rules on how each
//! namespace resumes. The rest of the cluster uses [`Quorum`] to submit proposals and to learn which namespaces it may
//! serve.
//!
//! In a multi-host cluster, one host at a time runs the member (`hosting`). The others call it (`host_service`).

mod admission;
mod author;
mod driver;
mod follower;
mod health;
mod host_service;
mod hosting;
mod local_member;
mod planned_changes;
mod rebuild;
pub mod recognition;
mod restore;
pub mod rollback;
mod screening;
mod service;
pub mod settings;
pub mod standby_archival;
mod store_probe;
mod transport;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use environment::MonotonicClock;
use frontend::{Lease, LeaseScope, NoLease};
use host_calls::Host;
use metadata::Namespaces;
use proto::meridian::{
    internal::v1::{ProposeRequest, ReportRemovalRequest, member_host_service_client::MemberHostServiceClient},
    placement::v1::Purpose,
    quorum::v1::{GetQuorumRequest, GetQuorumResponse, Unprotected, quorum_service_client::QuorumServiceClient},
};
use quorum::{
    Action, Command, Denied, Durability, Governed, LeaseState, Mode, MonotonicTime, Ownership, Policy, SetSyncReplica,
    command::Failover,
};
use replicator::{
    ids::NamespaceId,
    ids::WorkflowKey,
    namespace::{Federation, Namespace, Refusal, handover::change},
    placement::{IdSet, Placement, Position},
    time::{Timestamp, duration},
    version::{ClusterName, FailoverVersion},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tonic::Status;

pub use self::{
    author::Author,
    driver::{DOCUMENT as MEMBER_DOCUMENT, Parts},
    host_service::MemberHost,
    hosting::{ClusterParts, start, start_witness},
    restore::arbiter,
    service::Service,
    transport::Transport,
};
use crate::local_member::{Event, LocalMember};
pub use screening::screened;

/// The status of the quorum.
pub struct QuorumStatus {
    /// Whether the quorum has a leader, and so can make decisions.
    pub has_leader: bool,
    /// How many more members can fail without losing the majority.
    pub spare: usize,
    /// The time left on this cluster's lease.
    pub lease: Duration,
    /// The synchronous namespaces that lack their protection.
    pub unprotected: Vec<Unprotected>,
}

/// A member counts as present if the last contact was within this time.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle to the member. Clones share the member.
#[derive(Clone)]
pub struct Quorum {
    cluster: ClusterName,
    /// Where the member runs; `None` while this host does not know.
    location: watch::Receiver<Option<Location>>,
    lease_state: watch::Receiver<Arc<LeaseState>>,
    /// Whether any call may need a lease check.
    governs: Arc<AtomicBool>,
    monotonic: MonotonicClock,
}

/// The host that runs the member.
#[derive(Clone)]
enum Location {
    Here(LocalMember),
    Elsewhere(Host),
}

/// Each further attempt prolongs the write pause.
const MAX_STEP_DOWNS: u32 = 3;

/// How long after a refusal the decision that caused it may reach this process.
const DECISION_DELAY: Duration = Duration::from_millis(250);

/// A healthy cluster accepts a lease within a tick and a round of consensus.
const FIRST_LEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// A healthy standby enters the in-sync set within a few health checks.
const FIRST_REPLICA_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a call waits for a host to run the member, or for this host to learn a decision.
const LOCATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Waits for the response of the host that runs the member.
async fn response_of<T>(
    host: &Host,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    match host.await_response(call).await {
        Ok(response) => Ok(response.into_inner()),
        Err(host_calls::HostCallError::Refused(status)) => Err(status),
        Err(_) => {
            Err(Status::unavailable("lost contact with the process that runs the quorum member; check the outcome"))
        }
    }
}

fn has_accepted(governed: &Governed, ids: &IdSet, version: FailoverVersion) -> bool {
    governed.placement.version_of(ids) == version
        && governed.part(ids).is_some_and(|it| it.ownership != Ownership::Vacant)
}

/// Why this cluster asks the quorum for a failover.
#[derive(Clone, Copy, Eq, PartialEq)]
pub enum FailoverKind {
    /// An operator accepts that writes may be lost.
    Forced,
    /// This cluster is the active one, and has stopped serving the namespace.
    Handover,
    /// The target of its handover has not accepted the namespace in time.
    TakeBack,
}

impl Quorum {
    /// Waits briefly until some host runs the member.
    async fn locate(&self) -> Result<Location, Status> {
        let mut location = self.location.clone();
        let found = timeout(LOCATION_TIMEOUT, location.wait_for(Option::is_some)).await;
        let found = found.ok().and_then(|found| found.ok()?.clone());
        found.ok_or_else(|| Status::unavailable("no process of this cluster runs its quorum member yet, try again"))
    }

    /// The member, if this process runs it.
    fn local_member(&self) -> Result<LocalMember, Status> {
        match &*self.location.borrow() {
            Some(Location::Here(member)) => Ok(member.clone()),
            _ => Err(Status::unavailable("this cluster's quorum member is moving to another process, try again")),
        }
    }

    /// Returns the check by which the frontend learns whether the cluster may serve a namespace.
    pub fn lease(&self, namespaces: &Namespaces) -> Lease {
        let (quorum, namespaces) = (self.clone(), namespaces.clone());
        Arc::new(move |namespace, scope| {
            if quorum.governs.load(Ordering::Relaxed) {
                // The caller's copy of the record may predate a change of the replica.
                quorum.check(
                    namespace,
                    namespaces.get_by_id(namespace.id).as_deref().unwrap_or(namespace),
                    &scope(),
                )?;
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

    fn check(&self, namespace: &Namespace, newest: &Namespace, scope: &LeaseScope) -> Result<(), NoLease> {
        let position = match scope {
            LeaseScope::Workflow(workflow) => Some(Position::Workflow(workflow)),
            LeaseScope::Home => Some(Position::HOME),
            LeaseScope::AnyWorkflow => None,
        };
        let now = MonotonicTime((self.monotonic)());
        let lease_state = self.lease_state.borrow();
        let checked = lease_state.check(&self.cluster, (namespace.id, &namespace.placement), position, now);
        let checked = checked.and_then(|()| lease_state.check_enforced(&self.cluster, newest));
        // No policy can exist for a local namespace.
        if checked == Err(Denied::CopyExpired) && !namespace.is_global {
            return Ok(());
        }
        checked.map_err(|denied| {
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
                Denied::CopyExpired => NoLease {
                    text: format!(
                        "this process of cluster {cluster} has lost contact with the others or with the database, try again"
                    ),
                    active: None,
                },
                Denied::Lost => NoLease {
                    text: format!(
                        "cluster {cluster} was restored from a backup, and some workflow IDs of namespace {name} wait \
                             for an operator to accept the loss, try again"
                    ),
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
    pub fn decisions(&self) -> Arc<quorum::Decisions> {
        self.lease_state.borrow().decisions.clone()
    }

    /// Whether the log names this cluster as the synchronous replica of a workflow.
    #[must_use]
    pub fn is_sync_replica(&self, workflow: &WorkflowKey) -> bool {
        let decisions = self.decisions();
        let share =
            decisions.synchronous(workflow.namespace).map(|it| it.share_at(Position::Workflow(&workflow.workflow)));
        share.is_some_and(|share| share.sync_replica.as_ref() == Some(&self.cluster))
    }

    /// Whether the active cluster of a workflow has been restored, so that only its replica has all acknowledged writes.
    #[must_use]
    pub fn has_active_cluster_lost_writes(&self, workflow: &WorkflowKey) -> bool {
        let decisions = self.decisions();
        decisions.synchronous(workflow.namespace).is_some_and(|governed| {
            decisions.has_lost_share(governed, &governed.share_at(Position::Workflow(&workflow.workflow)).cluster)
        })
    }

    /// A receiver that is notified of every decision.
    pub fn watch(&self) -> watch::Receiver<Arc<LeaseState>> {
        self.lease_state.clone()
    }

    /// Whether every failover of a namespace must be decided by the quorum.
    pub fn controls_failover(&self, namespace: NamespaceId) -> bool {
        let lease_state = self.lease_state.borrow();
        lease_state.decisions.namespaces.get(&namespace).is_some_and(|governed| governed.policy.mode == Mode::Automatic)
    }

    /// Whether this cluster's store was restored, and the quorum has not readmitted it yet. Until then the cluster knows no decision, so it
    /// cannot tell which namespaces the quorum governs, or whether another cluster has the writes that the backup lacks.
    pub fn is_awaiting_readmission(&self) -> bool {
        self.lease_state.borrow().is_awaiting_readmission
    }

    /// Whether this cluster serves a namespace after a failover without the quorum.
    pub(crate) fn is_forced(&self, namespace: NamespaceId) -> bool {
        self.lease_state.borrow().forced.contains_key(&namespace)
    }

    /// Proposes the failover of some workflow IDs, one share after the other, and waits until this cluster has applied
    /// the decisions. Returns the highest failover version of the IDs.
    ///
    /// # Errors
    ///
    /// The reason why a failover was rejected, or that its outcome is unknown.
    pub async fn fail_over(
        &self,
        (namespace, ids): (&Namespace, &IdSet),
        to: &ClusterName,
        (requester, purpose): (&str, Purpose),
        kind: FailoverKind,
    ) -> Result<FailoverVersion, Status> {
        let (reason, has_stepped_down) = match kind {
            FailoverKind::Forced => ("", false),
            FailoverKind::Handover => ("it was handed over", true),
            FailoverKind::TakeBack => ("the new side did not take it", false),
        };
        let governed = || {
            let governed = self.decisions().namespaces.get(&namespace.id).cloned();
            governed.ok_or_else(|| Status::failed_precondition("the quorum does not govern the namespace"))
        };
        let overtaken = || Status::aborted("another failover happened in the meantime");
        for share in governed()?.shares.values().filter(|it| it.cluster != *to && it.ids.overlaps(ids)) {
            if has_stepped_down && share.cluster != self.cluster {
                return Err(overtaken());
            }
            let failover = Failover {
                namespace: namespace.id,
                ids: share.ids.intersection(ids),
                revision: share.revision,
                from: share.cluster.clone(),
                to: to.clone(),
                version: namespace.placement.highest().version,
                is_forced_takeover: false,
                is_complete: has_stepped_down,
                is_automatic: kind != FailoverKind::Forced,
                purpose,
            };
            self.propose(requester, reason, Action::Failover(failover), has_stepped_down).await?;
        }
        let placement = governed()?.placement;
        placement.share_of(to).includes(ids).then(|| placement.version_of(ids)).ok_or_else(overtaken)
    }

    /// Steps down for workflow IDs whose writes are paused, and has them failed over to a cluster that has all of them.
    ///
    /// A step-down holds for one revision, so any concurrent decision about the share voids it. It is then repeated
    /// a few times, as long as `is_paused` guarantees that nothing was written in between.
    ///
    /// # Errors
    ///
    /// As [`Self::fail_over`].
    pub async fn hand_over(
        &self,
        (namespace, ids): (&Namespace, &IdSet),
        to: &ClusterName,
        request: (&str, Purpose),
        is_paused: impl Fn() -> bool,
    ) -> Result<FailoverVersion, Status> {
        let mut lease_state = self.watch();
        let position = |state: &LeaseState| {
            let governed = state.decisions.namespaces.get(&namespace.id)?;
            Some((governed.placement.version_of(ids), governed.part(ids)?.revision))
        };
        let mut attempts = 0;
        loop {
            attempts += 1;
            let before = position(&lease_state.borrow());
            let result = self.fail_over((namespace, ids), to, request, FailoverKind::Handover).await;
            let (Err(_), Some((version, _))) = (&result, before) else { return result };
            // The refusal may reach this process before the decision that caused it.
            let changed = timeout(DECISION_DELAY, lease_state.wait_for(|state| position(state) != before)).await;
            let after = changed.ok().and_then(Result::ok).and_then(|state| position(&state));
            if after.is_none_or(|(now, _)| now != version) || MAX_STEP_DOWNS <= attempts || !is_paused() {
                return result;
            }
        }
    }

    /// Whether the active cluster of some workflow IDs has accepted them under exactly this failover version.
    pub fn is_accepted(&self, namespace: NamespaceId, ids: &IdSet, version: FailoverVersion) -> bool {
        self.decisions().namespaces.get(&namespace).is_some_and(|governed| has_accepted(governed, ids, version))
    }

    /// Waits until the active cluster of some workflow IDs has accepted this failover version, or they have a higher one.
    /// Then waits briefly until its replica counts for them.
    pub async fn wait_until_accepted(&self, namespace: NamespaceId, ids: &IdSet, version: FailoverVersion) {
        let mut lease_state = self.lease_state.clone();
        let is_accepted = |lease_state: &Arc<LeaseState>| {
            let governed = lease_state.decisions.namespaces.get(&namespace);
            governed.is_none_or(|it| version < it.placement.version_of(ids) || has_accepted(it, ids, version))
        };
        // The sender is dropped only when the process ends.
        let _ = lease_state.wait_for(is_accepted).await;
        let is_protected = |lease_state: &Arc<LeaseState>| {
            let share = lease_state.decisions.namespaces.get(&namespace).and_then(|governed| governed.part(ids));
            share.is_none_or(|it| it.unconfirmed.is_empty() && it.old_sides.is_empty())
        };
        _ = timeout(FIRST_REPLICA_TIMEOUT, lease_state.wait_for(is_protected)).await;
    }

    /// Makes this cluster the active cluster of a namespace without a majority.
    ///
    /// # Errors
    ///
    /// If the namespace record cannot be changed.
    async fn force(
        &self,
        namespaces: &Namespaces,
        namespace: &Namespace,
        author: &Author,
    ) -> Result<FailoverVersion, Status> {
        let (here, member) = (self.cluster.clone(), self.local_member()?);
        let take = move |old: &Namespace, now, federation: &Federation| {
            let next = federation.topology.next_version(&here, FailoverVersion(old.placement.highest().version.0 + 1));
            let version = next.expect("it is a known cluster");
            change::quorum_failover(old, &Placement::whole(here.clone(), version), now, federation)
                .ok_or_else(|| Refusal::InvalidArgument("another failover happened in the meantime".into()))
        };
        // The member may propose the failover as soon as it sees the changed record, so it learns the name first.
        member.send(Event::ForceRequester(namespace.id, Some(author.as_str().into())));
        let taken = namespaces.change(namespace.name.clone(), take).await;
        let taken = taken.inspect_err(|_| member.send(Event::ForceRequester(namespace.id, None)))?;
        namespaces.report_forced(namespace, &taken, &IdSet::ALL, Some(author.as_str().into()));
        member.send(Event::Force(taken.id, taken.home().version));
        Ok(taken.home().version)
    }

    /// Returns whether the quorum can make decisions, and the state of this cluster's lease.
    ///
    /// # Errors
    ///
    /// If there is no quorum.
    pub async fn status(&self) -> Result<QuorumStatus, Status> {
        if self.lease_state.borrow().decisions.members.is_empty() {
            return Err(Status::failed_precondition("there is no quorum"));
        }
        let view = timeout(LOCATION_TIMEOUT, self.describe()).await;
        let view = view.map_err(|_| Status::unavailable("the quorum member does not respond"))??;
        let voters = view.members.iter().filter(|member| member.is_voter);
        let contacts = voters.clone().filter_map(|member| member.heard.as_ref());
        let present = contacts.filter(|ago| duration(Some(ago)) < CONTACT_TIMEOUT).count();
        let spare = present.saturating_sub(voters.count() / 2 + 1);
        Ok(QuorumStatus {
            has_leader: !view.leader.is_empty(),
            spare,
            lease: duration(view.lease.as_ref()),
            unprotected: view.unprotected,
        })
    }

    /// Why this cluster could not accept a namespace at once, as a clause. It needs a lease, and a round trip to the leader.
    pub async fn obstacle_to_lease(&self) -> Option<String> {
        let Ok(Ok(view)) = timeout(LOCATION_TIMEOUT, self.describe()).await else {
            return Some("its member of the quorum does not respond".into());
        };
        let leader = view.members.iter().find(|member| member.name == view.leader);
        let hears_leader = leader.and_then(|it| it.heard).is_some_and(|ago| duration(Some(&ago)) < CONTACT_TIMEOUT);
        match (hears_leader, duration(view.lease.as_ref()).is_zero()) {
            (false, _) => Some("it has no contact with the quorum's leader".into()),
            (true, true) => Some("it has no lease from the quorum".into()),
            (true, false) => None,
        }
    }

    /// Like [`Self::describe`], for readers that go by names. The log knows a namespace by the name that it first had. Here
    /// each has its present name, and an erased one is left out.
    pub async fn describe_by_name(&self, namespaces: &metadata::Namespaces) -> Result<GetQuorumResponse, Status> {
        let mut view = self.describe().await?;
        // Returns whether the namespace is kept.
        let rename = |id: &[u8], name: &mut String| {
            let id = id.try_into().ok().map(NamespaceId::from_bytes);
            match id.and_then(|id| namespaces.get_by_id(id)) {
                Some(record) => {
                    name.clone_from(&record.name);
                    !record.is_removed()
                }
                None => id.is_none() || namespaces.get(name).is_none(),
            }
        };
        if let Some(decisions) = &mut view.decisions {
            decisions.namespaces.retain_mut(|it| rename(&it.namespace_id, &mut it.name));
        }
        let is_deleted = |name: &str| namespaces.get(name).is_some_and(|it| it.is_deleted());
        view.unprotected.retain_mut(|it| rename(&it.namespace_id, &mut it.namespace) && !is_deleted(&it.namespace));
        Ok(view)
    }

    /// The decisions and the members, as this cluster's member sees them.
    pub async fn describe(&self) -> Result<GetQuorumResponse, Status> {
        match self.locate().await? {
            Location::Here(member) => service::describe(&member).await,
            Location::Elsewhere(host) => {
                let mut client = QuorumServiceClient::new(host.channel()).max_decoding_message_size(usize::MAX);
                response_of(&host, client.get_quorum(GetQuorumRequest {})).await
            }
        }
    }

    /// Submits a proposal and waits for its result.
    async fn propose(
        &self,
        requester: &str,
        reason: &str,
        action: Action,
        has_stepped_down: bool,
    ) -> Result<(), Status> {
        let (requester, reason) = (requester.to_owned(), reason.to_owned());
        let index = match self.locate().await? {
            Location::Here(member) => member.propose(requester, reason, action, has_stepped_down).await?,
            Location::Elsewhere(host) => {
                let command = Command { at: Timestamp::ZERO, requester, reason, ticket: 0, action };
                let request = ProposeRequest { command: Some((&command).into()), has_stepped_down };
                response_of(&host, MemberHostServiceClient::new(host.channel()).propose(request)).await?.index
            }
        };
        let mut lease_state = self.watch();
        match timeout(LOCATION_TIMEOUT, lease_state.wait_for(|state| index <= state.decisions.index)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Status::unavailable("the quorum has decided, but this process has not learned the decision yet")),
        }
    }

    /// Tells the member of a restored cluster that its former group has removed it.
    async fn report_removal(&self) -> Result<(), Status> {
        match self.locate().await? {
            Location::Here(member) => member.send(Event::Removed),
            Location::Elsewhere(host) => {
                let mut client = MemberHostServiceClient::new(host.channel());
                response_of(&host, client.report_removal(ReportRemovalRequest {})).await?;
            }
        }
        Ok(())
    }

    /// Has the log drop a synchronous replica for which a change has waited too long, if the policy allows that.
    pub(crate) async fn drop_late_replica(&self, namespace: NamespaceId, governed: &Governed, late: &ClusterName) {
        let own = governed.shares.get(&self.cluster).filter(|share| share.sync_replica.as_ref() == Some(late));
        if let Some(share) = own.filter(|_| governed.policy.durability == Durability::Remote) {
            let action = Action::SetSyncReplica(SetSyncReplica::none(namespace, share));
            // The caller tries again while the replica is there.
            _ = self
                .propose(self.cluster.as_str(), &format!("cluster {late} no longer confirms writes"), action, false)
                .await;
        }
    }

    /// Waits briefly until a namespace's policy is in force. Returns what is not, if anything.
    async fn await_policy(&self, namespace: &Namespace) -> Result<Option<String>, Status> {
        let unleased = self.await_first_leases(namespace.id).await;
        let until = Instant::now() + FIRST_REPLICA_TIMEOUT;
        while self.controls_failover(namespace.id) {
            let view = self.describe().await?;
            if view.members.iter().filter(|member| member.is_voter).count() < 3 {
                return Ok(Some("automatic failover takes effect once the quorum has three voters".into()));
            }
            if let Some(cluster) = &unleased {
                return Ok(Some(format!(
                    "automatic failover takes effect once cluster {cluster} has accepted a lease"
                )));
            }
            match view.unprotected.iter().find(|it| it.namespace_id[..] == namespace.id.as_bytes()[..]) {
                None => break,
                Some(it) if until <= Instant::now() => {
                    return Ok(Some(format!("zero RPO is not in force yet: {}", it.reason)));
                }
                Some(_) => sleep(quorum::timing::TICK).await,
            }
        }
        Ok(None)
    }

    /// Sets the policy of a namespace.
    async fn set_policy(
        &self,
        namespace: &Namespace,
        policy: Policy,
        requester: &str,
        reason: &str,
    ) -> Result<(), Status> {
        let placement = namespace.placement.clone();
        let action = Action::SetPolicy { namespace: namespace.id, name: namespace.name.clone(), policy, placement };
        self.propose(requester, reason, action, false).await
    }

    /// Waits briefly until the active clusters have accepted a lease, if the namespace's policy requires one. Before that, the
    /// quorum cannot take a share from them. Returns a cluster that has not.
    async fn await_first_leases(&self, namespace: NamespaceId) -> Option<ClusterName> {
        let unleased = |state: &LeaseState| {
            let governed = state.decisions.namespaces.get(&namespace).filter(|it| state.decisions.is_leased(it))?;
            governed.shares.values().find(|it| it.ownership == Ownership::Unleased).map(|it| it.cluster.clone())
        };
        let mut lease_state = self.watch();
        _ = timeout(FIRST_LEASE_TIMEOUT, lease_state.wait_for(|state| unleased(state).is_none())).await;
        unleased(&self.lease_state.borrow())
    }
}
