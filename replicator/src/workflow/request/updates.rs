//! The lifecycle of updates in a run: delivered with workflow tasks, processed by workers, awaited by callers.

use alloc::{
    boxed::Box,
    format,
    string::{String, ToString},
    vec::Vec,
};

use prost_types::Any;
use proto::temporal::api::{
    enums::v1::ResourceExhaustedCause,
    failure::v1::{ApplicationFailureInfo, Failure as FailureMessage, failure::FailureInfo},
    protocol::v1::{Message, message::SequencingId},
    update::v1::{Outcome, Request, outcome},
};

use super::view;
use crate::{
    ids::{EventId, RunId},
    io::{Failure, Reply, RequestId, Response, SerializationContext, UpdateOutcome, UpdateStage, Updated},
    time::Timestamp,
    workflow::{
        messages::{
            update::{self, Progress},
            updates_in_memory::{Caller, id_of},
        },
        transaction::draft::{Draft, Run},
    },
};

/// Whether any update needs a workflow task to deliver it to a worker. Updates with an event already have one.
pub(in crate::workflow) fn has_unsent_updates(run: &Run) -> bool {
    only_in_memory(run).any(|update| !run.updates.sent.contains_key(id_of(update)))
}

/// Whether there are unsent updates, or updates admitted by an event that no worker has accepted or rejected here.
pub(in crate::workflow) fn has_undecided_updates(run: &Run) -> bool {
    has_unsent_updates(run) || run.state.updates.admitted().next().is_some()
}

/// Whether a caller is waiting for an update that was admitted by an event, and that no worker has accepted or rejected
/// here.
pub(in crate::workflow) fn has_callers_of_admitted(run: &Run) -> bool {
    let is_awaited = |id| run.updates.callers.iter().any(|caller| caller.update == id);
    run.state.updates.admitted().map(id_of).any(is_awaited)
}

/// Attach all unsent updates to the task that has just started.
pub(super) fn send(run: &mut Run) {
    let started = started_event(run).expect("the workflow task was just started");
    let undecided = run.state.updates.admitted().chain(only_in_memory(run));
    let unsent = undecided.map(id_of).filter(|id| !run.updates.sent.contains_key(*id));
    let unsent: Vec<String> = unsent.map(ToString::to_string).collect();
    run.updates.sent.extend(unsent.into_iter().map(|id| (id, started)));
}

/// The protocol messages of the updates that the started task carries. The worker reads updates with an event from the
/// history.
pub(super) fn messages(run: &Run) -> Vec<Message> {
    let started = started_event(run).expect("only a started workflow task is given to a worker");
    let carried = only_in_memory(run).filter(|update| run.updates.sent.get(id_of(update)) == Some(&started));
    carried.map(|update| message(update, started)).collect()
}

/// Updates without an event, oldest first.
fn only_in_memory(run: &Run) -> impl Iterator<Item = &Request> {
    run.updates.admitted.iter().filter(|update| run.state.updates.get(id_of(update)).is_none())
}

fn message(update: &Request, started: EventId) -> Message {
    let id = id_of(update);
    Message {
        id: format!("{id}/request"),
        protocol_instance_id: id.into(),
        body: Some(Any::from_msg(update).expect("encoding into a growable buffer cannot fail")),
        sequencing_id: Some(SequencingId::EventId(started.previous().0)),
    }
}

fn started_event(run: &Run) -> Option<EventId> {
    let task = run.state.workflow_task.pending.as_ref()?;
    task.started.as_ref().map(|start| start.event)
}

/// An update's stage and outcome; `None` if the run does not know it.
pub(super) fn status(run: &Run, id: &str) -> Option<(UpdateStage, Option<UpdateOutcome>)> {
    let Some(update) = run.state.updates.get(id) else {
        return run.updates.get(id).map(|_| (UpdateStage::Admitted, None));
    };
    Some(match update.progress {
        Progress::Admitted { .. } => (UpdateStage::Admitted, None),
        Progress::Accepted if run.state.is_open() => (UpdateStage::Accepted, None),
        Progress::Accepted => (UpdateStage::Completed, Some(failed(closed_before_completion()))),
        Progress::Completed { batch } => {
            let view = Box::new(view::view(&run.state));
            (UpdateStage::Completed, Some(UpdateOutcome::Written { view, batch, event: update.event }))
        }
    })
}

/// The reply for a caller whose update has reached the requested stage. Otherwise registers the caller as waiting and
/// returns `None`.
pub(super) fn reply_or_wait(draft: &mut Draft<'_>, run: RunId, caller: Caller) -> Option<Result<Response, Failure>> {
    let entry = draft.runs.get_mut(&run)?;
    match status(entry, &caller.update) {
        None => Some(Err(Failure::NotFound(format!("update {:?} not found", caller.update)))),
        Some((stage, outcome)) if caller.stage <= stage => Some(Ok(response(entry, &caller, stage, outcome))),
        Some(_) => {
            entry.updates.callers.push(caller);
            None
        }
    }
}

/// Reply to the callers that were waiting for an update to reach `stage`.
pub(in crate::workflow) fn notify_callers(
    run: &mut Run,
    id: &str,
    stage: UpdateStage,
    outcome: Option<&Outcome>,
    replies: &mut Vec<(RequestId, Reply)>,
) {
    for caller in run.updates.take_callers(id, stage) {
        let outcome = outcome.cloned().map(Box::new).map(UpdateOutcome::Known);
        replies.push((caller.request, Ok(response(run, &caller, stage, outcome))));
    }
}

fn response(run: &Run, caller: &Caller, stage: UpdateStage, outcome: Option<UpdateOutcome>) -> Response {
    Response::Updated(Box::new(Updated {
        run: run.state.run.run,
        stage,
        outcome,
        is_rejected: false,
        serialization_context: serialization_context(run, &caller.update),
        start: caller.start.clone(),
    }))
}

fn serialization_context(run: &Run, id: &str) -> SerializationContext {
    match run.state.updates.get(id) {
        Some(recorded) => recorded.serialization_context.clone(),
        None => run.updates.get(id).and_then(update::serialization_context),
    }
}

/// The workflow rejected an update: reply to its callers and keep nothing of it.
pub(in crate::workflow) fn reject(
    run: &mut Run,
    id: &str,
    (now, failure): (Timestamp, FailureMessage),
    replies: &mut Vec<(RequestId, Reply)>,
) {
    let serialization_context = serialization_context(run, id);
    run.updates.take(id);
    // The update has callbacks if it was accepted in another branch or run.
    run.state.callbacks.fail_update(id, now, failure.clone());
    run.state.updates.reject(id);
    let this = run.state.run.run;
    for caller in run.updates.take_callers(id, UpdateStage::Completed) {
        let updated = Updated {
            run: this,
            stage: UpdateStage::Completed,
            outcome: Some(failed(failure.clone())),
            is_rejected: true,
            serialization_context: serialization_context.clone(),
            start: caller.start,
        };
        replies.push((caller.request, Ok(Response::Updated(Box::new(updated)))));
    }
}

/// The server rejected the worker's completion of a workflow task. The updates that the task carried are not retried.
pub(super) fn abort_sent(run: &mut Run, replies: &mut Vec<(RequestId, Reply)>) {
    for id in core::mem::take(&mut run.updates.sent).into_keys() {
        // An update with an event is kept.
        if run.updates.take(&id).is_none() {
            continue;
        }
        for caller in run.updates.take_callers(&id, UpdateStage::Completed) {
            let text = "Unable to perform workflow execution update due to unexpected workflow task failure.";
            let failure = update_error(&caller, Failure::WorkflowNotReady(text.into()));
            replies.push((caller.request, Err(failure)));
        }
    }
}

/// Reject the updates that a workflow task carried and the worker ignored. Such a worker does not support updates.
pub(super) fn reject_ignored(run: &mut Run, now: Timestamp, replies: &mut Vec<(RequestId, Reply)>) {
    for id in core::mem::take(&mut run.updates.sent).into_keys() {
        reject(run, &id, (now, ignored()), replies);
    }
}

/// Reply to callers whose updates have reached their stage through events that another cluster wrote. If the run has
/// closed, reply to all.
pub(super) fn release_update_callers(draft: &mut Draft<'_>, run: RunId) {
    let Some(entry) = draft.runs.get_mut(&run) else { return };
    if entry.state.execution.is_running() {
        let known = &entry.state.updates;
        entry.updates.admitted.retain(|update| known.get(id_of(update)).is_none());
        for caller in core::mem::take(&mut entry.updates.callers) {
            match status(entry, &caller.update) {
                Some((stage, outcome)) if caller.stage <= stage => {
                    draft.replies.push((caller.request, Ok(response(entry, &caller, stage, outcome))));
                }
                _ => entry.updates.callers.push(caller),
            }
        }
        return;
    }
    let in_memory = core::mem::take(&mut entry.updates);
    let has_next_run = entry.state.execution.close().is_some_and(|close| close.next_run.is_some());
    for caller in &in_memory.callers {
        let reply = match status(entry, &caller.update) {
            Some((UpdateStage::Completed, outcome)) => Ok(response(entry, caller, UpdateStage::Completed, outcome)),
            // A worker has accepted it on a branch or in a run that has lost, so it may be reapplied.
            None | Some((UpdateStage::Accepted, _)) if in_memory.get(&caller.update).is_none() => {
                Err(Failure::Unavailable("the workflow failed over during the update; the outcome is unknown".into()))
            }
            _ if has_next_run => Err(closing()),
            _ => Err(Failure::NotFound("workflow update was aborted by closing workflow".into())),
        };
        let reply = reply.map_err(|failure| update_error(caller, failure));
        draft.replies.push((caller.request, reply));
    }
}

/// The error for an update, wrapped if the caller used update-with-start.
fn update_error(caller: &Caller, failure: Failure) -> Failure {
    match &caller.start {
        Some(_) => Failure::UpdateRejected(Box::new(failure)),
        None => failure,
    }
}

/// Refuses an input while a worker has the task that follows a refused close. The input would make the server refuse the close
/// again, so a run with steady input could never close. Callers retry, and reach the next run if there is one.
pub(super) fn check_not_closing(run: &Run) -> Result<(), Failure> {
    if run.updates.is_closing && started_event(run).is_some() { Err(closing()) } else { Ok(()) }
}

/// The error for a run that is about to close and may be followed by another.
pub(super) fn closing() -> Failure {
    Failure::ResourceExhausted {
        message: "workflow operation can not be applied because workflow is closing".into(),
        cause: ResourceExhaustedCause::BusyWorkflow.into(),
    }
}

fn failed(failure: FailureMessage) -> UpdateOutcome {
    UpdateOutcome::Known(Box::new(Outcome { value: Some(outcome::Value::Failure(failure)) }))
}

/// The failure of an update that the workflow accepted but did not complete before it closed.
pub(in crate::workflow) fn closed_before_completion() -> FailureMessage {
    application(
        "Workflow Update failed because the Workflow completed before the Update completed.",
        "AcceptedUpdateCompletedWorkflow",
    )
}

fn ignored() -> FailureMessage {
    application(
        "Workflow Update is rejected because it wasn't processed by worker. Probably, Workflow Update is not supported \
         by the worker.",
        "UnprocessedUpdate",
    )
}

/// A non-retryable application failure. Callers recognise it by its type.
fn application(message: &str, kind: &str) -> FailureMessage {
    let info = ApplicationFailureInfo { r#type: kind.into(), non_retryable: true, ..ApplicationFailureInfo::default() };
    FailureMessage {
        message: message.into(),
        source: "Server".into(),
        failure_info: Some(FailureInfo::ApplicationFailureInfo(info)),
        ..FailureMessage::default()
    }
}
