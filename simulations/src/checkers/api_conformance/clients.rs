//! Checks the calls that clients, operators and other workflows make on a run.

use proto::{
    meridian::errand::v1::{Cancel, Errand as ExternalRequest, Signal, errand::What},
    temporal::api::{
        enums::v1::{
            QueryRejectCondition, UpdateWorkflowExecutionLifecycleStage as Stage, WorkflowExecutionStatus as Status,
        },
        history::v1::history_event::Attributes as E,
        workflow::v1::versioning_override::Override,
        workflowservice::v1::UpdateWorkflowExecutionRequest,
    },
};
use replicator::{
    io::{Call, Failure, Response, UpdateOutcome, UpdateStage, Updated},
    workflow::{MutableState, chains::record::InputId},
};

use super::{Exchange, has_inherited_signal, is_running};
use crate::{
    checkers::{
        Replay, defaults, describe_matches_history,
        verdict::{Verdict, require, same},
    },
    program::BAD_UPDATE,
};

pub(super) fn check<'a>(exchange: &Exchange<'a>, before: &'a MutableState, after: &'a MutableState) -> Verdict {
    match (exchange.call, exchange.reply) {
        (Call::Signal(requested), _) => {
            // A closed run still acknowledges a duplicate of a signal that it or its chain has.
            let is_known = exchange.signals(before).any(|id| *id == requested.request_id && !id.is_empty())
                || has_inherited_signal(before, &requested.request_id);
            let is_new = exchange.succeeds(is_known || is_running(before))? && !is_known;
            same(
                "its signals",
                exchange.signals(after).count(),
                exchange.signals(before).count() + usize::from(is_new),
            )?;
            let is_expected = |event: &E| {
                matches!(event, E::WorkflowExecutionSignaledEventAttributes(has)
                if (&has.request_id, &has.signal_name, &has.identity)
                    == (&requested.request_id, &requested.signal_name, &requested.identity))
            };
            require(!is_new || exchange.events(after).rev().any(is_expected), "the run has the signal")
        }
        // These requests target the last run of the chain that they name.
        (Call::RequestCancel(it), _) if !it.first_execution_run_id.is_empty() => {
            is_of_chain(exchange, &it.first_execution_run_id)
        }
        (Call::Terminate(it), _) if !it.first_execution_run_id.is_empty() => {
            is_of_chain(exchange, &it.first_execution_run_id)
        }
        (Call::RequestCancel(_), _) if exchange.succeeds(true)? && is_running(before) => {
            require(
                after.workflow_task.pending.is_some()
                    || after.is_paused()
                    || before.execution.cancel_requested.is_some(),
                "a worker will see the cancellation request",
            )?;
            is_cancelled(exchange, after)
        }
        (Call::Terminate(_), _) if exchange.succeeds(is_running(before))? => {
            same("its signals", exchange.signals(after).count(), exchange.signals(before).count())?;
            same("its status", after.execution.status(), Status::Terminated)
        }
        (Call::Delete, _) if exchange.succeeds(true)? => {
            require(after.local.is_deleted && !is_running(after), "it is marked for deletion")
        }
        (Call::ResetSticky, Ok(_)) => {
            require(after.local.sticky.is_none() || !is_running(after), "it has no sticky queue")
        }
        (Call::Pause(_) | Call::Unpause(_), _) if is_running(before) && repeats_pause_request(exchange, before) => {
            exchange.succeeds(true)?;
            same("the request that has paused it", paused_by(exchange, after), paused_by(exchange, before))
        }
        (Call::Pause(_), _) => {
            exchange.succeeds(is_running(before) && !is_paused(exchange, before))?;
            if !is_running(before) {
                return Ok(());
            }
            require(is_paused(exchange, after), "it is paused")
        }
        (Call::Unpause(_), _) if exchange.succeeds(is_running(before) && is_paused(exchange, before))? => {
            require(!is_paused(exchange, after), "it is unpaused")
        }
        (Call::UpdateOptions(requested), reply) => {
            let (given, paths) = (
                requested.workflow_execution_options.as_ref(),
                requested.update_mask.as_ref().map(|mask| &*mask.paths),
            );
            let is_of_version = |path: &String| path.starts_with("versioning_override");
            let is_known = |path: &String| defaults::PRIORITY_PATHS.contains(&path.as_str()) || is_of_version(path);
            let Some((given, paths)) =
                given.zip(paths).filter(|(_, paths)| is_running(before) && paths.iter().all(is_known))
            else {
                return exchange.succeeds(false).map(drop);
            };
            let Ok(Response::Options(response)) = reply else {
                let kind = given.versioning_override.as_ref().map(|it| it.r#override.as_ref());
                let is_plain = matches!(kind, None | Some(Some(Override::AutoUpgrade(true))));
                return require(paths.iter().any(is_of_version) && !is_plain, "valid options are accepted");
            };
            let priority = defaults::masked(before.priority(), given.priority.as_ref(), paths);
            let has =
                [response.priority.as_ref(), after.priority()].map(|priority| priority.cloned().unwrap_or_default());
            let changes_priority = priority != before.priority().cloned().unwrap_or_default();
            same("its priority", has, [priority.clone(), priority])?;
            let had = before.execution.versioning.as_ref().and_then(|it| it.overridden.as_ref());
            if before.local.buffered.is_empty() && !paths.iter().any(is_of_version) {
                same("its override", response.versioning_override.as_ref(), had)?;
            }
            if before.local.buffered.is_empty() {
                let changes = [changes_priority, response.versioning_override.as_ref() != had];
                let is_named = [!paths.iter().all(is_of_version), paths.iter().any(is_of_version)];
                check_options_event(exchange, (before, after), changes, is_named)?;
            }
            require(
                !paths.iter().any(is_of_version)
                    || response.versioning_override.is_some() == given.versioning_override.is_some(),
                "it has the override",
            )
        }
        (Call::Update(requested), Err(failure))
            if requested.request.is_some() && requested.first_execution_run_id.is_empty() =>
        {
            let is_failing = before.workflow_task.pending.as_ref().is_some_and(|task| 3 <= task.attempt);
            let callbacks = requested.request.as_ref().map_or(0, |request| request.completion_callbacks.len());
            // Callbacks that wait for a workflow task are not in the table yet.
            let may_be_full = exchange.context.limits.callbacks < before.callbacks.table.len() + callbacks
                || before.workflow_task.pending.is_some();
            let has_reason = match failure {
                _ if exchange.is_refused_for("cannot attach more than") => 0 < callbacks && may_be_full,
                Failure::NotFound(_) => !is_running(after),
                Failure::FailedPrecondition(_) => is_paused(exchange, before),
                // A workflow task that fails immediately fails the update, too.
                _ => is_failing || exchange.is_refused_for("unexpected workflow task failure"),
            };
            require(has_reason, "a run that can make progress accepts an update")
        }
        (Call::UpdateWithStart(start, requested), Err(Failure::StartRejected(failure))) => {
            let id = requested.request.as_ref().and_then(|it| it.meta.as_ref()).map_or("", |meta| &meta.update_id);
            let is_taken = matches!(**failure, Failure::AlreadyStarted { .. });
            // An update that a closed run left unfinished counts as a new request, unless its call started that run.
            let is_same_call = is_running(before) || before.execution.start.request_id == start.request_id;
            let is_duplicate = before.updates.get(id).is_some_and(|update| is_same_call || update.is_completed());
            require(!is_taken || !is_duplicate, "a duplicate of a known update gets its result")
        }
        (Call::View | Call::UnconfirmedView, Ok(Response::View(view))) => {
            let is_idle = after.is_paused() && after.workflow_task.pending.is_none();
            require(!is_idle || view.transient.is_empty(), "a paused run gets no task")?;
            let close = after.execution.close();
            same(
                "its end",
                (view.next_event_id, view.is_open, view.status),
                (after.next_event_id(), close.is_none(), after.execution.status().into()),
            )?;
            same(
                "its chain",
                (view.first_run, &view.start_request_id, &view.reset_request_id),
                (after.execution.start.first_run, &after.execution.start.request_id, &after.reset_request_id),
            )?;
            require(close.is_none_or(|close| view.last_batch == close.batch), "it says where its last batch begins")
        }
        (Call::Describe, Ok(Response::Described(response))) => {
            describe_matches_history::check_reply(response, after, &Replay::of(after, exchange.store)?)
        }
        (Call::Query { query: query_request, deadline, .. }, reply) if query_request.query.is_some() => {
            let is_rejected = match (before.execution.close(), query_request.query_reject_condition()) {
                (None, _) => is_paused(exchange, before),
                (Some(close), QueryRejectCondition::NotCompletedCleanly) => close.status != Status::Completed,
                (Some(_), condition) => condition == QueryRejectCondition::NotOpen,
            };
            same(
                "whether it is rejected",
                matches!(reply, Ok(Response::Queried(response)) if response.query_rejected.is_some()),
                is_rejected,
            )?;
            let is_direct = matches!(reply, Ok(Response::QueryDirectly(_)));
            require(
                !is_direct || 0 < before.workflow_task.last_completed.0,
                "only a run with a completed workflow task is queried directly",
            )?;
            let is_ready = 0 < before.workflow_task.last_completed.0
                && before.workflow_task.pending.as_ref().is_none_or(|task| task.attempt < 3);
            let begins = is_running(before)
                && before.execution.backoff_pending
                && before.execution_time() <= *deadline
                && exchange.context.is_surely_active;
            require(reply.is_ok() || !is_ready && !begins, "a run that can make progress accepts a query")
        }
        (Call::ExternalRequest(external), Ok(_)) if is_running(before) => {
            check_external_request(exchange, external, after)
        }
        _ => Ok(()),
    }
}

/// An options event has the fields that change, and no others. After a failover it may also have a field that the caller
/// names and that was last set under an older version, because the old cluster may have changed it. `changes` and
/// `is_named` are for the priority and the versioning override.
fn check_options_event<'a>(
    exchange: &Exchange<'a>,
    (before, after): (&'a MutableState, &'a MutableState),
    changes: [bool; 2],
    is_named: [bool; 2],
) -> Verdict {
    let count = exchange.events(before).count();
    let written = exchange.events(after).skip(count).find_map(|event| match event {
        E::WorkflowExecutionOptionsUpdatedEventAttributes(it) => {
            Some([it.priority.is_some(), it.versioning_override.is_some() || it.unset_versioning_override])
        }
        _ => None,
    });
    // A failover ends a started workflow task.
    if written.is_none() && before.last_write_version() == after.last_write_version() {
        same("its events", exchange.events(after).count(), count)?;
    }
    require(written != Some([false; 2]), "an options event sets an option")?;
    let (version, stamps) = (after.newest_version(), before.setting_versions());
    let has_failed_over = before.execution.start.version < version || before.chain.has_runs_before(version);
    let stamps = [stamps.priority, stamps.versioning_override];
    let may_confirm = [0, 1].map(|index| has_failed_over && is_named[index] && stamps[index] < version.0);
    // As in Temporal, the event has all options if no branch can lose.
    if exchange.context.may_be_unreplicated
        && written.is_some_and(|[priority, sets_override]| sets_override && changes[0] <= priority)
    {
        return require(changes.contains(&true) || may_confirm.contains(&true), "its event changes an option");
    }
    for (index, may_confirm) in may_confirm.into_iter().enumerate() {
        let is_set = written.is_some_and(|fields| fields[index]);
        require(is_set == changes[index] || is_set && may_confirm, "its event has the options that change")?;
    }
    Ok(())
}

fn is_of_chain(exchange: &Exchange<'_>, first_run: &str) -> Verdict {
    let is_target = exchange.current.is_some_and(|current| current.execution.start.first_run.to_string() == first_run);
    require(is_target || exchange.reply.is_err(), "the request affects only a run of the named chain")
}

/// Whether a signal or cancellation request targets this run; `None` if that cannot be determined.
fn is_target(external: &ExternalRequest, run: &MutableState) -> Option<bool> {
    let (Some(What::Signal(Signal { child_only, .. }) | What::Cancel(Cancel { child_only, .. })), Some(from)) =
        (&external.what, &external.from)
    else {
        return None;
    };
    let parent = &run.execution.start.attributes.parent_workflow_execution;
    (!child_only || run.scheduled_by().is_none()).then(|| !child_only || parent.is_some() && *parent == from.execution)
}

fn check_external_request<'a>(exchange: &Exchange<'a>, external: &ExternalRequest, after: &'a MutableState) -> Verdict {
    let (start, from) =
        (&after.execution.start.attributes, external.from.as_ref().ok_or("the external request has no sender")?);
    let is_parent =
        (&start.parent_workflow_execution, start.parent_initiated_event_id) == (&from.execution, from.event_id);
    match &external.what {
        Some(What::Cancel(_)) => is_cancelled(exchange, after),
        // A promoted cluster repeats the request, which must not close what an operator has reopened since.
        Some(What::CloseChild(close))
            if close.parent_close_time.is_some_and(|time| Some(time.into()) <= after.chain.reopen_time()) =>
        {
            same("its status", after.execution.status(), Status::Running)
        }
        Some(What::CloseChild(close)) if is_parent && close.asks => is_cancelled(exchange, after),
        Some(What::CloseChild(_)) if is_parent => same("its status", after.execution.status(), Status::Terminated),
        Some(What::CloseOrphan(close)) if is_parent && start.parent_initiated_event_version == from.version => {
            match close.asks {
                true => is_cancelled(exchange, after),
                false => same("its status", after.execution.status(), Status::Terminated),
            }
        }
        Some(What::CloseOrphan(_)) => require(is_running(after), "only the child of the losing event is closed"),
        Some(What::RetractClose(retract)) => check_retraction(exchange, retract.initiated_event_id, after),
        Some(What::Signal(Signal { request: Some(it), .. })) if has_inherited_signal(after, &it.request_id) => {
            require(exchange.signals(after).all(|id| *id != it.request_id), "a chain gets a signal once")
        }
        Some(What::Signal(_)) => {
            let is_expected = |event: &E| {
                matches!(event, E::WorkflowExecutionSignaledEventAttributes(has)
                if has.external_workflow_execution == from.execution
                    && !has.request_id.is_empty() && !has.signal_name.is_empty())
            };
            require(exchange.events(after).any(is_expected), "the run has the signal")
        }
        _ => Ok(()),
    }
}

/// A parent that forks to forget a child's close waits for that child again, and keeps all completed workflow tasks.
fn check_retraction(exchange: &Exchange<'_>, initiated: i64, after: &MutableState) -> Verdict {
    let has_forked = |before: &&MutableState| before.histories.current().branch != after.histories.current().branch;
    let Some(before) = exchange.before.filter(has_forked) else { return Ok(()) };
    require(before.last_write_version() < after.last_write_version(), "its new branch has a higher version")?;
    same("its last completion", after.workflow_task.last_completed, before.workflow_task.last_completed)?;
    require(Replay::of(after, exchange.store)?.children.contains_key(&initiated), "it waits for the child again")
}

fn is_cancelled<'a>(exchange: &Exchange<'a>, state: &'a MutableState) -> Verdict {
    require(
        exchange.events(state).any(|event| matches!(event, E::WorkflowExecutionCancelRequestedEventAttributes(_))),
        "the run has the request to cancel",
    )
}

fn is_paused<'a>(exchange: &Exchange<'a>, state: &'a MutableState) -> bool {
    paused_by(exchange, state).is_some()
}

/// Whether the call is the retry of a pause or an unpause that the run, or an earlier run of its chain, has carried out.
fn repeats_pause_request<'a>(exchange: &Exchange<'a>, state: &'a MutableState) -> bool {
    let (request_id, input) = match exchange.call {
        Call::Pause(it) => (&it.request_id, InputId::pause(&it.request_id)),
        Call::Unpause(it) => (&it.request_id, InputId::unpause(&it.request_id)),
        _ => return false,
    };
    let is_its_event = |event: &E| match (exchange.call, event) {
        (Call::Pause(_), E::WorkflowExecutionPausedEventAttributes(it)) => it.request_id == *request_id,
        (Call::Unpause(_), E::WorkflowExecutionUnpausedEventAttributes(it)) => it.request_id == *request_id,
        _ => false,
    };
    !request_id.is_empty() && (exchange.events(state).any(is_its_event) || state.chain.consumed_under(input).is_some())
}

/// The id of the request that paused a run.
fn paused_by<'a>(exchange: &Exchange<'a>, state: &'a MutableState) -> Option<&'a String> {
    let last = exchange.events(state).rfind(|event| {
        matches!(event, E::WorkflowExecutionPausedEventAttributes(_) | E::WorkflowExecutionUnpausedEventAttributes(_))
    });
    match last {
        Some(E::WorkflowExecutionPausedEventAttributes(paused)) => Some(&paused.request_id),
        _ => None,
    }
}

/// Checks calls that wait for a worker or a read, during which the run may change.
pub(super) fn check_waiting<'a>(exchange: &Exchange<'a>, after: &'a MutableState) -> Verdict {
    let Some(before) = exchange.before.filter(|_| after.histories.all().len() == 1) else { return Ok(()) };
    match (exchange.call, exchange.reply) {
        (Call::ExternalRequest(external), Err(Failure::NotFound(_))) if is_running(before) && is_running(after) => {
            let from =
                external.from.as_ref().filter(|from| from.namespace_id == before.run.workflow.namespace.to_string());
            let sender = from.and_then(|from| from.execution.as_ref());
            let is_own = sender.is_some_and(|it| it.workflow_id == before.run.workflow.workflow.as_str());
            require(
                is_own || is_target(external, before) != Some(true),
                "a run accepts an external request that targets it",
            )
        }
        (Call::ExternalRequest(external), Ok(_)) if is_running(before) && is_running(after) => {
            require(is_target(external, before) != Some(false), "a child-only request reaches no other run")
        }
        (_, Ok(Response::Queried(response)))
            if response.query_rejected.is_none() && is_running(after) && exchange.context.has_programs =>
        {
            let answer = response
                .query_result
                .as_ref()
                .and_then(|result| std::str::from_utf8(&result.payloads.first()?.data).ok()?.parse().ok());
            require(Some(exchange.signals(before).count()) <= answer, "the query result reflects every earlier signal")
        }
        (Call::Update(requested) | Call::UpdateWithStart(_, requested), Ok(Response::Updated(response)))
            if response.run == after.run.run =>
        {
            check_update(exchange, requested, response, after)
        }
        _ => Ok(()),
    }
}

fn check_update<'a>(
    exchange: &Exchange<'a>,
    requested: &UpdateWorkflowExecutionRequest,
    response: &Updated,
    after: &'a MutableState,
) -> Verdict {
    let id = &requested.request.as_ref().and_then(|request| request.meta.as_ref()).ok_or("it has no id")?.update_id;
    let awaited = match requested.wait_policy.unwrap_or_default().lifecycle_stage() {
        Stage::Completed => UpdateStage::Completed,
        Stage::Accepted => UpdateStage::Accepted,
        Stage::Admitted | Stage::Unspecified => UpdateStage::Admitted,
    };
    require(awaited <= response.stage, "the update has reached the awaited stage")?;
    if let (Call::UpdateWithStart(start, _), Some(found)) = (exchange.call, &response.start) {
        same("whether it names the first run", !found.first_execution_run_id.is_empty(), found.started)?;
        require(!found.started || after.execution.start.request_id == start.request_id, "it has started the run")?;
    }
    same("whether it has an outcome", response.outcome.is_some(), response.stage == UpdateStage::Completed)?;
    require(
        response.is_rejected == id.ends_with(BAD_UPDATE) || !exchange.context.has_programs,
        "a bad update is rejected",
    )?;
    let accepts = |event: &E| {
        matches!(event, E::WorkflowExecutionUpdateAcceptedEventAttributes(has)
        if has.protocol_instance_id == *id)
    };
    same(
        "whether the history has it",
        exchange.events(after).any(accepts),
        !response.is_rejected && UpdateStage::Admitted < response.stage,
    )?;
    let completes = |event: &E| {
        matches!(event, E::WorkflowExecutionUpdateCompletedEventAttributes(has)
        if has.meta.as_ref().is_some_and(|meta| meta.update_id == *id))
    };
    let completed = exchange.events(after).position(completes).map(|at| at as i64 + 1);
    match &response.outcome {
        Some(UpdateOutcome::Written { event, .. }) => same("the event of its outcome", Some(event.0), completed),
        Some(_) => {
            require(completed.is_some() || response.is_rejected || !is_running(after), "its outcome has a reason")
        }
        None => Ok(()),
    }
}
