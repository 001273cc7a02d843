//! Of the changes to a chain's priority, versioning override and pause, the one made under the highest failover version
//! stays in force. A change that lost to it is reported as overridden.
//!
//! That the state of a run follows the last change in its history is checked with each description.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::{
    common::v1::Priority,
    history::v1::{HistoryEvent, history_event::Attributes as E},
    workflow::v1::VersioningOverride,
};
use replicator::divergence::{InputOutcome, Origin};

use super::{
    Checker, Finding, Observation,
    workflows::{History, Workflow, Workflows},
};
use crate::exemption::{Exemption, Exemptions};

/// Compares the changes in all histories once the world is quiescent.
pub(super) struct NewestOptionWins {
    /// Whether a cluster is Temporal, which does not pass on the versions of a chain's settings.
    pub(super) has_temporal: bool,
}

impl Checker for NewestOptionWins {
    fn invariant(&self) -> &'static str {
        "the newest change of a run's option is in force"
    }

    fn observe(&mut self, _: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        for workflow in workflows.values() {
            for chain in workflow.chains() {
                self.check_order(workflow, &chain, exemptions)?;
            }
            check_losers(workflow, exemptions)?;
        }
        Ok(())
    }
}

impl NewestOptionWins {
    /// No change follows a newer one of the same option, or comes from another chain.
    fn check_order(
        &self,
        workflow: &Workflow<'_>,
        chain: &[History<'_>],
        exemptions: &mut Exemptions,
    ) -> Result<(), Finding> {
        let mut latest: BTreeMap<_, Change<'_>> = BTreeMap::new();
        for change in chain.iter().copied().flat_map(changes) {
            let (run, origin) = (change.history.run, change.origin);
            let broken = |text| Finding::of(run.key(), format!("{:?} of {origin:?} {text}", change.value));
            if workflow.runs.get(&origin.run).is_some_and(|target| target.first_run() != run.first_run()) {
                return Err(broken("was meant for another chain".into()));
            }
            let Some(last) = latest.insert(change.value.option(), change) else { continue };
            if origin.version < last.origin.version {
                let is_inherited = self.has_temporal && last.history.run.id() != run.id();
                let finding = broken(format!("comes after the change of {:?}", last.origin));
                exemptions.excuse(Err(finding), is_inherited, Exemption::OlderOptionWithTemporal)?;
            }
        }
        Ok(())
    }
}

/// A change that is not in the surviving history has a true outcome in the report.
fn check_losers(workflow: &Workflow<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
    let survived = BTreeSet::from_iter(workflow.surviving().flat_map(changes).map(|it| (it.origin, it.value.option())));
    let all = Vec::from_iter(workflow.histories().flat_map(changes));
    for change in all.iter().filter(|it| !survived.contains(&(it.origin, it.value.option()))) {
        let others = || {
            let is_of_chain = |it: &&Change<'_>| it.history.run.first_run() == change.history.run.first_run();
            all.iter().filter(is_of_chain).filter(|it| it.value.option() == change.value.option())
        };
        let has_newer = others().any(|it| it.origin != change.origin && change.origin.version <= it.origin.version);
        // A paused run needs no second pause, and a run that is not paused no unpause.
        let last_pause =
            |history| changes(history).map(|it| it.value).filter(|it| matches!(it, Value::Paused(_))).last();
        let mut chain = workflow.surviving().filter(|it| it.run.first_run() == change.history.run.first_run());
        let is_in_force = chain.any(|history| last_pause(history).unwrap_or(Value::Paused(false)) == change.value);
        let is_true = |outcome| match outcome {
            InputOutcome::Overridden => has_newer,
            InputOutcome::Known => has_newer || is_in_force,
            InputOutcome::WorkflowClosed | InputOutcome::NotApplicable => true,
            InputOutcome::Reapplied | InputOutcome::Replaced | InputOutcome::WriterLost => false,
        };
        if workflow.outcomes(change.origin).any(is_true) {
            continue;
        }
        let written = Vec::from_iter(others().filter(|it| it.origin == change.origin).map(|it| it.history));
        exemptions.hit(workflow.excuse_for_loss(&written).ok_or_else(|| {
            let (value, origin) = (change.value, change.origin);
            let outcomes = Vec::from_iter(workflow.outcomes(origin));
            workflow.finding(format!("{value:?} of {origin:?} has not survived, and its outcomes are {outcomes:?}"))
        })?);
    }
    Ok(())
}

/// The change of one option in a history.
#[derive(Clone, Copy)]
struct Change<'a> {
    history: History<'a>,
    /// Its version is the stamp of the change.
    origin: Origin,
    value: Value<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Value<'a> {
    Priority(&'a Priority),
    Override(Option<&'a VersioningOverride>),
    Paused(bool),
}

impl Value<'_> {
    fn option(self) -> &'static str {
        match self {
            Self::Priority(_) => "priority",
            Self::Override(_) => "versioning override",
            Self::Paused(_) => "pause",
        }
    }
}

fn changes(history: History<'_>) -> impl Iterator<Item = Change<'_>> {
    history.events().flat_map(move |event| {
        values(event).into_iter().flatten().map(move |value| Change { history, origin: history.origin(event), value })
    })
}

fn values(event: &HistoryEvent) -> [Option<Value<'_>>; 2] {
    match &event.attributes {
        Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => {
            let sets_override = it.unset_versioning_override || it.versioning_override.is_some();
            [
                it.priority.as_ref().map(Value::Priority),
                sets_override.then_some(Value::Override(it.versioning_override.as_ref())),
            ]
        }
        Some(E::WorkflowExecutionPausedEventAttributes(_)) => [Some(Value::Paused(true)), None],
        Some(E::WorkflowExecutionUnpausedEventAttributes(_)) => [Some(Value::Paused(false)), None],
        _ => [None, None],
    }
}
