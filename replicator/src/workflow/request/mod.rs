//! The requests of callers and workers on one workflow, one file per request.
//!
//! A handler validates first and mutates afterwards. Four rejections do change the run, because the change is the
//! result: a bad completion fails its workflow task, so does one from a stale cache, a late one times it out, and a task
//! that lost its updates is discarded. Every change is self-contained, and is written when the draft closes, whether or
//! not the request was rejected.

mod ask_handler;
mod buffered;
mod cancel;
mod cancel_activity;
mod compensation;
mod complete_activity;
mod complete_operation;
mod complete_workflow_task;
mod delete;
mod divergence;
mod external_request;
mod fail_activity;
mod fail_workflow_task;
pub(super) mod find;
mod heartbeat;
mod history_limit;
mod operate_activity;
mod pause;
mod queries;
mod query;
mod repeated_updates;
mod reset;
mod reset_sticky;
mod rewind;
mod savepoint;
pub(super) mod signal;
mod signal_with_start;
mod stale_cache;
pub(super) mod start;
mod start_activity;
mod start_workflow_task;
pub(crate) mod terminate;
pub mod unsupported;
mod update;
pub(super) mod update_options;
mod update_with_start;
mod updates;
pub mod view;

pub(crate) use buffered::enforce_limit;
pub(crate) use delete::quietly_deleted;
pub(super) use fail_activity::decide as decide_activity;
pub(super) use history_limit::{enforce, guard};
pub(crate) use pause::record as record_pause;
pub(super) use start::Timeouts;
pub use start::check as check_start;
pub(super) use start_activity::start_one_eagerly as start_activity_eagerly;
pub(super) use start_workflow_task::start as start_pending;
pub(super) use terminate::prepare_to_close;
pub(crate) use update_options::has_start_request;
pub(super) use updates::{
    closed_before_completion, has_callers_of_admitted, has_undecided_updates, has_unsent_updates,
    notify_callers as notify_update_callers, reject as reject_update,
};

use alloc::boxed::Box;

use super::{
    conflicts::failover,
    kinds::{batch_jobs, schedules, standalone_activities, standalone_operations},
    transaction::{
        draft::Draft,
        postponed::{Need, Postponed},
    },
    views::describe,
};
use crate::{
    ids::RunId,
    io::{Call, Failure, Request, RequestId, Response},
};

/// The outcome of a request that was not rejected.
#[derive(Clone, Debug, PartialEq)]
pub enum Handled {
    /// The response is ready.
    Replied(Response),
    /// The response comes later, through the replies of a draft.
    Deferred,
    /// A read or a write must come first. The request itself changed nothing.
    Postponed(Postponed),
}

impl From<Need> for Handled {
    fn from(need: Need) -> Self {
        Self::Postponed(need.into())
    }
}

/// Handle a request: return what it reads, or make the change that it asks for.
///
/// # Errors
///
/// Returns the rejection. See the module documentation for whether anything changed.
pub fn handle(draft: &mut Draft<'_>, id: RequestId, request: &Request) -> Result<Handled, Failure> {
    match &request.call {
        Call::Query { query, deadline, consistency } => {
            if *consistency == crate::io::Consistency::Latest {
                draft.require_active()?;
            }
            let result = query::handle(draft, id, request, query, *deadline)?;
            return Ok(result.map_or(Handled::Deferred, Handled::Replied));
        }
        Call::PollUpdate(poll) => return update::poll(draft, id, request, poll),
        // Wait for the write, so that whoever reads the run's events next finds complete batches.
        Call::View | Call::UnconfirmedView if is_being_written(draft, request) => {
            return Ok(Handled::Postponed(Postponed::AfterWrite));
        }
        Call::View | Call::UnconfirmedView => return view::handle(draft, request).map(Handled::Replied),
        Call::PlanRewind(params) => return rewind::plan(draft, request, params),
        Call::Divergence => return divergence::handle(draft, request).map(Handled::Replied),
        Call::InputOutcomes(inputs) => return divergence::input_outcomes(draft, request, inputs).map(Handled::Replied),
        Call::Describe => {
            let run = find::run(draft, request)?;
            let response = describe::describe(&draft.runs[&run].state, draft.namespace, draft.now);
            return Ok(Handled::Replied(Response::Described(Box::new(response))));
        }
        Call::DescribeActivityExecution => {
            return standalone_activities::requests::describe(draft, request).map(Handled::Replied);
        }
        Call::DescribeOperation => {
            return standalone_operations::requests::describe(draft, request).map(Handled::Replied);
        }
        // Nothing starts or continues in a removed namespace.
        call if draft.namespace.is_removed() && *call != Call::Delete => return Err(find::missing(request)),
        _ => draft.require_active()?,
    }
    for run in [draft.resolve(request.run), *draft.current].into_iter().flatten() {
        draft.require_active_for(run)?;
        let state = &draft.runs[&run].state;
        if state.is_on_system_queue() && !state.is_schedule() {
            draft.require_no_temporal("changes to its own system workflows")?;
        }
    }
    if let Some(mut transition) = draft.resolve(request.run).and_then(|run| draft.transition(run)) {
        failover::on_version_change(&mut transition);
    }
    let before = *draft.current;
    let snapshot = draft.resolve(request.run).and_then(|run| guard(draft, run, history_limit::commands(&request.call)));
    let result = change(draft, id, request);
    let limit_error = snapshot.and_then(|snapshot| enforce(draft, snapshot).err());
    for run in [draft.resolve(request.run), before, *draft.current].into_iter().flatten() {
        enforce_limit(draft, run);
        release_callers(draft, run);
    }
    limit_error.map_or(result, Err)
}

/// Whether the draft has added events to the run that a request targets. The last batch may still grow.
fn is_being_written(draft: &Draft<'_>, request: &Request) -> bool {
    let run = draft.resolve(request.run).and_then(|run| draft.runs.get(&run));
    run.is_some_and(|run| !run.changes.events.is_empty())
}

/// Reply to the callers that are waiting for something that the run will never do.
pub(crate) fn release_callers(draft: &mut Draft<'_>, run: RunId) {
    queries::release_queries(draft, run);
    updates::release_update_callers(draft, run);
}

fn change(draft: &mut Draft<'_>, id: RequestId, request: &Request) -> Result<Handled, Failure> {
    let response = match &request.call {
        Call::Reset(params) => return reset::handle(draft, request, params),
        Call::Rewind(params) => return rewind::handle(draft, request, params),
        Call::ExternalRequest(external) => return external_request::handle(draft, request, external),
        Call::Update(update) => return update::handle(draft, id, request, update),
        Call::UpdateWithStart(start, update) => return update_with_start::handle(draft, id, start, update),
        Call::Start(start) => start::handle(draft, start),
        Call::SignalWithStart(both) => signal_with_start::handle(draft, both),
        Call::Signal(signal) => signal::handle(draft, request, signal),
        Call::RequestCancel(cancel) => cancel::handle(draft, request, cancel),
        Call::CreateSchedule(params) => schedules::requests::create(draft, params),
        Call::UpdateSchedule(change) => schedules::requests::update(draft, request, change),
        Call::PatchSchedule(params) => schedules::requests::patch(draft, request, params),
        Call::StartActivityExecution(params) => standalone_activities::requests::start(draft, params),
        Call::CancelActivityExecution(params) => standalone_activities::requests::cancel(draft, request, params),
        Call::TerminateActivityExecution(params) => standalone_activities::requests::terminate(draft, request, params),
        Call::CompleteOperation(reference, completion) => {
            complete_operation::handle(draft, request, reference, completion)
        }
        Call::StartOperation(params) => standalone_operations::requests::start(draft, params),
        Call::CancelOperation(order) => standalone_operations::requests::cancel(draft, request, order),
        Call::TerminateOperation(order) => standalone_operations::requests::terminate(draft, request, order),
        Call::StartBatch(params, progress) => batch_jobs::begin(draft, params, progress),
        Call::ReportBatchProgress { progress, is_done } => {
            batch_jobs::record_progress(draft, request, progress, *is_done)
        }
        Call::UpdateOptions(change) => update_options::handle(draft, request, change),
        Call::Pause(params) => pause::pause(draft, request, params),
        Call::Unpause(params) => pause::unpause(draft, request, params),
        Call::Delete => delete::handle(draft, request),
        Call::Terminate(terminate) => terminate::handle(draft, request, terminate),
        Call::StartWorkflowTask { scheduled, request_id, poll } => {
            start_workflow_task::handle(draft, request, *scheduled, request_id, poll)
        }
        Call::CompleteWorkflowTask(claim, completion) => {
            complete_workflow_task::handle(draft, request, claim, completion)
        }
        Call::FailWorkflowTask(claim, failure) => fail_workflow_task::handle(draft, request, claim, failure),
        Call::ResetSticky => reset_sticky::handle(draft, request),
        Call::StartActivity { scheduled, attempt, request_id, poll } => {
            start_activity::handle(draft, request, *scheduled, *attempt, request_id, poll)
        }
        Call::CompleteActivity { activity, result, identity } => {
            complete_activity::handle(draft, request, activity, result.as_ref(), identity)
        }
        Call::FailActivity { activity, failure, last_heartbeat, identity } => {
            let report = fail_activity::Report { failure: failure.as_deref(), last_heartbeat: last_heartbeat.as_ref() };
            fail_activity::handle(draft, request, activity, report, identity)
        }
        Call::CancelActivity { activity, details, identity } => {
            cancel_activity::handle(draft, request, activity, details.as_ref(), identity)
        }
        Call::PauseActivity(pause) => operate_activity::pause(draft, request, pause),
        Call::UnpauseActivity(unpause) => operate_activity::unpause(draft, request, unpause),
        Call::ResetActivity(reset) => operate_activity::reset(draft, request, reset),
        Call::UpdateActivityOptions(change) => operate_activity::change_options(draft, request, change),
        Call::HeartbeatActivity { activity, details, identity: _ } => {
            heartbeat::handle(draft, request, activity, details.as_ref())
        }
        Call::Query { .. }
        | Call::PollUpdate(_)
        | Call::View
        | Call::UnconfirmedView
        | Call::Describe
        | Call::DescribeActivityExecution
        | Call::DescribeOperation
        | Call::PlanRewind(_)
        | Call::Divergence
        | Call::InputOutcomes(_) => unreachable!("these calls were handled above"),
    };
    response.map(Handled::Replied)
}
