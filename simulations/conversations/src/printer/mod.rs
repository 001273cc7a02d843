//! Formats what callers, peers and operators observe as lines of text.

mod frames;
mod replies;

use std::collections::{BTreeMap, BTreeSet};

use prost::Name;
use prost_reflect::DynamicMessage;
use proto::temporal::api::{enums::v1::EventType, history::v1::HistoryEvent};
use replicator::{
    ids::{ClusterId, RunId},
    io::Report,
    time::Timestamp,
};
use simulations::trace::name;

pub(crate) use self::frames::frame;
use crate::{
    names::Names,
    notation::{changes, fields, reflect, time},
};

/// How much of each message is shown.
#[derive(Clone, Copy, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Detail {
    /// Nothing at all.
    Hidden,
    /// The message's kind, and selected fields.
    #[default]
    Brief,
    /// All fields, except those of routine workflow task events.
    Most,
    All,
}

/// Collects the output of the current step.
#[derive(Default)]
pub(crate) struct Printer {
    pub(crate) names: Names,
    pub(crate) detail: Detail,
    /// Fields that are shown at every level of detail.
    pub(crate) selected: BTreeSet<String>,
    /// When the step started.
    pub(crate) since: Timestamp,
    lines: Vec<String>,
    events: BTreeMap<RunId, Vec<HistoryEvent>>,
    /// Every event that any cluster has written: its run, id and version.
    known: BTreeSet<(RunId, i64, i64)>,
    /// The last description of each message type.
    described: BTreeMap<&'static str, DynamicMessage>,
}

impl Printer {
    pub(crate) fn print(&mut self, now: Timestamp, text: &str) {
        if self.detail != Detail::Hidden {
            self.lines.push(format!("{text}{}", self.time_suffix(now)));
        }
    }

    fn time_suffix(&self, now: Timestamp) -> String {
        if now == self.since { String::new() } else { format!(" {}", time(now)) }
    }

    /// Records events that a cluster has stored. Copies of known events are not shown.
    pub(crate) fn written(&mut self, run: RunId, events: &[HistoryEvent]) {
        for event in events {
            if self.known.insert((run, event.event_id, event.version)) && self.detail != Detail::Hidden {
                self.events.entry(run).or_default().push(event.clone());
            }
        }
    }

    /// Takes the output of a step: responses and reports, then the new events of each run.
    pub(crate) fn take(&mut self) -> Vec<String> {
        let mut runs = Vec::new();
        for (run, events) in std::mem::take(&mut self.events) {
            runs.push(self.names.shorten(&format!("{run}: {}", self.history(&events))));
        }
        runs.sort();
        let lines: Vec<_> = self.lines.drain(..).map(|line| self.names.shorten(&line)).chain(runs).collect();
        let counted = |same: &[String]| match same {
            [one] => one.clone(),
            _ => format!("{} ({} times)", same[0], same.len()),
        };
        abridged(lines.chunk_by(PartialEq::eq).map(counted).collect())
    }

    fn history(&self, events: &[HistoryEvent]) -> String {
        abridged(events.iter().map(|event| self.event(event)).collect()).join(", ")
    }

    fn event(&self, event: &HistoryEvent) -> String {
        let kind = ABBREVIATIONS
            .iter()
            .fold(format!("{:?}", event.event_type()), |kind, (long, short)| kind.replace(long, short));
        let is_routine = ROUTINE_EVENTS.contains(&event.event_type());
        let is_whole = self.detail >= if is_routine { Detail::All } else { Detail::Most };
        let when = self.time_suffix(event.event_time.map_or(Timestamp::ZERO, Timestamp::from));
        let title = format!("{} {kind}{when}", event.event_id);
        if is_routine && !is_whole && self.selected.is_empty() {
            return title;
        }
        let is_shown = |name: &str| is_whole || ALWAYS_SHOWN.contains(&name) || self.selected.contains(name);
        let message = reflect(event);
        let attributes = message.fields().find(|(field, _)| field.containing_oneof().is_some());
        let own = attributes.and_then(|(_, value)| value.as_message()).map(|own| fields(own, &is_shown));
        let metadata = fields(&message, &|name| METADATA_FIELDS.contains(&name) && is_shown(name));
        words([title, own.unwrap_or_default(), metadata])
    }

    /// Formats a message with only the fields in `always` and the selected ones, unless more detail is requested.
    fn briefly(&self, message: &impl Name, always: &[&str]) -> String {
        let is_shown =
            |name: &str| Detail::Most <= self.detail || always.contains(&name) || self.selected.contains(name);
        fields(&reflect(message), &is_shown)
    }

    /// Formats the changes since the last message of this type, or the whole message if more detail is requested.
    pub(crate) fn diff<M: Name>(&mut self, message: &M) -> String {
        let new = reflect(message);
        match self.described.insert(M::NAME, new.clone()) {
            _ if Detail::Most <= self.detail => fields(&new, &|_| true),
            Some(old) => Some(changes(&old, &new)).filter(|text| !text.is_empty()).unwrap_or("as before".into()),
            None => "noted".into(),
        }
    }
}

/// Formats a report for operators, without task ids.
pub(crate) fn report(report: &Report) -> String {
    match report {
        Report::MemberEvicted { cluster, .. } => format!("erases runs without cluster {}", cluster.0),
        Report::FormerMemberSilent { cluster, .. } => format!("recovers without cluster {}", cluster.0),
        Report::Ready { tasks, .. } => format!("is ready with {tasks} tasks"),
        Report::OwnershipLost { outcome } => format!("takes its shard again after {outcome:?}"),
        Report::ConditionFailed { .. } => "finds other rows than it expected".into(),
        Report::Promoted { version, unheard, .. } => format!("is active under {version}, {unheard} streams unheard"),
        Report::Applied { from, written, .. } => format!("applies what {} wrote {}", cluster(*from), time(*written)),
        Report::DigestDiffers { run, from } => format!("has another state of {} than {}", run.run, cluster(*from)),
        Report::Quarantined { run: Some(run), reason, .. } => format!("quarantines a task of {}: {reason}", run.run),
        Report::Quarantined { reason, .. } => format!("quarantines a task: {reason}"),
        Report::Released { run, .. } => format!("releases a task of {}", run.run),
        Report::Gap { from, .. } => format!("hears of a gap from {}", cluster(*from)),
        Report::GapAnnounced { to, .. } => format!("tells {} of a gap", cluster(*to)),
        Report::QueueLacksTasks { to } => format!("lacks tasks for {}", cluster(*to)),
        Report::RolledBack { task, .. } => format!("has lost task {task}"),
        Report::UnknownNamespace { namespace, .. } => format!("drops tasks of {namespace}"),
        Report::Restored { namespaces } => format!("was restored with {namespaces} namespaces"),
        Report::Recovered { namespace } => format!("has recovered {namespace}"),
        Report::Damaged { run } => format!("finds {} damaged", run.run),
        Report::UnreadableRun { run, to, reason } => format!("cannot send {} to {}: {reason}", run.run, cluster(*to)),
        Report::Conflict { run, won, lost } => format!("switches {} from {lost} to {won}", run.run),
        Report::Decided { task_queue, milestone, .. } => format!("counts {milestone:?} in {task_queue}"),
        Report::EventsLost { run, events, bytes, .. } => {
            format!("finds that {events} events of {} lost, ~{bytes} bytes", run.run)
        }
        Report::HistoryLimitWarning { run, measure, now } => format!("warns of {}: {measure:?} ~{now}", run.run),
        Report::StateLimitWarning { run, bytes } => format!("warns of the state of {}: ~{bytes}", run.run),
        Report::HistoryLimitExceeded { run, measure, now } => format!("ends {}: {measure:?} ~{now}", run.run),
        Report::Reapplied { from, into, given, known, lost } => {
            format!("applies inputs of {} to {into:?}: {given} given, {known} known, {lost} lost", from.run)
        }
    }
}

pub(crate) fn cluster(id: ClusterId) -> &'static str {
    name(id.0 as usize - 1)
}

/// Joins the non-empty parts with spaces.
pub(crate) fn words(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// The text if `condition`, otherwise an empty string.
pub(crate) fn only_if(condition: bool, text: impl Into<String>) -> String {
    if condition { text.into() } else { String::new() }
}

/// Shortens a long list to its first and last items.
pub(crate) fn abridged(mut items: Vec<String>) -> Vec<String> {
    if 16 < items.len() {
        let middle = 2..items.len() - 2;
        items.splice(middle.clone(), [format!("({} more)", middle.len())]);
    }
    items
}

const ABBREVIATIONS: [(&str, &str); 4] = [
    ("WorkflowExecution", ""),
    ("WorkflowTask", "Task"),
    ("ActivityTask", "Activity"),
    ("NexusOperation", "Operation"),
];
/// The events of a successful workflow task. They have none of the fields that are always shown, and repeat nothing
/// from earlier events, so the rule that compares fields skips them.
pub(crate) const ROUTINE_EVENTS: [EventType; 3] =
    [EventType::WorkflowTaskScheduled, EventType::WorkflowTaskStarted, EventType::WorkflowTaskCompleted];
/// Fields of events that are always shown.
const ALWAYS_SHOWN: [&str; 4] = ["cause", "retry_state", "signal_name", "timeout_type"];
/// The fields that an event has in addition to its attributes.
const METADATA_FIELDS: [&str; 4] = ["event_group_markers", "links", "user_metadata", "worker_may_ignore"];
