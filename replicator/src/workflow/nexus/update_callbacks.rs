//! Completion callbacks of updates. They are registered by the event that admits or accepts the update, or by a later
//! one that attaches them. They become due when the update completes, or fails with its run.

use alloc::{collections::BTreeSet, string::String, vec::Vec};

use proto::{
    meridian::nexus::v1::{Outcome, UpdateTrigger},
    temporal::api::{
        failure::v1::Failure,
        update::v1::{Request, outcome::Value},
    },
};

use super::{Callbacks, callbacks::update_of};
use crate::{
    history::event::Attributes,
    time::Timestamp,
    workflow::{
        MutableState, messages::updates_in_memory::id_of, request::closed_before_completion,
        state::event_context::EventContext,
    },
};

impl MutableState {
    /// Apply an event's effect on the callbacks of updates.
    pub(in crate::workflow) fn apply_to_update_callbacks(&mut self, at: EventContext, attributes: &Attributes) {
        match attributes {
            Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(a) => self.register(at, a.request.as_ref()),
            Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(a) => {
                // The update may have been rejected and sent again. Peers know nothing of the rejection.
                self.callbacks.unschedule(|id| id == a.protocol_instance_id);
                self.register(at, a.accepted_request.as_ref());
                self.callbacks.note_acceptance(&a.protocol_instance_id, at);
            }
            Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(a) => {
                for options in &a.workflow_update_options {
                    if self.updates.table.get(&options.update_id).is_some_and(|update| !update.is_completed()) {
                        let update = UpdateTrigger {
                            update_id: options.update_id.clone(),
                            is_attached: true,
                            end: None,
                            event_id: at.event.0,
                        };
                        let callbacks = &options.attached_completion_callbacks;
                        self.callbacks.register(at, &options.attached_request_id, callbacks, Some(&update));
                    }
                }
            }
            Attributes::WorkflowExecutionUpdateCompletedEventAttributes(a) if !self.callbacks.table.is_empty() => {
                let outcome = match a.outcome.as_ref().and_then(|outcome| outcome.value.as_ref()) {
                    Some(Value::Failure(failure)) => failed(failure.clone()),
                    Some(Value::Success(all)) => {
                        Outcome { result: all.payloads.first().cloned(), ..Outcome::default() }
                    }
                    None => Outcome::default(),
                };
                self.callbacks.schedule(Some(a.meta.as_ref().map_or("", |meta| &meta.update_id)), at.time, outcome);
            }
            _ => {}
        }
    }

    /// The run was reset or lost a conflict, so its admitted updates go to another run, whose worker decides again. A
    /// rejection that was not delivered yet must not contradict that decision.
    pub(in crate::workflow) fn withdraw_rejections(&mut self) {
        let updates = &self.updates.table;
        self.callbacks.unschedule(|id| updates.get(&id.into()).is_some_and(|update| !update.is_completed()));
    }

    /// Fail the callbacks of an update that only a losing branch accepted, and that this closed run will never get.
    pub(in crate::workflow) fn fail_lost_update(&mut self, at: EventContext, request: &Request) {
        self.register(at, Some(request));
        self.callbacks.fail_update(id_of(request), at.time, closed_before_completion());
    }

    fn register(&mut self, at: EventContext, request: Option<&Request>) {
        let Some(request) = request.filter(|request| !request.completion_callbacks.is_empty()) else { return };
        let update = UpdateTrigger { update_id: id_of(request).into(), ..UpdateTrigger::default() };
        self.callbacks.register(at, &request.request_id, &request.completion_callbacks, Some(&update));
    }
}

impl Callbacks {
    /// Schedule the callbacks of an update that failed without an event.
    pub(in crate::workflow) fn fail_update(&mut self, id: &str, now: Timestamp, failure: Failure) {
        self.schedule(Some(id), now, failed(failure));
    }

    /// The caller's link names the request, and a description resolves that to this event.
    fn note_acceptance(&mut self, id: &str, at: EventContext) {
        let is_own = |update: &UpdateTrigger| update.update_id == id && !update.is_attached;
        let own = self.table.iter().filter(|(_, callback)| callback.update.as_ref().is_some_and(is_own));
        for number in own.map(|(number, _)| *number).collect::<Vec<_>>() {
            let callback = self.table.get_mut(&number).expect("it was listed");
            callback.update.iter_mut().for_each(|update| update.event_id = at.event.0);
        }
    }

    /// Undo [`Self::fail_update`] for the callbacks of the selected updates that are still due.
    fn unschedule(&mut self, is_selected: impl Fn(&str) -> bool) {
        let selected = self.due().filter(|(_, callback)| update_of(callback).is_some_and(&is_selected));
        for number in selected.map(|(number, _)| number).collect::<Vec<_>>() {
            let callback = self.table.get_mut(&number).expect("it was listed");
            (callback.progress, callback.outcome) = (None, None);
            callback.update.iter_mut().for_each(|update| update.end = None);
        }
    }

    /// Schedule the callbacks of all unfinished updates with this failure.
    pub(in crate::workflow) fn fail_updates(&mut self, now: Timestamp, failure: &Failure) {
        let waiting = self.table.iter().filter(|(_, callback)| callback.progress.is_none());
        let updates: BTreeSet<String> =
            waiting.filter_map(|(_, callback)| update_of(callback)).map(Into::into).collect();
        for id in updates {
            self.fail_update(&id, now, failure.clone());
        }
    }
}

fn failed(failure: Failure) -> Outcome {
    Outcome { failure: Some(failure), ..Outcome::default() }
}

#[cfg(test)]
mod tests {
    use proto::meridian::nexus::v1::Callback;

    use super::*;

    #[test]
    fn a_withdrawn_rejection_leaves_the_callback_as_peers_have_it() {
        let mut peers = Callbacks::default();
        for (number, id) in [(0, "rejected"), (1, "completed")] {
            let update = Some(UpdateTrigger { update_id: id.into(), ..UpdateTrigger::default() });
            peers.table.insert(number, Callback { update, ..Callback::default() }.into());
        }
        peers.schedule(Some("completed"), Timestamp::ZERO, Outcome::default());
        let mut ours = peers.clone();
        ours.fail_update("rejected", Timestamp::ZERO, Failure::default());
        assert_eq!(ours.due().count(), 2);
        ours.unschedule(|id| id == "rejected");
        assert_eq!(ours, peers);
    }
}
