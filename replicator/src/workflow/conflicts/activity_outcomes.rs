//! Keeps the outcome of an activity that Temporal had buffered when it handed a namespace over.
//!
//! Temporal does not replicate buffered events, and its handover does not wait for them. It flushes them to a losing branch
//! later, although their callers were acknowledged. An activity that is completed by id may never be completed again.

use proto::temporal::api::history::v1::HistoryEvent;

use super::failover;
use crate::{
    history::event::{self, Attributes},
    ids::{EventId, FailoverVersion, RunId},
    version::VersionHistoryItem,
    workflow::transaction::draft::Draft,
};

/// Closes the activities of the current run that these events of its losing branches have closed. Returns whether there
/// were any.
pub(crate) fn reapply(draft: &mut Draft<'_>, run: RunId, events: &[&HistoryEvent]) -> bool {
    let mut is_changed = false;
    for event in events {
        let Some(scheduled) = awaited_activity(draft, run, event) else { continue };
        let mut transition = draft.transition(run).expect("the run has an activity");
        let mut closing = event.attributes.clone().expect("it closes an activity");
        let (started, identity) = match &mut closing {
            Attributes::ActivityTaskCompletedEventAttributes(it) => (&mut it.started_event_id, it.identity.clone()),
            Attributes::ActivityTaskFailedEventAttributes(it) => (&mut it.started_event_id, it.identity.clone()),
            Attributes::ActivityTaskCanceledEventAttributes(it) => (&mut it.started_event_id, it.identity.clone()),
            _ => continue,
        };
        *started = 0;
        failover::on_version_change(&mut transition);
        // The outcome is not that of an attempt which has started here since.
        if let Some(activity) = transition.run.state.activities.table.get_mut(&scheduled) {
            activity.started.take_if(|start| event.version < start.version.0);
        }
        transition.end_activity(scheduled, Some(&identity), closing);
        is_changed = true;
    }
    is_changed
}

/// The activity that Temporal's event closes, if both branches have scheduled it and it is still pending.
fn awaited_activity(draft: &Draft<'_>, run: RunId, event: &HistoryEvent) -> Option<EventId> {
    let item = VersionHistoryItem { event_id: EventId(event.event_id), version: FailoverVersion(event.version) };
    let attributes = event.attributes.as_ref().filter(|_| draft.topology.is_of_temporal(item.version))?;
    let scheduled = event::closes_activity(attributes)?;
    let state = &draft.runs.get(&run)?.state;
    let losing = state.histories.all().iter().find(|branch| branch.versions.contains(item))?;
    let shared = losing.versions.lowest_common_ancestor(&state.histories.current().versions)?.event_id;
    let is_cause_shared = match attributes {
        Attributes::ActivityTaskCanceledEventAttributes(it) => it.latest_cancel_requested_event_id <= shared.0,
        _ => scheduled <= shared,
    };
    let is_pending = state.activities.table.get(&scheduled).is_some_and(|activity| !activity.is_closing);
    (is_cause_shared && is_pending && state.execution.is_running()).then_some(scheduled)
}
