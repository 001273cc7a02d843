//! What is observed from outside the servers: violations, coverage counts and the event log.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use replicator::{
    io::{RunChange, RunWrite, Transaction},
    workflow::MutableState,
};
use simulations::{
    checkers::{Checkers, Finding, Observation, QuiescentWorld, Violation},
    store::Store,
};
use tokio::{sync::Notify, time::Instant};

use crate::{lock, store::Tables, trace};

/// The observations of one world. Clones share state.
#[derive(Clone)]
pub(crate) struct Ledger(Arc<Inner>);

struct Inner {
    begin: Instant,
    checkers: Mutex<Checkers>,
    violation: Mutex<Option<Violation>>,
    violated: Notify,
    counts: Mutex<BTreeMap<&'static str, u64>>,
    methods: Mutex<BTreeSet<String>>,
    log: Mutex<Vec<(Duration, String)>>,
    /// A part of the IDs of the workflows whose commits are logged.
    traced: OnceLock<String>,
    wake_ups: AtomicU64,
}

impl Ledger {
    /// An empty ledger.
    pub(crate) fn new() -> Self {
        Self(Arc::new(Inner {
            begin: Instant::now(),
            checkers: Mutex::new(Checkers::of_stores(true)),
            violation: Mutex::default(),
            violated: Notify::new(),
            counts: Mutex::default(),
            methods: Mutex::default(),
            log: Mutex::default(),
            traced: OnceLock::new(),
            wake_ups: AtomicU64::new(0),
        }))
    }

    /// From now on, logs the commits of the workflows whose IDs contain the text.
    pub(crate) fn trace(&self, text: &str) {
        self.0.traced.get_or_init(|| text.into());
    }

    /// Simulated time since the start.
    pub(crate) fn elapsed(&self) -> Duration {
        self.0.begin.elapsed()
    }

    /// Counts that a task of a process was polled.
    pub(crate) fn count_wake_up(&self) {
        self.0.wake_ups.fetch_add(1, Relaxed);
    }

    /// How often the tasks of all processes were polled.
    #[cfg(test)]
    pub(crate) fn wake_ups(&self) -> u64 {
        self.0.wake_ups.load(Relaxed)
    }

    /// Reports a violation. Only the first one is kept.
    pub(crate) fn report_violation(&self, invariant: &'static str, text: impl Into<String>) {
        self.record_finding(invariant, Finding::global(text.into()));
    }

    /// Returns when an invariant is violated.
    pub(crate) async fn until_violation(&self) {
        self.0.violated.notified().await;
    }

    /// The first violation, if any.
    pub(crate) fn violation(&self) -> Option<Violation> {
        lock(&self.0.violation).clone()
    }

    /// Checks a transaction that has become durable in a cluster.
    pub(crate) fn committed(&self, cluster: usize, transaction: &Transaction, tables: &Tables) {
        if let Some(traced) = self.0.traced.get() {
            trace::commits(traced, cluster, transaction, &tables.rows).into_iter().for_each(|line| self.note(line));
        }
        // The discard of a run without a record first writes an empty record, and nothing else.
        if let [RunWrite { expected: None, change: RunChange::Put { state, .. }, .. }] = &transaction.runs[..]
            && state.is_empty()
        {
            return;
        }
        let mut runs = Vec::new();
        for write in transaction.runs.iter().filter(|write| matches!(write.change, RunChange::Put { .. })) {
            match tables.rows.run(&write.run).map(MutableState::decode) {
                Some(Ok(state)) => runs.push(state.into()),
                _ => {
                    return self.record_finding(
                        "a shard writes only decodable state",
                        Finding::of(&write.run, "the state cannot be decoded".into()),
                    );
                }
            }
        }
        self.observe(&Observation::Committed { cluster, transaction, runs: &runs, store: &tables.rows });
    }

    /// Records that a cluster continues on a store with another number of shards.
    pub(crate) fn resharded(&self, cluster: usize, store: &Store) {
        self.observe(&Observation::Resharded { cluster, store });
    }

    /// Records that a cluster continues on a backup. No workflow is excused from a check for that.
    pub(crate) fn restored(&self, cluster: usize, store: &Store) {
        let runs =
            Vec::from_iter(store.runs().filter_map(|run| MutableState::decode(store.run(run)?).ok()).map(Arc::new));
        self.observe(&Observation::Restored { cluster, runs: &runs, store, lost: &Default::default() });
    }

    /// How often the checkers have used each exemption.
    pub(crate) fn exemptions(&self) -> BTreeMap<String, u64> {
        let checkers = lock(&self.0.checkers);
        checkers.exemptions().used().map(|it| (it.name().into(), checkers.exemptions().of(it))).collect()
    }

    /// Runs the final checks once the world is quiescent.
    pub(crate) fn check_quiescent(&self, stores: &[Store]) {
        let world = QuiescentWorld { stores: stores.iter().collect(), records: Vec::new() };
        let result = lock(&self.0.checkers).check_quiescent(&world);
        if let Err((invariant, finding)) = result {
            self.record_finding(invariant, finding);
        }
    }

    /// Counts something that was exercised.
    pub(crate) fn count(&self, what: &'static str) {
        *lock(&self.0.counts).entry(what).or_default() += 1;
    }

    /// What was exercised, and how often.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.0.counts).clone()
    }

    /// Records that a server was called at this path.
    pub(crate) fn called(&self, path: &str) {
        let mut methods = lock(&self.0.methods);
        if !methods.contains(path) {
            methods.insert(path.into());
        }
    }

    /// The paths of the gRPC methods that were called.
    pub(crate) fn methods(&self) -> BTreeSet<String> {
        lock(&self.0.methods).clone()
    }

    /// Adds an entry to the event log.
    pub(crate) fn note(&self, text: String) {
        let at = self.elapsed();
        lock(&self.0.log).push((at, text));
    }

    /// The event log so far.
    pub(crate) fn log(&self) -> Vec<(Duration, String)> {
        lock(&self.0.log).clone()
    }

    fn observe(&self, seen: &Observation<'_>) {
        let result = lock(&self.0.checkers).observe(seen);
        if let Err((invariant, finding)) = result {
            self.record_finding(invariant, finding);
        }
    }

    fn record_finding(&self, invariant: &'static str, finding: Finding) {
        let at = self.elapsed();
        lock(&self.0.violation).get_or_insert(Violation { at, invariant, finding });
        self.0.violated.notify_one();
    }
}
