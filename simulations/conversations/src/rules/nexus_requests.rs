//! Requests to Nexus handlers and callbacks are sent when they are due, and a run handles each response as the API
//! specifies.

use std::{cell::LazyCell, time::Duration};

use proto::{
    meridian::nexus::v1::{Attempts, Completion, Outcome, Reference},
    temporal::api::{
        common::v1::Link,
        enums::v1::{CallbackState, EventType as Kind, NexusOperationCancellationState as Cancelling},
        failure::v1::{Failure, failure::FailureInfo},
        history::v1::{HistoryEvent, history_event::Attributes as E},
        update::v1::outcome::Value,
        workflowservice::v1::DescribeWorkflowExecutionResponse as Description,
    },
};
use replicator::{
    ids::EventId,
    io::{Call, Delivery, Failure as Refusal, Outbound, OutboundId, Output, Purpose},
    time::Timestamp,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::{MutableState, views::describe::describe},
};
use simulations::checkers::{
    Exchange,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule, fields::Fields, prompt_replication::is_caught_up};

#[derive(Default)]
pub(super) struct NexusRequests {
    /// The last response of a handler, and the number of attempts before it.
    response: Option<(OutboundId, Delivery, i32)>,
}

impl Rule for NexusRequests {
    fn invariant(&self) -> &'static str {
        "handlers are called on time, and their responses are applied"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Emitted(Output::Outbound(id, request)) => {
                context.here().state(&id.run).map_or(Ok(()), |run| check_request(context, run, id, request))
            }
            ClusterEvent::Delivered(id, delivery) => {
                let run = context
                    .writable_runs()
                    .find(|run| run.run == id.run)
                    .filter(|_| !context.past.had(&[Disturbance::Partition]));
                let before = run.and_then(|run| pending_requests(run).find(|(purpose, _)| *purpose == id.purpose));
                self.response = before.map(|(_, attempts)| (id.clone(), delivery.clone(), attempts.count));
                Ok(())
            }
            ClusterEvent::Replied(exchange) if exchange.is_isolated => {
                if let (
                    Call::CompleteOperation(named, completion),
                    Err(Refusal::NotFound(_) | Refusal::WorkflowNotReady(_)),
                ) = (exchange.call, exchange.reply)
                {
                    check_refusal(context, named, completion, exchange)?;
                }
                let (Call::CompleteOperation(named, completion), Some(before), Some(after)) =
                    (exchange.call, exchange.before, exchange.after)
                else {
                    return Ok(());
                };
                // A run that exceeds its limits is terminated instead.
                let is_too_long =
                    before.is_open() && !after.is_open() && context.past.had(&[Disturbance::ConfigChange]);
                if is_too_long || exchange.current.is_none_or(|current| current.run != before.run) {
                    return Ok(());
                }
                let pending = before.operations.get(EventId(named.event_id));
                same(
                    "whether a completion callback is accepted",
                    exchange.reply.is_ok(),
                    pending.is_some_and(|it| it.scheduled.request_id == named.request_id),
                )?;
                exchange.reply.iter().try_for_each(|_| {
                    // The handler's completion arrived before its response to the start.
                    if pending.is_some_and(|it| it.token().is_none()) {
                        let start = find_event(context, after, named.event_id, Kind::NexusOperationStarted)?;
                        same("the links of its start", &start.links, &completion.links)?;
                    }
                    check_end(context, after, named.event_id, &completion.outcome.clone().unwrap_or_default(), &[])
                })
            }
            ClusterEvent::Idle => {
                if let Some((id, delivery, count)) =
                    self.response.take_if(|(id, ..)| context.writable_runs().any(|run| run.run == id.run))
                {
                    context
                        .here()
                        .state(&id.run)
                        .map_or(Ok(()), |run| check_response(context, run, id.purpose, &delivery, count))?;
                }
                context.writable_runs().try_for_each(|run| check_sent(context, run))
            }
            _ => Ok(()),
        }
    }
}

/// A handler is told to retry if its operation may still be replicated from another cluster, for three days after the
/// operation closed.
fn check_refusal(context: Context<'_>, named: &Reference, completion: &Completion, exchange: &Exchange<'_>) -> Verdict {
    let scheduled = VersionHistoryItem { event_id: EventId(named.event_id), version: FailoverVersion(named.version) };
    let Some(record) = context.here().records.values().find(|record| record.id.to_string() == named.namespace_id)
    else {
        return Ok(());
    };
    let run = exchange.before.filter(|run| run.run.run.to_string() == named.run_id);
    let is_here =
        run.is_some_and(|run| !run.execution.is_zombie() && run.histories.current().versions.contains(scheduled));
    let is_recent =
        completion.close_time.is_none_or(|end| context.testbed.now < Timestamp::from(end) + Duration::from_hours(72));
    let may_come = scheduled.version != record.home().version && !is_here && is_recent;
    let is_retried = matches!(exchange.reply, Err(Refusal::WorkflowNotReady(_)));
    // Once all peers have quiesced, only a quarantine, a resync or a former member can still bring it.
    let is_quiesced =
        scheduled.version < record.home().version && context.here().shard.unquiesced_peers(record.id).is_empty();
    let shard = &context.here().shard;
    let has_all_writes = shard.quarantined().next().is_none()
        && shard.quarantined_in_store() == 0
        && shard.pending_resyncs().next().is_none()
        && record.clusters.len() == context.testbed.clusters.len();
    same(
        "whether the handler is told to retry",
        is_retried,
        may_come && (!is_quiesced || !has_all_writes && is_retried),
    )
}

/// The requests that a run has to send, each with its attempts so far.
fn pending_requests(run: &MutableState) -> impl Iterator<Item = (Purpose, Attempts)> {
    let has_response = |scheduled: EventId| {
        let mut buffered = run.local.buffered.iter().filter(|it| {
            matches!(
                it.event_type(),
                Kind::NexusOperationCancelRequestCompleted | Kind::NexusOperationCancelRequestFailed
            )
        });
        buffered.any(|event| Fields::of_event(event).id("scheduled_event_id") == Some(scheduled.0))
    };
    let operations = run.operations.open().filter_map(move |(scheduled, operation)| match operation.token() {
        None => Some((Purpose::Start(scheduled), *operation.attempts.clone())),
        Some(_) => {
            let cancellation = operation
                .cancellation
                .as_ref()
                .filter(|it| it.state() == Cancelling::Scheduled && !has_response(scheduled))?;
            Some((Purpose::Cancel(scheduled), cancellation.attempts.clone().unwrap_or_default()))
        }
    });
    operations.chain(run.callbacks.table.iter().filter_map(|(number, callback)| {
        let progress = callback.progress.as_ref().filter(|it| it.state() == CallbackState::Scheduled)?;
        Some((Purpose::Callback(*number), progress.attempts.clone().unwrap_or_default()))
    }))
}

fn check_sent(context: Context<'_>, run: &MutableState) -> Verdict {
    let (here, now) = (context.here(), context.testbed.now);
    let description =
        LazyCell::new(|| here.records.get(&run.run.workflow.namespace).map(|record| describe(run, record, now)));
    // A request must not leave before the synchronous replica has confirmed its run.
    let awaits_replica = || {
        here.records.get(&run.run.workflow.namespace).is_some_and(|it| it.sync_replica.is_some())
            && !is_caught_up(context, 100)
    };
    for (purpose, attempts) in pending_requests(run) {
        let is_due = attempts.next.is_none_or(|next| Timestamp::from(next) <= now);
        let is_in_flight = here.outbound.keys().any(|id| (&id.run, id.purpose) == (&run.run, purpose));
        require(
            is_in_flight || !is_due || awaits_replica() || GUARANTEED_CONCURRENCY <= here.outbound.len(),
            "a request that is due is in flight",
        )?;
        description.iter().try_for_each(|description| check_described(description, now, purpose, &attempts))?;
    }
    // The last run of a chain invokes its callbacks. Another run takes over those of a run that was reset or lost a
    // conflict.
    let Some(close) = run.execution.close() else { return Ok(()) };
    let is_last = close.next_run.is_none() && close.status.as_str_name() != "WORKFLOW_EXECUTION_STATUS_TERMINATED";
    let mut of_updates = run.callbacks.table.iter().filter(|(_, it)| it.update.is_some());
    require(close.next_run.is_none() || of_updates.all(|(_, it)| it.progress.is_some()), "updates end with their run")?;
    require(
        !is_last || run.callbacks.table.iter().all(|(_, it)| it.progress.is_some()),
        "closing a run makes its callbacks due",
    )
}

/// Checks that the description shows the attempts of a request.
fn check_described(description: &Description, now: Timestamp, purpose: Purpose, attempts: &Attempts) -> Verdict {
    let operation = |id: EventId| description.pending_nexus_operations.iter().find(|it| it.scheduled_event_id == id.0);
    let shown = match purpose {
        Purpose::Start(id) => {
            operation(id).map(|it| (it.state().as_str_name(), Fields::of(it), it.next_attempt_schedule_time))
        }
        Purpose::Cancel(id) => operation(id)
            .and_then(|it| it.cancellation_info.as_ref())
            .map(|it| (it.state().as_str_name(), Fields::of(it), it.next_attempt_schedule_time)),
        Purpose::Callback(number) => description
            .callbacks
            .get(number as usize)
            .map(|it| (it.state().as_str_name(), Fields::of(it), it.next_attempt_schedule_time)),
    };
    let (state, fields, next) = shown.ok_or("a request is not described")?;
    let backoff_end = attempts.next.filter(|next| now < Timestamp::from(*next));
    let expected =
        backoff_end.map_or("SCHEDULED", |_| if attempts.blocked.is_empty() { "BACKING_OFF" } else { "BLOCKED" });
    require(state.ends_with(expected) && next == backoff_end, "the description shows when a request is sent")?;
    let names = "count>attempt last_end>last_attempt_complete_time last_failure>last_attempt_failure";
    Fields::of(attempts).are_in(
        &fields,
        &format!("{names} {}", backoff_end.map_or("", |_| "blocked>blocked_reason")),
        Duration::ZERO,
    )
}

fn check_request(context: Context<'_>, run: &MutableState, id: &OutboundId, request: &Outbound) -> Verdict {
    let Some((_, attempts)) = pending_requests(run).find(|(purpose, _)| *purpose == id.purpose) else {
        return Err("a request is sent that is not pending".into());
    };
    require(
        attempts.next.is_none_or(|next| Timestamp::from(next) <= context.testbed.now),
        "a request is not sent before it is due",
    )?;
    match (id.purpose, request) {
        (Purpose::Start(scheduled), Outbound::Start { operation, reference, timeout, .. }) => {
            let event = context.event(run, scheduled.0).ok_or("it has no event")?;
            Fields::of_event(event).are_in(&Fields::of(&**operation), "", Duration::ZERO)?;
            if run.is_operation() {
                let input = run.execution.start.attributes.input.as_ref().and_then(|all| all.payloads.first());
                same("its input", operation.input.as_ref(), input)?;
            }
            same("its reference", (reference.event_id, &reference.request_id), (scheduled.0, &operation.request_id))?;
            let span = |time: Option<prost_types::Duration>| {
                Some(replicator::time::duration(time.as_ref())).filter(|it| !it.is_zero())
            };
            let left = span(operation.schedule_to_close_timeout).map(|whole| {
                (event.event_time.map_or(Timestamp::ZERO, Timestamp::from) + whole).since(context.testbed.now)
            });
            let expected = left.into_iter().chain(span(operation.start_to_close_timeout)).min();
            // The request was built before a write that was held.
            let is_older = context.past.had(&[Disturbance::ChannelFault]) && expected < *timeout;
            if is_older { Ok(()) } else { same("the handler's timeout", *timeout, expected) }
        }
        (Purpose::Cancel(scheduled), Outbound::Cancel { token, .. }) => {
            same("its token", Some(token.as_str()), run.operations.get(scheduled).and_then(|it| it.token()))
        }
        (Purpose::Callback(number), Outbound::Callback { completion, .. })
            if let Some(update) = run.callbacks.table.get(&number).and_then(|it| it.update.as_ref()) =>
        {
            let Outcome { result, failure, .. } = completion.outcome.clone().ok_or("it has no outcome")?;
            let last = run.updates.table.get(&update.update_id).and_then(|it| context.event(run, it.event.0));
            // An update that only a losing branch accepted has no event in the run that closed without it.
            require(
                last.is_some()
                    || !run.is_open() && context.past.had(&[Disturbance::Partition, Disturbance::ChannelFault]),
                "its update has an event",
            )?;
            let has_outcome = match last.and_then(|event| event.attributes.clone()) {
                Some(E::WorkflowExecutionUpdateCompletedEventAttributes(it)) => {
                    match it.outcome.and_then(|it| it.value) {
                        Some(Value::Success(all)) => failure.is_none() && result == all.payloads.into_iter().next(),
                        Some(Value::Failure(expected)) => failure == Some(expected),
                        None => failure.is_none(),
                    }
                }
                Some(E::WorkflowExecutionUpdateAcceptedEventAttributes(_)) => failure.is_some() && !run.is_open(),
                _ => failure.is_some(),
            };
            require(has_outcome, "a callback carries its update's outcome")
        }
        (Purpose::Callback(_), Outbound::Callback { completion, .. }) if !run.is_activity() && !run.is_operation() => {
            let end =
                run.execution.close().and_then(|close| context.event(run, close.event.0)).ok_or("the run is open")?;
            let Outcome { result, failure, is_canceled } = completion.outcome.clone().unwrap_or_default();
            let has_outcome = match (end.attributes.clone(), failure.clone().and_then(|it| it.failure_info)) {
                (Some(E::WorkflowExecutionCompletedEventAttributes(it)), _) => {
                    failure.is_none() && result == it.result.and_then(|all| all.payloads.into_iter().next())
                }
                (Some(E::WorkflowExecutionFailedEventAttributes(it)), _) => failure == it.failure,
                (
                    Some(E::WorkflowExecutionCanceledEventAttributes(it)),
                    Some(FailureInfo::CanceledFailureInfo(info)),
                ) => info.details == it.details,
                (Some(E::WorkflowExecutionTimedOutEventAttributes(_)), Some(FailureInfo::TimeoutFailureInfo(_)))
                | (
                    Some(E::WorkflowExecutionTerminatedEventAttributes(_)),
                    Some(FailureInfo::TerminatedFailureInfo(_)),
                ) => true,
                _ => false,
            };
            require(
                has_outcome && is_canceled == (end.event_type() == Kind::WorkflowExecutionCanceled),
                "a callback carries the run's outcome",
            )
        }
        _ => Ok(()),
    }
}

/// `count` is the number of attempts before this one.
fn check_response(
    context: Context<'_>,
    run: &MutableState,
    purpose: Purpose,
    delivery: &Delivery,
    count: i32,
) -> Verdict {
    let left = pending_requests(run).find(|(other, _)| *other == purpose).map(|(_, attempts)| attempts);
    let backoff = match (delivery, purpose) {
        (Delivery::Failed(_), _) => Duration::from_millis(800 << count.min(12)).min(Duration::from_mins(48)),
        (Delivery::Blocked(_, backoff), _) => *backoff,
        (_, Purpose::Callback(number)) => {
            let state = run.callbacks.table.get(&number).and_then(|it| it.progress.as_ref()).map(|it| it.state());
            let is_refused = matches!(delivery, Delivery::Refused(_));
            return same(
                "the state of a callback",
                state,
                Some(if is_refused { CallbackState::Failed } else { CallbackState::Succeeded }),
            );
        }
        (Delivery::Refused(_), Purpose::Cancel(id)) => {
            return find_event(context, run, id.0, Kind::NexusOperationCancelRequestFailed).map(drop);
        }
        (_, Purpose::Cancel(id)) => {
            return find_event(context, run, id.0, Kind::NexusOperationCancelRequestCompleted).map(drop);
        }
        (Delivery::Started(token, links), Purpose::Start(id)) => {
            let event = find_event(context, run, id.0, Kind::NexusOperationStarted)?;
            return same(
                "its token and links",
                (run.operations.get(id).and_then(|it| it.token()), &event.links),
                (Some(token.as_str()), links),
            );
        }
        (Delivery::Ended(outcome, links), Purpose::Start(id)) => return check_end(context, run, id.0, outcome, links),
        (Delivery::Accepted, Purpose::Start(id)) => return check_end(context, run, id.0, &Outcome::default(), &[]),
        (Delivery::Refused(failure), Purpose::Start(id)) => {
            return check_end(
                context,
                run,
                id.0,
                &Outcome { failure: Some(failure.clone()), ..Outcome::default() },
                &[],
            );
        }
    };
    let (left, now) = (left.ok_or("a failed request is not retried")?, context.testbed.now);
    let is_timely = left.next.is_some_and(|next| (now + backoff..=now + backoff + backoff / 4).contains(&next.into()));
    require(is_timely, "a request backs off for the expected time, plus at most a quarter")?;
    match delivery {
        Delivery::Blocked(reason, _) => same("its attempts", (left.count, &left.blocked), (count, reason)),
        _ => same(
            "its attempts",
            (left.count, left.last_end, left.last_failure.is_some()),
            (count + 1, Some(now.into()), true),
        ),
    }
}

/// Finds an operation's event of this kind.
fn find_event(context: Context<'_>, run: &MutableState, scheduled: i64, kind: Kind) -> Result<HistoryEvent, String> {
    let mut events = context.events(run, EventId(scheduled)).cloned().chain(run.local.buffered.iter().cloned());
    let event =
        events.find(|it| it.event_type() == kind && Fields::of_event(it).id("scheduled_event_id") == Some(scheduled));
    event.ok_or(format!("there is no event {kind:?}"))
}

fn check_end(context: Context<'_>, run: &MutableState, scheduled: i64, outcome: &Outcome, links: &[Link]) -> Verdict {
    // A cluster truncates an outcome that is too large for an event.
    if context.testbed.settings.limits.defaults.blob_size.min(1_000) < prost::Message::encoded_len(outcome)
        || !run.is_open() && !run.is_operation()
    {
        return Ok(());
    }
    let kind = match &outcome.failure {
        None => Kind::NexusOperationCompleted,
        Some(_) if outcome.is_canceled => Kind::NexusOperationCanceled,
        Some(_) => Kind::NexusOperationFailed,
    };
    let event = find_event(context, run, scheduled, kind)?;
    same("its links", &*event.links, links)?;
    let cause = |failure: Option<Failure>| failure.and_then(|it| it.cause).map(|it| (it.message, it.failure_info));
    let given = outcome.failure.clone().map(|it| (it.message, it.failure_info));
    match event.attributes {
        Some(E::NexusOperationCompletedEventAttributes(it)) => same("its result", &it.result, &outcome.result),
        Some(E::NexusOperationFailedEventAttributes(it)) => same("its failure", cause(it.failure), given),
        Some(E::NexusOperationCanceledEventAttributes(it)) => require(
            matches!(cause(it.failure), Some((_, Some(FailureInfo::CanceledFailureInfo(_))))),
            "SDKs recognize it as a cancellation",
        ),
        _ => Ok(()),
    }
}

/// Only this many requests are guaranteed to be sent concurrently.
const GUARANTEED_CONCURRENCY: usize = 24;

/// The number of a run's callbacks that were delivered or have failed permanently.
pub(super) fn ended_callbacks(run: &MutableState) -> usize {
    let states = run.callbacks.table.iter().filter_map(|(_, it)| it.progress.as_ref().map(|it| it.state()));
    states.filter(|state| matches!(state, CallbackState::Succeeded | CallbackState::Failed)).count()
}
