//! Clusters converge on the same record of a namespace, in whatever order they received its changes.

use replicator::namespace::Namespace;

use super::{Checker, Finding, Observation, QuiescentWorld};
use crate::{
    exemption::{Exemption, Exemptions},
    trace::name,
};

/// Needs no model: clusters are compared with each other.
pub(super) struct NamespacesConverge;

impl Checker for NamespacesConverge {
    fn invariant(&self) -> &'static str {
        "namespace records converge"
    }

    fn observe(&mut self, _: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        for (cluster, records) in world.records.iter().enumerate().skip(1) {
            for (id, ours) in world.records[0].iter().filter(|(id, ours)| !agrees(ours, records.get(id))) {
                let theirs = records.get(id);
                let text = format!("{} has {ours:?}, but {} has {theirs:?}", name(0), name(cluster));
                let has_left = [0, cluster].iter().any(|any| !ours.is_on(&name(*any).into()));
                let is_excused = has_left && ours.is_removed() && theirs.is_some_and(Namespace::is_removed);
                exemptions.excuse(Err(Finding::global(text)), is_excused, Exemption::RemovedNamespaceAtFormerMember)?;
            }
        }
        Ok(())
    }
}

/// Whether another cluster has the same record. A cluster that never had a removed namespace needs no record of it.
fn agrees(ours: &Namespace, theirs: Option<&Namespace>) -> bool {
    theirs.map_or(ours.is_removed(), |theirs| replicated_part(theirs) == replicated_part(ours))
}

/// The replicated part of a namespace record.
#[must_use]
pub fn replicated_part(namespace: &Namespace) -> Namespace {
    Namespace {
        resumed_in: None,
        largest_version_step: None,
        version_floor: Default::default(),
        min_next_version: Default::default(),
        resumed_at: None,
        sync_replica: None,
        ..namespace.clone()
    }
}
