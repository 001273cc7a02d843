//! Detects that the store has gone back in time, as from a disk snapshot, and restarts the process to recover it like a
//! restored backup.
//!
//! Every cluster and witness writes numbered checkpoints to its store (`writer`), and shows them to the others, who
//! remember them. A store that lacks one that another has seen has lost writes (`record`). The comparison is made before
//! a process does anything else, and then once a second.
//!
//! The checkpoints also tell the store at a member's address from a copy that runs elsewhere (`standing`, `callers`).

mod callers;
pub mod declaration;
mod record;
mod standing;
mod state;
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
};
use store::{Store, Unavailable};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until, timeout},
};
use tonic::Request;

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
        let shared = own.0;
        let mut writer = Writer {
            incarnation: store.store_incarnation().await?,
            store,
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
        let detector = Self { shared, jobs, transport };
        join_all(contacts.iter().map(|(name, address)| detector.compare(name, address, true))).await;
        Ok(detector)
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
        Box::pin(async move {
            loop {
                let (next, decisions) = (Instant::now() + INTERVAL, quorum.decisions());
                let is_synchronous = decisions.namespaces.values().any(|governed| governed.policy.is_synchronous());
                self.shared.is_synchronous.store(is_synchronous, Ordering::Relaxed);
                let members = decisions.members.values().map(|it| (it.name.to_string(), it.address.clone()));
                let mut contacts = BTreeMap::from_iter(members);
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
                    (self.transport.spawn)(Box::pin(async move { detector.compare(&name, &address, false).await }));
                }
                sleep_until(next).await;
            }
        })
    }

    /// Exchanges new checkpoints with a peer, for writes that no frame carries.
    pub(crate) async fn exchange_with(&self, name: &str, address: &str) {
        self.submit_within(INTERVAL, Job::Checkpoint).await;
        self.compare(name, address, true).await;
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
        if request.needs_new_checkpoint {
            self.submit_within(CALL_TIMEOUT / 4, Job::Checkpoint).await;
        }
        let mut seen = self.shared.lock().seen();
        seen.retain(|it| request.checkpoint.is_some_and(|theirs| theirs.store == it.store));
        TellCheckpointResponse { checkpoint: Some(self.shared.newest()), seen, unadmitted }
    }

    /// Restarts the process as restored.
    pub async fn report(&self, evidence: String) {
        self.submit(Job::RolledBack(evidence)).await;
    }

    /// A peer that does not answer is no evidence either way.
    async fn compare(&self, name: &str, address: &str, needs_new_checkpoint: bool) {
        let Some(response) = self.exchange(name, address, needs_new_checkpoint).await else { return };
        self.note_refusal(name, response.unadmitted.clone());
        let lost = || record::first_lost(&self.shared.lock().record, &response.seen).copied();
        // Another host may have taken that checkpoint since the record was last read.
        if lost().is_none() || !self.submit_within(CALL_TIMEOUT, Job::Read).await {
            return;
        }
        let lost = lost();
        let evidence = Evidence { checkpoints: Comparison::agrees_if(lost.is_none()), ..Evidence::of_own_database() };
        if let (Database::Copy, Some(Checkpoint { number, .. })) = (evidence.verdict(), lost) {
            self.report(format!("it lacks checkpoint {number}, which {name} has seen")).await;
        }
    }

    /// Shows the newest checkpoint to whoever answers at a member's address, and remembers the checkpoint in the answer.
    async fn exchange(&self, name: &str, address: &str, needs_new_checkpoint: bool) -> Option<TellCheckpointResponse> {
        let request = TellCheckpointRequest { checkpoint: Some(self.shared.newest()), needs_new_checkpoint };
        let call = |channel| async move { MemberServiceClient::new(channel).tell_checkpoint(request).await };
        let response = self.transport.call(name, address, CALL_TIMEOUT, call).await.ok()?;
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
    /// A cluster whose store fails must still send what it has.
    fn take(&self) -> BoxFuture<'_, Option<Checkpoint>> {
        Box::pin(async {
            let is_needed = self.shared.is_synchronous.load(Ordering::Relaxed);
            (is_needed && self.submit_within(INTERVAL, Job::Checkpoint).await).then(|| self.shared.newest())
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

const MAX_QUEUED_JOBS: usize = 1_024;
