//! How workers respond to updates: they reject bad ones, complete some of the others immediately, and complete the
//! remainder with their next task.

use prost::Name;
use proto::temporal::api::{
    command::v1::{Command, ProtocolMessageCommandAttributes, command::Attributes},
    enums::v1::CommandType,
    history::v1::{HistoryEvent, history_event::Attributes as Event},
    protocol::v1::Message,
    update::v1::{Acceptance, Meta, Outcome, Rejection, Response, outcome},
};
use replicator::{history::event::delivered_update_id, io::StartedWorkflowTask};

use crate::program;

/// Returns the messages of a completion, and the commands that position them.
pub(super) fn respond_to_updates(
    task: &StartedWorkflowTask,
    history: &[&HistoryEvent],
) -> (Vec<Command>, Vec<Message>) {
    let Open { admitted, accepted } = Open::of(history);
    let sent = task.messages.iter().map(|message| message.protocol_instance_id.clone());
    let (bad, sent): (Vec<_>, Vec<_>) = sent.partition(|id| id.ends_with(program::BAD_UPDATE));
    let new = admitted.into_iter().chain(sent).enumerate().flat_map(|(number, id)| {
        let accepted = Acceptance {
            accepted_request_message_id: format!("{id}/request"),
            accepted_request_sequencing_event_id: task.claim.scheduled.0,
            accepted_request: None,
        };
        let accepted = message(&id, "accepted", &accepted);
        [Some(accepted), (number % 2 == 0).then(|| complete(&id))].into_iter().flatten()
    });
    let messages: Vec<Message> = accepted.iter().map(|id| complete(id)).chain(new).collect();
    let commands = messages.iter().map(command_for).collect();
    let rejection = Rejection {
        rejected_request: Some(Default::default()),
        failure: Some(program::failure("it is bad")),
        ..Default::default()
    };
    (commands, bad.iter().map(|id| message(id, "rejected", &rejection)).chain(messages).collect())
}

/// The updates that have no outcome according to the history.
#[derive(Default)]
struct Open {
    admitted: Vec<String>,
    accepted: Vec<String>,
}

impl Open {
    fn of(history: &[&HistoryEvent]) -> Self {
        let mut open = Self::default();
        for event in history {
            match &event.attributes {
                Some(Event::WorkflowExecutionUpdateAdmittedEventAttributes(_)) => {
                    let id = event.attributes.as_ref().and_then(delivered_update_id).unwrap_or_default();
                    open.admitted.push(id.to_owned());
                }
                Some(Event::WorkflowExecutionUpdateAcceptedEventAttributes(a)) => {
                    open.admitted.retain(|id| *id != a.protocol_instance_id);
                    open.accepted.push(a.protocol_instance_id.clone());
                }
                Some(Event::WorkflowExecutionUpdateCompletedEventAttributes(a)) => {
                    open.accepted.retain(|id| a.meta.as_ref().is_none_or(|meta| meta.update_id != *id));
                }
                _ => {}
            }
        }
        open
    }
}

fn complete(id: &str) -> Message {
    let outcome = Outcome { value: Some(outcome::Value::Success(program::payloads(b"done".to_vec()))) };
    let meta = Meta { update_id: id.to_owned(), ..Default::default() };
    message(id, "completed", &Response { meta: Some(meta), outcome: Some(outcome) })
}

fn message<M: Name>(id: &str, what: &str, content: &M) -> Message {
    let mut message = Message { id: format!("{id}/{what}"), protocol_instance_id: id.to_owned(), ..Message::default() };
    let body = message.body.get_or_insert_default();
    (body.type_url, body.value) = (M::type_url(), content.encode_to_vec());
    message
}

fn command_for(message: &Message) -> Command {
    let named = ProtocolMessageCommandAttributes { message_id: message.id.clone() };
    Command {
        command_type: CommandType::ProtocolMessage.into(),
        attributes: Some(Attributes::ProtocolMessageCommandAttributes(named)),
        ..Command::default()
    }
}
