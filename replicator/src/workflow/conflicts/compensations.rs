//! Requests that undo what a losing branch did to other workflows. They are kept with the run whose branch lost, or with
//! the winner if that waits for a child of the orphan's id. They are sent like other external requests;
//! `request/compensation.rs` handles them.

use proto::{
    meridian::{
        errand::v1::{CloseOrphan, Errand as ExternalRequest, RetractClose, errand::What},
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
    version::{FailoverVersion, Feature},
    workflow::{
        MutableState,
        api_values::execution,
        external::{external_request::sender, pending::MAX_WAIT_FOR_TARGET},
        kinds::schedules,
        transaction::draft::Draft,
    },
};

impl Draft<'_> {
    /// Apply the parent close policy to the child that an event of a losing branch of `source` initiated.
    /// If the winner waits for a child of that id, the orphan may become that child. The winner then keeps the request,
    /// suspended until it has recorded the close of its child.
    pub fn close_orphan(
        &mut self,
        source: RunId,
        event: &HistoryEvent,
        child: &StartChildWorkflowExecutionInitiatedEventAttributes,
    ) {
        let state = &self.runs[&source].state;
        let at = Origin::position(state.lineage.original_run(source, EventId(event.event_id)), event);
        let survivor = Some(source).filter(|_| !state.local.pending_reapplications.run_lost);
        let mut winners = survivor.into_iter().chain(*self.current).filter_map(|run| Some(&self.runs.get(&run)?.state));
        let policy = child.parent_close_policy();
        if policy == ParentClosePolicy::Abandon
            || schedules::is_initiated_by_schedule(child.workflow_task_completed_event_id)
            || winners.clone().any(|winner| winner.is_on_current_branch(at))
            || planted(Defect::OrphanIsLeftRunning)
        {
            return;
        }
        let request = What::CloseOrphan(CloseOrphan { asks: policy == ParentClosePolicy::RequestCancel });
        let has_twin = |winner: &&MutableState| {
            winner.pending_externals.children_with_id(&child.namespace_id, &child.workflow_id).next().is_some()
        };
        let holder = winners.find(has_twin).map_or(source, |winner| winner.run.run);
        self.compensate(holder, (source, event), (&child.namespace_id, execution(&child.workflow_id, "")), request);
    }

    /// A host of an earlier release would send a suspended request.
    pub(in crate::workflow) fn drop_unsupported_compensations(&mut self, id: RunId) {
        if self.topology.withheld().contains(&Feature::CausalStability) {
            self.runs.get_mut(&id).expect("the run is loaded").state.pending_externals.drop_suspended();
        }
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
        self.compensate(source, (source, close), (&start.parent_workflow_namespace_id, parent), request);
    }

    fn compensate(
        &mut self,
        holder: RunId,
        (source, cause): (RunId, &HistoryEvent),
        to: (&str, WorkflowExecution),
        request: What,
    ) {
        let version = FailoverVersion(cause.version);
        let from = sender(&self.runs[&source].state, self.namespace, EventId(cause.event_id), version);
        let request = ExternalRequest {
            from: Some(from),
            what: Some(request),
            wait_until: Some((self.now + MAX_WAIT_FOR_TARGET).into()),
        };
        let compensation = Compensation { namespace_id: to.0.into(), target: Some(to.1), request: Some(request) };
        let run = self.runs.get_mut(&holder).expect("the run is loaded");
        run.state.pending_externals.add_compensation(self.task_ids.next(), version, compensation);
        if holder != source {
            run.note_bookkeeping();
        }
    }
}

/// Termination reason for a child that a losing branch initiated. Every cluster recognises this text.
pub const ORPHAN_REASON: &str = "by parent close policy: the parent's branch that started it has lost a conflict";
