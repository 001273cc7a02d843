//! A parent starts each child once, and does not close before it has received the child's result.

use std::collections::{BTreeMap, BTreeSet};

use replicator::ids::{RunId, RunKey};

use super::{Checker, Finding, Observation, QuiescentWorld, state_of};
use crate::{
    exemption::{Exemption, Exemptions},
    trace::name,
};

/// Checks parents and children once the world is quiescent.
pub(super) struct ChildStartedOnce {
    may_conflict: bool,
}

impl ChildStartedOnce {
    pub(super) fn new(may_conflict: bool) -> Self {
        Self { may_conflict }
    }
}

impl Checker for ChildStartedOnce {
    fn invariant(&self) -> &'static str {
        "a child is started once"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        self.may_conflict |= matches!(seen, Observation::ConflictsPossible);
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        // Two clusters that are active at the same time both start the child.
        exemptions.excuse(check(world), self.may_conflict, Exemption::ChildRepeatedIfConflictsPossible)
    }
}

fn check(world: &QuiescentWorld<'_>) -> Result<(), Finding> {
    for (cluster, store) in world.stores.iter().enumerate() {
        let mut children: BTreeMap<(String, i64), (BTreeSet<RunId>, &RunKey)> = BTreeMap::new();
        for run in store.runs() {
            let state = state_of(store, run)?;
            let start = &state.execution.start;
            let Some(parent) = &start.attributes.parent_workflow_execution else { continue };
            let begun = (parent.run_id.clone(), start.attributes.parent_initiated_event_id);
            let (chains, _) = children.entry(begun).or_insert_with(|| (BTreeSet::new(), run));
            chains.insert(start.first_run);
        }
        if let Some((chains, run)) = children.values().find(|(chains, _)| chains.len() > 1) {
            return Err(Finding::of(run, format!("{} has started this child {} times", name(cluster), chains.len())));
        }
    }
    Ok(())
}
