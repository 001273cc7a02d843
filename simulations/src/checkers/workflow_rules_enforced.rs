//! No attempt that a workflow rule forbids is started, whatever operators do to the activity and wherever it is active.

use super::{Checker, Finding, Observation};
use crate::{exemption::Exemptions, rule};

pub(super) struct WorkflowRulesEnforced {
    pub(super) has_rule: bool,
}

impl Checker for WorkflowRulesEnforced {
    fn invariant(&self) -> &'static str {
        "no attempt starts that a workflow rule forbids"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let (Observation::Committed { runs, .. }, true) = (seen, self.has_rule) else { return Ok(()) };
        for state in *runs {
            for (scheduled, activity) in state.activities.table.iter() {
                let (workflow, attempt) = (state.run.workflow.workflow.as_str(), activity.attempt_number());
                if activity.started.as_ref().is_some_and(|start| rule::forbids(workflow, attempt, start.time)) {
                    return Err(Finding::of(&state.run, format!("attempt {attempt} of {scheduled} has started")));
                }
            }
        }
        Ok(())
    }
}
