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
use quorum::{Identity, Member, MemberId, Output, Peer, Standing, Steady, Tenure, Trouble, What, timing::TICK};
use replicator::{
    ids::{Life, NamespaceId},
    version::{ClusterName, FailoverVersion},
};
use store::{Spawner, Store, Unavailable};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::{Instant, sleep, sleep_until},
};
use tracing::{error, info, warn};

use super::{Quorum, SteadyClock, follower, ways::Ways};

/// An input to the member.
pub(crate) enum Event {
    /// Packets from other members.
    Packets(Vec<wire::Packet>),
    /// A proposal for the quorum to decide.
    Wish { who: String, why: String, what: What, is_yielded: bool, answer: oneshot::Sender<Result<(), String>> },
    /// Bootstrap a group. The reply says whether the member did.
    Found(oneshot::Sender<bool>),
    /// Report the member's view of the group.
    Look(oneshot::Sender<Look>),
    /// A namespace's active cluster and failover version, according to this cluster's record.
    Record(NamespaceId, ClusterName, FailoverVersion),
    /// An operator forced a namespace to this cluster without the quorum.
    Force(NamespaceId, FailoverVersion),
    /// The cluster was restored, and has been removed from the group that its backup belonged to.
    Dismissed,
    /// The cluster's health.
    State(Option<Trouble>, BTreeMap<NamespaceId, Standing>),
    /// The shards wait for the requested synchronous replica of a namespace.
    Paired(NamespaceId),
    /// The member's state was persisted, with this document version. `None`: another process owns the member.
    Written(Option<i64>),
}

/// The member's view of the group.
pub(crate) struct Look {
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
    pub(crate) steady: SteadyClock,
    pub(crate) spawn: Spawner,
    pub(crate) seed: u64,
    pub(crate) ways: Ways,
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
    let life = parts.store.life().await?;
    let kept = parts.store.document(DOCUMENT).await?;
    let (version, bytes) = kept.map_or((None, None), |(version, bytes)| (Some(version), Some(bytes)));
    let identity = Identity {
        me: parts.me.clone(),
        life: life.number(),
        // Whether the cluster joined a quorum after the backup is learned from the other clusters (`restore`).
        is_restored: life != Life::FIRST && bytes.as_deref().is_some_and(quorum::belonged),
    };
    let steady = parts.steady.clone();
    let member = Member::new(identity, bytes.as_deref(), parts.seed, Steady(steady()));
    let member =
        member.map_err(|malformed| Unavailable(format!("cannot decode the quorum member's state: {malformed}")))?;
    let (events, inbox) = mpsc::unbounded_channel();
    let tenure = Arc::new(member.tenure());
    let (said, heard) = watch::channel(tenure.clone());
    let governs = Arc::new(AtomicBool::new(governs(&tenure)));
    let quorum = Quorum {
        cluster: parts.me.name.clone(),
        events: events.clone(),
        tenure: heard,
        governs: governs.clone(),
        steady: steady.clone(),
    };
    let spawn = parts.spawn.clone();
    let logged = tenure.decisions.index;
    let driver = Driver { member, parts, version, events, said, governs, asked: BTreeMap::new(), logged };
    spawn(Box::pin(driver.run(inbox)));
    Ok(quorum)
}

/// Whether the cluster must check its lease before it serves a call.
fn governs(tenure: &Tenure) -> bool {
    tenure.is_lost || !tenure.decisions.namespaces.is_empty()
}

struct Driver {
    member: Member,
    parts: Parts,
    /// The version of the member's document in the store.
    version: Option<i64>,
    events: mpsc::UnboundedSender<Event>,
    said: watch::Sender<Arc<Tenure>>,
    governs: Arc<AtomicBool>,
    /// The callers that wait for the result of a proposal, by ticket.
    asked: BTreeMap<u64, oneshot::Sender<Result<(), String>>>,
    /// The last log index whose journal entries have been logged, by this process or an earlier one.
    logged: u64,
}

impl Driver {
    async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Event>) {
        let mut next = Instant::now();
        self.carry_out();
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
                    self.member.handle_time(Steady((self.parts.steady)()), (self.parts.clock)());
                }
                event = inbox.recv() => match event {
                    Some(event) => if !self.handle(event) { return },
                    None => return,
                }
            }
            self.carry_out();
        }
    }

    /// Returns whether the member keeps running.
    fn handle(&mut self, event: Event) -> bool {
        match event {
            Event::Packets(packets) => {
                for packet in packets {
                    if let Err(malformed) = self.member.handle_packet(Steady((self.parts.steady)()), &packet) {
                        warn!(%malformed, from = packet.from, "ignoring a malformed quorum packet");
                    }
                }
            }
            Event::Wish { who, why, what, is_yielded, answer } => {
                if self.member.group() == 0 {
                    let _ = answer.send(Err("there is no quorum; create one with `meridian quorum add`".to_owned()));
                    return true;
                }
                let ticket = self.member.wish(who, why, what, is_yielded);
                self.asked.insert(ticket, answer);
            }
            Event::Found(answer) => {
                self.member.handle_time(Steady((self.parts.steady)()), (self.parts.clock)());
                let _ = answer.send(self.member.found());
            }
            Event::Look(answer) => _ = answer.send(self.look()),
            Event::Record(namespace, active, version) => {
                self.member.handle_record(namespace, Some((active, version)));
            }
            Event::Force(namespace, version) => self.member.handle_force(namespace, version),
            Event::Dismissed => self.member.handle_dismissal(),
            Event::State(trouble, standings) => self.member.handle_state(trouble, standings),
            Event::Paired(namespace) => self.member.handle_paired(namespace),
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
    fn carry_out(&mut self) {
        self.say();
        while let Some(output) = self.member.poll() {
            self.say();
            match output {
                Output::Write(bytes) => self.write(bytes),
                Output::Send(peer, packet) => self.parts.ways.send(&peer, *packet),
                Output::Decided(decisions) => {
                    // Several entries may be applied in one step.
                    let logged = std::mem::replace(&mut self.logged, decisions.index);
                    for deed in decisions.journal.iter().filter(|deed| logged < deed.index) {
                        info!(index = deed.index, what = deed.what, who = deed.who, why = deed.why, kind = ?deed.kind, "the quorum has decided");
                    }
                }
                Output::Answer(ticket, verdict) => {
                    if let Some(answer) = self.asked.remove(&ticket) {
                        // The caller may be gone.
                        let _ = answer.send(verdict);
                    }
                }
                Output::Pair(namespace, partner) => {
                    if let Some(namespaces) = self.parts.namespaces.clone() {
                        let events = self.events.clone();
                        (self.parts.spawn)(Box::pin(follower::pair(namespaces, events, namespace, partner)));
                    }
                }
                Output::HandOver { namespace, to, why } => {
                    info!(%namespace, %to, why, "the quorum asks this cluster to hand a namespace over");
                    (self.parts.hand_over)(namespace, to);
                }
            }
        }
    }

    fn say(&self) {
        let tenure = self.member.tenure();
        if **self.said.borrow() != tenure {
            self.governs.store(governs(&tenure), Ordering::Relaxed);
            self.said.send_replace(Arc::new(tenure));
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
                sleep(AGAIN).await;
            };
            // The member may have stopped.
            let _ = events.send(Event::Written(written));
        }));
    }

    fn look(&self) -> Look {
        let member = &self.member;
        let decisions = member.decisions();
        let seen = decisions.members.keys().map(|id| {
            let heard = member.heard(*id);
            let trouble = heard.and_then(|(report, _)| report.trouble.as_ref()).map(|trouble| trouble.text.clone());
            (*id, member.is_voter(*id), heard.map(|(_, ago)| ago), trouble)
        });
        let now = Steady((self.parts.steady)());
        let mode = |namespace| decisions.namespaces.get(namespace).map_or_else(Default::default, |one| one.policy.mode);
        Look {
            me: member.me().clone(),
            group: member.group(),
            leader: member.leader().cloned(),
            lease: member.tenure().lease.map(|until| until.since(now)).filter(|left| !left.is_zero()),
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
    let there = store.document(DOCUMENT).await?;
    Ok(there.filter(|(_, there)| there == bytes).map(|(version, _)| version))
}

/// The name of the member's document in the store.
const DOCUMENT: &str = "quorum";

/// The delay before a failed write is retried.
const AGAIN: Duration = Duration::from_millis(200);
