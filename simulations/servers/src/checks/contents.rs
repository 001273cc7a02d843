//! Reads from a store which writes to a workflow it has.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes};
use replicator::{
    history::event::delivered_update_id,
    ids::{EventId, WorkflowKey},
    workflow::MutableState,
};
use scenario_runner::Write;
use simulations::store::Store;

/// The writes in any branch or buffer of any run. Events that no run's record reaches do not count.
pub(super) fn writes_in(store: &Store, workflow: &WorkflowKey) -> BTreeSet<Write> {
    let mut writes = BTreeSet::new();
    for state in store.runs_of(workflow).filter_map(|run| MutableState::decode(store.run(run)?).ok()) {
        let run = state.run.run.to_string();
        for history in state.histories.all() {
            let batches = store.events(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
            // An event is replicated while it is still buffered, and whichever cluster is active delivers it.
            let waiting = state.local.buffered.iter().chain(&state.local.peer_events);
            add_events(&run, batches.flat_map(|batch| batch.iter()).chain(waiting), &mut writes);
        }
    }
    writes
}

/// The writes in batches that follow lost events. They are stored, but only a repair can read them.
pub(super) fn writes_beyond_lost_events(store: &Store, workflow: &WorkflowKey) -> BTreeSet<Write> {
    let mut writes = BTreeSet::new();
    for state in store.runs_of(workflow).filter_map(|run| MutableState::decode(store.run(run)?).ok()) {
        let (history, end) = (state.histories.current(), state.next_event_id());
        let readable = store.events(&history.branch, EventId::FIRST, end).map(|batch| batch.len() as i64).sum::<i64>();
        for first in (readable + 1..end.0).map(EventId) {
            let batches = store.events(&history.branch, first, end);
            add_events(&state.run.run.to_string(), batches.flat_map(|batch| batch.iter()), &mut writes);
        }
    }
    writes
}

fn add_events<'a>(run: &str, events: impl Iterator<Item = &'a HistoryEvent>, writes: &mut BTreeSet<Write>) {
    let mut activities = BTreeMap::new();
    for event in events {
        writes.insert(Write::Event { run: run.into(), event_id: event.event_id, version: event.version });
        let Some(attributes) = &event.attributes else { continue };
        writes.extend(match attributes {
            Attributes::WorkflowExecutionStartedEventAttributes(_) => Some(Write::Start { run: run.into() }),
            Attributes::WorkflowExecutionSignaledEventAttributes(signal) => {
                Some(Write::Signal { request_id: signal.request_id.clone() })
            }
            Attributes::WorkflowTaskCompletedEventAttributes(task) => {
                Some(Write::TaskCompletion { run: run.into(), started_event_id: task.started_event_id })
            }
            Attributes::WorkflowExecutionCompletedEventAttributes(_) => {
                Some(Write::WorkflowCompletion { run: run.into() })
            }
            Attributes::ActivityTaskScheduledEventAttributes(activity) => {
                activities.insert(event.event_id, &activity.activity_id);
                Some(Write::Activity { run: run.into(), activity_id: activity.activity_id.clone() })
            }
            Attributes::ActivityTaskCompletedEventAttributes(result) => activities
                .get(&result.scheduled_event_id)
                .map(|id| Write::ActivityResult { run: run.into(), activity_id: (*id).clone() }),
            other => delivered_update_id(other).map(|id| Write::Update { update_id: id.into() }),
        });
    }
}
