//! The description of a standalone activity or Nexus operation matches how it was started and how it closed.

use std::{collections::BTreeMap, time::Duration};

use proto::temporal::api::{
    activity::v1::{ActivityExecutionInfo, activity_execution_outcome::Value},
    enums::v1::WorkflowExecutionStatus as Status,
    failure::v1::{CanceledFailureInfo, Failure, TerminatedFailureInfo, failure::FailureInfo},
    workflowservice::v1::describe_nexus_operation_execution_response::Outcome,
};
use replicator::{
    ids::RunId,
    io::{Call, Failure as Refusal},
    time::Timestamp,
    workflow::{MutableState, views::describe::describe},
};
use simulations::checkers::{
    Exchange,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule, fields::Fields, required_fields};
use crate::{notation::reflect, testbed::ENDPOINT};

#[derive(Default)]
pub(super) struct StandaloneExecutions {
    /// The request that started each run.
    starts: BTreeMap<RunId, Fields>,
    /// The request that asked to cancel each run: its id, identity and reason.
    cancels: BTreeMap<RunId, [String; 3]>,
}

impl Rule for StandaloneExecutions {
    fn invariant(&self) -> &'static str {
        "a standalone execution is described accurately"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Replied(exchange) if exchange.is_isolated => {
                let start = match exchange.call {
                    Call::StartActivityExecution(it) => Some(Fields::of(&**it)),
                    Call::StartOperation(it) => Some(Fields::of(&**it)),
                    _ => None,
                };
                check_start(exchange)?;
                let begun = exchange.current.filter(|run| exchange.before.is_none_or(|before| before.run != run.run));
                if let Some((start, run)) = start.zip(begun) {
                    require(run.is_activity() || run.is_operation(), "it has no workflow")?;
                    self.starts.insert(run.run.run, start);
                    return self.check_run(context, run);
                }
                let both =
                    exchange.before.zip(exchange.after).filter(|(run, _)| run.is_activity() || run.is_operation());
                both.map_or(Ok(()), |(before, after)| self.check_call(context, exchange, before, after))
            }
            ClusterEvent::Committed(transaction, before) => {
                for (old, run) in context.written(transaction, before) {
                    self.check_run(context, run)?;
                    let is_one_change = !context.past.had(&[Disturbance::ChannelFault, Disturbance::NamespaceChange])
                        && context.has_decided(transaction, &run.run);
                    if let Some(old) = old.filter(|old| is_one_change && old.is_open() && !run.is_open()) {
                        check_last_attempt(context, old, run)?;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl StandaloneExecutions {
    fn check_run(&self, context: Context<'_>, run: &MutableState) -> Verdict {
        let (Some(start), now) = (self.starts.get(&run.run.run), context.testbed.now) else { return Ok(()) };
        let close = run.execution.close();
        require(
            context.here().visibility.get(&run.run).is_some_and(|it| it.memo.is_empty()),
            "its visibility record has no memo",
        )?;
        let is_alike = |status: &str| {
            run.execution.status().as_str_name().split("STATUS_").nth(1)
                == status.replace("PAUSED", "RUNNING").split("STATUS_").nth(1)
        };
        let pending = context
            .here()
            .records
            .get(&run.run.workflow.namespace)
            .map(|record| describe(run, record, now))
            .unwrap_or_default();
        if run.is_operation() {
            let description = run.describe_operation(now);
            let info = description.info.clone().unwrap_or_default();
            required_fields::check(&reflect(&description))?;
            start.are_in(&Fields::of(&info), "request_id links", Duration::ZERO)?;
            start.some_are_in(&Fields::of(&description), "input")?;
            pending
                .pending_nexus_operations
                .iter()
                .try_for_each(|it| Fields::of(it).are_in(&Fields::of(&info), "attempt operation_id", Duration::ZERO))?;
            same("its end", info.close_time, close.map(|it| it.time.into()))?;
            same(
                "whether it has a result",
                matches!(description.outcome, Some(Outcome::Result(_))),
                run.execution.status() == Status::Completed,
            )?;
            let has_failed = matches!(run.execution.status(), Status::Failed) && info.operation_token.is_empty();
            require(!has_failed || info.last_attempt_failure.is_some(), "it shows the attempt that ended it")?;
            // An attempt is counted when it starts.
            if let Some(pending) = pending.pending_nexus_operations.first() {
                let is_repeated = run
                    .operations
                    .open()
                    .any(|(_, it)| it.attempts.next.is_some_and(|next| Timestamp::from(next) <= now));
                let is_in_flight = is_repeated && info.operation_token.is_empty();
                same("its attempt", info.attempt, (pending.attempt + i32::from(is_in_flight)).max(1))?;
            }
            same("its callbacks", description.completion_callbacks.len(), run.callbacks.table.len())?;
            return require(
                is_alike(info.status().as_str_name()) && (info.state == 0) == close.is_some(),
                "it has its status",
            );
        }
        let description = run.describe_activity(now);
        let info = description.info.clone().unwrap_or_default();
        required_fields::check(&reflect(&description))?;
        if run.activities.table.iter().any(|(_, activity)| activity.control.changes == 0) {
            start.are_in(&Fields::of(&info), "links", Duration::ZERO)?;
        }
        start.some_are_in(&Fields::of(&description), "input")?;
        pending
            .pending_activities
            .iter()
            .try_for_each(|it| Fields::of(it).are_in(&Fields::of(&info), "state>run_state", Duration::ZERO))?;
        same(
            "its end",
            (info.close_time, info.execution_duration.is_some()),
            (close.map(|it| it.time.into()), close.is_some()),
        )?;
        same("its callbacks", description.callbacks.len(), run.callbacks.table.len())?;
        for (_, activity) in run.activities.table.iter().filter(|_| close.is_none()) {
            let is_paused = activity.control.pause.is_some() && activity.started.is_none();
            same("whether it is paused", info.status().as_str_name().ends_with("PAUSED"), is_paused)?;
            same("its heartbeats", info.total_heartbeat_count, activity.heartbeats)?;
        }
        let is_closed =
            info.run_state == 0 && info.next_attempt_schedule_time.is_none() && info.current_retry_interval.is_none();
        require(is_alike(info.status().as_str_name()) && is_closed == close.is_some(), "it has its status")
    }

    fn check_call(
        &mut self,
        context: Context<'_>,
        exchange: &Exchange<'_>,
        before: &MutableState,
        after: &MutableState,
    ) -> Verdict {
        let (now, run) = (context.testbed.now, before.run.run);
        let (id, identity, reason, ends) = match exchange.call {
            Call::CancelActivityExecution(it) => (&it.request_id, &it.identity, &it.reason, false),
            Call::CancelOperation(it) => (&it.request_id, &it.identity, &it.reason, false),
            Call::TerminateActivityExecution(it) => (&it.request_id, &it.identity, &it.reason, true),
            Call::TerminateOperation(it) => (&it.request_id, &it.identity, &it.reason, true),
            _ if before.is_activity() && before.is_open() && !after.is_open() => {
                // During a partition, each cluster may get a cancellation request.
                let is_known = !context.past.had(&[Disturbance::Partition])
                    || !matches!(exchange.call, Call::CancelActivity { .. });
                return if is_known { self.check_end(exchange, before, after) } else { Ok(()) };
            }
            _ => return Ok(()),
        };
        if !before.is_open() {
            return Ok(());
        }
        let failure = match after.is_activity() {
            true => after.describe_activity(now).outcome.and_then(|it| match it.value? {
                Value::Failure(it) => Some(it),
                Value::Result(_) => None,
            }),
            false => after.describe_operation(now).outcome.and_then(|it| match it {
                Outcome::Failure(it) => Some(it),
                Outcome::Result(_) => None,
            }),
        };
        if ends {
            let info = FailureInfo::TerminatedFailureInfo(TerminatedFailureInfo { identity: identity.clone() });
            return same(
                "its failure",
                failure.map(|it| (it.message, it.failure_info)),
                Some((reason.clone(), Some(info))),
            );
        }
        let was_cancel_requested = before.activities.table.iter().any(|(_, it)| it.cancel_requested.is_some())
            || before.operations.open().any(|(_, it)| it.cancellation.is_some());
        if was_cancel_requested {
            let is_same = self
                .cancels
                .get(&run)
                .map(|[first, ..]| first == id)
                .filter(|_| !context.past.had(&[Disturbance::Partition]));
            return is_same.map_or(Ok(()), |is_same| {
                same("whether a repeated cancellation request succeeds", exchange.reply.is_ok(), is_same)
            });
        }
        self.cancels.insert(run, [id, identity, reason].map(String::clone));
        let shown_reason = match after.is_activity() {
            true => after.describe_activity(now).info.map(|it| it.canceled_reason),
            false => after.describe_operation(now).info.and_then(|it| it.cancellation_info).map(|it| it.reason),
        };
        same("its cancellation reason", shown_reason.as_ref(), Some(reason))?;
        // An activity that no worker has started is canceled immediately.
        let waited = before.activities.table.iter().any(|(_, it)| it.started.is_none());
        let details = failure.and_then(|it| match it.failure_info? {
            FailureInfo::CanceledFailureInfo(it) => it.details,
            _ => None,
        });
        same("whether its failure has details", details.is_some(), waited)?;
        same("its status", after.execution.status(), if waited { Status::Canceled } else { Status::Running })
    }

    /// Checks an activity that a worker has closed.
    fn check_end(&self, exchange: &Exchange<'_>, before: &MutableState, after: &MutableState) -> Verdict {
        let description = after.describe_activity(exchange.now);
        let (info, outcome) = (description.info.unwrap_or_default(), description.outcome.and_then(|it| it.value));
        let was_done_by = |identity: &String, info: &ActivityExecutionInfo| {
            same(
                "its last attempt",
                (&info.last_worker_identity, info.last_attempt_complete_time, info.last_started_time.is_some()),
                (identity, Some(exchange.now.into()), true),
            )
        };
        let earlier = before.describe_activity(exchange.now).info.unwrap_or_default();
        Fields::of(&earlier).some_are_in(
            &Fields::of(&info),
            "activity_id activity_type task_queue attempt retry_policy priority start_to_close_timeout",
        )?;
        match exchange.call {
            Call::CompleteActivity { result, identity, .. } => {
                same("its outcome", outcome, Some(Value::Result(result.clone().unwrap_or_default())))
                    .and(was_done_by(identity, &info))
            }
            Call::FailActivity { failure, identity, .. } => {
                let failure = failure.clone().map(|it| *it);
                same("its failure", (outcome, &info.last_failure), (failure.clone().map(Value::Failure), &failure))
                    .and(was_done_by(identity, &info))
            }
            Call::CancelActivity { details, .. } => {
                let Some([_, identity, _]) = self.cancels.get(&after.run.run) else { return Ok(()) };
                let expected = FailureInfo::CanceledFailureInfo(CanceledFailureInfo {
                    details: details.clone(),
                    identity: identity.clone(),
                });
                require(
                    matches!(outcome, Some(Value::Failure(Failure { failure_info: Some(info), .. })) if info == expected),
                    "it says who cancelled it",
                )
            }
            _ => Ok(()),
        }
    }
}

/// An execution that closes without a response to its attempt keeps what was known of the last attempt.
fn check_last_attempt(context: Context<'_>, old: &MutableState, run: &MutableState) -> Verdict {
    let (now, has_timed_out) = (context.testbed.now, run.execution.status() == Status::TimedOut);
    if run.is_operation() {
        let [was, is] = [old, run].map(|run| run.describe_operation(now).info.unwrap_or_default());
        let last = context.events(run, old.next_event_id()).filter(|_| run.execution.status() != Status::Terminated);
        require(last.flat_map(|event| &event.links).all(|link| is.links.contains(link)), "it has its handler's links")?;
        if has_timed_out || !was.operation_token.is_empty() {
            return same("its last failure", is.last_attempt_failure, was.last_attempt_failure);
        }
        let is_done = run.execution.status() == Status::Completed && is.operation_token.is_empty();
        return require(!is_done || is.last_attempt_complete_time.is_none(), "an attempt that succeeds shows no end");
    }
    if run.is_activity() && has_timed_out {
        let [was, is] = [old, run].map(|run| run.describe_activity(now).info.unwrap_or_default());
        let has_started = old.activities.table.iter().any(|(_, activity)| activity.started.is_some());
        let end = if has_started { Some(now.into()) } else { was.last_attempt_complete_time };
        same("the end of its last attempt", is.last_attempt_complete_time, end)?;
        require(
            if has_started { is.last_failure.is_some() } else { is.last_failure == was.last_failure },
            "only an attempt can fail",
        )?;
    }
    Ok(())
}

/// An operation needs an endpoint. A start that returns the open run instead attaches its request id to it, if
/// requested.
fn check_start(exchange: &Exchange<'_>) -> Verdict {
    let (request, attaches) = match exchange.call {
        Call::StartOperation(it) => {
            let is_unknown = matches!(exchange.reply, Err(Refusal::NotFound(_)));
            require(!is_unknown || it.endpoint != ENDPOINT, "an existing endpoint is found")?;
            require(exchange.reply.is_err() || it.endpoint == ENDPOINT, "it has an endpoint")?;
            (&it.request_id, it.on_conflict_options.is_some_and(|it| it.attach_request_id))
        }
        Call::StartActivityExecution(it) => {
            (&it.request_id, it.on_conflict_options.is_some_and(|it| it.attach_request_id))
        }
        _ => return Ok(()),
    };
    let Some(run) = exchange.current.filter(|run| exchange.reply.is_ok() && run.execution.start.request_id != *request)
    else {
        return Ok(());
    };
    require(
        !attaches || run.execution.options.attached_requests.contains_key(request),
        "the request id is attached to the run",
    )
}
