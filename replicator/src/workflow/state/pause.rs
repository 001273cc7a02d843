//! Runs that operators have paused. Such a run goes on to take signals, timers and the ends of activities. Workers get none
//! of its tasks.
//!
//! Events say so, and so every cluster knows it.

use alloc::boxed::Box;

use proto::temporal::api::enums::v1::WorkflowExecutionStatus;

use crate::{
    defects::{Defect, planted},
    history::event::{Attributes, HistoryEvent},
    time::Timestamp,
    workflow::{MutableState, activities::control_state::Pause, state::event_context::At},
};

impl MutableState {
    /// Whether workers get no tasks of the run.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.execution.options.pause.is_some() && !planted(Defect::PausedRunIsOffered)
    }

    /// Why the run is paused, if it is, or was when it closed. An operator may have asked for that while a worker has a workflow task. Then no event
    /// tells of it yet, and the run pauses when the worker is done.
    #[must_use]
    pub fn pause(&self) -> Option<Pause> {
        let last = self.local.buffered.iter().rev().find_map(change);
        last.unwrap_or_else(|| self.execution.options.pause.as_deref().cloned())
    }

    /// Public status.
    #[must_use]
    pub fn status(&self) -> WorkflowExecutionStatus {
        if self.is_open() && self.pause().is_some() { WorkflowExecutionStatus::Paused } else { self.execution.status() }
    }

    /// An event pauses the run, or lets it go on.
    pub(in crate::workflow) fn apply_pause(&mut self, at: At, attributes: &Attributes) {
        self.execution.options.pause = pause_by(at.time, attributes).flatten().map(Box::new);
        if self.is_paused() {
            self.workflow_task.forget_transient();
        }
    }
}

/// What an event says: the pause that it begins, or `None` within if it ends one.
fn change(event: &HistoryEvent) -> Option<Option<Pause>> {
    pause_by(event.event_time.map_or(Timestamp::ZERO, Timestamp::from), event.attributes.as_ref()?)
}

fn pause_by(time: Timestamp, attributes: &Attributes) -> Option<Option<Pause>> {
    match attributes {
        Attributes::WorkflowExecutionPausedEventAttributes(paused) => Some(Some(Pause {
            time,
            identity: paused.identity.clone(),
            reason: paused.reason.clone(),
            request_id: paused.request_id.clone(),
            ..Pause::default()
        })),
        Attributes::WorkflowExecutionUnpausedEventAttributes(_) => Some(None),
        _ => None,
    }
}
