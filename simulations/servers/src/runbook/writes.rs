//! The workflows that clients start, and which databases have them. This is the truth that claims are compared with.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use replicator::{
    ids::RunKey,
    io::{RunChange, Transaction},
};
use tokio::time::Instant;

use super::members::NAMES;
use crate::{
    ledger::Ledger,
    quorum::api::{Api, POLLED_QUEUE},
    store::Storage,
};

/// All starts of a world. Clones share state.
#[derive(Clone)]
pub(super) struct Writes {
    ledger: Ledger,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    sent: u64,
    /// Why the last start that failed did so.
    last_error: String,
    /// By workflow ID, without those that were deleted or written off.
    all: BTreeMap<String, Write>,
    /// When each member's database was last lost or restored.
    destroyed_at: [Option<Instant>; NAMES.len()],
}

#[derive(Default)]
struct Write {
    /// Known once a cluster has stored it.
    run: Option<RunKey>,
    acknowledged_at: Option<Instant>,
    /// When each cluster last created the run.
    stored_at: BTreeMap<usize, Instant>,
}

impl Writes {
    pub(super) fn new(ledger: &Ledger) -> Self {
        Self { ledger: ledger.clone(), state: Arc::default() }
    }

    /// Starts a workflow whose ID has this prefix. Returns whether that was acknowledged.
    pub(super) async fn start(&self, api: &Api, prefix: &str) -> bool {
        let id = {
            let mut state = self.lock();
            state.sent += 1;
            let id = format!("{prefix}{}-{}", if state.sent.is_multiple_of(3) { CLOSES } else { "order" }, state.sent);
            state.all.insert(id.clone(), Write::default());
            id
        };
        let started = api.start(&id, POLLED_QUEUE).await;
        if let Err(error) = &started {
            self.lock().last_error = format!("{error:?}");
        }
        let is_acknowledged = started.is_ok();
        if let Some(write) = self.lock().all.get_mut(&id).filter(|_| is_acknowledged) {
            write.acknowledged_at = Some(Instant::now());
            self.ledger.count("client: start acknowledged");
            if write.run.is_none() {
                self.ledger.report_violation("what is acknowledged is durable", format!("no cluster has stored {id}"));
            }
        }
        is_acknowledged
    }

    pub(super) fn last_error(&self) -> String {
        self.lock().last_error.clone()
    }

    pub(super) fn committed(&self, cluster: usize, transaction: &Transaction) {
        let created = transaction.runs.iter().filter(|it| it.expected.is_none());
        for key in created.filter(|it| matches!(it.change, RunChange::Put { .. })).map(|it| &it.run) {
            if let Some(write) = self.lock().all.get_mut(key.workflow.workflow.as_str())
                && write.run.get_or_insert_with(|| key.clone()) == key
            {
                write.stored_at.insert(cluster, Instant::now());
            }
        }
    }

    /// Records that a member's database has been lost or restored.
    pub(super) fn destroyed(&self, member: usize) {
        self.lock().destroyed_at[member] = Some(Instant::now());
    }

    pub(super) fn was_destroyed_since(&self, member: usize, time: Instant) -> bool {
        self.lock().destroyed_at[member].is_some_and(|at| time <= at)
    }

    /// The IDs of the workflows that were acknowledged before a time, and that a database lacks.
    pub(super) fn missing_from(&self, storage: &Storage, before: Instant) -> Vec<String> {
        let (tables, state) = (storage.tables(), self.lock());
        let is_missing = |write: &Write| {
            write.acknowledged_at.is_some_and(|at| at < before)
                && write.run.as_ref().is_some_and(|run| tables.rows.current(&run.workflow).is_none())
        };
        state.all.iter().filter(|(_, write)| is_missing(write)).map(|(id, _)| id.clone()).collect()
    }

    /// The IDs of the workflows that were acknowledged before a time, and that a cluster had not stored by then. The
    /// time may be too early by `precision`.
    pub(super) fn not_stored_by(&self, cluster: usize, time: Instant, precision: Duration) -> Vec<String> {
        let is_missing = |write: &Write| {
            write.acknowledged_at.is_some_and(|at| at < time)
                && write.stored_at.get(&cluster).is_none_or(|at| time + precision < *at)
        };
        self.lock().all.iter().filter(|(_, write)| is_missing(write)).map(|(id, _)| id.clone()).collect()
    }

    /// Whether every database that has stored a workflow was lost or restored afterwards. No software can keep such a
    /// workflow. With a synchronous replica, the loss of one database must leave a copy of every workflow.
    pub(super) fn has_no_copy(&self, id: &str) -> bool {
        let state = self.lock();
        let is_destroyed = |(cluster, stored): (&usize, &Instant)| state.destroyed_at[*cluster] >= Some(*stored);
        state.all.get(id).is_none_or(|write| write.stored_at.iter().all(is_destroyed))
    }

    /// No check asks for this workflow any more.
    pub(super) fn write_off(&self, id: &str) {
        self.lock().all.remove(id);
    }

    /// Some open workflows.
    pub(super) fn some_open(&self, count: usize) -> Vec<RunKey> {
        let state = self.lock();
        let open = state.all.iter().filter(|(id, write)| !id.contains(CLOSES) && write.acknowledged_at.is_some());
        open.filter_map(|(_, write)| write.run.clone()).take(count).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A workflow with this word in its ID completes in its first task. The others stay open.
pub(super) const CLOSES: &str = "errand";

/// The prefix of the IDs that procedures move on their own.
pub(super) const PREFIX: &str = "eu-";
