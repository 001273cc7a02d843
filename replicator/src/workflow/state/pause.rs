//! Runs that an operator has paused. A paused run still records signals, fired timers and activity results, but none of
//! its tasks are dispatched to workers.
//!
//! Pauses are recorded as events, so every cluster knows of them.

use alloc::boxed::Box;

use proto::temporal::api::enums::v1::WorkflowExecutionStatus;

use crate::{
    history::event::{Attributes, HistoryEvent},
    time::Timestamp,
    workflow::{
        MutableState, activities::control_state::Pause, chains::record::InputId, state::event_context::EventContext,
    },
};

impl MutableState {
    /// Whether the run is paused, so that none of its tasks are dispatched.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.execution.options.pause.is_some()
    }

    /// The request ID of the pause with which the open run of a history file is stored.
    pub const IMPORT_PAUSE: &str = "meridian-import";

    /// Whether the run came from a history file, and has not been unpaused since. Unlike any other paused run, it starts no child,
    /// sends nothing, and has no timers.
    #[must_use]
    pub fn awaits_activation(&self) -> bool {
        self.is_open() && self.execution.options.pause.as_ref().is_some_and(|it| it.request_id == Self::IMPORT_PAUSE)
    }

    /// The run's pause, if it is paused or was paused when it closed. Includes a pause that is still buffered behind a
    /// started workflow task, which takes effect when that task ends.
    #[must_use]
    pub fn pause(&self) -> Option<Pause> {
        let last = self.local.buffered.iter().rev().find_map(pause_from_event);
        last.unwrap_or_else(|| self.execution.options.pause.as_deref().cloned())
    }

    /// Public status.
    #[must_use]
    pub fn status(&self) -> WorkflowExecutionStatus {
        if self.is_open() && self.pause().is_some() { WorkflowExecutionStatus::Paused } else { self.execution.status() }
    }

    /// Whether this run, or an earlier one of its chain, has received the request for this pause or unpause event.
    pub(in crate::workflow) fn has_pause_request(&self, attributes: &Attributes) -> bool {
        let Some(request) = request_of(attributes) else { return false };
        let buffered = self.local.buffered.iter().filter_map(|event| request_of(event.attributes.as_ref()?));
        let mut own = self.execution.options.pause_requests.values().copied().chain(buffered);
        own.any(|known| known == request) || self.chain.consumed_under(request).is_some()
    }

    /// Apply a pause or unpause event.
    pub(in crate::workflow) fn apply_pause(&mut self, at: EventContext, attributes: &Attributes) {
        let requests = &mut self.execution.options.pause_requests;
        requests.extend(request_of(attributes).map(|request| (at.event, request)));
        if MAX_PAUSE_REQUESTS < requests.len() {
            requests.pop_first();
        }
        self.execution.options.pause = pause_from_attributes(at.time, attributes).flatten().map(Box::new);
        if self.is_paused() {
            self.workflow_task.forget_transient();
            self.activities.release_offers();
        }
    }
}

/// Returns `Some(Some(_))` for a pause event, `Some(None)` for an unpause event, and `None` for any other.
fn pause_from_event(event: &HistoryEvent) -> Option<Option<Pause>> {
    pause_from_attributes(event.event_time.map_or(Timestamp::ZERO, Timestamp::from), event.attributes.as_ref()?)
}

fn pause_from_attributes(time: Timestamp, attributes: &Attributes) -> Option<Option<Pause>> {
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

/// The request of a pause or unpause event, if its caller gave it an id.
fn request_of(attributes: &Attributes) -> Option<InputId> {
    match attributes {
        Attributes::WorkflowExecutionPausedEventAttributes(it) if !it.request_id.is_empty() => {
            Some(InputId::pause(&it.request_id))
        }
        Attributes::WorkflowExecutionUnpausedEventAttributes(it) if !it.request_id.is_empty() => {
            Some(InputId::unpause(&it.request_id))
        }
        _ => None,
    }
}

/// A run recognizes the retries of this many of its latest pauses and unpauses.
const MAX_PAUSE_REQUESTS: usize = 100;
