//! A schedule is created once, applies callers' requests, wakes for its next action, and knows which of its workflows
//! are running.

use std::collections::BTreeSet;

use proto::temporal::api::{schedule::v1::Schedule, workflowservice::v1::UpdateScheduleRequest};
use replicator::{
    io::{Call, Failure},
    schedule::PREFIX,
    workflow::{MutableState, kinds::SchedulerState},
};
use simulations::checkers::{
    Exchange, has_inherited_signal,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule, prompt_replication::is_caught_up};

pub(super) struct Schedules;

impl Rule for Schedules {
    fn invariant(&self) -> &'static str {
        "a schedule follows its requests"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Replied(exchange) => check_call(exchange),
            ClusterEvent::Idle => {
                let is_schedule = |run: &&MutableState| run.run.workflow.workflow.as_str().starts_with(PREFIX);
                context
                    .writable_runs()
                    .filter(is_schedule)
                    .filter(|run| run.is_open())
                    .try_for_each(|run| check(context, run))
            }
            _ => Ok(()),
        }
    }
}

fn check_call(exchange: &Exchange<'_>) -> Verdict {
    let Some((before, now)) = exchange.before.filter(|before| before.is_open()).zip(exchange.current) else {
        return Ok(());
    };
    let has_request = |request: &String| {
        now.run != before.run || now.signals.requests.get(request).is_some() || has_inherited_signal(now, request)
    };
    if let Call::UpdateSchedule(it) = exchange.call
        && exchange.is_isolated
        && before.signals.requests.get(&it.request_id).is_none()
    {
        let last = before.kind_state::<SchedulerState>().map_or(0, |it| it.state.conflict_token);
        let is_stale = !it.conflict_token.is_empty() && *it.conflict_token != last.to_be_bytes();
        let is_refused = matches!(exchange.reply, Err(Failure::FailedPrecondition(reason)) if reason.contains("token"));
        same("whether its token is refused", is_refused, is_stale)?;
    }
    match exchange.call {
        Call::CreateSchedule(it) if exchange.is_isolated => same(
            "whether it is the same request",
            exchange.reply.is_ok(),
            it.request_id == before.execution.start.request_id,
        ),
        Call::PatchSchedule(it) if exchange.reply.is_ok() => require(has_request(&it.request_id), "it has the patch"),
        Call::UpdateSchedule(it) if exchange.reply.is_ok() => {
            require(has_request(&it.request_id), "it has the update")?;
            let is_new = exchange.is_isolated && before.signals.requests.get(&it.request_id).is_none();
            if is_new { check_update(it, before, now) } else { Ok(()) }
        }
        _ => Ok(()),
    }
}

/// An update sets the definition. If it includes a memo or search attributes, it replaces those that callers set.
fn check_update(request: &UpdateScheduleRequest, before: &MutableState, after: &MutableState) -> Verdict {
    let SchedulerState { schedule, .. } = after.kind_state().ok_or("it has no scheduler state")?;
    require(
        schedule == Schedule { state: None, ..request.schedule.clone().unwrap_or_default() },
        "it has the definition",
    )?;
    let given = |names: &mut dyn Iterator<Item = &String>| {
        BTreeSet::from_iter(
            names.filter(|name| !name.starts_with("Temporal") && !name.starts_with("meridian-")).cloned(),
        )
    };
    let memo = request.memo.as_ref().map_or(&before.execution.memo, |memo| &memo.fields);
    same("its memo", given(&mut after.execution.memo.keys()), given(&mut memo.keys()))?;
    let attributes =
        request.search_attributes.as_ref().map_or(&before.execution.search_attributes, |it| &it.indexed_fields);
    same("its search attributes", given(&mut after.execution.search_attributes.keys()), given(&mut attributes.keys()))
}

fn check(context: Context<'_>, run: &MutableState) -> Verdict {
    let SchedulerState { state, .. } = run.kind_state().ok_or("it has no scheduler state")?;
    require(
        0 < state.version || context.testbed.clusters.iter().any(|it| it.records.values().any(|it| !it.is_global)),
        "it has decided",
    )?;
    require(run.workflow_task.pending.is_none(), "it needs no worker")?;
    let is_paused = state.state.as_ref().is_some_and(|state| state.paused);
    let has_work =
        state.info.iter().any(|info| !info.running_workflows.is_empty()) || !run.pending_externals.table.is_empty();
    require(is_paused || has_work || !run.timers.table.is_empty(), "it has a timer, if only to close")?;
    let is_busy = context.here().states().any(|run| run.pending_externals.needing_call().next().is_some());
    if is_busy
        || !is_caught_up(context, 0)
        || !context.past.deleted.is_empty()
        || context.past.had(&[Disturbance::Partition, Disturbance::Restore])
    {
        return Ok(());
    }
    let is_scheduled_by_it =
        |other: &&MutableState| other.scheduled_by().as_deref() == Some(run.run.workflow.workflow.as_str());
    let open = context.here().states().filter(|other| other.is_open()).filter(is_scheduled_by_it);
    let known = state.info.iter().flat_map(|info| &info.running_workflows).map(|it| it.workflow_id.as_str());
    let open: BTreeSet<_> = open.map(|other| other.run.workflow.workflow.as_str()).collect();
    same("a workflow that it wrongly considers running", known.into_iter().find(|id| !open.contains(id)), None)
}
