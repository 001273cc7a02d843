//! The task that owns the member: it feeds events to the member and executes its outputs.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use environment::{Clock, MonotonicClock, Spawner};
use metadata::Metadata;
use quorum::{
    Decisions, Identity, Kind, LeaseState, Member, MonotonicTime, Output, Peer, Remains, Unlogged, timing::TICK,
};
use replicator::{ids::NamespaceId, placement::IdSet, version::ClusterName};
use store::{Store, Unavailable};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, sleep_until},
};
use tracing::{error, info, warn};

use crate::{
    follower,
    local_member::{Event, GroupView, LocalMember, outdated_clause},
    rollback::RollbackDetector,
    transport::Transport,
};

/// The member's dependencies.
#[derive(Clone)]
pub struct Parts {
    /// The cluster's main store.
    pub store: Arc<dyn Store>,
    /// This member.
    pub me: Peer,
    /// The wall clock.
    pub clock: Clock,
    /// The clock of leases.
    pub monotonic: MonotonicClock,
    /// Spawns background tasks.
    pub spawn: Spawner,
    /// The seed of the member's random choices.
    pub seed: u64,
    /// The connections to the other members.
    pub transport: Transport,
    /// Detects that the store has gone back in time.
    pub rollbacks: RollbackDetector,
    /// The namespaces and clusters; `None` for a witness.
    pub metadata: Option<Metadata>,
    /// Starts a graceful handover of a namespace at the quorum's request.
    pub hand_over: Arc<dyn Fn(NamespaceId, IdSet, ClusterName) + Send + Sync>,
}

/// Until when this host of a multi-host cluster may run the member. Clones share it.
#[derive(Clone, Default)]
pub(super) struct ClaimExpiry(Arc<Mutex<MonotonicTime>>);

impl ClaimExpiry {
    pub(super) fn get(&self) -> MonotonicTime {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set(&self, until: MonotonicTime) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = until;
    }
}

/// Reads the member and the version of its document from the store.
pub(super) async fn load(parts: &Parts, is_multi_host: bool) -> Result<(Member, Option<i64>), Unavailable> {
    let store_incarnation = parts.store.store_incarnation().await?;
    let (version, bytes) = parts.store.document(DOCUMENT).await?.unzip();
    let identity = Identity {
        me: parts.me.clone(),
        store_incarnation: store_incarnation.number(),
        // Whether the cluster joined a quorum after the backup is learned from the other clusters (`restore`).
        is_restored: store_incarnation.is_restored() && bytes.as_deref().is_some_and(quorum::belonged_to_group),
        is_multi_host,
    };
    let member = Member::new(identity, bytes.as_deref(), parts.seed, MonotonicTime((parts.monotonic)()));
    let member =
        member.map_err(|malformed| Unavailable(format!("cannot decode the quorum member's state: {malformed}")))?;
    Ok((member, version))
}

/// Starts the member. In a multi-host cluster it stops when `claim` expires.
///
/// # Errors
///
/// If the store is unavailable, or the stored state cannot be decoded.
pub(super) async fn start(parts: Parts, claim: Option<ClaimExpiry>) -> Result<LocalMember, Unavailable> {
    let (mut member, mut version) = load(&parts, claim.is_some()).await?;
    if claim.is_some()
        && let Some(Output::Write(bytes)) = member.poll()
    {
        let fenced = write(&*parts.store, version, &bytes).await?;
        version = Some(fenced.ok_or_else(|| Unavailable("the previous host was still writing".into()))?);
        member.handle_written();
    }
    let (events, inbox) = mpsc::unbounded_channel();
    let lease_state = Arc::new(member.lease_state());
    let (lease_sender, lease_receiver) = watch::channel(lease_state.clone());
    let governs = Arc::new(AtomicBool::new(governs(&lease_state)));
    let handle = LocalMember { events, lease_state: lease_receiver, governs };
    let spawn = parts.spawn.clone();
    let driver = Driver {
        member,
        parts,
        claim,
        version,
        handle: handle.clone(),
        lease_sender,
        sequence: 0,
        waiters: BTreeMap::new(),
        logged: lease_state.decisions.index,
        lost_voters: Vec::new(),
        outdated: Vec::new(),
    };
    spawn(Box::pin(driver.run(inbox)));
    Ok(handle)
}

/// Whether the cluster must check its lease before it serves a call.
pub(crate) fn governs(lease_state: &LeaseState) -> bool {
    lease_state.is_awaiting_readmission || !lease_state.decisions.namespaces.is_empty()
}

struct Driver {
    member: Member,
    parts: Parts,
    claim: Option<ClaimExpiry>,
    /// The version of the member's document in the store.
    version: Option<i64>,
    handle: LocalMember,
    lease_sender: watch::Sender<Arc<LeaseState>>,
    /// The member's sequence number when the lease state was last published.
    sequence: u64,
    /// The callers that wait for the result of a proposal, by ticket.
    waiters: BTreeMap<u64, oneshot::Sender<Result<(), String>>>,
    /// The last log index whose journal entries have been logged, by this process or an earlier one.
    logged: u64,
    /// See [`Event::LostVoters`].
    lost_voters: Vec<ClusterName>,
    /// See [`Event::Outdated`].
    outdated: Vec<Peer>,
}

impl Driver {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Event>) {
        let mut next = Instant::now();
        self.process_outputs();
        loop {
            let tick = async {
                match self.member.group().id {
                    // A member without a group needs no ticks.
                    0 => std::future::pending().await,
                    _ => sleep_until(next).await,
                }
            };
            let event = tokio::select! {
                biased;
                () = tick => None,
                Some(event) = inbox.recv() => Some(event),
            };
            let now = MonotonicTime((self.parts.monotonic)());
            if self.claim.as_ref().is_some_and(|claim| claim.get() <= now) {
                return;
            }
            if let Some(event) = event {
                if !self.handle(event) {
                    return;
                }
            } else {
                next = Instant::now() + TICK;
                self.member.handle_time(now, (self.parts.clock)());
            }
            if self.member.has_lost_entries() {
                return self.parts.rollbacks.report("it lacks entries of the quorum's log that it had".into()).await;
            }
            self.process_outputs();
        }
    }

    /// Returns whether the member keeps running.
    fn handle(&mut self, event: Event) -> bool {
        match event {
            Event::Packets(packets) => {
                for packet in packets {
                    if let Err(malformed) = self.member.handle_packet(MonotonicTime((self.parts.monotonic)()), &packet)
                    {
                        warn!(%malformed, from = packet.from, "ignoring a malformed quorum packet");
                    }
                }
            }
            Event::Propose { requester, reason, action, has_stepped_down, reply } => {
                if self.member.group().id == 0 {
                    let _ = reply.send(Err("there is no quorum; create one with `meridian quorum add`".to_owned()));
                    return true;
                }
                let ticket = self.member.submit(requester, reason, action, has_stepped_down);
                self.waiters.insert(ticket, reply);
            }
            Event::Bootstrap(reply) => {
                self.member.handle_time(MonotonicTime((self.parts.monotonic)()), (self.parts.clock)());
                let _ = reply.send(self.member.bootstrap());
            }
            Event::PlanRebuild(remains, reply) => _ = reply.send(self.rebuilt(&remains)),
            Event::Rebuild(remains, reply) => {
                let decisions = self.rebuilt(&remains);
                self.member.rebuild(decisions.clone());
                self.lost_voters.clear();
                let _ = reply.send(decisions);
            }
            Event::LostVoters(names) => self.lost_voters = names,
            Event::Outdated(peers) => {
                for peer in peers.iter().filter(|peer| !self.outdated.contains(peer)) {
                    warn!(member = %peer.name, why = outdated_clause(peer), "the quorum refuses a member");
                }
                self.outdated = peers;
            }
            Event::Inspect(reply) => _ = reply.send(self.group_view()),
            Event::Record(namespace, placement) => self.member.handle_record(namespace, Some(placement)),
            Event::Force(namespace, version) => self.member.handle_force(namespace, version),
            Event::ForceRequester(namespace, name) => self.member.set_force_requester(namespace, name),
            Event::Removed => self.member.handle_removal(),
            Event::Renew(host, known, reply) => {
                _ = reply.send(self.member.handle_host(MonotonicTime((self.parts.monotonic)()), host, known));
            }
            Event::Health(fault, statuses) => self.member.handle_state(fault, statuses),
            Event::SyncReplicaSet(namespace) => self.member.handle_sync_replica_set(namespace),
            Event::Written(Some(version)) => {
                self.version = Some(version);
                self.member.handle_written();
            }
            Event::Written(None) if self.claim.is_some() => return false,
            Event::Written(None) => {
                error!("another process owns this cluster's quorum member; stopping the member in this process");
                return false;
            }
        }
        true
    }

    fn rebuilt(&mut self, remains: &Remains) -> Decisions {
        // A member without a group has had no ticks.
        self.member.handle_time(MonotonicTime((self.parts.monotonic)()), (self.parts.clock)());
        self.member.as_founder().rebuild(remains)
    }

    /// Executes the member's outputs. The lease state is published first, so that the frontend knows what it may serve.
    fn process_outputs(&mut self) {
        self.publish_lease_state();
        let mut sync_replicas = BTreeMap::new();
        while let Some(output) = self.member.poll() {
            self.publish_lease_state();
            match output {
                Output::Write(bytes) => self.write(bytes),
                Output::Send(peer, packet) => self.parts.transport.send(&peer, *packet),
                Output::Decided(decisions) => {
                    // Several entries may be applied in one step.
                    let logged = std::mem::replace(&mut self.logged, decisions.index);
                    for entry in decisions.journal.iter().filter(|entry| logged < entry.index) {
                        info!(index = entry.index, what = entry.subject, who = entry.requester, why = entry.reason, kind = %entry.kind, "the quorum has decided");
                        let (namespace, why) = (&entry.subject, &entry.reason);
                        match entry.kind {
                            Kind::SyncReplicaCleared => {
                                warn!(namespace, why, "the namespace has no synchronous replica")
                            }
                            Kind::Blocked(_) => warn!(namespace, why, "the namespace waits for its only current copy"),
                            _ => {}
                        }
                    }
                }
                Output::ProposalResult(ticket, verdict) => {
                    if let Some(reply) = self.waiters.remove(&ticket) {
                        // The caller may be gone.
                        let _ = reply.send(verdict);
                    }
                }
                Output::SetSyncReplica(namespace, enforced) => _ = sync_replicas.insert(namespace, enforced),
                Output::HandOver { namespace, ids, to, reason } => {
                    let name = self.member.decisions().namespaces.get(&namespace).map(|it| it.name.clone());
                    info!(namespace = name, %ids, %to, why = reason, "the quorum asks this cluster to hand a namespace over");
                    (self.parts.hand_over)(namespace, ids, to);
                }
            }
        }
        self.publish_lease_state();
        if let Some(metadata) = self.parts.metadata.as_ref().filter(|_| !sync_replicas.is_empty()) {
            let set = follower::set_sync_replicas(metadata.namespaces().clone(), self.handle.clone(), sync_replicas);
            (self.parts.spawn)(Box::pin(set));
        }
    }

    fn publish_lease_state(&mut self) {
        let lease_state = self.member.lease_state();
        let sequence = std::mem::replace(&mut self.sequence, self.member.sequence());
        if **self.lease_sender.borrow() != lease_state || sequence != self.sequence {
            self.handle.governs.store(governs(&lease_state), Ordering::Relaxed);
            self.lease_sender.send_replace(Arc::new(lease_state));
        }
    }

    fn write(&self, bytes: Bytes) {
        let (store, member, expected) = (self.parts.store.clone(), self.handle.clone(), self.version);
        // A witness has no primary that could change.
        let rollbacks = self.parts.metadata.as_ref().map(|_| self.parts.rollbacks.clone());
        (self.parts.spawn)(Box::pin(async move {
            let written = loop {
                match write(&*store, expected, &bytes).await {
                    Ok(written) => break written,
                    Err(cause) => warn!(%cause, "cannot persist the quorum member's state; retrying"),
                }
                sleep(WRITE_RETRY_INTERVAL).await;
            };
            if let Some(rollbacks) = rollbacks {
                rollbacks.cover_log().await;
            }
            member.send(Event::Written(written));
        }));
    }

    fn group_view(&self) -> GroupView {
        let member = &self.member;
        let decisions = member.decisions();
        let seen = decisions.members.keys().map(|id| {
            let last_report = member.last_report(*id);
            let fault = last_report.and_then(|(report, _)| report.fault.as_ref());
            let fault = fault.filter(|it| MIN_FAULT_TIME <= it.lasted).map(|it| it.text.clone());
            let last_contact =
                if *id == member.me().id { Some(Duration::ZERO) } else { last_report.map(|(_, ago)| ago) };
            (*id, member.is_voter(*id), last_contact, fault)
        });
        let now = MonotonicTime((self.parts.monotonic)());
        let mode = |namespace| decisions.namespaces.get(namespace).map_or_else(Default::default, |one| one.policy.mode);
        let (findings, unlogged) = (member.findings(), member.unlogged_failovers());
        // The log's verdicts on such a namespace concern a cluster that is no longer active.
        let findings = findings.iter().filter(|finding| unlogged.iter().all(|it| it.namespace != finding.namespace));
        let findings = findings.map(|finding| finding.sentence(mode(&finding.namespace)));
        GroupView {
            me: member.me().clone(),
            group: member.group(),
            decisions: decisions.clone(),
            backup: member.backup().cloned(),
            outdated: self.outdated.clone(),
            lost_voters: if member.leader().is_some() { Vec::new() } else { self.lost_voters.clone() },
            leader: member.leader().cloned(),
            lease: member.lease_state().lease.map(|until| until.since(now)).filter(|left| !left.is_zero()),
            members: seen.collect(),
            findings: unlogged.iter().map(Unlogged::sentence).chain(findings).collect(),
            unlogged: unlogged.iter().map(|it| it.namespace).collect(),
            may_be_outdated: member.may_be_outdated(),
            unprotected: member.unprotected(),
            denials: self.parts.transport.denials(member.me().name.as_str()),
            silent: member.silent().cloned().collect(),
        }
    }
}

/// Returns the document's new version; `None` if another process has written the document.
async fn write(store: &dyn Store, expected: Option<i64>, bytes: &Bytes) -> Result<Option<i64>, Unavailable> {
    if let Some(version) = store.put_document(DOCUMENT, expected, bytes.clone()).await? {
        return Ok(Some(version));
    }
    // An earlier write with an unknown outcome may have succeeded.
    let stored = store.document(DOCUMENT).await?;
    Ok(stored.filter(|(_, stored)| stored == bytes).map(|(version, _)| version))
}

/// The name of the member's document in the store.
pub const DOCUMENT: &str = "quorum";

/// The delay before a failed write is retried.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// A shorter fault is not shown: one slow write is no reason to alert an operator.
const MIN_FAULT_TIME: Duration = Duration::from_secs(3);
