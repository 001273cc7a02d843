//! A parent starts each child once.

use std::collections::BTreeSet;

use super::{Checker, Finding, Observation, workflows::Workflows};
use crate::exemption::{Exemption, Exemptions, first_applicable};

/// Checks children once the world is quiescent.
pub(super) struct ChildStartedOnce;

impl Checker for ChildStartedOnce {
    fn invariant(&self) -> &'static str {
        "a child is started once"
    }

    fn observe(&mut self, _: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let mut initiations = BTreeSet::new();
        for workflow in workflows.values() {
            for run in workflow.runs.values().filter(|run| run.first_run() == run.id()) {
                let start = &run.state().execution.start.attributes;
                let Some(parent) = &start.parent_workflow_execution else { continue };
                let event = (start.parent_initiated_event_id, start.parent_initiated_event_version);
                if initiations.insert((&parent.run_id, event)) {
                    continue;
                }
                let exemption = first_applicable([
                    (workflow.has_conflict(), Exemption::ChildRepeatedInConflict),
                    (workflow.has_started_after_removal(), Exemption::StartRepeatedAfterRemoval),
                    // A reset of the parent repeats a start whose response it had not recorded.
                    (workflow.follows_other_request(run), Exemption::StartRepeatedWithIdReuse),
                ]);
                let finding = || Finding::of(run.key(), "the same event has started another child".into());
                exemptions.hit(exemption.ok_or_else(finding)?);
            }
        }
        Ok(())
    }
}
