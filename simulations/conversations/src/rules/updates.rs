//! An update is delivered with the next workflow task, and its caller gets the outcome. A run refuses an update only
//! for a reason.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::{
    failure::v1::failure::FailureInfo,
    history::v1::history_event::Attributes as E,
    update::v1::{Outcome, outcome::Value},
    workflowservice::v1::RespondWorkflowTaskCompletedRequest as Completion,
};
use replicator::{
    ids::{EventId, RunId, WorkflowKey},
    io::{Call, Failure, Output, Reply, Request, RequestId, Response, TaskClaim, UpdateOutcome},
    workflow::MutableState,
};
use simulations::checkers::{
    is_refused_for,
    verdict::{Verdict, require, same},
};

use super::{
    ClusterEvent, Context, Disturbance, Rule, has_started_task, is_heartbeat,
    past::{PendingRequest, target_run},
    task_of, update_of,
};

#[derive(Default)]
pub(super) struct Updates {
    workflows: BTreeMap<(usize, WorkflowKey), Workflow>,
    /// The callers that must get a response before the testbed is idle, and whether it must be an error.
    due_replies: BTreeMap<RequestId, bool>,
    /// Whether a shard may have lost state that it had only in memory.
    may_have_lost_state: bool,
}

#[derive(Default)]
struct Workflow {
    /// The updates that callers have sent, except those reported as rejected.
    sent: BTreeSet<String>,
    /// The updates delivered to a worker, and the run to which they belong.
    delivered: BTreeSet<String>,
    run: Option<RunId>,
    /// The run whose worker has tried to close it, and will try again.
    closing: Option<RunId>,
}

impl Rule for Updates {
    fn invariant(&self) -> &'static str {
        "an update gets its response"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Step("evict" | "doubt", _) | ClusterEvent::Restarted => self.may_have_lost_state = true,
            ClusterEvent::Requested(id, request) => self.on_request(context, id, request),
            ClusterEvent::Emitted(Output::Reply(id, reply)) => {
                require(
                    self.due_replies.remove(id) != Some(true) || reply.is_err(),
                    "no update is admitted while its run is closing",
                )?;
                context.past.pending.get(id).map_or(Ok(()), |pending| self.on_reply(context, pending, reply))?;
            }
            ClusterEvent::Committed(transaction, before) if !transaction.history.is_empty() => {
                context.written(transaction, before).try_for_each(|(_, run)| check_known(context, run))?;
            }
            ClusterEvent::Idle => {
                require(self.due_replies.is_empty(), "a caller gets a response when its update is decided")?
            }
            _ => {}
        }
        Ok(())
    }
}

impl Updates {
    fn is_sure(&self, context: Context<'_>) -> bool {
        !self.may_have_lost_state
            && !context.past.had(&[
                Disturbance::ChannelFault,
                Disturbance::NamespaceChange,
                Disturbance::Restore,
                Disturbance::ConfigChange,
            ])
    }

    fn on_request(&mut self, context: Context<'_>, id: RequestId, request: &Request) {
        let (Some(update), is_sure) = (update_of(&request.call), self.is_sure(context)) else { return };
        let workflow = self.workflows.entry((context.at, request.workflow.clone())).or_default();
        let is_new = workflow.sent.insert(update.into()) && matches!(request.call, Call::Update(_));
        let is_closing =
            context.here().run(&request.workflow, target_run(request)).is_some_and(|run| workflow.closes(run));
        self.due_replies.extend((is_sure && is_new && is_closing).then_some((id, true)));
    }

    fn on_reply(&mut self, context: Context<'_>, pending: &PendingRequest, reply: &Reply) -> Verdict {
        let (request, is_sure) = (&pending.request, self.is_sure(context));
        let Some(run) = context.here().run(&request.workflow, target_run(request)) else { return Ok(()) };
        let workflow = self.workflows.entry((context.at, request.workflow.clone())).or_default();
        if let Some(update) = update_of(&request.call) {
            let is_immediate = is_sure && pending.commits == 0 && pending.time == context.testbed.now;
            require(
                !is_immediate || !is_refused_for(reply, "is closing") || workflow.closes(run),
                "its run is about to close",
            )?;
            workflow.on_update_reply(update, run, reply)?;
        }
        if let Call::CompleteWorkflowTask(claim, completion) = &request.call {
            let waiting = context.past.pending.iter().filter(|(_, it)| it.at == context.at && is_sure);
            let waiting = waiting.filter(|(_, it)| it.request.workflow == request.workflow);
            let undecided = waiting.filter_map(|(id, it)| Some((*id, update_of(&it.request.call)?)));
            let undecided = undecided.filter(|(_, update)| run.updates.table.get(&String::from(*update)).is_none());
            let (delivered, left): (Vec<_>, Vec<_>) = undecided.partition(|(_, it)| workflow.delivered.contains(*it));
            if workflow.on_completion(run, claim, completion, reply) {
                self.due_replies.extend(delivered.into_iter().map(|(id, _)| (id, false)));
            }
            let continues = run.is_open() && !run.is_paused() && run.execution.versioning.is_none();
            let requests_next = completion.return_new_workflow_task && completion.deployment_options.is_none();
            let has_none = matches!(reply, Ok(Response::WorkflowTaskCompleted { next: None, .. }));
            // A worker may reject an update that it was not sent.
            let is_answered = |update: &str| completion.messages.iter().any(|it| it.protocol_instance_id == update);
            let is_done = left.iter().all(|(_, update)| is_answered(update));
            require(
                !(continues && requests_next && has_none) || is_done,
                "a worker that requests the next task gets it",
            )?;
        }
        if let Some(task) = reply.as_ref().ok().and_then(task_of) {
            if workflow.run.replace(task.view.run.run) != Some(task.view.run.run) {
                workflow.delivered.clear();
            }
            workflow.delivered.extend(task.messages.iter().map(|message| message.protocol_instance_id.clone()));
        }
        Ok(())
    }
}

impl Workflow {
    fn closes(&self, run: &MutableState) -> bool {
        self.closing == Some(run.run.run) && has_started_task(run)
    }

    fn on_update_reply(&mut self, update: &str, run: &MutableState, reply: &Reply) -> Verdict {
        if is_refused_for(reply, "concurrent in-flight") {
            let all = BTreeSet::from_iter(self.sent.iter().chain(run.updates.open.values()));
            let is_open = |id: &&&String| **id != update && run.updates.get(id).is_none_or(|it| !it.is_completed());
            return require(
                MAX_IN_FLIGHT <= all.iter().filter(is_open).count(),
                "its run has reached the limit of in-flight updates",
            );
        }
        let Ok(Response::Updated(updated)) = reply else { return Ok(()) };
        if updated.is_rejected {
            self.sent.remove(update);
        }
        let Some(UpdateOutcome::Known(outcome)) = &updated.outcome else { return Ok(()) };
        let Outcome { value: Some(Value::Failure(failure)) } = &**outcome else { return Ok(()) };
        let has_type = matches!(&failure.failure_info, Some(FailureInfo::ApplicationFailureInfo(it))
            if it.non_retryable && !it.r#type.is_empty());
        require(has_type || failure.source != "Server", "SDKs recognize a server failure by its type")
    }

    /// Returns whether the completion decides the updates that were delivered with the task.
    fn on_completion(&mut self, run: &MutableState, claim: &TaskClaim, completion: &Completion, reply: &Reply) -> bool {
        match reply {
            Ok(_) => self.closing = None,
            Err(Failure::InvalidArgument(reason)) if reason.starts_with("UnhandledCommand") => {
                self.closing = Some(run.run.run);
            }
            Err(Failure::InvalidArgument(reason)) if claim.attempt == 1 && reason.starts_with(char::is_uppercase) => {
                self.closing = None;
            }
            Err(_) => return false,
        }
        self.delivered.retain(|_| is_heartbeat(completion));
        !is_heartbeat(completion)
    }
}

/// A run's entry for each update points to the update's last event.
fn check_known(context: Context<'_>, run: &MutableState) -> Verdict {
    let events = context.events(run, EventId::FIRST).filter_map(|event| {
        let id = match event.attributes.as_ref()? {
            E::WorkflowExecutionUpdateAdmittedEventAttributes(it) => &it.request.as_ref()?.meta.as_ref()?.update_id,
            E::WorkflowExecutionUpdateAcceptedEventAttributes(it) => &it.protocol_instance_id,
            E::WorkflowExecutionUpdateCompletedEventAttributes(it) => &it.meta.as_ref()?.update_id,
            _ => return None,
        };
        Some((id, event.event_id))
    });
    let known: BTreeMap<_, _> = run.updates.table.iter().map(|(id, update)| (id, update.event.0)).collect();
    same("its updates", known, events.collect())
}

/// The maximum number of a run's updates without an outcome.
const MAX_IN_FLIGHT: usize = 10;
