//! Update protocol messages from a worker.
//!
//! A worker sends them alongside its commands. A message that a command references takes effect at that command's
//! position. The others take effect after all commands.

use alloc::format;

use proto::temporal::api::{
    command::v1::ProtocolMessageCommandAttributes,
    enums::v1::WorkflowTaskFailedCause as Cause,
    history::v1::{WorkflowExecutionUpdateAcceptedEventAttributes, WorkflowExecutionUpdateCompletedEventAttributes},
    protocol::v1::Message,
    update::v1::{Acceptance, Rejection, Response},
};

use super::{Completion, Refusal, check_size};
use crate::{
    history::event::Attributes,
    io::UpdateStage,
    workflow::{
        EventMeta,
        messages::update::{Progress, Update},
        request::{notify_update_callers, reject_update},
    },
};

const BAD: Cause = Cause::BadUpdateWorkflowExecutionMessage;

impl Completion<'_, '_> {
    pub(super) fn protocol_message(&mut self, command: &ProtocolMessageCommandAttributes) -> Result<(), Refusal> {
        let id = &command.message_id;
        if id.is_empty() {
            return Err(Refusal::new(BAD, "MessageID is not set on ProtocolMessageCommand."));
        }
        let index = self.messages.iter().position(|message| message.id == *id);
        let Some(index) = index else {
            return Err(Refusal::new(BAD, format!("ProtocolMessageCommand referenced absent message ID {id}")));
        };
        let message = self.messages.remove(index);
        self.receive(message)
    }

    /// Process the messages that no command referenced.
    pub(in crate::workflow) fn receive_remaining(&mut self) -> Result<(), Refusal> {
        core::mem::take(&mut self.messages).into_iter().try_for_each(|message| self.receive(message))
    }

    fn receive(&mut self, message: &Message) -> Result<(), Refusal> {
        let id = &message.protocol_instance_id;
        let body = message.body.clone().unwrap_or_default();
        // A command has closed the run, so nothing more is written to it. A rejection needs no event.
        if !self.transition.run.state.is_open() {
            let is_waiting = self.transition.run.updates.get(id).is_some();
            return match body.to_msg::<Rejection>() {
                Ok(rejected) if is_waiting && body.value.len() <= self.transition.limits.blob_size => {
                    self.reject_update(id, rejected)
                }
                _ => Ok(()),
            };
        }
        check_size(BAD, "Update message", Some(&body), self.transition.limits.blob_size)?;
        if let Ok(accepted) = body.to_msg::<Acceptance>() {
            self.accept_update(id, accepted)
        } else if let Ok(rejected) = body.to_msg::<Rejection>() {
            self.reject_update(id, rejected)
        } else if let Ok(completed) = body.to_msg::<Response>() {
            self.complete_update(id, completed)
        } else {
            // Name the type as Temporal's server does: `temporal.api.update.v1.Request` is `*update.Request`.
            let mut parts = body.type_url.rsplit(['.', '/']);
            let (name, _version, package) = (parts.next(), parts.next(), parts.next());
            let (name, package) = (name.unwrap_or_default(), package.unwrap_or_default());
            Err(Refusal::new(BAD, format!("Message type *{package}.{name} not supported")))
        }
    }

    fn accept_update(&mut self, id: &str, message: Acceptance) -> Result<(), Refusal> {
        if message.accepted_request_sequencing_event_id == 0 {
            return Err(incomplete("Acceptance", "accepted_request_sequencing_event_id is not set"));
        }
        if message.accepted_request_message_id.is_empty() {
            return Err(incomplete("Acceptance", "accepted_request_message_id is not set"));
        }
        let run = &mut *self.transition.run;
        let accepted_request = match run.state.updates.get(id).map(|update| &update.progress) {
            // The admitted event already holds the request.
            Some(Progress::Admitted { .. }) => None,
            Some(Progress::Accepted | Progress::Completed { .. }) => return Err(self.wrong_state(id, "Acceptance")),
            // If the in-memory update was lost, the worker still has its request.
            None => match run.updates.get(id).cloned().or(message.accepted_request) {
                Some(request) => Some(request),
                None => return Err(unknown(id)),
            },
        };
        self.transition.run.updates.take(id);
        // The event links back to the Nexus operation that has started the update.
        let callbacks = accepted_request.iter().flat_map(|request| &request.completion_callbacks);
        let links = callbacks.flat_map(|callback| callback.links.clone()).collect();
        let attributes = WorkflowExecutionUpdateAcceptedEventAttributes {
            protocol_instance_id: id.into(),
            accepted_request_message_id: message.accepted_request_message_id,
            accepted_request_sequencing_event_id: message.accepted_request_sequencing_event_id,
            accepted_request,
        };
        let meta = EventMeta { links, ..EventMeta::default() };
        self.transition.record_with(Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(attributes), meta);
        // The update's callers are notified after the last message, which may carry the outcome.
        Ok(())
    }

    fn reject_update(&mut self, id: &str, message: Rejection) -> Result<(), Refusal> {
        let (now, run) = (self.transition.now, &mut *self.transition.run);
        match run.state.updates.get(id).map(|update| &update.progress) {
            Some(Progress::Accepted | Progress::Completed { .. }) => return Err(self.wrong_state(id, "Rejection")),
            None if run.updates.get(id).is_none() && message.rejected_request.is_none() => return Err(unknown(id)),
            Some(Progress::Admitted { .. }) | None => {}
        }
        reject_update(run, id, (now, message.failure.unwrap_or_default()), &mut self.replies);
        Ok(())
    }

    fn complete_update(&mut self, id: &str, message: Response) -> Result<(), Refusal> {
        let Some(meta) = message.meta else { return Err(incomplete("Response", "meta is not set")) };
        if meta.update_id != id {
            return Err(incomplete("Response", &format!("meta.update_id != {id}")));
        }
        let Some(outcome) = message.outcome else { return Err(incomplete("Response", "outcome is not set")) };
        let accepted = match self.transition.run.state.updates.get(id) {
            Some(Update { event, progress: Progress::Accepted, .. }) => *event,
            Some(_) => return Err(self.wrong_state(id, "Response")),
            None if self.transition.run.updates.get(id).is_some() => return Err(self.wrong_state(id, "Response")),
            None => return Err(unknown(id)),
        };
        let attributes = WorkflowExecutionUpdateCompletedEventAttributes {
            meta: Some(meta),
            accepted_event_id: accepted.0,
            outcome: Some(outcome.clone()),
        };
        self.transition.record(Attributes::WorkflowExecutionUpdateCompletedEventAttributes(attributes));
        notify_update_callers(self.transition.run, id, UpdateStage::Completed, Some(&outcome), &mut self.replies);
        Ok(())
    }
}

impl Completion<'_, '_> {
    /// The refusal for a message that is invalid in the update's current state. State changes made by this completion
    /// are provisional.
    fn wrong_state(&self, id: &str, message: &str) -> Refusal {
        let update = self.transition.run.state.updates.get(id);
        let state = match update.map(|update| &update.progress) {
            None | Some(Progress::Admitted { .. }) if !self.transition.run.updates.sent.contains_key(id) => "Admitted",
            None | Some(Progress::Admitted { .. }) => "Sent",
            Some(Progress::Accepted) => "Accepted",
            Some(Progress::Completed { .. }) => "Completed",
        };
        let is_provisional = update.is_some_and(|update| self.event < update.event);
        let provisionally = if is_provisional { "Provisionally" } else { "" };
        let detail = format!(
            "invalid state transition attempted for Update {id}: received *update.{message} message while in state \
             {provisionally}{state}"
        );
        Refusal::new(BAD, detail)
    }
}

fn incomplete(message: &str, problem: &str) -> Refusal {
    Refusal::new(BAD, format!("invalid *update.{message}: {problem}"))
}

fn unknown(id: &str) -> Refusal {
    let detail = format!(
        "update {id} wasn't found on the server. This is most likely a transient error which will be resolved \
         automatically by retries"
    );
    Refusal::new(BAD, detail)
}
