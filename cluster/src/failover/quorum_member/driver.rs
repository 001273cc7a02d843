//! The task that owns the member: it feeds events to the member and executes its outputs.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use frontend::Clock;
use metadata::Namespaces;
use proto::meridian::quorum::v1 as wire;
use quorum::{
    Action, ClusterFault, Identity, LeaseState, Member, MemberId, MonotonicTime, NamespaceStatus, Output, Peer,
    timing::TICK,
};
use replicator::{
    ids::{NamespaceId, StoreIncarnation},
    version::{ClusterName, FailoverVersion},
};
use store::{Spawner, Store, Unavailable};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, sleep_until},
};
use tracing::{error, info, warn};

use super::{MonotonicClock, Quorum, follower, transport::Transport};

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
    /// Report the member's view of the group.
    Inspect(oneshot::Sender<GroupView>),
    /// A namespace's active cluster and failover version, according to this cluster's record.
    Record(NamespaceId, ClusterName, FailoverVersion),
    /// An operator forced a namespace to this cluster without the quorum.
    Force(NamespaceId, FailoverVersion),
    /// The cluster was restored, and has been removed from the group that its backup belonged to.
    Removed,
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
    pub(crate) group: u64,
    pub(crate) leader: Option<Peer>,
    pub(crate) lease: Option<Duration>,
    /// For each member: its id, whether it is a voter, the time since the last contact, and the fault that it reports.
    pub(crate) members: Vec<(MemberId, bool, Option<Duration>, Option<String>)>,
    pub(crate) findings: Vec<String>,
    /// Members that do not respond to the leader.
    pub(crate) silent: Vec<Peer>,
}

/// The member's dependencies.
pub(crate) struct Parts {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) me: Peer,
    pub(crate) clock: Clock,
    pub(crate) monotonic: MonotonicClock,
    pub(crate) spawn: Spawner,
    pub(crate) seed: u64,
    pub(crate) transport: Transport,
    /// The namespace records, in which the synchronous replica is set; `None` for a witness.
    pub(crate) namespaces: Option<Namespaces>,
    /// Starts a graceful handover of a namespace at the quorum's request.
    pub(crate) hand_over: Arc<dyn Fn(NamespaceId, ClusterName) + Send + Sync>,
}

/// Starts the member.
///
/// # Errors
///
/// If the store is unavailable, or the stored state cannot be decoded.
pub(crate) async fn start(parts: Parts) -> Result<Quorum, Unavailable> {
    let store_incarnation = parts.store.store_incarnation().await?;
    let stored = parts.store.document(DOCUMENT).await?;
    let (version, bytes) = stored.map_or((None, None), |(version, bytes)| (Some(version), Some(bytes)));
    let identity = Identity {
        me: parts.me.clone(),
        store_incarnation: store_incarnation.number(),
        // Whether the cluster joined a quorum after the backup is learned from the other clusters (`restore`).
        is_restored: store_incarnation != StoreIncarnation::FIRST
            && bytes.as_deref().is_some_and(quorum::belonged_to_group),
    };
    let monotonic = parts.monotonic.clone();
    let member = Member::new(identity, bytes.as_deref(), parts.seed, MonotonicTime(monotonic()));
    let member =
        member.map_err(|malformed| Unavailable(format!("cannot decode the quorum member's state: {malformed}")))?;
    let (events, inbox) = mpsc::unbounded_channel();
    let lease_state = Arc::new(member.lease_state());
    let (lease_sender, lease_receiver) = watch::channel(lease_state.clone());
    let governs = Arc::new(AtomicBool::new(governs(&lease_state)));
    let quorum = Quorum {
        cluster: parts.me.name.clone(),
        events: events.clone(),
        lease_state: lease_receiver,
        governs: governs.clone(),
        monotonic: monotonic.clone(),
    };
    let spawn = parts.spawn.clone();
    let logged = lease_state.decisions.index;
    let driver = Driver { member, parts, version, events, lease_sender, governs, waiters: BTreeMap::new(), logged };
    spawn(Box::pin(driver.run(inbox)));
    Ok(quorum)
}

/// Whether the cluster must check its lease before it serves a call.
fn governs(lease_state: &LeaseState) -> bool {
    lease_state.is_awaiting_readmission || !lease_state.decisions.namespaces.is_empty()
}

struct Driver {
    member: Member,
    parts: Parts,
    /// The version of the member's document in the store.
    version: Option<i64>,
    events: mpsc::UnboundedSender<Event>,
    lease_sender: watch::Sender<Arc<LeaseState>>,
    governs: Arc<AtomicBool>,
    /// The callers that wait for the result of a proposal, by ticket.
    waiters: BTreeMap<u64, oneshot::Sender<Result<(), String>>>,
    /// The last log index whose journal entries have been logged, by this process or an earlier one.
    logged: u64,
}

impl Driver {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Event>) {
        let mut next = Instant::now();
        self.process_outputs();
        loop {
            let tick = async {
                match self.member.group() {
                    // A member without a group needs no ticks.
                    0 => std::future::pending().await,
                    _ => sleep_until(next).await,
                }
            };
            tokio::select! {
                biased;
                () = tick => {
                    next = Instant::now() + TICK;
                    self.member.handle_time(MonotonicTime((self.parts.monotonic)()), (self.parts.clock)());
                }
                event = inbox.recv() => match event {
                    Some(event) => if !self.handle(event) { return },
                    None => return,
                }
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
                if self.member.group() == 0 {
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
            Event::Inspect(reply) => _ = reply.send(self.group_view()),
            Event::Record(namespace, active, version) => {
                self.member.handle_record(namespace, Some((active, version)));
            }
            Event::Force(namespace, version) => self.member.handle_force(namespace, version),
            Event::Removed => self.member.handle_removal(),
            Event::Health(fault, statuses) => self.member.handle_state(fault, statuses),
            Event::SyncReplicaSet(namespace) => self.member.handle_sync_replica_set(namespace),
            Event::Written(Some(version)) => {
                self.version = Some(version);
                self.member.handle_written();
            }
            Event::Written(None) => {
                error!("another process owns this cluster's quorum member; stopping the member in this process");
                return false;
            }
        }
        true
    }

    /// Executes the member's outputs. The lease state is published first, so that the frontend knows what it may serve.
    fn process_outputs(&mut self) {
        self.publish_lease_state();
        while let Some(output) = self.member.poll() {
            self.publish_lease_state();
            match output {
                Output::Write(bytes) => self.write(bytes),
                Output::Send(peer, packet) => self.parts.transport.send(&peer, *packet),
                Output::Decided(decisions) => {
                    // Several entries may be applied in one step.
                    let logged = std::mem::replace(&mut self.logged, decisions.index);
                    for entry in decisions.journal.iter().filter(|entry| logged < entry.index) {
                        info!(index = entry.index, what = entry.subject, who = entry.requester, why = entry.reason, kind = ?entry.kind, "the quorum has decided");
                    }
                }
                Output::ProposalResult(ticket, verdict) => {
                    if let Some(reply) = self.waiters.remove(&ticket) {
                        // The caller may be gone.
                        let _ = reply.send(verdict);
                    }
                }
                Output::SetSyncReplica(namespace, sync_replica) => {
                    if let Some(namespaces) = self.parts.namespaces.clone() {
                        let events = self.events.clone();
                        (self.parts.spawn)(Box::pin(follower::set_sync_replica(
                            namespaces,
                            events,
                            namespace,
                            sync_replica,
                        )));
                    }
                }
                Output::HandOver { namespace, to, reason } => {
                    info!(%namespace, %to, why = reason, "the quorum asks this cluster to hand a namespace over");
                    (self.parts.hand_over)(namespace, to);
                }
            }
        }
    }

    fn publish_lease_state(&self) {
        let lease_state = self.member.lease_state();
        if **self.lease_sender.borrow() != lease_state {
            self.governs.store(governs(&lease_state), Ordering::Relaxed);
            self.lease_sender.send_replace(Arc::new(lease_state));
        }
    }

    fn write(&self, bytes: Bytes) {
        let (store, events, expected) = (self.parts.store.clone(), self.events.clone(), self.version);
        (self.parts.spawn)(Box::pin(async move {
            let written = loop {
                match write(&*store, expected, &bytes).await {
                    Ok(written) => break written,
                    Err(cause) => warn!(%cause, "cannot persist the quorum member's state; retrying"),
                }
                sleep(WRITE_RETRY_INTERVAL).await;
            };
            // The member may have stopped.
            let _ = events.send(Event::Written(written));
        }));
    }

    fn group_view(&self) -> GroupView {
        let member = &self.member;
        let decisions = member.decisions();
        let seen = decisions.members.keys().map(|id| {
            let last_report = member.last_report(*id);
            let fault = last_report.and_then(|(report, _)| report.fault.as_ref()).map(|fault| fault.text.clone());
            (*id, member.is_voter(*id), last_report.map(|(_, ago)| ago), fault)
        });
        let now = MonotonicTime((self.parts.monotonic)());
        let mode = |namespace| decisions.namespaces.get(namespace).map_or_else(Default::default, |one| one.policy.mode);
        GroupView {
            me: member.me().clone(),
            group: member.group(),
            leader: member.leader().cloned(),
            lease: member.lease_state().lease.map(|until| until.since(now)).filter(|left| !left.is_zero()),
            members: seen.collect(),
            findings: member.findings().iter().map(|finding| finding.sentence(mode(&finding.namespace))).collect(),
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
const DOCUMENT: &str = "quorum";

/// The delay before a failed write is retried.
const WRITE_RETRY_INTERVAL: Duration = Duration::from_millis(200);
