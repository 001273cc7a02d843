//! The commands with which a worker completes a workflow task: `timer timer_id=nap; accept u; with identity=ann`.

use anyhow::{Context, Result};
use prost::Name;
use prost_types::Any;
use proto::temporal::api::{
    protocol::v1::Message,
    update::v1::{Acceptance, Rejection, Response},
    workflowservice::v1::RespondWorkflowTaskCompletedRequest as Completion,
};
use replicator::io::StartedWorkflowTask;

use super::{clients::with_defaults, first_word};
use crate::notation::{change, message};

pub(super) fn completion(task: &StartedWorkflowTask, text: &str) -> Result<Completion> {
    let mut completion = Completion { identity: "worker".into(), ..Completion::default() };
    for part in text.split(';').filter(|part| !part.trim().is_empty()) {
        add(&mut completion, task, part)?;
    }
    Ok(completion)
}

fn add(completion: &mut Completion, task: &StartedWorkflowTask, part: &str) -> Result<()> {
    let (verb, rest) = first_word(part);
    let (word, more) = first_word(rest);
    match verb {
        "with" => *completion = change(completion, rest)?,
        "sticky" => {
            *completion = change(completion, "sticky_attributes={worker_task_queue=mine schedule_to_start_timeout=5s}")?
        }
        "version" => *completion = change(completion, &format!("{} versioning_behavior={more}", version(word)))?,
        "and" => {
            let last = completion.commands.last_mut().context("no command came before")?;
            *last = change(last, rest)?;
        }
        "times" => {
            for round in 1..=word.parse::<usize>()? {
                add(completion, task, &more.replace("$n", &round.to_string()))?;
            }
        }
        "reply" => {
            let result = with_defaults("result_type=ANSWERED", rest)?;
            completion.query_results.extend(task.queries.keys().cloned().zip([*result]));
        }
        "accept" => {
            let defaults = format!("accepted_request_message_id={word}/request accepted_request_sequencing_event_id=2");
            completion.messages.push(update_message::<Acceptance>(word, verb, &defaults, more)?);
        }
        "reject" => completion.messages.push(update_message::<Rejection>(word, verb, "failure=no", more)?),
        "answer" => completion.messages.push(update_message::<Response>(
            word,
            verb,
            &format!("meta={word} outcome.success=1"),
            more,
        )?),
        _ => {
            let (_, kind, defaults) =
                COMMANDS.iter().find(|(name, ..)| *name == verb).context("there is no such command")?;
            let text = format!("command_type={} {kind}_command_attributes={{{defaults} {rest}}}", kind.to_uppercase());
            completion.commands.push(message(&text)?);
        }
    }
    Ok(())
}

/// The field by which a worker names its build in the deployment `d`.
pub(super) fn version(build: &str) -> String {
    format!("deployment_options={{deployment_name=d build_id={build} worker_versioning_mode=VERSIONED}}")
}

fn update_message<M: Name + Default>(update: &str, verb: &str, defaults: &str, fields: &str) -> Result<Message> {
    let body = Some(Any::from_msg(&*with_defaults::<M>(defaults, fields)?)?);
    Ok(Message { id: format!("{update}/{verb}"), protocol_instance_id: update.into(), body, sequencing_id: None })
}

/// Each command's verb, its name in the API, and its default fields.
const COMMANDS: [(&str, &str, &str); 17] = [
    ("activity", "schedule_activity_task", "activity_id=a activity_type=pay task_queue=q start_to_close_timeout=60s"),
    ("cancel-activity", "request_cancel_activity_task", "scheduled_event_id=5"),
    ("timer", "start_timer", "timer_id=t start_to_fire_timeout=5s"),
    ("cancel-timer", "cancel_timer", "timer_id=t"),
    ("marker", "record_marker", "marker_name=m"),
    ("memo", "modify_workflow_properties", ""),
    ("upsert", "upsert_workflow_search_attributes", ""),
    ("done", "complete_workflow_execution", ""),
    ("failed", "fail_workflow_execution", "failure=broken"),
    ("canceled", "cancel_workflow_execution", ""),
    ("continue", "continue_as_new_workflow_execution", ""),
    ("child", "start_child_workflow_execution", "workflow_id=kid workflow_type=part"),
    ("signal", "signal_external_workflow_execution", "execution=kid signal_name=go"),
    ("cancel", "request_cancel_external_workflow_execution", "workflow_id=kid"),
    ("message", "protocol_message", ""),
    ("operation", "schedule_nexus_operation", "endpoint=bank service=cards operation=pay"),
    ("cancel-operation", "request_cancel_nexus_operation", "scheduled_event_id=5"),
];
