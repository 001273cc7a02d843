//! The inputs of a losing side, including cancellation requests, are reapplied to the winner in order.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::enums::v1::{EventType, WorkflowExecutionStatus};
use replicator::{
    divergence::{InputOutcome, Origin},
    ids::{EventId, WorkflowKey},
};

use super::{Checker, Finding, Observation, QuiescentWorld, is_ordinary};

/// Tracks the cancellation requests on losing branches.
#[derive(Default)]
pub(super) struct InputsReappliedInOrder {
    lost: BTreeMap<Origin, WorkflowKey>,
    /// Requests that a cluster recorded as too late, or as targeting another run.
    inapplicable: BTreeSet<Origin>,
    /// Workflows in which a run ends up with a cancellation request, or of which a run was removed.
    exempt: BTreeSet<WorkflowKey>,
    is_restored: bool,
}

impl Checker for InputsReappliedInOrder {
    fn invariant(&self) -> &'static str {
        "the inputs of a losing side are reapplied to the winner, in order"
    }

    fn observe(&mut self, seen: &Observation<'_>) -> Result<(), Finding> {
        match seen {
            Observation::Restored { .. } => self.is_restored = true,
            Observation::RunRemoved { state, .. } => drop(self.exempt.insert(state.run.workflow.clone())),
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

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>) -> Result<(), Finding> {
        let Some(store) = world.stores.first().filter(|_| !self.is_restored) else { return Ok(()) };
        for run in store.runs() {
            let state = super::state_of(store, run)?;
            // A termination supersedes a cancellation request.
            if state.execution.cancel_requested.is_some()
                || state.execution.status() == WorkflowExecutionStatus::Terminated
                || !is_ordinary(&state)
            {
                self.exempt.insert(run.workflow.clone());
            }
            for history in state.histories.all() {
                let events = store.events(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
                let cancels = events
                    .flat_map(|batch| batch.iter())
                    .filter(|event| event.event_type() == EventType::WorkflowExecutionCancelRequested);
                self.lost.extend(cancels.map(|event| (Origin::of(run.run, event), run.workflow.clone())));
            }
        }
        let lost = self
            .lost
            .iter()
            .find(|(origin, workflow)| !self.inapplicable.contains(origin) && !self.exempt.contains(workflow));
        lost.map_or(Ok(()), |(origin, workflow)| {
            Err(Finding {
                subject: Some(workflow.workflow.clone()),
                text: format!("no run has the cancellation request of {origin:?}"),
            })
        })
    }
}
