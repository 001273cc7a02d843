//! A caller who terminates a run and starts another wants one to run. If the new run loses a conflict, the termination
//! is therefore not applied to the winner.

use proto::temporal::api::history::v1::history_event::Attributes as E;
use replicator::divergence::Origin;

use super::{
    Checker, Finding, Observation,
    workflows::{History, Run, Workflow, Workflows},
};
use crate::exemption::Exemptions;

/// Checks the reapplied terminations once the world is quiescent.
pub(super) struct ReplacedRunSurvives;

impl Checker for ReplacedRunSurvives {
    fn invariant(&self) -> &'static str {
        "a termination is not reapplied if the run that replaced its target has lost"
    }

    fn observe(&mut self, _: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        workflows.values().try_for_each(|workflow| workflow.surviving().try_for_each(|it| check(workflow, it)))
    }
}

fn check(workflow: &Workflow<'_>, history: History<'_>) -> Result<(), Finding> {
    let is_terminated = matches!(history.end(), Some(E::WorkflowExecutionTerminatedEventAttributes(_)));
    let Some(origin) = history.events().next_back().and_then(Origin::from_links).filter(|_| is_terminated) else {
        return Ok(());
    };
    let is_lost_replacement = |run: &&Run<'_>| {
        run.entry.follows == Some((origin.run, origin.item()))
            && workflow.last_successor(run).has_lost()
            && workflow.surviving().all(|survivor| survivor.run.id() != run.id())
    };
    let Some(replacement) = workflow.runs.values().find(is_lost_replacement) else { return Ok(()) };
    let text = format!("it is terminated by {origin:?}, and run {} that followed that has lost", replacement.id());
    Err(Finding::of(history.run.key(), text))
}
