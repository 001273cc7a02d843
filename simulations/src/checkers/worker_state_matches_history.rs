//! A worker's commands are recorded only if the worker's state equals a replay of the history that it was given.
//! A state that differs is not recorded as nondeterminism either.

use proto::temporal::api::{enums::v1::WorkflowTaskFailedCause, history::v1::history_event::Attributes};

use super::{Checker, Finding, Observation};
use crate::exemption::{Exemption, Exemptions};

/// Stateless: the simulated workers keep the caches.
pub(super) struct WorkerStateMatchesHistory;

impl Checker for WorkerStateMatchesHistory {
    fn invariant(&self) -> &'static str {
        "a workflow task is completed only from a state that matches the history"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        // The simulated programs are deterministic.
        if let Observation::Decided { before: Some(before), after, replay } = *seen {
            let mut new = replay.events.iter().rev().take_while(|event| before.next_event_id().0 <= event.event_id);
            let is_blamed = new.any(|event| {
                matches!(&event.attributes, Some(Attributes::WorkflowTaskFailedEventAttributes(failed))
                    if failed.cause() == WorkflowTaskFailedCause::NonDeterministicError)
            });
            if is_blamed {
                return Err(Finding::of(&after.run, "a stale cache is recorded as nondeterminism".into()));
            }
        }
        let Observation::StaleCompletionAccepted { run, differs_at, has_gone_back } = *seen else { return Ok(()) };
        let finding =
            Finding::of(run, format!("its worker has cached another event {differs_at} than the history has"));
        exemptions.excuse(Err(finding), has_gone_back, Exemption::WorkerServesBothSides)
    }
}
