//! What a change of its namespace's version means for a run.

use proto::temporal::api::enums::v1::WorkflowTaskFailedCause;

use crate::{
    defects::{Defect, planted},
    version::FailoverVersion,
    workflow::{
        MutableState,
        identity::SERVER,
        transaction::draft::Transition,
        workflow_tasks::{speculative, task_failure},
    },
};

/// The namespace's version is higher than that of the started workflow task: fail the task and schedule another, so
/// that all events that are buffered behind one task share one version. The worker's completion will find no such task.
///
/// To be called where this cluster is active, before anything is written under the new version. A task that is
/// scheduled and not started may stay: it starts under the new version. Answers whether anything changed.
pub fn on_version_change(transition: &mut Transition<'_>) -> bool {
    // Only replication changes a run that lost to another one.
    if !transition.run.state.execution.is_running() {
        return false;
    }
    let is_older = |version| version < transition.version;
    // The run should have all its tasks already, on a standby too. If one is missing for whatever reason, this adds it.
    transition.run.changes.regenerate |=
        is_older(transition.run.state.last_write_version()) && !planted(Defect::StandbyKeepsNoTasks);
    let task = transition.run.state.workflow_task.pending.as_ref();
    if !task.is_some_and(|task| task.started.is_some() && is_older(task.version)) {
        return false;
    }
    end_task(transition);
    true
}

/// Another cluster takes over: fail the started workflow task and write the events that are buffered behind it, under
/// the version that the transition was given, while this cluster still may. Otherwise they would be lost, because peers
/// never get buffered events. Answers whether anything changed.
pub fn demote(transition: &mut Transition<'_>) -> bool {
    let buffers_events = buffers_events(transition);
    if buffers_events {
        end_task(transition);
    }
    buffers_events
}

/// Whether events are buffered behind the started workflow task.
#[must_use]
pub fn buffers_events(transition: &Transition<'_>) -> bool {
    transition.is_buffering() && transition.has_buffered()
}

/// The version of a run's buffered events, if it has any: all that wait behind one task share one.
#[must_use]
pub fn version_of_buffered(state: &MutableState) -> Option<FailoverVersion> {
    state.local.buffered.iter().map(|event| FailoverVersion(event.version)).max()
}

fn end_task(transition: &mut Transition<'_>) {
    speculative::forget(transition);
    task_failure::end_started(transition, WorkflowTaskFailedCause::FailoverCloseCommand, None, SERVER);
    task_failure::forget_transient(transition);
    task_failure::follow(transition);
}
