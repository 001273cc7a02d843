//! Makes workers forget a losing branch.
//!
//! An SDK keeps a run in its cache and skips the event ids that it has seen, even in a full history. A worker that handled
//! a losing branch would continue the winner from that state. The server cannot know what a worker has seen in another
//! cluster, but an SDK evicts a run when its completion is refused. So the first completion of each worker is refused,
//! in every run that may have had another branch.

use proto::temporal::api::enums::v1::WorkflowTaskFailedCause;

use crate::{
    defects::{Defect, planted},
    ids::RunId,
    workflow::{
        failure,
        identity::SERVER,
        state::mutable_state::Sticky,
        transaction::draft::{Draft, Transition},
        workflow_tasks::task_failure,
    },
};

/// Whether the worker with this sticky queue may have cached events that are not on the run's current branch.
pub(super) fn is_suspect(draft: &Draft<'_>, run: RunId, worker: &Sticky) -> bool {
    let (state, version) = (&draft.runs[&run].state, draft.namespace.failover_version);
    if version <= state.start_clock().0 || planted(Defect::StaleCacheIsTrusted) {
        return false;
    }
    let last_completion = state.histories.current().versions.version_of(state.workflow_task.last_completed);
    let completed_last = last_completion == Some(version)
        && state.local.sticky.as_ref().is_some_and(|sticky| sticky.task_queue == worker.task_queue);
    if completed_last || state.local.evictions.contains(version, &worker.task_queue) {
        return false;
    }
    state.histories.all().len() > 1 || state.local.conflict_resolved_at.is_some() || draft.may_lack_writes()
}

/// Fail the started workflow task, and schedule the next one for the same worker, which then replays the history. Any
/// other worker would have to be refused, too.
pub(super) fn evict(transition: &mut Transition<'_>, worker: Sticky) {
    let failure = Some(failure::server(REASON.into()));
    task_failure::end_started(transition, WorkflowTaskFailedCause::FailoverCloseCommand, failure, SERVER);
    task_failure::forget_transient(transition);
    let local = &mut transition.run.state.local;
    local.evictions.add(transition.version, &worker.task_queue);
    local.sticky = Some(worker);
    task_failure::schedule_next(transition);
}

const REASON: &str = "the worker may have cached events that a failover discarded, and must replay the history";
