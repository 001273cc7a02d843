//! The inputs of a losing side, including cancellation requests, are reapplied to the winner in order.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::enums::v1::{EventType, WorkflowExecutionStatus};
use replicator::{
    divergence::{InputOutcome, Origin},
    ids::{EventId, WorkflowKey},
};

use super::{Checker, Finding, Observation, QuiescentWorld, is_ordinary};
use crate::exemption::{Exemption, Exemptions, first_applicable};

/// Tracks the cancellation requests on losing branches.
#[derive(Default)]
pub(super) struct InputsReappliedInOrder {
    lost: BTreeMap<Origin, WorkflowKey>,
    /// Requests that a cluster recorded as too late, or as targeting another run.
    inapplicable: BTreeSet<Origin>,
    /// Workflows in which a run ends up with a cancellation request, or that workers do not drive.
    cancelled: BTreeSet<WorkflowKey>,
    /// Workflows of which a run was terminated. A termination supersedes a cancellation request.
    terminated: BTreeSet<WorkflowKey>,
    /// Workflows of which a run was removed.
    removed: BTreeSet<WorkflowKey>,
    is_restored: bool,
}

impl Checker for InputsReappliedInOrder {
    fn invariant(&self) -> &'static str {
        "the inputs of a losing side are reapplied to the winner, in order"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Restored { .. } => self.is_restored = true,
            Observation::RunRemoved { state, .. } => drop(self.removed.insert(state.run.workflow.clone())),
            Observation::Committed { runs, .. } => {
                let outcomes = runs.iter().flat_map(|state| state.local.input_outcomes.iter());
                self.inapplicable.extend(
                    outcomes
                        .filter(|(_, outcome)| {
                            matches!(outcome.outcome, InputOutcome::WorkflowClosed | InputOutcome::NotApplicable)
                        })
                        .map(|(origin, _)| *origin),
                );
            }
            Observation::Decided { before: Some(before), after, replay } => {
                let new = replay.events.iter().filter(|event| before.next_event_id().0 <= event.event_id);
                let mut last = BTreeMap::new();
                for origin in new.filter_map(|event| Origin::from_links(event)) {
                    if last.insert((origin.run, origin.version), origin.event).is_some_and(|last| origin.event < last) {
                        return Err(Finding::of(&after.run, format!("{origin:?} comes after a later input")));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let result = self.check_cancels(world, exemptions);
        exemptions.excuse(result, self.is_restored, Exemption::CancelAfterRestore)
    }
}

impl InputsReappliedInOrder {
    fn check_cancels(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let Some(store) = world.stores.first() else { return Ok(()) };
        for run in store.runs() {
            let state = super::state_of(store, run)?;
            if state.execution.cancel_requested.is_some() || !is_ordinary(&state) {
                self.cancelled.insert(run.workflow.clone());
            }
            if state.execution.status() == WorkflowExecutionStatus::Terminated {
                self.terminated.insert(run.workflow.clone());
            }
            for history in state.histories.all() {
                let events = store.events(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
                let cancels = events
                    .flat_map(|batch| batch.iter())
                    .filter(|event| event.event_type() == EventType::WorkflowExecutionCancelRequested);
                self.lost.extend(cancels.map(|event| (Origin::of(run.run, event), run.workflow.clone())));
            }
        }
        for (origin, workflow) in self.lost.iter().filter(|(_, workflow)| !self.cancelled.contains(workflow)) {
            let exemption = first_applicable([
                (self.inapplicable.contains(origin), Exemption::CancelRecordedAsInapplicable),
                (self.terminated.contains(workflow), Exemption::CancelOfTerminatedWorkflow),
                (self.removed.contains(workflow), Exemption::CancelOfRemovedWorkflow),
            ]);
            exemptions.hit(exemption.ok_or_else(|| Finding {
                subject: Some(workflow.workflow.clone()),
                text: format!("no run has the cancellation request of {origin:?}"),
            })?);
        }
        Ok(())
    }
}
