//! Checks that a soft deletion and a hold stop what they promise to stop.
//!
//! A cluster's processes learn of a change a little after its store has it, and writes may be in flight. So a stop is judged once it has
//! been stored for [`GRACE`]. Events that were buffered earlier may be written later, so the time in an event must be late enough too.

use std::{collections::BTreeMap, time::Duration};

use proto::temporal::api::{
    enums::v1::{EventType, WorkflowTaskFailedCause},
    history::v1::HistoryEvent,
};
use replicator::{
    history::event::Attributes,
    ids::NamespaceId,
    io::Transaction,
    namespace::{Hold, Holds, Namespace, SoftDeletion},
    time::Timestamp,
};
use scenario::{Action, Fault, Scenario};
use simulations::store::Store;

use super::Checks;
use crate::{clock::Clock, configuration::VERSION_INCREMENT};

pub(super) struct Stops {
    clock: Clock,
    /// How far the clock of any process may be ahead.
    lead: Duration,
    clusters: usize,
    /// Since when each cluster has stored its stops.
    since: BTreeMap<(usize, NamespaceId, Stop), Timestamp>,
}

/// Each has the value of its entry, which differs from that of any earlier stop.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Stop {
    SoftDeletion(String),
    /// With the time at which it ends by itself.
    Hold(String, Option<Timestamp>),
}

impl Stops {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let leads = scenario.steps.iter().map(|step| match step.action {
            Action::Fault(Fault::SkewClock(_, by), _) => Duration::from_nanos(by.max(0).unsigned_abs()),
            _ => Duration::ZERO,
        });
        Self {
            clock: Clock::new(),
            lead: leads.sum(),
            clusters: scenario.deployment.initial_clusters().count(),
            since: BTreeMap::new(),
        }
    }

    pub(super) fn on_namespaces(&mut self, member: usize, namespaces: &BTreeMap<NamespaceId, Namespace>) {
        let now = self.clock.now();
        let before = BTreeMap::from_iter(self.since.extract_if(.., |(cluster, ..), _| *cluster == member));
        for namespace in namespaces.values() {
            let deletion = namespace.data.get(SoftDeletion::KEY).filter(|_| namespace.is_soft_deleted()).cloned();
            let holds = Holds(&namespace.data).in_force(now).map(|it| Stop::Hold(Hold::to_value(&it), it.until));
            for stop in deletion.map(Stop::SoftDeletion).into_iter().chain(holds) {
                let key = (member, namespace.id, stop);
                self.since.insert(key.clone(), before.get(&key).copied().unwrap_or(now));
            }
        }
    }

    /// The stops that a cluster has had for long enough, each with the time from which its events are judged.
    fn judged(&self, cluster: usize, namespace: NamespaceId) -> impl Iterator<Item = (&Stop, Timestamp)> {
        let now = self.clock.now();
        let may_have_ended =
            move |stop: &Stop| matches!(stop, Stop::Hold(_, Some(until)) if *until <= now + self.lead + GRACE);
        let own = self.since.iter().filter(move |((of, id, _), _)| (*of, *id) == (cluster, namespace));
        let judged = own.filter(move |((.., stop), since)| **since + GRACE < now && !may_have_ended(stop));
        judged.map(|((.., stop), since)| (stop, *since + GRACE + self.lead))
    }
}

impl Checks {
    /// Checks the events that a cluster has written under its own versions.
    pub(super) fn check_stops(&self, cluster: usize, transaction: &Transaction, store: &Store) {
        let Some(namespace) = transaction.runs.first().map(|write| write.run.workflow.namespace) else { return };
        for (stop, from) in self.stops.judged(cluster, namespace) {
            self.ledger.count("stop: a write was checked");
            let batches = Vec::from_iter(transaction.history.iter().map(|batch| store.written(batch)));
            let events = Vec::from_iter(batches.iter().flat_map(|batch| batch.iter()));
            let is_own = |version: i64| usize::try_from(version % VERSION_INCREMENT - 1) == Ok(cluster);
            let own = events.iter().filter(|event| is_own(event.version) && !is_started_by_reset(event, &events));
            let mut late = own.filter(|event| event.event_time.is_some_and(|time| from < time.into()));
            if let Some(event) = late.find(|event| stop.forbids(event.event_type())) {
                let found =
                    format!("{} has written {:?} during {stop:?}", self.members[cluster].name, event.event_type());
                self.ledger.report_violation(INVARIANT, found);
            }
        }
    }

    /// Checks an attempt that a worker has got. No event records its start, and any cluster may have started it.
    pub(super) fn check_activity(&self, namespace: NamespaceId) {
        if (0..self.stops.clusters).all(|cluster| self.stops.judged(cluster, namespace).next().is_some()) {
            self.ledger.report_violation(INVARIANT, "a worker has got an activity, although every cluster is stopped");
        }
    }
}

impl Stop {
    /// Conflicts are resolved during a soft deletion too, so other events may be written.
    fn forbids(&self, event: EventType) -> bool {
        use EventType::{
            ActivityTaskCompleted, TimerFired, WorkflowTaskCompleted, WorkflowTaskStarted, WorkflowTaskTimedOut,
        };
        match self {
            Self::Hold(..) => event == WorkflowTaskStarted,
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
