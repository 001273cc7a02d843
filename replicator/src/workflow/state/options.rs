//! The options that callers can change after a run has started: its priority, whether it is paused, and the start
//! requests attached to it.

use alloc::{boxed::Box, collections::BTreeMap, string::String};

use proto::{
    meridian::replication::v1::SettingVersions,
    temporal::api::{common::v1::Priority, history::v1::WorkflowExecutionOptionsUpdatedEventAttributes},
};

use crate::{
    history::event::{Attributes::WorkflowExecutionOptionsUpdatedEventAttributes as Changed, HistoryEvent},
    ids::EventId,
    workflow::{MutableState, activities::control_state::Pause, chains::record::InputId},
};

/// The options changed since the start.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// Priority of the run's tasks, if it was changed after the start.
    pub priority: Option<Priority>,
    /// Ids of start requests that were attached to this run instead of starting a new one, with the events that record
    /// them.
    pub attached_requests: BTreeMap<String, EventId>,
    /// Set while the run is paused and none of its tasks are dispatched.
    pub pause: Option<Box<Pause>>,
    /// The requests of the latest pauses and unpauses, by their events.
    pub pause_requests: BTreeMap<EventId, InputId>,
    /// The failover versions under which this run's events set its settings (`conflicts/settings.rs`).
    pub versions: SettingVersions,
}

impl Options {
    pub(in crate::workflow) fn apply(
        &mut self,
        event: EventId,
        attributes: &WorkflowExecutionOptionsUpdatedEventAttributes,
    ) {
        if let Some(priority) = &attributes.priority {
            self.priority = Some(priority.clone());
        }
        if !attributes.attached_request_id.is_empty() {
            self.attached_requests.insert(attributes.attached_request_id.clone(), event);
        }
    }
}

impl MutableState {
    /// Ids of start requests that were attached to the run by events which are still buffered.
    pub(in crate::workflow) fn buffered_request_ids(&self) -> impl Iterator<Item = &str> {
        let ids = self.local.buffered.iter().filter_map(|event| match &event.attributes {
            Some(Changed(attributes)) => Some(attributes.attached_request_id.as_str()),
            _ => None,
        });
        ids.filter(|id| !id.is_empty())
    }

    /// Priority of the run's tasks, including a change that is still buffered behind a started workflow task.
    #[must_use]
    pub fn priority(&self) -> Option<&Priority> {
        let changed = |event: &'_ HistoryEvent| matches!(&event.attributes, Some(Changed(a)) if a.priority.is_some());
        let last = self.local.buffered.iter().rev().find(|event| changed(event));
        match last.and_then(|event| event.attributes.as_ref()) {
            Some(Changed(attributes)) => attributes.priority.as_ref(),
            _ => self.execution.priority(),
        }
    }
}

/// Copy the part of a priority that a field mask path selects. Returns whether the path refers to the priority.
pub(in crate::workflow) fn change_priority(
    priority: &mut Option<Priority>,
    given: Option<&Priority>,
    path: &str,
) -> bool {
    let requested = given.cloned().unwrap_or_default();
    match path {
        "priority" => *priority = given.cloned(),
        "priority.priority_key" => priority.get_or_insert_default().priority_key = requested.priority_key,
        "priority.fairness_key" => priority.get_or_insert_default().fairness_key = requested.fairness_key,
        "priority.fairness_weight" => priority.get_or_insert_default().fairness_weight = requested.fairness_weight,
        _ => return false,
    }
    true
}
