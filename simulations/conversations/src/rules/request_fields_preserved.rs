//! The fields that a caller or worker sends are preserved: in the event that the call causes, and in the events derived
//! from that one.
//!
//! Fields are compared by name, so a field added to the API is checked without a change here.

use std::time::Duration;

use proto::{
    meridian::errand::v1::{Errand as ExternalRequest, errand::What},
    temporal::api::{
        enums::v1::EventType as Kind,
        history::v1::{HistoryEvent, history_event::Attributes as E},
        update::v1::{Acceptance, Response as Outcome},
        workflow::v1::post_reset_operation::Variant,
        workflowservice::v1::RespondWorkflowTaskCompletedRequest as Completion,
    },
};
use replicator::{
    divergence::Origin,
    ids::{EventId, NamespaceId, RunId, WorkflowKey},
    io::{Call, Output, Request},
    workflow::{MutableState, external::signal_ids, kinds::SchedulerState},
};
use simulations::{
    checkers::{
        Exchange, has_evicted_worker, priority,
        verdict::{Verdict, same},
    },
    world::is_decided_here,
};

use super::{ClusterEvent, Context, Rule, fields::Fields};
use crate::printer::ROUTINE_EVENTS;

pub(super) struct RequestFieldsPreserved;

impl Rule for RequestFieldsPreserved {
    fn invariant(&self) -> &'static str {
        "the fields of a request are preserved"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Replied(exchange)
                if exchange.is_isolated && exchange.reply.is_ok() && !is_repeated(exchange) =>
            {
                check_call(context, exchange)
            }
            ClusterEvent::Emitted(Output::Call(id, request)) => match (context.here().state(&id.run), &**request) {
                (Some(run), Request { call: Call::ExternalRequest(external), .. }) => {
                    check_external_request(context, run, id.event, external)
                }
                _ => Ok(()),
            },
            ClusterEvent::Committed(transaction, before) => {
                let written = context.written(transaction, before);
                for (old, run) in written.filter(|(_, run)| is_decided_here(context.at, transaction, &run.run)) {
                    let first = old.map_or(EventId::FIRST, MutableState::next_event_id);
                    context.events(run, first).try_for_each(|event| check_event(context, run, event))?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

/// Whether a call may be a duplicate, which causes no event: a signal or cancellation request for a closed run, or a
/// reset whose request has already created the current run.
fn is_repeated(exchange: &Exchange<'_>) -> bool {
    match exchange.call {
        Call::Signal(_) | Call::RequestCancel(_) => exchange.before.is_some_and(|run| !run.is_open()),
        Call::Reset(it) => {
            let [before, after] = [exchange.before, exchange.after].map(|run| run.map(|run| run.local.reset_run));
            before == after && exchange.current.is_some_and(|run| run.reset_request_id == it.request_id)
        }
        _ => false,
    }
}

/// Compares a call with the events that it caused.
fn check_call<'a>(context: Context<'a>, exchange: &Exchange<'a>) -> Verdict {
    let mut new_events: Vec<&HistoryEvent> = Vec::new();
    for run in exchange
        .after
        .into_iter()
        .chain(exchange.current.filter(|it| exchange.after.is_none_or(|after| after.run != it.run)))
    {
        let old = exchange.before.filter(|before| before.run == run.run);
        let was_buffered = |event: &&HistoryEvent| {
            old.is_some_and(|old| old.local.buffered.iter().any(|it| it.attributes == event.attributes))
        };
        let events = context.events(run, old.map_or(EventId::FIRST, MutableState::next_event_id));
        new_events.extend(
            events
                .chain(&run.local.buffered)
                .filter(|event| !was_buffered(event) && Origin::from_links(event).is_none()),
        );
    }
    let limit = exchange.after.map_or(Duration::ZERO, |run| run.execution.start.run_timeout());
    let is_in = |given: Fields, kind: Kind, exceptions: &str| {
        let events = new_events.iter().filter(|event| event.event_type() == kind);
        events
            .map(|event| given.are_in(&Fields::of_event(event), exceptions, limit))
            .reduce(Result::or)
            .unwrap_or(Ok(()))
    };
    let starts = |given: Fields| is_in(given, Kind::WorkflowExecutionStarted, "versioning_override");
    let joins = |given: Fields, has_links: bool| {
        let exceptions = if has_links {
            "identity priority versioning_override user_metadata"
        } else {
            "identity priority versioning_override user_metadata links"
        };
        is_in(given, Kind::WorkflowExecutionOptionsUpdated, exceptions)
    };
    match exchange.call {
        Call::Start(it) => starts(Fields::of(&**it))
            .and(joins(Fields::of(&**it), it.on_conflict_options.is_some_and(|it| it.attach_links))),
        Call::UpdateWithStart(it, _) => starts(Fields::of(&**it)),
        Call::SignalWithStart(it) => starts(Fields::of(&**it)).and(is_in(
            Fields::of(&**it),
            Kind::WorkflowExecutionSignaled,
            "signal_input>input input user_metadata",
        )),
        Call::StartActivityExecution(it) => is_in(Fields::of(&**it), Kind::WorkflowExecutionStarted, "retry_policy"),
        Call::StartOperation(it) => starts(Fields::of(&**it)),
        Call::TerminateActivityExecution(it) => is_in(Fields::of(&**it), Kind::WorkflowExecutionTerminated, ""),
        Call::TerminateOperation(it) => is_in(Fields::of(&**it), Kind::WorkflowExecutionTerminated, ""),
        Call::CreateSchedule(it) => starts(Fields::of(&**it)),
        Call::Signal(it) => is_in(Fields::of(&**it), Kind::WorkflowExecutionSignaled, ""),
        Call::RequestCancel(it) => is_in(Fields::of(&**it), Kind::WorkflowExecutionCancelRequested, "reason>cause"),
        Call::Terminate(it) if exchange.after.is_some_and(|run| !run.is_activity() && !run.is_operation()) => {
            is_in(Fields::of(&**it), Kind::WorkflowExecutionTerminated, "")
        }
        Call::Pause(it) => is_in(Fields::of(&**it), Kind::WorkflowExecutionPaused, ""),
        Call::Unpause(it) => is_in(Fields::of(&**it), Kind::WorkflowExecutionUnpaused, ""),
        Call::UpdateOptions(it) => is_in(Fields::of(&**it), Kind::WorkflowExecutionOptionsUpdated, ""),
        Call::FailWorkflowTask(_, it)
            if exchange.before.zip(exchange.after).is_some_and(|(before, after)| has_evicted_worker(before, after)) =>
        {
            new_events.iter().try_for_each(|event| match &event.attributes {
                Some(E::WorkflowTaskFailedEventAttributes(failed)) => {
                    let cause = failed.failure.as_ref().and_then(|failure| failure.cause.as_deref());
                    same("the cause of the failure", cause, it.failure.as_ref())
                }
                _ => Ok(()),
            })
        }
        Call::FailWorkflowTask(_, it)
            if !new_events.iter().any(|event| event.event_type() == Kind::WorkflowExecutionTerminated) =>
        {
            is_in(Fields::of(&**it), Kind::WorkflowTaskFailed, "binary_checksum worker_version")
        }
        Call::CompleteWorkflowTask(_, it) => {
            is_in(Fields::of(&**it), Kind::WorkflowTaskCompleted, "worker_version_stamp>worker_version")?;
            check_commands(it, &new_events, limit)
        }
        Call::Reset(it) => match it.post_reset_operations.last().and_then(|last| last.variant.as_ref()) {
            Some(Variant::SignalWorkflow(signal)) => is_in(Fields::of(signal), Kind::WorkflowExecutionSignaled, ""),
            _ => Ok(()),
        },
        Call::ExternalRequest(external) => match &external.what {
            Some(What::StartChild(it)) => it.request.iter().try_for_each(|it| starts(Fields::of(it))),
            Some(What::Signal(it)) => {
                it.request.iter().try_for_each(|it| is_in(Fields::of(it), Kind::WorkflowExecutionSignaled, ""))
            }
            Some(What::Cancel(it)) => it
                .request
                .iter()
                .try_for_each(|it| is_in(Fields::of(it), Kind::WorkflowExecutionCancelRequested, "reason>cause")),
            _ => Ok(()),
        },
        _ => Ok(()),
    }
}

fn check_commands(completion: &Completion, new_events: &[&HistoryEvent], limit: Duration) -> Verdict {
    let events = new_events
        .iter()
        .map(|event| Fields::of_event(event))
        .filter(|it| it.id("workflow_task_completed_event_id").is_some());
    let commands = completion.commands.iter().map(Fields::of_command).filter(|it| it.get("message_id").is_none());
    commands.zip(events).try_for_each(|(command, event)| {
        command.are_in(&event, "execution>workflow_execution failure versioning_override", limit)
    })?;
    for message in &completion.messages {
        let (body, id) = (message.body.clone().unwrap_or_default(), &message.protocol_instance_id);
        for event in new_events {
            let given = match &event.attributes {
                Some(E::WorkflowExecutionUpdateAcceptedEventAttributes(it)) if it.protocol_instance_id == *id => {
                    body.to_msg::<Acceptance>().map(|it| Fields::of(&it)).ok()
                }
                Some(E::WorkflowExecutionUpdateCompletedEventAttributes(it))
                    if it.meta.as_ref().is_some_and(|it| it.update_id == *id) =>
                {
                    body.to_msg::<Outcome>().map(|it| Fields::of(&it)).ok()
                }
                _ => None,
            };
            given.map_or(Ok(()), |given| given.are_in(&Fields::of_event(event), "accepted_request", limit))?;
        }
    }
    Ok(())
}

/// Checks that an external request matches the event that initiated it.
fn check_external_request(
    context: Context<'_>,
    run: &MutableState,
    event: EventId,
    external: &ExternalRequest,
) -> Verdict {
    let Some(initiating) = context.event(run, event.0) else { return Ok(()) };
    let request = match &external.what {
        Some(What::StartChild(it)) => it.request.as_ref().map(Fields::of),
        Some(What::Signal(it)) if run.is_open() => it.request.as_ref().map(Fields::of),
        Some(What::Cancel(it)) => it.request.as_ref().map(Fields::of),
        _ => None,
    };
    if let (Some(What::StartChild(child)), Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(initiated))) =
        (&external.what, &initiating.attributes)
    {
        let has = child.request.as_ref().and_then(|request| request.priority.clone());
        same(
            "the priority of a child",
            has.unwrap_or_default(),
            priority(initiated.priority.as_ref(), run.execution.priority()),
        )?;
    }
    // The link of a signal's event is not an input. It names the request.
    let mut exceptions = "control";
    if let (Some(What::Signal(signal)), Some(named)) = (&external.what, signal_ids::request_id(initiating)) {
        same("the request id of a signal", signal.request.as_ref().map(|it| &it.request_id), Some(&named))?;
        exceptions = "control links";
    }
    request.map_or(Ok(()), |request| Fields::of_event(initiating).are_in(&request, exceptions, Duration::ZERO))
}

/// Compares an event with the earlier events from which it derives.
fn check_event(context: Context<'_>, run: &MutableState, event: &HistoryEvent) -> Verdict {
    // Most events are of these types, which repeat nothing from earlier events.
    if ROUTINE_EVENTS.contains(&event.event_type()) {
        return Ok(());
    }
    let fields = Fields::of_event(event);
    let earlier = |name: &str| Some(Fields::of_event(context.event(run, fields.id(name)?)?));
    if let Some(initiating) = earlier("initiated_event_id") {
        initiating.some_are_in(&fields, "namespace namespace_id workflow_id control header")?;
    }
    let last_of = |workflow: &WorkflowKey, id: &str| {
        let other = context.here().run(workflow, Some(RunId::parse(id).ok()?))?;
        Some(Fields::of_event(context.event(other, other.execution.close()?.event.0)?))
    };
    match &event.attributes {
        Some(E::TimerFiredEventAttributes(_)) => {
            earlier("started_event_id").map_or(Ok(()), |it| it.some_are_in(&fields, "timer_id"))
        }
        Some(E::WorkflowExecutionStartedEventAttributes(start)) if start.initiator() as i32 == 1 => {
            // After a conflict, the previous run may have a different close event, with another successor or none.
            let starts_it = |end: &Fields| {
                end.get("new_execution_run_id")
                    .is_some_and(|(_, id)| id.as_str() == Some(&start.original_execution_run_id))
            };
            let before = last_of(&run.run.workflow, &start.continued_execution_run_id)
                .filter(|end| end.get("backoff_start_interval").is_some() && starts_it(end));
            before.map_or(Ok(()), |it| it.are_in(&fields, "user_metadata event_group_markers identity", Duration::ZERO))
        }
        Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(_)) => {
            let action = run.kind_state::<SchedulerState>().and_then(|it| it.schedule.action?.action);
            action.map_or(Ok(()), |proto::temporal::api::schedule::v1::schedule_action::Action::StartWorkflow(it)| {
                Fields::of(&it).are_in(&fields, "workflow_id", Duration::ZERO)
            })
        }
        Some(attributes) => {
            let child = match attributes {
                E::ChildWorkflowExecutionCompletedEventAttributes(it) => (&it.namespace_id, &it.workflow_execution),
                E::ChildWorkflowExecutionFailedEventAttributes(it) => (&it.namespace_id, &it.workflow_execution),
                E::ChildWorkflowExecutionCanceledEventAttributes(it) => (&it.namespace_id, &it.workflow_execution),
                E::ChildWorkflowExecutionTimedOutEventAttributes(it) => (&it.namespace_id, &it.workflow_execution),
                _ => return Ok(()),
            };
            let end = NamespaceId::parse(child.0).ok().zip(child.1.as_ref()).and_then(|(namespace, it)| {
                last_of(&WorkflowKey { namespace, workflow: it.workflow_id.as_str().into() }, &it.run_id)
            });
            end.map_or(Ok(()), |end| end.some_are_in(&fields, "result failure details retry_state"))
        }
        None => Ok(()),
    }
}
