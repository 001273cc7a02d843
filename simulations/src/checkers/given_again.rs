//! The inputs of a losing side, including cancellation requests, are reapplied to the winner in order.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::enums::v1::{EventType, WorkflowExecutionStatus};
use replicator::{
    divergence::{Fate, Origin},
    ids::{EventId, WorkflowKey},
};

use super::{AtRest, Checker, Finding, Seen, is_ordinary};

/// Tracks the cancellation requests on losing branches.
#[derive(Default)]
pub(super) struct GivenAgain {
    lost: BTreeMap<Origin, WorkflowKey>,
    /// Requests that a cluster recorded as too late, or as targeting another run.
    pointless: BTreeSet<Origin>,
    /// Workflows in which a run ends up with a cancellation request, or of which a run was removed.
    excused: BTreeSet<WorkflowKey>,
    is_restored: bool,
}

impl Checker for GivenAgain {
    fn promise(&self) -> &'static str {
        "the inputs of a losing side are reapplied to the winner, in order"
    }

    fn see(&mut self, seen: &Seen<'_>) -> Result<(), Finding> {
        match seen {
            Seen::Restored { .. } => self.is_restored = true,
            Seen::Gone { state, .. } => drop(self.excused.insert(state.run.workflow.clone())),
            Seen::Committed { runs, .. } => {
                let fates = runs.iter().flat_map(|state| state.local.fates.iter());
                self.pointless.extend(
                    fates
                        .filter(|(_, outcome)| matches!(outcome.fate, Fate::Over | Fate::NotMeant))
                        .map(|(origin, _)| *origin),
                );
            }
            Seen::Decided { before: Some(before), after, replay } => {
                let new = replay.events.iter().filter(|event| before.next_event_id().0 <= event.event_id);
                let mut last = BTreeMap::new();
                for origin in new.filter_map(|event| Origin::named_by(event)) {
                    if last.insert((origin.run, origin.version), origin.event).is_some_and(|last| origin.event < last) {
                        return Err(Finding::of(&after.run, format!("{origin:?} comes after a later input")));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn rest(&mut self, world: &AtRest<'_>) -> Result<(), Finding> {
        let Some(store) = world.stores.first().filter(|_| !self.is_restored) else { return Ok(()) };
        for run in store.runs() {
            let state = super::state_of(store, run)?;
            // A termination supersedes a cancellation request.
            if state.execution.cancel_requested.is_some()
                || state.execution.status() == WorkflowExecutionStatus::Terminated
                || !is_ordinary(&state)
            {
                self.excused.insert(run.workflow.clone());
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
            .find(|(origin, workflow)| !self.pointless.contains(origin) && !self.excused.contains(workflow));
        lost.map_or(Ok(()), |(origin, workflow)| {
            Err(Finding {
                subject: Some(workflow.workflow.clone()),
                text: format!("no run has the cancellation request of {origin:?}"),
            })
        })
    }
}
