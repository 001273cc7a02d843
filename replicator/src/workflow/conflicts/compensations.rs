//! Requests that undo what a losing branch did to other workflows. They are kept with the run whose branch lost, and are
//! sent like its other external requests; `request/compensation.rs` handles them.

use proto::{
    meridian::{
        errand::v1::{CloseOrphan, Errand, RetractClose, errand::What},
        persistence::v1::Compensation,
    },
    temporal::api::{
        common::v1::WorkflowExecution, enums::v1::ParentClosePolicy,
        history::v1::StartChildWorkflowExecutionInitiatedEventAttributes,
    },
};

use crate::{
    defects::{Defect, planted},
    divergence::Origin,
    history::event::HistoryEvent,
    ids::{EventId, RunId},
    version::FailoverVersion,
    workflow::{
        MutableState,
        api_values::execution,
        external::external_request::{MAX_WAIT_FOR_TARGET, sender},
        kinds::schedules,
        transaction::draft::Draft,
    },
};

impl Draft<'_> {
    /// Apply the parent close policy to the child that an event of a losing branch of `source` initiated, unless the
    /// winner waits for a child of that id.
    pub fn close_orphan(
        &mut self,
        source: RunId,
        event: &HistoryEvent,
        child: &StartChildWorkflowExecutionInitiatedEventAttributes,
    ) {
        let state = &self.runs[&source].state;
        let at = Origin::position(state.lineage.original_run(source, EventId(event.event_id)), event);
        let keeps_child = |winner: &MutableState| {
            winner.is_on_current_branch(at)
                || winner.pending_externals.children_with_id(&child.namespace_id, &child.workflow_id).next().is_some()
        };
        let current = self.current.and_then(|current| self.runs.get(&current));
        let policy = child.parent_close_policy();
        if policy == ParentClosePolicy::Abandon
            || schedules::is_initiated_by_schedule(child.workflow_task_completed_event_id)
            || keeps_child(state) && !state.local.pending_reapplications.run_lost
            || current.is_some_and(|run| keeps_child(&run.state))
            || planted(Defect::OrphanIsLeftRunning)
        {
            return;
        }
        let request = What::CloseOrphan(CloseOrphan { asks: policy == ParentClosePolicy::RequestCancel });
        self.compensate(source, event, (&child.namespace_id, execution(&child.workflow_id, "")), request);
    }

    /// Tell the parent of `source` that this close has lost.
    pub fn retract_close(&mut self, source: RunId, close: &HistoryEvent) {
        let start = self.runs[&source].state.execution.start.clone();
        let start = &start.attributes;
        let Some(parent) = start.parent_workflow_execution.clone() else { return };
        let request = What::RetractClose(RetractClose {
            initiated_event_id: start.parent_initiated_event_id,
            initiated_event_version: start.parent_initiated_event_version,
        });
        self.compensate(source, close, (&start.parent_workflow_namespace_id, parent), request);
    }

    fn compensate(&mut self, source: RunId, cause: &HistoryEvent, to: (&str, WorkflowExecution), request: What) {
        let run = self.runs.get_mut(&source).expect("the run whose branch lost is loaded");
        let version = FailoverVersion(cause.version);
        let from = sender(&run.state, self.namespace, EventId(cause.event_id), version);
        let request =
            Errand { from: Some(from), what: Some(request), wait_until: Some((self.now + MAX_WAIT_FOR_TARGET).into()) };
        let compensation = Compensation { namespace_id: to.0.into(), target: Some(to.1), request: Some(request) };
        run.state.pending_externals.add_compensation(self.task_ids.next(), version, compensation);
    }
}

/// Termination reason for a child that a losing branch initiated. Every cluster recognises this text.
pub const ORPHAN_REASON: &str = "by parent close policy: the parent's branch that started it has lost a conflict";
