//! How a run reacts to a change of its namespace's failover version.

use proto::temporal::api::enums::v1::WorkflowTaskFailedCause;

use crate::{
    defects::{Defect, planted},
    version::FailoverVersion,
    workflow::{
        MutableState,
        identity::SERVER,
        transaction::{changes::CloseStep, draft::Transition},
        workflow_tasks::{speculative, task_failure},
    },
};

/// If the namespace's version is higher than that of the started workflow task, fail the task and schedule another, so
/// that all events buffered behind one task have the same version. The worker's completion will not find the task.
///
/// Call this in the active cluster, before writing anything under the new version. A task that is scheduled but not
/// started can stay: it starts under the new version. Returns whether anything changed.
pub fn on_version_change(transition: &mut Transition<'_>) -> bool {
    // Only replication may change a run that lost to another run.
    if !transition.run.state.execution.is_running() {
        return false;
    }
    let is_older = |version| version < transition.version;
    // The run should already have all its tasks, even on a standby. Regenerating adds any that are missing for whatever
    // reason.
    if is_older(transition.run.state.last_write_version()) && !planted(Defect::StandbyLacksTasks) {
        transition.run.changes.request(CloseStep::RegenerateTasks);
    }
    let task = transition.run.state.workflow_task.pending.as_ref();
    if !task.is_some_and(|task| task.started.is_some() && is_older(task.version)) {
        return false;
    }
    fail_started_task(transition);
    true
}

/// Another cluster is taking over: fail the started workflow task and flush the events buffered behind it under the
/// transition's version, while this cluster still may. Most buffered events are not replicated, and would otherwise be
/// lost. Returns whether anything changed.
pub fn flush_on_demotion(transition: &mut Transition<'_>) -> bool {
    let buffers_events = has_buffered_events(transition);
    if buffers_events {
        fail_started_task(transition);
    }
    buffers_events
}

/// Whether events are buffered behind the started workflow task.
#[must_use]
pub fn has_buffered_events(transition: &Transition<'_>) -> bool {
    transition.is_buffering() && transition.has_buffered()
}

/// The version of a run's buffered events, if it has any. All events buffered behind one task have the same version.
#[must_use]
pub fn buffered_version(state: &MutableState) -> Option<FailoverVersion> {
    state.local.buffered.iter().map(|event| FailoverVersion(event.version)).max()
}

fn fail_started_task(transition: &mut Transition<'_>) {
    speculative::forget(transition);
    task_failure::end_started(transition, WorkflowTaskFailedCause::FailoverCloseCommand, None, SERVER);
    task_failure::forget_transient(transition);
    task_failure::schedule_next(transition);
}
