//! Checks start requests: whether a run starts, and with which options.
#![allow(deprecated, reason = "callers still use TERMINATE_IF_RUNNING")]

use std::{borrow::Cow, time::Duration};

use proto::{
    meridian::errand::v1::errand::What,
    temporal::api::{
        enums::v1::{
            WorkflowExecutionStatus as Status, WorkflowIdConflictPolicy as Conflict, WorkflowIdReusePolicy as Reuse,
        },
        history::v1::history_event::Attributes as E,
        workflow::v1::OnConflictOptions,
        workflowservice::v1::StartWorkflowExecutionRequest as Start,
    },
};
use replicator::{
    io::{Call, Failure, Response},
    task::TaskKind,
    time::Timestamp,
    workflow::MutableState,
};

use super::{
    Exchange, has_inherited_signal, is_running,
    validation::{
        are_always_valid, are_valid_durations, is_valid_activity, is_valid_cron, is_valid_operation,
        is_valid_retry_policy,
    },
};
use crate::{
    checkers::{
        cron::Cron,
        defaults::{self, duration_or_zero},
        is_ordinary,
        verdict::{Verdict, require, same},
    },
    program::SEARCH_ATTRIBUTE,
};

/// Returns the fields common to all kinds of start, and whether the rest of the request is valid.
fn as_start(call: &Call) -> Option<(Cow<'_, Start>, bool)> {
    /// Builds a start request from these fields of another request.
    macro_rules! with {
        ($from:ident: $($field:ident)*) => { Start { $($field: $from.$field.clone(),)* ..Start::default() } };
    }
    macro_rules! standalone {
        ($from:ident) => {
            Cow::Owned(Start {
                workflow_id_reuse_policy: $from.id_reuse_policy,
                workflow_id_conflict_policy: $from.id_conflict_policy,
                on_conflict_options: $from.on_conflict_options.map(|it| OnConflictOptions {
                    attach_request_id: it.attach_request_id,
                    attach_completion_callbacks: it.attach_completion_callbacks,
                    attach_links: it.attach_links,
                }),
                ..with!($from: request_id search_attributes completion_callbacks links)
            })
        };
    }
    Some(match call {
        Call::Start(start) | Call::UpdateWithStart(start, _) => (Cow::Borrowed(&**start), true),
        Call::ExternalRequest(external) => match &external.what {
            Some(What::StartChild(child)) if external.from.is_some() => (Cow::Borrowed(child.request.as_ref()?), true),
            _ => return None,
        },
        Call::SignalWithStart(both) => {
            let start = with!(both: request_id workflow_id input memo search_attributes retry_policy cron_schedule
                workflow_execution_timeout workflow_run_timeout workflow_task_timeout workflow_start_delay
                workflow_id_reuse_policy workflow_id_conflict_policy versioning_override time_skipping_config);
            (Cow::Owned(start), both.workflow_id_conflict_policy() != Conflict::Fail)
        }
        Call::StartActivityExecution(it) => {
            let times = [
                it.schedule_to_close_timeout,
                it.start_to_close_timeout,
                it.schedule_to_start_timeout,
                it.heartbeat_timeout,
            ];
            let is_valid = is_valid_activity(&it.activity_id, it.activity_type.as_ref(), it.task_queue.as_ref(), times);
            (standalone!(it), is_valid && is_valid_retry_policy(it.retry_policy.as_ref()))
        }
        Call::StartOperation(it) => {
            let times = [it.schedule_to_close_timeout, it.schedule_to_start_timeout, it.start_to_close_timeout];
            (standalone!(it), is_valid_operation([&it.service, &it.operation], times, &it.nexus_header))
        }
        _ => return None,
    })
}

fn is_valid_start(start: &Start) -> bool {
    let policies_fit = match (start.workflow_id_reuse_policy(), start.workflow_id_conflict_policy()) {
        (Reuse::TerminateIfRunning, conflict) => conflict == Conflict::Unspecified,
        policies => policies != (Reuse::RejectDuplicate, Conflict::TerminateExisting),
    };
    let times = [start.workflow_execution_timeout, start.workflow_run_timeout, start.workflow_task_timeout];
    policies_fit
        && are_valid_durations(&times)
        && are_valid_durations(&[start.workflow_start_delay])
        && is_valid_retry_policy(start.retry_policy.as_ref())
        && is_valid_cron(&start.cron_schedule)
        && start.time_skipping_config.is_none()
        && !start.workflow_id.starts_with("temporal-sys-")
}

pub(super) fn check(exchange: &Exchange<'_>) -> Verdict {
    let Some((start, is_remainder_valid)) = as_start(exchange.call) else { return Ok(()) };
    let begun = exchange.current.filter(|run| exchange.before.is_none_or(|before| before.run != run.run));
    let begun = begun.filter(|run| {
        run.execution.start.request_id == start.request_id && run.execution.start.first_run == run.run.run
    });
    if let Some(run) = begun.filter(|run| is_ordinary(run) && run.lineage.resets().is_empty()) {
        check_new(exchange, &start, run)?;
    }
    // The update may be a duplicate, and the call may wait.
    if matches!(exchange.call, Call::UpdateWithStart(..)) {
        return require(begun.is_none() || is_valid_start(&start), "only a valid start request starts a run");
    }
    if !is_remainder_valid
        || !is_valid_start(&start)
        || exchange.context.limits.callbacks < start.completion_callbacks.len()
    {
        return exchange.succeeds(false).map(drop);
    }
    let is_plain = start.versioning_override.is_none() && are_always_valid(start.search_attributes.as_ref());
    let is_taken = matches!(exchange.reply, Err(Failure::AlreadyStarted { .. }));
    if !exchange.is_isolated || exchange.is_refused_for("endpoint") || !is_plain && exchange.reply.is_err() && !is_taken
    {
        return Ok(());
    }
    if matches!(exchange.reply, Err(Failure::NotFound(_))) && may_refuse_restart(exchange, &start) {
        return require(begun.is_none(), "a refused start starts no run");
    }
    match exchange.before.filter(|before| before.is_visible()).zip(exchange.after) {
        Some((before, _)) if is_child_without_request_id(exchange.call, before) => {
            exchange.succeeds(true)?;
            return require(begun.is_none(), "a parent's retry starts no second child");
        }
        Some((before, after)) if is_orphan(exchange.call, before) => check_adoption(exchange, before, after)?,
        Some((before, _)) if waits_for_losing_run(exchange, before) => {
            return require(begun.is_none(), "a postponed start starts no run");
        }
        Some((before, after)) => check_id_in_use(exchange, &start, before, after)?,
        None => require(exchange.succeeds(true)? && exchange.current.is_some(), "a run starts")?,
    }
    check_response(exchange, &start)
}

/// A lost child is not started again if it may have been removed, or if a later run has taken its id.
fn may_refuse_restart(exchange: &Exchange<'_>, start: &Start) -> bool {
    let Call::ExternalRequest(external) = exchange.call else { return false };
    let (Some(What::StartChild(child)), Some(from)) = (&external.what, &external.from) else { return false };
    let is_later = |run: &MutableState| {
        from.version < run.execution.start.version.0 && run.execution.start.request_id != start.request_id
    };
    let follows_removed_run = |run: &MutableState| {
        let mut tasks = exchange.store.tasks().filter(|(_, task)| task.run.workflow == run.run.workflow);
        let keys = exchange.store.runs().filter(|key| key.workflow == run.run.workflow);
        let mut runs = keys.filter_map(|key| MutableState::decode(exchange.store.run(key)?).ok());
        run.execution.start.request_id != start.request_id
            && (tasks.any(|(_, task)| matches!(task.kind.unwrapped(), TaskKind::Tombstone(_)))
                || runs.any(|it| !it.is_visible()))
    };
    child.is_restart
        && exchange.before.is_none_or(|before| !before.is_visible() || is_later(before) || follows_removed_run(before))
}

/// Whether a parent repeats the start of a child that Temporal has replicated without its request id.
fn is_child_without_request_id(call: &Call, run: &MutableState) -> bool {
    let Call::ExternalRequest(external) = call else { return false };
    let Some(from) = &external.from else { return false };
    let start = &run.execution.start.attributes;
    run.execution.start.request_id.is_empty()
        && start.parent_workflow_execution == from.execution
        && (start.parent_initiated_event_id, start.parent_initiated_event_version) == (from.event_id, from.version)
}

/// Whether a parent starts a child whose id is in use by a child of one of its own losing branches.
fn is_orphan(call: &Call, run: &MutableState) -> bool {
    let Call::ExternalRequest(external) = call else { return false };
    let (Some(What::StartChild(child)), Some(from)) = (&external.what, &external.from) else { return false };
    let (start, branch) = (&run.execution.start.attributes, &child.parent_history);
    let version = start.parent_initiated_event_version;
    let on_branch = branch.iter().find(|item| start.parent_initiated_event_id <= item.event_id);
    start.parent_workflow_execution == from.execution
        && branch.last().is_some_and(|last| (1..last.version).contains(&version))
        && on_branch.is_none_or(|item| item.version != version)
}

/// Whether the start of a child is to be retried, because another run of its parent started the holder of the id before
/// a recent failover.
fn waits_for_losing_run(exchange: &Exchange<'_>, holder: &MutableState) -> bool {
    let Call::ExternalRequest(external) = exchange.call else { return false };
    let start = &holder.execution.start.attributes;
    let Some((from, parent)) = external.from.as_ref().zip(start.parent_workflow_execution.as_ref()) else {
        return false;
    };
    matches!(exchange.reply, Err(Failure::Unavailable(_) | Failure::Damaged(_)))
        && is_running(holder)
        && from.execution.as_ref().is_some_and(|it| it.workflow_id == parent.workflow_id && it.run_id != parent.run_id)
        && start.parent_initiated_event_version < from.version
        && external.wait_until.is_some_and(|until| exchange.now < until.into())
}

/// The parent adopts an orphan that runs and was not asked to stop. Any other orphan makes way for a new run.
fn check_adoption<'a>(exchange: &Exchange<'a>, before: &'a MutableState, after: &'a MutableState) -> Verdict {
    let is_cancel = |event: &E| matches!(event, E::WorkflowExecutionCancelRequestedEventAttributes(_));
    let adopts = is_running(before) && !exchange.events(before).any(is_cancel);
    exchange.succeeds(true)?;
    same("whether a run starts", exchange.current.is_some_and(|current| current.run != before.run), !adopts)?;
    same("whether the orphan keeps running", is_running(after), adopts)
}

/// The reuse and conflict policies decide the outcome of a start whose workflow id is in use.
fn check_id_in_use<'a>(
    exchange: &Exchange<'a>,
    start: &Start,
    before: &'a MutableState,
    after: &'a MutableState,
) -> Verdict {
    let (id, signals) = (&start.request_id, matches!(exchange.call, Call::SignalWithStart(_)));
    let conflict = match (start.workflow_id_reuse_policy(), start.workflow_id_conflict_policy()) {
        (Reuse::TerminateIfRunning, _) => Conflict::TerminateExisting,
        (_, Conflict::Unspecified) if signals => Conflict::UseExisting,
        (_, conflict) => conflict,
    };
    let joins = |event: &E| {
        matches!(event, E::WorkflowExecutionOptionsUpdatedEventAttributes(joined)
        if joined.attached_request_id == *id)
    };
    let is_repeated =
        !id.is_empty() && (before.execution.start.request_id == *id || !signals && exchange.events(before).any(joins));
    // A schedule recognizes its workflows even without the request id.
    if before.execution.start.request_id.is_empty() && before.scheduled_by().is_some() {
        return Ok(());
    }
    let begins = !is_repeated
        && match (before.execution.close().map(|close| close.status), start.workflow_id_reuse_policy()) {
            (None, _) => conflict == Conflict::TerminateExisting,
            (Some(Status::Completed | Status::ContinuedAsNew), Reuse::AllowDuplicateFailedOnly) => false,
            (Some(_), reuse) => reuse != Reuse::RejectDuplicate,
        };
    let uses = !is_repeated && is_running(before) && conflict == Conflict::UseExisting;
    let attach = start.on_conflict_options.filter(|_| uses).unwrap_or_default();
    let callbacks = if attach.attach_completion_callbacks { start.completion_callbacks.len() } else { 0 };
    let has_capacity = callbacks == 0 || before.callbacks.table.len() + callbacks <= exchange.context.limits.callbacks;
    let may_join = uses && has_capacity && (attach.attach_request_id || !attach.attach_completion_callbacks);
    // Buffered callbacks count, too, and those of admitted updates.
    let at_most = before.callbacks.table.len() + callbacks + exchange.context.max_admitted_callbacks;
    let is_capacity_known = has_capacity == (at_most <= exchange.context.limits.callbacks);
    if callbacks == 0 || before.local.buffered.is_empty() && is_capacity_known {
        exchange.succeeds(is_repeated || begins || may_join)?;
    }
    same("whether a run starts", exchange.current.is_some_and(|current| current.run != before.run), begins)?;
    same("whether the old run keeps running", is_running(after), is_running(before) && !begins)?;
    let Err(failure) = exchange.reply else {
        let changes = |state| {
            exchange
                .events(state)
                .filter(|event| matches!(event, E::WorkflowExecutionOptionsUpdatedEventAttributes(_)))
                .count()
        };
        let attaches = attach.attach_request_id || attach.attach_links && !start.links.is_empty();
        same("the requests that attached to it", changes(after) - changes(before), usize::from(attaches))?;
        let has_signal = !signals
            || begins
            || id.is_empty()
            || is_repeated
            || exchange.signals(after).any(|has| has == id)
            || has_inherited_signal(before, id);
        return require(
            has_signal && (!attach.attach_request_id || exchange.events(after).any(joins)),
            "the run has the request",
        );
    };
    let names = matches!(failure, Failure::AlreadyStarted { run, first_run, .. }
        if (*run, *first_run) == (before.run.run, before.execution.start.first_run));
    require(uses || names, "the error names the run")
}

fn check_response(exchange: &Exchange<'_>, start: &Start) -> Verdict {
    let (Some(run), Ok(reply)) = (exchange.current, exchange.reply) else { return Ok(()) };
    let is_new = exchange.before.is_none_or(|before| before.run != run.run);
    let (id, first, has_started, should) = match reply {
        Response::Started(response) if !is_ordinary(run) => (&response.run_id, None, response.started, is_new),
        Response::Started(response) | Response::StartedEagerly(response, _) => {
            same("its status", (response.status(), response.link.is_some()), (run.execution.status(), true))?;
            let is_repeated = !start.request_id.is_empty() && run.execution.start.request_id == start.request_id;
            (
                &response.run_id,
                Some(&response.first_execution_run_id),
                response.started,
                is_new || is_repeated || response.started && run.scheduled_by().is_some(),
            )
        }
        Response::SignaledWithStart(response) => {
            (&response.run_id, Some(&response.first_execution_run_id), response.started, is_new)
        }
        _ => return Err("the response belongs to a different call".into()),
    };
    require(first.is_none_or(|first| *first == run.execution.start.first_run.to_string()), "it names the first run")?;
    same("its run, and whether that is new", (id, has_started), (&run.run.run.to_string(), should))
}

/// A new run has the options of its start request.
fn check_new(exchange: &Exchange<'_>, requested: &Start, state: &MutableState) -> Verdict {
    let (start, has) = (&state.execution.start, &state.execution.start.attributes);
    let delay = duration_or_zero(has.first_workflow_task_backoff);
    if matches!(exchange.call, Call::Start(_)) && state.local.record_version.0 == 1 && is_running(state) {
        let is_eager = requested.request_eager_execution && delay.is_zero();
        let is_plain = !exchange.context.may_route
            && requested.eager_worker_deployment_options.is_none()
            && has.versioning_override.is_none();
        require(
            has.eager_execution_accepted == is_eager || is_eager && !is_plain,
            "a requested eager start is granted",
        )?;
        let is_taken = state.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some());
        require(
            is_taken || !has.eager_execution_accepted || state.is_paused() || exchange.before.is_some(),
            "the client has the first task",
        )?;
    }
    let times = defaults::timeouts([
        requested.workflow_execution_timeout,
        requested.workflow_run_timeout,
        requested.workflow_task_timeout,
    ]);
    same(
        "its timeouts",
        [has.workflow_execution_timeout, has.workflow_run_timeout, has.workflow_task_timeout].map(duration_or_zero),
        times,
    )?;
    same(
        "its input, memo and attempt",
        (&has.input, &has.memo, has.attempt, &has.retry_policy),
        (&requested.input, &requested.memo, 1, &requested.retry_policy.as_ref().map(defaults::policy)),
    )?;
    same(
        "its execution expiration time",
        has.workflow_execution_expiration_time.map(Timestamp::from),
        (times[0] != Duration::ZERO).then(|| start.time + times[0]),
    )?;
    require(
        has.workflow_type.is_some() && has.original_execution_run_id == state.run.run.to_string(),
        "it has its workflow type and original run id",
    )?;
    same(
        "whether it has a versioning override",
        has.versioning_override.is_some() || has.parent_workflow_execution.is_some(),
        requested.versioning_override.is_some() || has.parent_workflow_execution.is_some(),
    )?;
    let note = |all: &Option<_>| {
        all.as_ref().and_then(|all: &proto::temporal::api::common::v1::SearchAttributes| {
            all.indexed_fields.get(SEARCH_ATTRIBUTE).cloned()
        })
    };
    same(
        "whether it has a search attribute with a type",
        note(&has.search_attributes).is_some_and(|note| note.metadata.contains_key("type")),
        note(&requested.search_attributes).is_some(),
    )?;
    if matches!(exchange.call, Call::ExternalRequest(_)) && state.scheduled_by().is_none() {
        require(
            has.root_workflow_execution.is_some() && !has.parent_workflow_namespace.is_empty(),
            "it names its root and its parent's namespace",
        )?;
    }
    match Cron::parse(&requested.cron_schedule) {
        Some(cron) => cron.check(start.time, start.time, delay),
        None => same("its delay", delay, duration_or_zero(requested.workflow_start_delay)),
    }
}
