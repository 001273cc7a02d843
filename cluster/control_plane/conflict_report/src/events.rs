//! The list of a conflict's events, with the outcome of each, and the totals.

use prost::Message as _;
use proto::{
    meridian::divergence::v1::{Conflict, DiscardCause, DivergedEvent, EventClass, Fate as EventOutcome, VersionItem},
    temporal::api::{enums::v1::EventType, history::v1::HistoryEvent},
};
use replicator::{
    divergence::{InputOutcome, InputResolution, Origin},
    version::VersionHistoryItem,
};

use crate::classes::{Class, classify};

/// Counts an event, and lists it unless the list is full. `outcome` is that of an input, if this cluster knows it.
pub(super) fn add_event(report: &mut Conflict, event: &HistoryEvent, outcome: Option<InputResolution>) {
    let class = classify(event);
    let (fate, cause, reason) = match class {
        Class::Input(_) => input_outcome(event.event_type(), outcome.map(|outcome| outcome.outcome)),
        Class::Internal(reason) => (EventOutcome::Discarded, DiscardCause::Unspecified, reason),
        Class::Effect(subject) => (EventOutcome::Discarded, DiscardCause::Unspecified, subject.discard_reason()),
    };
    let bytes = i64::try_from(event.encoded_len()).unwrap_or(i64::MAX);
    report.event_count += 1;
    report.bytes = report.bytes.saturating_add(bytes);
    *match fate {
        EventOutcome::Reapplied => &mut report.reapplied,
        EventOutcome::Known => &mut report.known,
        EventOutcome::Pending => &mut report.pending,
        EventOutcome::Discarded | EventOutcome::Unspecified => &mut report.discarded,
    } += 1;
    report.discarded_inputs += i64::from(class.is_input() && fate == EventOutcome::Discarded);
    let is_in_winner = matches!(fate, EventOutcome::Reapplied | EventOutcome::Known);
    let limit = if class.is_input() && !is_in_winner { 2 * MAX_LISTED_EVENTS } else { MAX_LISTED_EVENTS };
    if report.events.len() >= limit {
        return;
    }
    let elsewhere = Origin::from_links(event);
    let into = outcome.and_then(|outcome| outcome.into).filter(|_| is_in_winner);
    report.events.push(DivergedEvent {
        event_id: event.event_id,
        version: event.version,
        event_type: event.event_type().as_str_name().to_owned(),
        bytes,
        fate: fate.into(),
        reason: reason.to_owned(),
        into_run_id: into.map(|run| run.to_string()).unwrap_or_default(),
        origin_run_id: elsewhere.map(|origin| origin.run.to_string()).unwrap_or_default(),
        origin: elsewhere.map(|origin| item(origin.item())),
        class: EventClass::from(class).into(),
        cause: cause.into(),
    });
}

fn input_outcome(event: EventType, outcome: Option<InputOutcome>) -> (EventOutcome, DiscardCause, &'static str) {
    let discarded = |cause, reason| (EventOutcome::Discarded, cause, reason);
    let other = |fate, reason| (fate, DiscardCause::Unspecified, reason);
    let is_stop = matches!(event, EventType::WorkflowExecutionCancelRequested | EventType::WorkflowExecutionTerminated);
    match outcome {
        Some(InputOutcome::Reapplied) => other(EventOutcome::Reapplied, "it was put into the winner"),
        Some(InputOutcome::Known) => other(EventOutcome::Known, "the winner had it: its caller asked both sides"),
        Some(InputOutcome::WorkflowClosed) => {
            discarded(DiscardCause::WorkflowClosed, "the workflow is over, and is not run again for it")
        }
        Some(InputOutcome::NotApplicable) if is_stop => {
            discarded(DiscardCause::NotApplicable, "it was to stop this run, and the winner was started later")
        }
        Some(InputOutcome::NotApplicable) => {
            discarded(DiscardCause::NotApplicable, "it was meant for this run, and the winner does not continue it")
        }
        Some(InputOutcome::Overridden) => {
            discarded(DiscardCause::Overridden, "it changed a setting, and the winner has a newer value")
        }
        Some(InputOutcome::WriterLost) => discarded(
            DiscardCause::WriterLost,
            "its cluster was lost before it showed whether a new run followed; terminate again if none should run",
        ),
        Some(InputOutcome::Replaced) => discarded(
            DiscardCause::Replaced,
            "it stopped this run to replace it with another, which lost; the workflow continues in the winner",
        ),
        None => other(EventOutcome::Pending, "the active cluster decides; this one does not see it in the winner"),
    }
}

pub(super) fn item(item: VersionHistoryItem) -> VersionItem {
    VersionItem { event_id: item.event_id.0, version: item.version.0 }
}

/// The number of events listed per conflict. Of the rest, as many inputs that the winner lacks are listed, and the
/// others are only counted.
pub(super) const MAX_LISTED_EVENTS: usize = 1000;
