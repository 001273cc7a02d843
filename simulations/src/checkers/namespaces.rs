//! Clusters converge on the same record of a namespace, in whatever order they received its changes.

use replicator::namespace::Namespace;

use super::{AtRest, Checker, Finding, Seen};
use crate::trace::name;

/// Needs no model: clusters are compared with each other.
pub(super) struct Namespaces;

impl Checker for Namespaces {
    fn promise(&self) -> &'static str {
        "namespace records converge"
    }

    fn see(&mut self, _: &Seen<'_>) -> Result<(), Finding> {
        Ok(())
    }

    fn rest(&mut self, world: &AtRest<'_>) -> Result<(), Finding> {
        for (cluster, records) in world.records.iter().enumerate().skip(1) {
            if let Some((id, ours)) = world.records[0].iter().find(|(id, ours)| !agrees(ours, records.get(id))) {
                let theirs = records.get(id);
                let text = format!("{} has {ours:?}, but {} has {theirs:?}", name(0), name(cluster));
                return Err(Finding::of_all(text));
            }
        }
        Ok(())
    }
}

/// Whether another cluster has the same record. A cluster that never had a removed namespace needs no record of it.
fn agrees(ours: &Namespace, theirs: Option<&Namespace>) -> bool {
    theirs.map_or(ours.is_removed(), |theirs| told(theirs) == told(ours))
}

/// The replicated part of a namespace record.
pub(crate) fn told(namespace: &Namespace) -> Namespace {
    Namespace { resumed_in: None, partner: None, kept_until: None, ..namespace.clone() }
}
