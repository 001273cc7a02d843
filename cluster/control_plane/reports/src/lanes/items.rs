//! Turns the outlines of runs into marks, and into the executions of activities that their events record.

use std::collections::BTreeMap;

use proto::{
    meridian::divergence::v1::{DescribeDivergenceResponse, Fate, OutlineEvent, RunDivergence},
    temporal::api::enums::v1::EventType,
};

use super::{
    activities::{End, Execution},
    model::{Item, Kind, seconds},
};
use crate::writers::Writers;

/// An event of one run: the run ID, the event ID and the version.
type EventKey<'a> = (&'a str, i64, i64);

struct Reader<'a> {
    writers: &'a Writers,
    items: Vec<Item>,
    executions: Vec<Execution>,
    /// The numbers of reapplied inputs, by the event that had the input first.
    reapplications: BTreeMap<EventKey<'a>, usize>,
    stretch: usize,
}

pub(super) fn read(runs: &[DescribeDivergenceResponse], writers: &Writers) -> (Vec<Item>, Vec<Execution>) {
    let mut reader =
        Reader { writers, items: Vec::new(), executions: Vec::new(), reapplications: BTreeMap::new(), stretch: 0 };
    for (run, outline) in runs.iter().filter_map(|it| it.run.as_ref().zip(it.outline.as_ref())) {
        // The current branch comes first, so the earlier events of a losing branch are in here.
        let mut earlier = BTreeMap::new();
        let is_next = |one: &OutlineEvent, next: &OutlineEvent| {
            one.event_id + 1 == next.event_id && one.is_lost == next.is_lost && one.version <= next.version
        };
        for stretch in outline.events.chunk_by(is_next) {
            reader.add_stretch(run, stretch, &earlier);
            stretch.iter().for_each(|event| _ = earlier.entry(event.event_id).or_insert(event));
        }
    }
    (reader.items, reader.executions)
}

pub(super) fn time(event: &OutlineEvent) -> f64 {
    seconds(event.time.unwrap_or_default())
}

impl<'a> Reader<'a> {
    fn add_stretch(
        &mut self,
        run: &'a RunDivergence,
        events: &'a [OutlineEvent],
        earlier: &BTreeMap<i64, &OutlineEvent>,
    ) {
        self.stretch += 1;
        let own = BTreeMap::from_iter(events.iter().map(|event| (event.event_id, event)));
        let last_followers = BTreeMap::from_iter(events.iter().map(|event| (event.opening_event_id, event)));
        for event in events {
            let follower = last_followers.get(&event.event_id);
            let opening = own.get(&event.opening_event_id).or(earlier.get(&event.opening_event_id)).copied();
            match event.event_type() {
                EventType::ActivityTaskStarted => {
                    let end = last_followers.get(&event.opening_event_id).copied().unwrap_or(event);
                    self.add_execution(run, opening, event, end);
                }
                EventType::ActivityTaskScheduled if follower.is_none() => {
                    self.add_execution(run, Some(event), event, event)
                }
                EventType::ActivityTaskTimedOut | EventType::ActivityTaskCanceled if !follows_start(event, &own) => {
                    self.add_execution(run, opening, event, event);
                }
                EventType::TimerStarted if follower.is_some() => {}
                _ => self.add_mark(run, event),
            }
        }
    }

    fn add_execution(
        &mut self,
        run: &RunDivergence,
        scheduled: Option<&OutlineEvent>,
        first: &OutlineEvent,
        last: &OutlineEvent,
    ) {
        let key = scheduled.map(|event| (event.event_id, event.version));
        // The activity was scheduled in an earlier stretch of this branch.
        self.executions.retain(|it| {
            !(it.end == End::Scheduled && (&it.run, it.scheduled, it.is_lost) == (&run.run_id, key, first.is_lost))
        });
        self.executions.push(Execution {
            run: run.run_id.clone(),
            scheduled: key,
            activity_id: scheduled.map(|event| event.activity_id.clone()).unwrap_or_default(),
            name: scheduled.map_or("an activity", |event| &event.name).to_owned(),
            attempt: first.attempt,
            has_started: first.event_type() == EventType::ActivityTaskStarted,
            version: first.version,
            from: time(first),
            to: time(last).max(time(first)),
            is_lost: first.is_lost,
            end: match last.event_type() {
                EventType::ActivityTaskScheduled => End::Scheduled,
                EventType::ActivityTaskCompleted => End::Completed,
                EventType::ActivityTaskFailed => End::Failed,
                EventType::ActivityTaskTimedOut => End::TimedOut,
                EventType::ActivityTaskCanceled => End::Canceled,
                _ => End::Unrecorded,
            },
        });
    }

    fn add_mark(&mut self, run: &'a RunDivergence, event: &'a OutlineEvent) {
        let Some((kind, label)) = mark(event) else { return };
        let mut item = Item::new(kind, self.writers.name(event.version), &label, time(event));
        (item.is_lost, item.stretch) = (event.is_lost, self.stretch);
        let origin = event.origin.map(|origin| (event.origin_run_id.as_str(), origin.event_id, origin.version));
        let is_input = matches!(kind, Kind::Signal | Kind::Update) || origin.is_some();
        let (remark, first_event) = match (event.is_lost, origin) {
            (false, None) => ("", None),
            (false, Some(origin)) => ("reapplied here", Some(origin)),
            (true, _) => match fate(run, event) {
                Fate::Reapplied => ("reapplied", origin.or(Some((&run.run_id, event.event_id, event.version)))),
                Fate::Known => ("the winner had it", None),
                Fate::Pending => ("to be reapplied", None),
                Fate::Discarded if is_input => ("discarded", None),
                Fate::Discarded | Fate::Unspecified => ("", None),
            },
        };
        let next = self.reapplications.len();
        item.reapplication = first_event.map(|key| *self.reapplications.entry(key).or_insert(next));
        self.items.push(Item { remark: remark.into(), ..item });
    }
}

/// Whether the end of an activity has a start. The two are written together, but other events may be buffered between them.
fn follows_start(end: &OutlineEvent, events: &BTreeMap<i64, &OutlineEvent>) -> bool {
    let mut before = events.range(..end.event_id).rev().take_while(|(id, _)| end.opening_event_id < **id);
    before
        .any(|(_, it)| it.event_type() == EventType::ActivityTaskStarted && it.opening_event_id == end.opening_event_id)
}

fn fate(run: &RunDivergence, event: &OutlineEvent) -> Fate {
    let mut listed = run.conflicts.iter().flat_map(|conflict| &conflict.events);
    listed
        .find(|it| (it.event_id, it.version) == (event.event_id, event.version))
        .map_or(Fate::Unspecified, |it| it.fate())
}

/// The kind and the label of an event that is drawn as a mark.
fn mark(event: &OutlineEvent) -> Option<(Kind, String)> {
    let name = &event.name;
    Some(match event.event_type() {
        EventType::WorkflowExecutionSignaled => (Kind::Signal, format!("signal {name}")),
        // An update that was admitted first has no name when it is accepted.
        EventType::WorkflowExecutionUpdateAdmitted | EventType::WorkflowExecutionUpdateAccepted if !name.is_empty() => {
            (Kind::Update, format!("update {name}"))
        }
        EventType::TimerStarted => (Kind::Timer, format!("timer {name} started")),
        EventType::TimerFired => (Kind::Timer, format!("timer {name} fired")),
        EventType::StartChildWorkflowExecutionInitiated => (Kind::Other, format!("child {name}")),
        EventType::NexusOperationScheduled => (Kind::Other, format!("operation {name}")),
        EventType::WorkflowExecutionCancelRequested => (Kind::Other, "cancel requested".into()),
        EventType::WorkflowExecutionStarted => (Kind::Run, "started".into()),
        EventType::WorkflowExecutionCompleted => (Kind::Run, "completed".into()),
        EventType::WorkflowExecutionFailed => (Kind::Run, "failed".into()),
        EventType::WorkflowExecutionTimedOut => (Kind::Run, "timed out".into()),
        EventType::WorkflowExecutionCanceled => (Kind::Run, "canceled".into()),
        EventType::WorkflowExecutionTerminated => (Kind::Run, "terminated".into()),
        EventType::WorkflowExecutionContinuedAsNew => (Kind::Run, "continued as new".into()),
        _ => return None,
    })
}
