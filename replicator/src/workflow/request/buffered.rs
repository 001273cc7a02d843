//! The limit on buffered events.

use proto::temporal::api::enums::v1::WorkflowTaskFailedCause;

use crate::{
    ids::RunId,
    workflow::{identity::SERVER, transaction::draft::Draft, workflow_tasks::task_failure},
};

/// Fail the started workflow task when the buffered events are too many or too large. They are flushed to the history,
/// and the next task delivers them.
pub(crate) fn enforce_limit(draft: &mut Draft<'_>, run: RunId) {
    let Some(mut transition) = draft.transition(run) else { return };
    if transition.buffer_is_full() {
        let cause = WorkflowTaskFailedCause::ForceCloseCommand;
        task_failure::fail(&mut transition, cause, None, SERVER);
    }
}
