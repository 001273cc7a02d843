//! The busiest and the largest workflows of this process, from the transactions that it writes. Memory is constant.

use std::{
    cmp::Reverse,
    hash::{DefaultHasher, Hasher},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use prost::Message;
use proto::meridian::timeline::v1::RunUsage;
use replicator::{
    ids::{NamespaceId, RunId, RunKey, WorkflowKey},
    io::{RunChange, Transaction},
};
use tokio::time::Instant;

/// Clones share all state.
#[derive(Clone)]
pub struct TopRuns(Arc<Mutex<State>>);

struct State {
    /// The current minute, and the one before.
    periods: [Period; 2],
    /// In descending order of their sizes.
    largest: Vec<(RunKey, Size)>,
}

/// The workflows that hash to one bucket hold a Boyer-Moore majority vote, so a count is a lower bound.
struct Period {
    began: Instant,
    buckets: Vec<Option<(RunKey, u32)>>,
}

#[derive(Clone, Copy)]
struct Size {
    bytes: i64,
    events: i64,
}

/// The one field of a run's record that is needed here.
#[derive(Message)]
struct StoredSize {
    #[prost(int64, tag = "11")]
    history_size: i64,
}

impl Default for TopRuns {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(State { periods: [Period::new(), Period::new()], largest: Vec::new() })))
    }
}

impl TopRuns {
    /// Counts the runs of a transaction.
    pub fn on_write(&self, transaction: &Transaction) {
        let mut state = self.lock();
        for write in &transaction.runs {
            match &write.change {
                RunChange::Delete { .. } => state.largest.retain(|(run, _)| *run != write.run),
                RunChange::Put { state: record, .. } => {
                    state.periods[0].count(&write.run);
                    // A reset run writes to the tree of its base run.
                    let own = transaction.history.iter().rfind(|it| it.tree == write.run.run);
                    if let Some(batch) = own.or(transaction.history.last().filter(|_| transaction.runs.len() == 1)) {
                        let bytes = StoredSize::decode(&record[..]).map_or(0, |it| it.history_size);
                        state.rank(&write.run, Size { bytes, events: batch.next.0 - 1 });
                    }
                }
            }
        }
    }

    /// Begins a new period of counting, if the current one is over.
    pub fn advance(&self) {
        let periods = &mut self.lock().periods;
        if PERIOD <= periods[0].began.elapsed() {
            periods[1] = std::mem::replace(&mut periods[0], Period::new());
        }
    }

    /// The workflows that have won a vote, in no order.
    pub fn busiest(&self) -> Vec<RunUsage> {
        let [current, before] = &self.lock().periods;
        let seconds = before.began.elapsed().as_secs_f64().max(1.0);
        let winners = current.buckets.iter().zip(&before.buckets).filter_map(|votes| match votes {
            (Some((run, count)), Some((other, more))) if run.workflow == other.workflow => Some((run, count + more)),
            (one, other) => one.iter().chain(other).map(|(run, count)| (run, *count)).max_by_key(|(_, count)| *count),
        });
        winners.map(|(run, count)| RunUsage { writes_per_second: f64::from(count) / seconds, ..encode(run) }).collect()
    }

    /// The largest runs.
    pub fn largest(&self) -> Vec<(RunKey, RunUsage)> {
        let usage = |run: &RunKey, size: &Size| RunUsage {
            history_bytes: size.bytes,
            history_events: size.events,
            ..encode(run)
        };
        self.lock().largest.iter().map(|(run, size)| (run.clone(), usage(run, size))).collect()
    }

    /// Adds a run that an earlier process has ranked.
    pub fn restore(&self, stored: &RunUsage) {
        if let (Ok(namespace), Ok(run)) = (NamespaceId::parse(&stored.namespace_id), RunId::parse(&stored.run_id)) {
            let run = RunKey { workflow: WorkflowKey { namespace, workflow: stored.workflow_id.as_str().into() }, run };
            self.lock().rank(&run, Size { bytes: stored.history_bytes, events: stored.history_events });
        }
    }

    /// Removes a run that another process has deleted.
    pub fn forget(&self, deleted: &RunKey) {
        self.lock().largest.retain(|(run, _)| run != deleted);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn rank(&mut self, run: &RunKey, size: Size) {
        if self.largest.get(TOP_RUNS - 1).is_some_and(|(_, smallest)| size.bytes <= smallest.bytes) {
            return;
        }
        match self.largest.iter_mut().find(|(known, _)| known == run) {
            Some((_, known)) if known.bytes < size.bytes => *known = size,
            Some(_) => {}
            None => self.largest.push((run.clone(), size)),
        }
        self.largest.sort_unstable_by_key(|(_, size)| Reverse(size.bytes));
        self.largest.truncate(TOP_RUNS);
    }
}

impl Period {
    fn new() -> Self {
        Self { began: Instant::now(), buckets: vec![None; BUCKETS.into()] }
    }

    fn count(&mut self, run: &RunKey) {
        let mut hasher = DefaultHasher::new();
        hasher.write(run.workflow.workflow.as_str().as_bytes());
        match &mut self.buckets[usize::try_from(hasher.finish() % u64::from(BUCKETS)).unwrap_or(0)] {
            Some((leader, count)) if leader.workflow == run.workflow => (leader.run, *count) = (run.run, *count + 1),
            Some((_, count)) if 1 < *count => *count -= 1,
            bucket => *bucket = Some((run.clone(), 1)),
        }
    }
}

fn encode(run: &RunKey) -> RunUsage {
    let (namespace_id, workflow_id) = (run.workflow.namespace.to_string(), run.workflow.workflow.to_string());
    RunUsage { namespace_id, workflow_id, run_id: run.run.to_string(), ..RunUsage::default() }
}

/// The length of each list.
pub const TOP_RUNS: usize = 20;

const BUCKETS: u16 = 1_024;
const PERIOD: Duration = Duration::from_secs(60);
