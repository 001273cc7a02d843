//! Starts: whether a run begins, and with what.

use proto::meridian::errand::v1::errand::What;
use proto::temporal::api::{
    enums::v1::{
        WorkflowExecutionStatus as Status, WorkflowIdConflictPolicy as Conflict, WorkflowIdReusePolicy as Reuse,
    },
    history::v1::history_event::Attributes as E,
};
use replicator::{
    io::{Call, Failure},
    time::{Timestamp, duration},
    workflow::MutableState,
};

use super::{Exchange, runs};
use crate::checkers::verdict::{Verdict, require, same};
use crate::program::{NOTE, Program, WORKFLOW_TASK_TIME};

/// The policies decide what becomes of a start whose id is taken.
pub(super) fn check<'a>(exchange: &Exchange<'a>, before: &'a MutableState, after: &'a MutableState) -> Verdict {
    let (id, reuse, conflict) = match exchange.call {
        Call::Start(start) => {
            (&start.request_id, start.workflow_id_reuse_policy(), start.workflow_id_conflict_policy())
        }
        Call::SignalWithStart(start) => (
            &start.request_id,
            start.workflow_id_reuse_policy(),
            start.workflow_id_conflict_policy().max(Conflict::UseExisting),
        ),
        _ => return Ok(()),
    };
    let joins = |event: &E| matches!(event, E::WorkflowExecutionOptionsUpdatedEventAttributes(joined) if joined.attached_request_id == *id);
    let is_repeated = before.execution.start.request_id == *id || exchange.events(before).any(joins);
    let begins = !is_repeated
        && match before.execution.close().map(|close| close.status) {
            None => conflict == Conflict::TerminateExisting,
            Some(Status::Completed | Status::ContinuedAsNew) => reuse == Reuse::AllowDuplicate,
            Some(_) => reuse != Reuse::RejectDuplicate,
        };
    exchange.succeeds(is_repeated || begins || runs(before) && conflict == Conflict::UseExisting)?;
    same("whether a run begins", exchange.current.is_some_and(|current| current.run != before.run), begins)?;
    same("whether the old run goes on", runs(after), runs(before) && !begins)?;
    match exchange.reply {
        Err(failure) => require(
            matches!(failure, Failure::AlreadyStarted { run, .. } if *run == before.run.run),
            "the refusal names the run",
        ),
        Ok(_) => Ok(()),
    }
}

/// A new run has the options of its start.
pub(super) fn check_new(exchange: &Exchange<'_>) -> Verdict {
    let Some(state) = exchange.current.filter(|state| state.execution.start.first_run == state.run.run) else {
        return Ok(());
    };
    let (start, has) = (&state.execution.start, &state.execution.start.attributes);
    let (id, input, is_child) = match exchange.call {
        Call::Start(start) | Call::UpdateWithStart(start, _) => (&start.request_id, &start.input, false),
        Call::SignalWithStart(start) => (&start.request_id, &start.input, false),
        Call::Errand(errand) if has.parent_workflow_execution.is_some() => match &errand.what {
            Some(What::StartChild(child)) => {
                child.request.as_ref().map(|start| (&start.request_id, &start.input, true)).ok_or("it is empty")?
            }
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    if start.request_id != *id {
        return Ok(());
    }
    if let Call::Start(wanted) = exchange.call
        && state.local.record.0 == 1
        && runs(state)
    {
        require(
            !has.eager_execution_accepted || wanted.request_eager_execution,
            "only a client that asks starts eagerly",
        )?;
        let is_taken = state.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some());
        require(
            is_taken || !has.eager_execution_accepted || state.is_paused() || exchange.before.is_some(),
            "the client has the first task",
        )?;
    }
    let wanted = Program::of_input(input.as_ref()).start();
    let [chain, run] = [wanted.workflow_execution_timeout, wanted.workflow_run_timeout]
        .map(|time| time.map(|time| duration(Some(&time))));
    let run = run.into_iter().chain(chain).min();
    same("its input and attempt", (&has.input, has.attempt, &has.retry_policy), (input, 1, &wanted.retry_policy))?;
    same("its timeout", duration(has.workflow_run_timeout.as_ref()), run.unwrap_or_default())?;
    same(
        "its tasks' timeout",
        duration(has.workflow_task_timeout.as_ref()),
        run.map_or(WORKFLOW_TASK_TIME, |run| run.min(WORKFLOW_TASK_TIME)),
    )?;
    same(
        "the end of its chain",
        has.workflow_execution_expiration_time.map(Timestamp::from),
        chain.map(|chain| start.time + chain),
    )?;
    require(
        has.workflow_type.is_some() && has.original_execution_run_id == state.run.run.to_string(),
        "it has its names",
    )?;
    let note = has.search_attributes.as_ref().and_then(|all| all.indexed_fields.get(NOTE));
    same(
        "whether it has a search attribute with a type",
        note.is_some_and(|note| note.metadata.contains_key("type")),
        has.memo.is_some(),
    )?;
    if is_child {
        return require(
            has.root_workflow_execution.is_some() && !has.parent_workflow_namespace.is_empty(),
            "it knows its family",
        );
    }
    same("its memo and client", (&has.memo, has.identity == "client"), (&wanted.memo, id.starts_with("request-")))?;
    let is_plain = has.cron_schedule.is_empty() && !matches!(exchange.call, Call::UpdateWithStart(..));
    require(
        !is_plain
            || duration(has.first_workflow_task_backoff.as_ref()) == duration(wanted.workflow_start_delay.as_ref()),
        "it has its delay",
    )
}
