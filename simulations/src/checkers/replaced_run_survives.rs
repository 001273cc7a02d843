//! A caller who terminates a run and starts another wants one to run. If the new run loses a conflict, the termination
//! is therefore not applied to the winner.

use proto::temporal::api::history::v1::history_event::Attributes as E;
use replicator::divergence::Origin;

use super::{
    Checker, Finding, Observation,
    workflows::{History, Run, Workflow, Workflows},
};
use crate::exemption::{Exemption, Exemptions};

/// Checks the reapplied terminations once the world is quiescent.
pub(super) struct ReplacedRunSurvives;

impl Checker for ReplacedRunSurvives {
    fn invariant(&self) -> &'static str {
        "a termination is not reapplied if the run that replaced its target has lost"
    }

    fn observe(&mut self, _: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        workflows
            .values()
            .try_for_each(|workflow| workflow.surviving().try_for_each(|it| check(workflow, it, exemptions)))
    }
}

fn check(workflow: &Workflow<'_>, history: History<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
    let is_terminated = matches!(history.end(), Some(E::WorkflowExecutionTerminatedEventAttributes(_)));
    let Some(origin) = history.events().next_back().and_then(Origin::from_links).filter(|_| is_terminated) else {
        return Ok(());
    };
    let Some(&(cluster, applied)) = history.run.entry.closed.get(&history.branch().versions.last()) else {
        return Ok(());
    };
    let is_lost_replacement = |run: &&Run<'_>| {
        run.entry.follows == Some((origin.run, origin.item()))
            && workflow.last_successor(run).has_lost()
            && workflow.surviving().all(|survivor| survivor.run.id() != run.id())
    };
    for replacement in workflow.runs.values().filter(is_lost_replacement) {
        let was_known = replacement.entry.arrived.get(&cluster).is_some_and(|arrived| *arrived < applied);
        let text = format!("it is terminated by {origin:?}, and run {} that followed that has lost", replacement.id());
        let finding = Finding::of(history.run.key(), text);
        exemptions.excuse(Err(finding), !was_known, Exemption::TerminationBeforeReplacementArrives)?;
    }
    Ok(())
}
