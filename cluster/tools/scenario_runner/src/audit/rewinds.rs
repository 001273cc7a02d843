//! Compares what the rewinds of a scenario have left with what callers were told.
//!
//! A chain is *rewound* if it has a reset that no caller has asked for. The chains that such resets have replaced still show
//! what the workflow had before.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::temporal::api::{
    enums::v1::{EventType, WorkflowTaskFailedCause},
    history::v1::{HistoryEvent, history_event::Attributes},
};
use replicator_types::time::Timestamp;

use super::{snapshot::Snapshot, surviving::Surviving};
use crate::{
    application::workflow::NAME,
    outcome::Failure,
    procedures::BATCH_REASON,
    rewind::{Rewind, Selection},
    traffic::{Input, Seen, WorkflowKey},
};

/// Whether the clusters' clocks can be compared with the scenario's.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Clocks {
    Steady,
    Faulty,
}

/// One workflow in a namespace that was rewound.
struct Workflow<'a> {
    key: &'a WorkflowKey,
    seen: &'a Seen,
    current: &'a [HistoryEvent],
    replaced: &'a [Vec<HistoryEvent>],
    rewinds: Vec<&'a Rewind>,
    /// The start of the scenario, by the clock of the workflow's events.
    origin: Option<Timestamp>,
    /// Whether the conflict report has something about it, which may explain a missing input.
    has_conflict: bool,
}

pub(crate) fn violations(snapshot: &Snapshot, rewinds: &[Rewind], clocks: Clocks) -> Vec<Failure> {
    let is_reset_by_batch = |key| resets(&snapshot.surviving[key]).any(|(reason, _)| reason.starts_with(BATCH_REASON));
    let is_judged =
        |key, seen: &Seen| !seen.may_be_reset && !is_reset_by_batch(key) && !snapshot.destroyed.contains(key);
    let judged = snapshot.seen.iter().filter(|(key, seen)| is_judged(*key, seen));
    let workflows = BTreeMap::from_iter(judged.filter_map(|(key, seen)| {
        let (current, replaced) = snapshot.surviving[key].chains.split_first()?;
        let rewinds = Vec::from_iter(rewinds.iter().filter(|it| it.namespace == key.namespace));
        let origin = origin(seen, current).filter(|_| clocks == Clocks::Steady);
        let has_conflict = snapshot.conflicts.contains_key(key);
        Some((key, Workflow { key, seen, current, replaced, rewinds, origin, has_conflict }))
    }));
    let mut failures = Vec::from_iter(repeated_resets(snapshot));
    for workflow in workflows.values() {
        let findings = match workflow.is_rewound() {
            false => vec![(
                "a rewind resets the workflows that have gone on since its time",
                workflow.missed_rewind().filter(|_| !workflow.stays_stopped(&workflows)),
            )],
            true => vec![
                ("a rewind keeps every acknowledged signal and update", workflow.lost_input()),
                ("a rewind keeps a cancellation from before its time", workflow.lost_cancellation(Order::Before)),
                ("a rewind keeps a later cancellation", workflow.lost_cancellation(Order::After)),
                ("a rewind keeps a later termination", workflow.lost_termination()),
                ("a rewind keeps the deadline of a timer from before its time", workflow.restarted_timer()),
                ("the server terminates no workflow because of a rewind", workflow.foreign_termination()),
                ("a child or handler that is rewound reports its new outcome", workflow.outdated_outcome(&workflows)),
            ],
        };
        let failure = |(invariant, found): (&str, Option<String>)| {
            Some(Failure::invariant(invariant, format!("{} {}", workflow.key.id, found?)))
        };
        failures.extend(findings.into_iter().filter_map(failure));
    }
    failures
}

/// Each job has a reason of its own. After a forced failover, the job may have reset a workflow in both clusters.
fn repeated_resets(snapshot: &Snapshot) -> impl Iterator<Item = Failure> {
    let judged = snapshot.surviving.iter().filter(|(key, _)| !snapshot.conflicts.contains_key(key));
    judged.filter_map(|(key, surviving)| {
        let mut runs_by_job = BTreeMap::<_, BTreeSet<_>>::new();
        let is_of_job = |reason: &str| reason.starts_with("rewind to ") || reason.starts_with(BATCH_REASON);
        for (reason, run) in resets(surviving).filter(|(reason, _)| is_of_job(reason)) {
            runs_by_job.entry(reason).or_default().insert(run);
        }
        let (reason, runs) = runs_by_job.into_iter().find(|(_, runs)| 1 < runs.len())?;
        let found = format!("{} was reset {} times with the reason {reason:?}", key.id, runs.len());
        Some(Failure::invariant("no workflow is reset twice by one job", found))
    })
}

/// The reason and the new run of each reset in any chain of a workflow.
fn resets(surviving: &Surviving) -> impl Iterator<Item = (&str, &str)> {
    surviving.chains.iter().flatten().filter_map(|event| match event.attributes.as_ref()? {
        Attributes::WorkflowTaskFailedEventAttributes(it) if it.cause() == WorkflowTaskFailedCause::ResetWorkflow => {
            Some((it.failure.as_ref()?.message.as_str(), it.new_run_id.as_str()))
        }
        _ => None,
    })
}

/// Whether something came before the times of all rewinds.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Order {
    Before,
    After,
}

impl Workflow<'_> {
    fn is_rewound(&self) -> bool {
        self.current.iter().any(|event| {
            matches!(&event.attributes, Some(Attributes::WorkflowTaskFailedEventAttributes(it))
                if it.cause() == WorkflowTaskFailedCause::ResetWorkflow)
        })
    }

    fn missed_rewind(&self) -> Option<String> {
        let times = |kind| self.current.iter().filter(move |it| it.event_type() == kind).filter_map(|it| self.time(it));
        let is_concerned = |rewind: &&&Rewind| {
            let mut tasks = times(EventType::WorkflowTaskCompleted);
            let had_begun = tasks.next().is_some_and(|first| first + MARGIN < rewind.to);
            had_begun && tasks.any(|time| rewind.to + MARGIN < time && time + MARGIN < rewind.began)
        };
        let mut binding = self.rewinds.iter().filter(|it| it.must_have_effect && it.selection == Selection::All);
        let missed = binding.find(is_concerned).filter(|_| !self.has_conflict)?;
        Some(format!("has completed a workflow task since {:?}, and was not reset", missed.to))
    }

    /// Whether a caller has cancelled or terminated it, or the parent that it would report to.
    fn stays_stopped(&self, all: &BTreeMap<&WorkflowKey, Self>) -> bool {
        let is_stopped = self.current.last().is_some_and(|last| {
            last.event_type() == EventType::WorkflowExecutionCanceled || termination(last) == Some(NAME)
        });
        let parent = self.current.first().and_then(|first| match first.attributes.as_ref()? {
            Attributes::WorkflowExecutionStartedEventAttributes(it) => it.parent_workflow_execution.as_ref(),
            _ => None,
        });
        let parent = parent.and_then(|it| all.get(&WorkflowKey { id: it.workflow_id.clone(), ..self.key.clone() }));
        is_stopped || parent.is_some_and(|parent| parent.stays_stopped(all))
    }

    fn lost_input(&self) -> Option<String> {
        let is_input = |event: &HistoryEvent, input: &Input| match (&event.attributes, input) {
            (Some(Attributes::WorkflowExecutionSignaledEventAttributes(it)), Input::Signal(id)) => it.request_id == *id,
            (Some(Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(it)), Input::Update(id)) => {
                it.protocol_instance_id == *id
            }
            (Some(Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(it)), Input::Update(id)) => {
                it.request.as_ref().and_then(|it| it.meta.as_ref()).is_some_and(|meta| meta.update_id == *id)
            }
            _ => false,
        };
        // One that no chain has is the concern of the check for all workflows.
        let is_left_behind = |input: &&Input| {
            self.replaced_events().any(|it| is_input(it, input)) && !self.current.iter().any(|it| is_input(it, input))
        };
        self.seen.inputs.keys().find(is_left_behind).map(|input| format!("has left {input:?} behind"))
    }

    fn lost_cancellation(&self, order: Order) -> Option<String> {
        let is_request = |event: &HistoryEvent| event.event_type() == EventType::WorkflowExecutionCancelRequested;
        let acknowledged = self.seen.cancelled_at?;
        let is_earlier = self.rewinds.iter().all(|it| acknowledged < it.to);
        let is_judged = match order {
            Order::Before => is_earlier,
            Order::After => !is_earlier && !self.has_query(),
        };
        let is_lost = self.replaced_events().any(is_request) && !self.current.iter().any(is_request);
        (is_judged && is_lost).then(|| format!("was cancelled at {acknowledged:?}, and its current run is not"))
    }

    fn lost_termination(&self) -> Option<String> {
        let is_by_caller = |event: &HistoryEvent| termination(event).is_some_and(|identity| identity == NAME);
        let is_lost = self.replaced_events().any(is_by_caller) && !self.current.iter().any(is_by_caller);
        (is_lost && !self.has_query()).then(|| "was terminated, and its current run is not".into())
    }

    fn restarted_timer(&self) -> Option<String> {
        let earliest = self.rewinds.iter().map(|it| it.to).min()?;
        let is_earlier_timer = |event: &&HistoryEvent| {
            event.event_type() == EventType::TimerStarted && self.time(event).is_some_and(|it| it + MARGIN < earliest)
        };
        let lost = self.replaced_events().filter(is_earlier_timer).find(|timer| !self.current.contains(timer))?;
        Some(format!("has started a timer at {:?}, which its current chain lacks", self.time(lost)?))
    }

    /// A parent close policy may end a child, and no caller knows the start of a child.
    fn foreign_termination(&self) -> Option<String> {
        let is_started_by_caller = self.seen.inputs.keys().any(|it| matches!(it, Input::Start(_)));
        let identity =
            termination(self.current.last()?).filter(|identity| *identity != NAME && is_started_by_caller)?;
        Some(format!("was terminated by {identity:?} with {} events in its chain", self.current.len()))
    }

    fn outdated_outcome(&self, all: &BTreeMap<&WorkflowKey, Self>) -> Option<String> {
        let operation = |scheduled: i64| {
            self.current.iter().rev().find_map(|event| match &event.attributes {
                Some(Attributes::NexusOperationScheduledEventAttributes(it)) if event.event_id == scheduled => {
                    Some(it.operation.clone())
                }
                _ => None,
            })
        };
        let failed = self.current.iter().filter_map(|event| match event.attributes.as_ref()? {
            Attributes::NexusOperationFailedEventAttributes(it) => operation(it.scheduled_event_id),
            Attributes::ChildWorkflowExecutionTerminatedEventAttributes(it) => {
                Some(it.workflow_execution.as_ref()?.workflow_id.clone())
            }
            _ => None,
        });
        let has_completed_anew = |id: &String| {
            all.get(&WorkflowKey { id: id.clone(), ..self.key.clone() }).is_some_and(|callee| {
                let last = callee.current.last().map(HistoryEvent::event_type);
                callee.is_rewound() && last == Some(EventType::WorkflowExecutionCompleted)
            })
        };
        failed
            .into_iter()
            .find(has_completed_anew)
            .map(|id| format!("has recorded the failure of {id}, which has completed"))
    }

    fn replaced_events(&self) -> impl Iterator<Item = &HistoryEvent> {
        self.replaced.iter().flatten()
    }

    fn has_query(&self) -> bool {
        self.rewinds.iter().any(|it| it.selection == Selection::ByQuery)
    }

    /// When an event was written, since the start of the scenario.
    fn time(&self, event: &HistoryEvent) -> Option<Duration> {
        Some(Timestamp::from(event.event_time?).since(self.origin?))
    }
}

/// The start of the scenario by the clock of a chain's events, if its start was acknowledged at once.
fn origin(seen: &Seen, chain: &[HistoryEvent]) -> Option<Timestamp> {
    let mut starts = seen.inputs.iter().filter(|(input, _)| matches!(input, Input::Start(_)));
    let (_, start) =
        starts.next().filter(|(_, it)| it.acknowledged - it.first_sent < MARGIN / 2 && starts.next().is_none())?;
    let first = chain.first()?;
    let is_first_run = matches!(&first.attributes, Some(Attributes::WorkflowExecutionStartedEventAttributes(it))
        if it.continued_execution_run_id.is_empty());
    is_first_run.then_some(Timestamp::from(first.event_time?) - start.first_sent)
}

/// Who has terminated a run, if the event is a termination.
fn termination(event: &HistoryEvent) -> Option<&str> {
    match &event.attributes {
        Some(Attributes::WorkflowExecutionTerminatedEventAttributes(it)) => Some(&it.identity),
        _ => None,
    }
}

/// How far the time of an event may be from the scenario's.
const MARGIN: Duration = Duration::from_millis(600);
