//! Detects that the store has gone back in time, as from a disk snapshot, and restarts the process to recover it like a
//! restored backup.
//!
//! Every cluster and witness writes numbered checkpoints to its store (`writer`), and shows them to the others, who
//! remember them. A store that lacks one that another has seen has lost writes (`record`). The comparison is made before
//! a process does anything else, and then once a second.
//!
//! The checkpoints also tell the store at a member's address from a copy that runs elsewhere (`standing`, `callers`), and a
//! promoted replica that has lost nothing from one that has (`switchover`).

mod callers;
pub mod declaration;
mod record;
mod standing;
mod state;
mod switchover;
mod writer;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use adapters::Ports;
use futures_util::future::{BoxFuture, join_all};
use host_calls::Hosts;
use metadata::Metadata;
use proto::meridian::{
    quorum::v1::{TellCheckpointRequest, TellCheckpointResponse, member_service_client::MemberServiceClient},
    replication::v1::Checkpoint,
};
use replicator::{
    entropy::Entropy,
    identity::{Comparison, Database, Evidence},
    probes::{Probe, reach},
    time::Timestamp,
};
use store::{Store, Unavailable, switchover::Unverified};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::Request;
use tracing::warn;

pub use self::state::OwnStore;
use self::{
    standing::Standing,
    writer::{Job, Writer},
};
use crate::{Quorum, Transport, rollback::state::Shared};

/// The rollback detection of a process. Clones share all state.
#[derive(Clone)]
pub struct RollbackDetector {
    shared: Arc<Shared>,
    jobs: mpsc::Sender<writer::Request>,
    transport: Transport,
}

/// What a store asks a member about itself.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Question {
    /// What the answering host knows.
    Routine,
    /// The same after a new checkpoint, which also reads what the member's other hosts have stored.
    Fresh,
    /// What any of the member's hosts has seen.
    Complete,
}

impl RollbackDetector {
    /// Compares the store with what its contacts and the configured peers have seen of it. Does not return if it has
    /// gone back in time.
    pub async fn start(
        store: Arc<dyn Store>,
        own: OwnStore,
        configured: impl IntoIterator<Item = (String, String)>,
        transport: Transport,
        ports: &Ports,
        seed: u64,
    ) -> Result<Self, Unavailable> {
        let (shared, unverified) = (own.0, Unverified::find(&*store).await?);
        let mut writer = Writer {
            incarnation: store.store_incarnation().await?,
            store: store.clone(),
            shared: shared.clone(),
            version: None,
            is_contended: false,
            entropy: Entropy::new(seed),
            restart: ports.restart.clone(),
        };
        writer.begin_epoch().await?;
        let (jobs, inbox) = mpsc::channel(MAX_QUEUED_JOBS);
        (ports.spawn)(Box::pin(writer.run(inbox)));
        let contacts = BTreeMap::from_iter(configured.into_iter().chain(shared.lock().record.contacts.clone()));
        let covers_messages = shared.lock().record.covers_messages;
        shared.is_synchronous.store(covers_messages, Ordering::Relaxed);
        let detector = Self { shared, jobs, transport };
        let question = if unverified.is_some() { Question::Complete } else { Question::Fresh };
        let answers = join_all(contacts.iter().map(|(name, address)| detector.compare(name, address, question))).await;
        if let Some(mark) = unverified {
            let answers = Vec::from_iter(contacts.keys().map(String::as_str).zip(answers));
            detector.judge_switchover(&answers, (ports.now)()).await?;
            mark.clear(&*store).await?;
        }
        Ok(detector)
    }

    /// Does not return unless the new primary has all that any member has seen.
    async fn judge_switchover(
        &self,
        answers: &[(&str, Option<TellCheckpointResponse>)],
        now: Timestamp,
    ) -> Result<(), Unavailable> {
        let doubt = switchover::doubt(&self.shared.lock().record, answers);
        if let Some(doubt) = doubt {
            self.report(format!("it has a new primary, and {doubt}")).await;
        }
        if !self.submit(Job::Switchover(now)).await {
            return Err(Unavailable("cannot record the new primary".into()));
        }
        reach(Probe::SwitchoverIsNoRestore);
        warn!("the database's new primary has all that any member has seen, so it counts as no restore");
        Ok(())
    }

    /// When the store last went on under a new primary without a restore.
    #[must_use]
    pub fn last_switchover(&self) -> Option<Timestamp> {
        Some(Timestamp(self.shared.lock().record.switchover_time)).filter(|time| *time != Timestamp::ZERO)
    }

    /// Takes the checkpoint that the quorum's packets name from now on. It is the evidence of a vote or an entry that was just stored.
    pub(crate) async fn cover_log(&self) {
        let is_needed = || self.shared.is_synchronous.load(Ordering::Relaxed);
        while is_needed() && !self.submit(Job::Checkpoint).await {
            sleep(RETRY_INTERVAL).await;
        }
        let newest = self.shared.newest();
        self.shared.lock().after_log = newest;
    }

    /// Takes checkpoints and compares them with all peers and quorum members. One host does that for its cluster. A
    /// witness has no metadata.
    pub fn run(
        self,
        name: String,
        quorum: Quorum,
        metadata: Option<Metadata>,
        hosts: Option<Hosts>,
    ) -> BoxFuture<'static, ()> {
        self.shared.has_other_hosts.store(hosts.is_some(), Ordering::Relaxed);
        Box::pin(async move {
            loop {
                let (next, decisions) = (Instant::now() + INTERVAL, quorum.decisions());
                let is_synchronous = decisions.namespaces.values().any(|governed| governed.policy.is_synchronous());
                self.shared.is_synchronous.store(is_synchronous, Ordering::Relaxed);
                // While a store replaces another, both are members. The name belongs to the one that has joined last.
                let mut members = Vec::from_iter(decisions.members.values());
                members.sort_by_key(|it| it.joined);
                let mut contacts = BTreeMap::new();
                contacts.extend(members.into_iter().map(|it| (it.name.to_string(), it.address.clone())));
                if let Some(view) = metadata.as_ref().map(|metadata| metadata.clusters().view()) {
                    let peers = view.peers.values().filter(|peer| peer.temporal.is_none());
                    contacts.extend(peers.map(|peer| (peer.name.to_string(), peer.address.clone())));
                }
                contacts.remove(&name);
                self.shared.callers().refused_by.retain(|by, _| contacts.contains_key(by));
                if contacts.is_empty() && self.shared.lock().record.contacts.is_empty() {
                    // A cluster on its own writes nothing.
                } else if hosts.as_ref().is_none_or(|hosts| hosts.is_my_singleton(writer::DOCUMENT)) {
                    self.submit_within(INTERVAL, Job::Contacts(contacts.clone())).await;
                } else {
                    let job = if self.shared.lock().unsaved.is_empty() { Job::Read } else { Job::Checkpoint };
                    self.submit_within(INTERVAL, job).await;
                    // A host that was refused has to learn of its admission.
                    contacts.retain(|name, _| self.shared.callers().refused_by.contains_key(name));
                }
                for (name, address) in contacts {
                    let detector = self.clone();
                    (self.transport.spawn)(Box::pin(async move {
                        _ = detector.compare(&name, &address, Question::Routine).await
                    }));
                }
                sleep_until(next).await;
            }
        })
    }

    /// Exchanges new checkpoints with a peer, for writes that no frame carries.
    pub(crate) async fn exchange_with(&self, name: &str, address: &str) {
        self.submit_within(INTERVAL, Job::Checkpoint).await;
        self.compare(name, address, Question::Fresh).await;
    }

    /// Answers another cluster or witness, even if this store is failing.
    pub(crate) async fn respond(&self, request: Request<TellCheckpointRequest>) -> TellCheckpointResponse {
        let header = request.metadata().get(standing::HEADER).and_then(|value| value.to_str().ok());
        let name = header.and_then(standing::from_header).map(|(name, _)| name.to_owned());
        let request = request.into_inner();
        let unadmitted = match name.zip(request.checkpoint) {
            Some((name, checkpoint)) => self.hear(&name, checkpoint).await,
            // Release 0.5 does not name itself.
            None => {
                self.remember(request.checkpoint);
                None
            }
        };
        let awaits_hosts = request.needs_all_hosts && self.shared.has_other_hosts.load(Ordering::Relaxed);
        if awaits_hosts {
            sleep(HOST_DELAY).await;
        }
        let has_read_record =
            request.needs_new_checkpoint && self.submit_within(CALL_TIMEOUT / 4, Job::Checkpoint).await;
        let is_from_all_hosts = request.needs_all_hosts && (has_read_record || !awaits_hosts);
        let mut seen = self.shared.lock().seen();
        seen.retain(|it| request.checkpoint.is_some_and(|theirs| theirs.store == it.store));
        TellCheckpointResponse { checkpoint: Some(self.shared.newest()), seen, unadmitted, is_from_all_hosts }
    }

    /// Restarts the process as restored.
    pub async fn report(&self, evidence: String) {
        self.submit(Job::RolledBack(evidence)).await;
    }

    /// Returns the answer, unless it shows a rollback. A peer that does not answer is no evidence either way.
    async fn compare(&self, name: &str, address: &str, question: Question) -> Option<TellCheckpointResponse> {
        let response = self.exchange(name, address, question).await?;
        self.note_refusal(name, response.unadmitted.clone());
        let lost = || record::first_lost(&self.shared.lock().record, &response.seen).copied();
        // Another host may have taken that checkpoint since the record was last read.
        if lost().is_some() && self.submit_within(CALL_TIMEOUT, Job::Read).await {
            let lost = lost();
            let evidence =
                Evidence { checkpoints: Comparison::agrees_if(lost.is_none()), ..Evidence::of_own_database() };
            if let (Database::Copy, Some(Checkpoint { number, .. })) = (evidence.verdict(), lost) {
                self.report(format!("it lacks checkpoint {number}, which {name} has seen")).await;
            }
        }
        Some(response)
    }

    /// Shows the newest checkpoint to whoever answers at a member's address, and remembers the checkpoint in the answer.
    async fn exchange(&self, name: &str, address: &str, question: Question) -> Option<TellCheckpointResponse> {
        let request = TellCheckpointRequest {
            checkpoint: Some(self.shared.newest()),
            needs_new_checkpoint: question != Question::Routine,
            needs_all_hosts: question == Question::Complete,
        };
        let patience = if request.needs_all_hosts { CALL_TIMEOUT + HOST_DELAY } else { CALL_TIMEOUT };
        let call = |channel| async move { MemberServiceClient::new(channel).tell_checkpoint(request).await };
        let response = self.transport.call(name, address, patience, call).await.ok()?;
        self.remember(response.checkpoint);
        Some(response)
    }

    fn remember(&self, checkpoint: Option<Checkpoint>) {
        checkpoint.into_iter().for_each(|checkpoint| record::remember(&mut self.shared.lock().unsaved, checkpoint));
    }

    /// Returns whether the job has succeeded.
    async fn submit(&self, job: Job) -> bool {
        let (waiter, done) = oneshot::channel();
        self.jobs.send((job, waiter)).await.is_ok() && done.await.is_ok()
    }

    async fn submit_within(&self, time: Duration, job: Job) -> bool {
        timeout(time, self.submit(job)).await == Ok(true)
    }
}

impl history::Checkpoints for RollbackDetector {
    /// A cluster whose store fails must still send what it has. But it first waits for as long as a switchover takes, because the
    /// new primary cannot prove that it has what was sent without a checkpoint.
    fn take(&self) -> BoxFuture<'_, Option<Checkpoint>> {
        Box::pin(async {
            if !self.shared.is_synchronous.load(Ordering::Relaxed) {
                return None;
            }
            while !self.submit_within(INTERVAL, Job::Checkpoint).await {
                let failing_since = *self.shared.lock().failing_since.get_or_insert_with(Instant::now);
                if SWITCHOVER_TIME <= failing_since.elapsed() {
                    return Some(Checkpoint { has_later_writes: true, ..self.shared.newest() });
                }
                sleep(RETRY_INTERVAL).await;
            }
            Some(self.shared.newest())
        })
    }

    fn observe(&self, checkpoint: Checkpoint) {
        self.remember(Some(checkpoint));
    }

    fn is_superseded(&self, checkpoint: Checkpoint) -> bool {
        Standing::of(&checkpoint, &self.shared.lock().seen()) == Standing::Superseded
    }
}

/// Without a synchronous policy, a rollback by less than this can go unnoticed.
const INTERVAL: Duration = Duration::from_secs(1);

/// Allows a TLS handshake and a call between continents. A silent peer delays a start by this much.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Within this time, every host stores the checkpoints that it has seen.
const HOST_DELAY: Duration = Duration::from_millis(1_200);

/// A database that is away for longer costs its cluster the namespaces anyway.
const SWITCHOVER_TIME: Duration = Duration::from_secs(4);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

const MAX_QUEUED_JOBS: usize = 1_024;
