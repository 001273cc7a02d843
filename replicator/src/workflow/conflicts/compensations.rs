//! Requests that undo what a losing branch did to other workflows. They are kept with the run whose branch lost, or with
//! the winner if that has a twin of the orphan (`external/orphans.rs`). They are sent like other external requests;
//! `request/compensation.rs` handles them.

use alloc::vec::Vec;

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
    divergence::Origin,
    history::event::HistoryEvent,
    ids::{EventId, RunId},
    version::FailoverVersion,
    workflow::{
        api_values::execution,
        external::{
            external_request::sender,
            pending::{ExternalKey, MAX_WAIT_FOR_TARGET},
        },
        kinds::schedules,
        transaction::draft::Draft,
    },
};

impl Draft<'_> {
    /// Apply the parent close policy to the child that an event of a losing branch of `source` initiated.
    /// If the winner has a twin, the orphan may become that child, so the winner keeps the request suspended.
    pub fn close_orphan(
        &mut self,
        source: RunId,
        event: &HistoryEvent,
        child: &StartChildWorkflowExecutionInitiatedEventAttributes,
    ) {
        let state = &self.runs[&source].state;
        let at = Origin::position(state.lineage.original_run(source, EventId(event.event_id)), event);
        let survivor = (!state.has_lost()).then_some(source);
        let mut winners = survivor.into_iter().chain(*self.current).filter_map(|run| Some(&self.runs.get(&run)?.state));
        let policy = child.parent_close_policy();
        if policy == ParentClosePolicy::Abandon
            || schedules::is_initiated_by_schedule(child.workflow_task_completed_event_id)
            || winners.clone().any(|winner| winner.is_on_current_branch(at))
        {
            return;
        }
        let request = What::CloseOrphan(CloseOrphan { asks: policy == ParentClosePolicy::RequestCancel });
        let request =
            self.compensation(source, event, (&child.namespace_id, execution(&child.workflow_id, "")), request);
        let holder = winners.find(|winner| winner.has_twin(&request)).map_or(source, |winner| winner.run.run);
        self.add_compensation(holder, event, request);
        if holder != source {
            self.runs.get_mut(&holder).expect("the run is loaded").note_bookkeeping();
        }
    }

    /// A reset run that inherits a twin also inherits the request that closes its orphan. Otherwise the closed base run
    /// would send that request, and close a child that the reset run has adopted.
    pub(in crate::workflow) fn inherit_orphans(&mut self) {
        let current = self.current.and_then(|current| self.runs.get(&current));
        let Some(current) = current.filter(|run| run.changes.is_touched() && run.state.is_open()) else { return };
        let mut moved = Vec::new();
        for (id, run) in self.runs.iter().filter(|(_, run)| !run.state.is_open()) {
            let requests = run.state.pending_externals.compensations().filter(|(.., it)| current.state.has_twin(it));
            moved.extend(requests.map(|(key, external, request)| (*id, key, external.version, request.clone())));
        }
        let current = current.state.run.run;
        for (id, key, version, request) in moved {
            let closed = self.runs.get_mut(&id).expect("the run is loaded");
            closed.state.pending_externals.table.remove(&key);
            closed.note_bookkeeping();
            let current = self.runs.get_mut(&current).expect("the run is loaded");
            current.state.put_compensation(key, version, request);
            current.note_bookkeeping();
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
        let request = self.compensation(source, close, (&start.parent_workflow_namespace_id, parent), request);
        self.add_compensation(source, close, request);
    }

    fn compensation(
        &self,
        source: RunId,
        cause: &HistoryEvent,
        to: (&str, WorkflowExecution),
        request: What,
    ) -> Compensation {
        let version = FailoverVersion(cause.version);
        let from = sender(&self.runs[&source].state, self.namespace, EventId(cause.event_id), version);
        let request = ExternalRequest {
            from: Some(from),
            what: Some(request),
            wait_until: Some((self.now + MAX_WAIT_FOR_TARGET).into()),
        };
        Compensation { namespace_id: to.0.into(), target: Some(to.1), request: Some(request) }
    }

    fn add_compensation(&mut self, holder: RunId, cause: &HistoryEvent, request: Compensation) {
        let run = self.runs.get_mut(&holder).expect("the run is loaded");
        let key = ExternalKey::Compensation(self.task_ids.next().0);
        run.state.put_compensation(key.to_stored(), FailoverVersion(cause.version), request);
    }
}

/// Termination reason for a child that a losing branch initiated. Every cluster recognises this text.
pub const ORPHAN_REASON: &str = "by parent close policy: the parent's branch that started it has lost a conflict";
