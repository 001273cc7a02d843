//! The task that reads and writes the checkpoint record of a process. Concurrent requests share one write.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    future::pending,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use adapters::Restart;
use prost::Message;
use proto::meridian::replication::v1::{Checkpoint, CheckpointRecord};
use replicator::{
    defects::{Defect, planted},
    entropy::Entropy,
    ids::StoreIncarnation,
    probes::{Probe, reach},
    time::Timestamp,
};
use store::{Store, Unavailable};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};
use tracing::{error, warn};

use super::record;
use crate::rollback::state::Shared;

/// A request to the writer.
pub(super) enum Job {
    /// Take a checkpoint, and store what was seen of peers.
    Checkpoint,
    /// The same, with the present contacts.
    Contacts(BTreeMap<String, String>),
    /// The same, with the time of a switchover that has lost nothing.
    Switchover(Timestamp),
    /// Read what the other hosts have written.
    Read,
    /// The store has gone back in time. The text is the evidence.
    RolledBack(String),
}

/// A job, and who waits for it. A failure drops the sender.
pub(super) type Request = (Job, oneshot::Sender<()>);

/// What a checkpoint changes in the record besides.
#[derive(Clone, Copy, Default)]
struct News<'a> {
    contacts: Option<&'a BTreeMap<String, String>>,
    switchover: Option<Timestamp>,
}

pub(super) struct Writer {
    pub(super) store: Arc<dyn Store>,
    pub(super) shared: Arc<Shared>,
    /// The incarnation in which this process has opened the store.
    pub(super) incarnation: StoreIncarnation,
    /// The version of the document that the shared record is a copy of.
    pub(super) version: Option<i64>,
    /// Whether the last read found another host's write.
    pub(super) is_contended: bool,
    pub(super) entropy: Entropy,
    pub(super) restart: Restart,
}

impl Writer {
    /// Begins the epoch of this process.
    pub(super) async fn begin_epoch(&mut self) -> Result<(), Unavailable> {
        loop {
            let (version, mut record) = self.read().await?;
            if self.successor(&record).is_some() {
                self.restart_as_restored("another process has detected it").await;
            }
            record::begin_epoch(&mut record, self.incarnation.number(), self.entropy.next_u64());
            if self.write(version, record, &[]).await? {
                return Ok(());
            }
        }
    }

    pub(super) async fn run(mut self, mut inbox: mpsc::Receiver<Request>) {
        let mut requests = Vec::new();
        while inbox.recv_many(&mut requests, usize::MAX).await != 0 {
            // The calls to several hosts of a peer get their frames from the same group commit.
            tokio::task::yield_now().await;
            requests.extend(std::iter::from_fn(|| inbox.try_recv().ok()));
            let (mut news, mut must_write) = (News::default(), false);
            for (job, _) in &requests {
                match job {
                    Job::Checkpoint => must_write = true,
                    Job::Contacts(present) => (news.contacts, must_write) = (Some(present), true),
                    Job::Switchover(time) => (news.switchover, must_write) = (Some(*time), true),
                    Job::Read => {}
                    Job::RolledBack(evidence) => self.restart_as_restored(evidence).await,
                }
            }
            for _ in 0..MAX_ATTEMPTS {
                let done = if must_write { self.checkpoint(news).await } else { self.reload().await };
                if done.is_ok() {
                    // A caller may have given up.
                    requests.drain(..).for_each(|(_, waiter)| _ = waiter.send(()));
                    break;
                }
            }
            requests.clear();
        }
    }

    /// Makes sure that a checkpoint is written after this call began. A second conflict proves that another host has
    /// written one, so hosts never compete for long.
    async fn checkpoint(&mut self, news: News<'_>) -> Result<(), Unavailable> {
        // If another host has probably written since, the first attempt would only reveal that.
        let reads_first = self.is_contended;
        if reads_first {
            self.reload().await?;
        }
        for _ in usize::from(reads_first)..2 {
            let state = self.shared.lock().clone();
            let (seen, number) = (state.seen(), state.record.number + 1);
            let mut record = CheckpointRecord { number, seen, ..state.record };
            if let Some(contacts) = news.contacts {
                record.contacts.clone_from(contacts);
                record.covers_messages = self.shared.is_synchronous.load(Ordering::Relaxed);
            }
            record.switchover_time = news.switchover.map_or(record.switchover_time, |time| time.0);
            if self.write(self.version, record, &state.unsaved).await? {
                break;
            }
            self.reload().await?;
        }
        Ok(())
    }

    /// Reads the record. A database can also go back in time under a running process.
    async fn reload(&mut self) -> Result<(), Unavailable> {
        let (version, record) = self.read().await?;
        if !record::contains(&record, &self.shared.newest()) {
            self.restart_as_restored("it lacks a checkpoint that this process has read from it").await;
        }
        self.is_contended = self.version != version;
        (self.version, self.shared.lock().record) = (version, record);
        Ok(())
    }

    /// Begins a new store incarnation, and ends the process. Everything in its memory belongs to the old one.
    async fn restart_as_restored(&mut self, evidence: &str) {
        if planted(Defect::RolledBackStoreStaysInSync) {
            return;
        }
        reach(Probe::RollbackIsDetected);
        error!(
            evidence,
            "the database has gone back in time, or may have; restarting to recover it like a restored backup"
        );
        while let Err(cause) = self.begin_incarnation().await {
            warn!(%cause, "cannot mark the database as restored; retrying");
            sleep(RETRY_INTERVAL).await;
        }
        (self.restart)();
        match pending::<Infallible>().await {}
    }

    /// The record names the next incarnation before the store does, so all hosts agree on one.
    async fn begin_incarnation(&mut self) -> Result<(), Unavailable> {
        loop {
            let (version, mut record) = self.read().await?;
            if let Some(next) = self.successor(&record) {
                return self.store.set_store_incarnation(next).await;
            }
            let random = self.entropy.next_u64();
            record::begin_epoch(&mut record, self.incarnation.after_restore(random as u32).number(), random);
            self.store.put_document(DOCUMENT, version, record.encode_to_vec().into()).await?;
        }
    }

    /// The incarnation of a record, if it has replaced that of this process.
    fn successor(&self, record: &CheckpointRecord) -> Option<StoreIncarnation> {
        let named = StoreIncarnation::from_number(record.incarnation.cast_signed());
        (self.incarnation.sequence() < named.sequence()).then_some(named)
    }

    async fn read(&self) -> Result<(Option<i64>, CheckpointRecord), Unavailable> {
        let (version, bytes) = self.store.document(DOCUMENT).await?.unzip();
        let record = CheckpointRecord::decode(bytes.unwrap_or_default());
        Ok((version, record.map_err(|error| Unavailable(format!("document {DOCUMENT}: {error}")))?))
    }

    /// Returns `false` after a conflict. `saved`: what the record adds to the checkpoints of peers.
    async fn write(
        &mut self,
        expected: Option<i64>,
        record: CheckpointRecord,
        saved: &[Checkpoint],
    ) -> Result<bool, Unavailable> {
        let version = self.store.put_document(DOCUMENT, expected, record.encode_to_vec().into()).await?;
        if version.is_some() {
            let mut state = self.shared.lock();
            state.unsaved.retain(|it| !saved.contains(it));
            (self.version, state.record, state.failing_since) = (version, record, None);
        }
        Ok(version.is_some())
    }
}

pub(super) const DOCUMENT: &str = "checkpoints";

/// Without a backoff, because frames wait.
const MAX_ATTEMPTS: usize = 3;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
