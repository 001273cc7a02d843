//! Only workers of the pinned version process a pinned run and the run that continues it. The version is derived from
//! the history alone.

use proto::temporal::api::{
    deployment::v1::WorkerDeploymentVersion,
    enums::v1::{VersioningBehavior, WorkflowExecutionStatus},
    history::v1::history_event::Attributes,
    workflow::v1::{VersioningOverride, versioning_override::Override},
};
use replicator::{ids::EventId, workflow::MutableState};

use super::{Checker, Finding, Observation};
use crate::{exemption::Exemptions, plan::Plan, store::Store};

pub(super) struct PinnedRunKeepsVersion {
    has_versions: bool,
}

impl PinnedRunKeepsVersion {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { has_versions: plan.has_versions || plan.has_build_ids }
    }
}

impl Checker for PinnedRunKeepsVersion {
    fn invariant(&self) -> &'static str {
        "a pinned run stays on its worker version"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let (Observation::Committed { runs, store, .. }, true) = (seen, self.has_versions) else { return Ok(()) };
        for state in *runs {
            let Some(close) = state.execution.close() else { continue };
            let pin = last_pin(state, store)?;
            let next = close.next_run.filter(|_| close.status == WorkflowExecutionStatus::ContinuedAsNew);
            if let Some(next) = runs.iter().find(|other| Some(other.run.run) == next)
                && next.execution.start.attributes.inherited_pinned_version.as_ref() != pin
            {
                return Err(Finding::of(
                    &next.run,
                    format!("the previous run was pinned to {pin:?}, but this one is not"),
                ));
            }
        }
        Ok(())
    }
}

/// Checks each workflow task of a run. Returns the version to which the run is pinned at the end.
fn last_pin<'s>(state: &MutableState, store: &'s Store) -> Result<Option<&'s WorkerDeploymentVersion>, Finding> {
    let named = |given: &'s Option<VersioningOverride>| match given.as_ref()?.r#override.as_ref()? {
        Override::Pinned(pinned) => pinned.version.as_ref(),
        _ => None,
    };
    let (mut own, mut forced) = (None, None);
    let mut build = None;
    let batches = store.events(&state.histories.current().branch, EventId::FIRST, state.next_event_id());
    for event in batches.flat_map(|batch| batch.iter()) {
        match &event.attributes {
            Some(Attributes::WorkflowExecutionStartedEventAttributes(started)) => {
                (own, forced) = (started.inherited_pinned_version.as_ref(), named(&started.versioning_override));
            }
            Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(updated)) => {
                forced = named(&updated.versioning_override).or(forced.filter(|_| !updated.unset_versioning_override));
            }
            Some(Attributes::WorkflowTaskCompletedEventAttributes(completed)) => {
                #[allow(deprecated, reason = "build-id rules still use it")]
                let stamp = &completed.worker_version;
                if *build.get_or_insert(stamp) != stamp {
                    return Err(Finding::of(&state.run, format!("it began on {build:?}, but {stamp:?} continued it")));
                }
                let worker = completed.deployment_version.as_ref();
                if let Some(pin) = forced.or(own).filter(|pin| Some(*pin) != worker) {
                    let text = format!("it is pinned to {pin:?}, and {worker:?} wrote event {}", event.event_id);
                    return Err(Finding::of(&state.run, text));
                }
                own = worker.filter(|_| completed.versioning_behavior() == VersioningBehavior::Pinned);
            }
            _ => {}
        }
    }
    Ok(forced.or(own))
}
