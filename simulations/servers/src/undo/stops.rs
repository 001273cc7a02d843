//! Checks that a soft deletion and a hold stop what they promise to stop.
//!
//! A cluster's processes learn of a change a little after its store has it, and writes may be in flight. So a stop is judged once it has
//! been stored for [`GRACE`]. Events that were buffered earlier may be written later, so the time in an event must be late enough too.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use proto::temporal::api::{
    enums::v1::{EventType, WorkflowTaskFailedCause},
    history::v1::HistoryEvent,
};
use replicator::{
    history::{HistoryBatch, event::Attributes},
    io::Transaction,
    namespace::{Hold, Holds, SoftDeletion},
    time::Timestamp,
};
use tokio::time::sleep;

use crate::{
    client::NAMESPACE,
    configuration::VERSION_INCREMENT,
    host::Clock,
    ledger::Ledger,
    operator::name,
    plan::CLUSTERS,
    store::{Storage, Tables},
};

/// Since when each cluster has stored its stops. Clones share state.
#[derive(Clone)]
pub(crate) struct Stops {
    ledger: Ledger,
    clock: Arc<Clock>,
    since: Arc<Mutex<[BTreeMap<Stop, Timestamp>; CLUSTERS]>>,
}

/// Each has the value of its entry, which differs from that of any earlier stop.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Stop {
    SoftDeletion(String),
    Hold(String),
}

impl Stops {
    pub(crate) fn new(ledger: &Ledger) -> Self {
        Self { ledger: ledger.clone(), clock: Arc::new(Clock::new(0)), since: Arc::default() }
    }

    /// Looks at the stores for as long as the world runs.
    pub(crate) async fn watch(self, disks: Arc<Vec<Arc<Storage>>>) {
        loop {
            for (cluster, disk) in disks.iter().enumerate() {
                let stored = self.stored(&disk.tables());
                let since = &mut self.lock()[cluster];
                *since = stored
                    .into_iter()
                    .map(|it| (it.clone(), since.get(&it).copied().unwrap_or(self.clock.now())))
                    .collect();
            }
            sleep(INTERVAL).await;
        }
    }

    /// Checks the events that a cluster has written under its own versions.
    pub(crate) fn check_commit(&self, cluster: usize, transaction: &Transaction, tables: &Tables) {
        let mut judged = self.judged(cluster);
        if judged.is_empty() {
            return;
        }
        let stored = self.stored(tables);
        judged.retain(|(stop, _)| stored.contains(stop));
        let batches = transaction.history.iter().filter_map(|it| HistoryBatch::from_bytes(it.events.clone()).ok());
        let batches = Vec::from_iter(batches);
        let events = Vec::from_iter(batches.iter().flat_map(HistoryBatch::events));
        let is_own = |version: i64| usize::try_from(version % VERSION_INCREMENT - 1) == Ok(cluster);
        for (stop, from) in judged {
            self.ledger.count("undo: a write during a stop was checked");
            let events = events.iter().filter(|event| is_own(event.version) && !is_started_by_reset(event, &events));
            let mut late = events.filter(|event| event.event_time.is_some_and(|time| from < time.into()));
            if let Some(event) = late.find(|event| stop.forbids(event.event_type())) {
                let text = format!("{} has written {:?} during {stop:?}", name(cluster), event.event_type());
                self.ledger.report_violation(INVARIANT, text);
            }
        }
    }

    /// Checks an attempt that a worker has got. No event records its start, and any cluster may have started it.
    pub(crate) fn check_activity(&self, started: Timestamp, disks: &[Arc<Storage>]) {
        let is_stopped = |cluster: usize| {
            let is_stored = |stop: &Stop| self.stored(&disks[cluster].tables()).contains(stop);
            self.judged(cluster).iter().any(|(stop, from)| *from < started && is_stored(stop))
        };
        if (0..CLUSTERS).all(is_stopped) {
            self.ledger.report_violation(INVARIANT, "a worker has got an activity, although every cluster is stopped");
        }
    }

    /// The stops that a cluster has had for long enough, each with the time from which it is judged.
    fn judged(&self, cluster: usize) -> Vec<(Stop, Timestamp)> {
        let since = &self.lock()[cluster];
        let stops = since.iter().map(|(stop, since)| (stop.clone(), *since + GRACE));
        stops.filter(|(_, from)| *from < self.clock.now()).collect()
    }

    /// A hold that ends by itself counts only until the clock of any process may have reached its end.
    fn stored(&self, tables: &Tables) -> Vec<Stop> {
        let Some(namespace) = tables.namespace(NAMESPACE) else { return Vec::new() };
        let deletion = namespace.data.get(SoftDeletion::KEY).filter(|_| namespace.is_soft_deleted()).cloned();
        let holds = Holds(&namespace.data).in_force(self.clock.now() + GRACE);
        deletion.map(Stop::SoftDeletion).into_iter().chain(holds.map(|it| Stop::Hold(Hold::to_value(&it)))).collect()
    }

    fn lock(&self) -> MutexGuard<'_, [BTreeMap<Stop, Timestamp>; CLUSTERS]> {
        self.since.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Stop {
    /// Conflicts are resolved during a soft deletion too, so other events may be written.
    fn forbids(&self, event: EventType) -> bool {
        use EventType::{
            ActivityTaskCompleted, TimerFired, WorkflowTaskCompleted, WorkflowTaskStarted, WorkflowTaskTimedOut,
        };
        match self {
            Self::Hold(_) => event == WorkflowTaskStarted,
            Self::SoftDeletion(_) => {
                [WorkflowTaskStarted, WorkflowTaskCompleted, WorkflowTaskTimedOut, ActivityTaskCompleted, TimerFired]
                    .contains(&event)
            }
        }
    }
}

/// A reset fails the workflow task at its reset point. If that task is only scheduled, the reset starts it first, for no worker.
fn is_started_by_reset(event: &HistoryEvent, of_transaction: &[&HistoryEvent]) -> bool {
    of_transaction.iter().any(|later| {
        matches!(&later.attributes, Some(Attributes::WorkflowTaskFailedEventAttributes(failed))
            if failed.cause() == WorkflowTaskFailedCause::ResetWorkflow && failed.started_event_id == event.event_id)
    })
}

const INVARIANT: &str = "no task is dispatched during a hold, and nothing runs in a soft-deleted namespace";

/// Longer than a stall of a disk and a process's next look at the namespaces.
const GRACE: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(100);
