//! Makes workers forget a losing branch.
//!
//! An SDK keeps a run in its cache and skips the event ids that it has seen, even in a full history. A worker that handled
//! a losing branch would continue the winner from that state. The server cannot know what a worker has seen in another
//! cluster, but an SDK evicts a run when its completion is refused. So the first completion of each worker is refused,
//! in every run that may have had another branch. A worker may also notice by itself that its state does not fit the
//! history. That is no defect of the workflow, and is not recorded as one.

use alloc::{boxed::Box, format, string::String};

use proto::temporal::api::{
    enums::v1::WorkflowTaskFailedCause, failure::v1::Failure, workflowservice::v1::RespondWorkflowTaskFailedRequest,
};

use crate::{
    ids::RunId,
    workflow::{
        failure,
        identity::SERVER,
        state::mutable_state::Sticky,
        transaction::draft::{Draft, Transition},
        workflow_tasks::task_failure,
    },
};

/// Whether a worker, named by sticky queue or identity, may have cached events that are not on the current branch.
pub(super) fn is_suspect(draft: &Draft<'_>, run: RunId, worker: &str) -> bool {
    let (state, version) = (&draft.runs[&run].state, draft.assignment.version);
    if version <= state.start_clock().0 {
        return false;
    }
    let last_completion = state.histories.current().versions.version_of(state.workflow_task.last_completed);
    let completed_last = last_completion == Some(version)
        && state.local.sticky.as_ref().is_some_and(|sticky| sticky.task_queue == worker);
    if completed_last || state.local.evictions.contains(version, worker) {
        return false;
    }
    state.has_had_conflict() || draft.may_lack_writes()
}

/// Whether a worker's cache may explain the nondeterminism that it reports. A failed task evicts the run, so that holds
/// once per worker.
pub(super) fn may_explain(draft: &Draft<'_>, run: RunId, failed: &RespondWorkflowTaskFailedRequest) -> bool {
    let sticky = draft.runs[&run].state.local.sticky.as_ref();
    failed.cause() == WorkflowTaskFailedCause::NonDeterministicError
        && sticky.is_none_or(|sticky| is_suspect(draft, run, &sticky.task_queue))
        && is_suspect(draft, run, &reporter(failed))
}

/// Fail the started workflow task for the failover, with the worker's failure as the cause. If the workflow is
/// nondeterministic, the next task records that.
pub(super) fn fail(transition: &mut Transition<'_>, failed: &RespondWorkflowTaskFailedRequest) {
    end_task(transition, failed.failure.clone(), &reporter(failed));
    task_failure::schedule_next(transition);
}

/// Fail the started workflow task, and schedule the next one for the same worker, which then replays the history. Any
/// other worker would have to be refused, too.
pub(super) fn evict(transition: &mut Transition<'_>, worker: Sticky) {
    end_task(transition, None, &worker.task_queue);
    transition.run.state.local.sticky = Some(worker);
    task_failure::schedule_next(transition);
}

fn end_task(transition: &mut Transition<'_>, cause: Option<Failure>, worker: &str) {
    let failure = Failure { cause: cause.map(Box::new), ..failure::server(REASON.into()) };
    task_failure::end_started(transition, WorkflowTaskFailedCause::FailoverCloseCommand, Some(failure), SERVER);
    task_failure::forget_transient(transition);
    transition.run.state.local.evictions.add(transition.version, worker);
}

/// The key of a worker that failed a task. Its request does not name its sticky queue.
fn reporter(failed: &RespondWorkflowTaskFailedRequest) -> String {
    format!("identity {}", failed.identity)
}

const REASON: &str = "the worker may have cached events that a failover discarded, and must replay the history";
