//! A run is archived before retention removes it. A cluster drops the archival task only when the archive has the same
//! close of the run as that cluster.

use std::collections::BTreeSet;

use replicator::{
    ids::{NamespaceId, RunId, RunKey},
    version::FailoverVersion,
};

use super::{Checker, Finding, Observation};
use crate::{
    exemption::{Exemption, Exemptions},
    plan::Plan,
};

#[derive(Default)]
pub(super) struct ArchivedBeforeRemoval {
    is_enabled: bool,
    runs: BTreeSet<RunKey>,
    ends: BTreeSet<(RunKey, FailoverVersion)>,
    /// Explicitly deleted runs and removed namespaces need not be archived.
    deleted: BTreeSet<RunId>,
    removed: BTreeSet<NamespaceId>,
}

impl ArchivedBeforeRemoval {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { is_enabled: plan.archives, ..Self::default() }
    }

    /// Whether it is a violation that this run is not archived.
    fn is_required(&self, RunKey { workflow, run }: &RunKey, exemptions: &mut Exemptions) -> bool {
        if workflow.workflow.as_str().starts_with("temporal-sys-") || self.removed.contains(&workflow.namespace) {
            return false;
        }
        let is_deleted = self.deleted.contains(run);
        exemptions.hit_if(is_deleted, Exemption::ArchiveOfDeletedRun);
        !is_deleted
    }
}

impl Checker for ArchivedBeforeRemoval {
    fn invariant(&self) -> &'static str {
        "a run is archived before retention removes it"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            _ if !self.is_enabled => {}
            Observation::NamespaceRemoved { namespace } => _ = self.removed.insert(*namespace),
            Observation::Archived { state } => {
                self.runs.insert(state.run.clone());
                self.ends.insert((state.run.clone(), state.last_write_version()));
            }
            Observation::Committed { cluster, transaction, runs, .. } => {
                self.deleted.extend(runs.iter().filter(|state| state.local.is_deleted).map(|state| state.run.run));
                if let Some(run) =
                    transaction.removed().find(|run| !self.runs.contains(run) && self.is_required(run, exemptions))
                {
                    return Err(Finding::of(run, format!("cluster {cluster} removes it, and the archive lacks it")));
                }
                for state in runs.iter().filter(|state| !state.is_open()) {
                    let is_archived = self.ends.contains(&(state.run.clone(), state.last_write_version()));
                    if !is_archived
                        && state.local.outstanding.archive.is_none()
                        && self.is_required(&state.run, exemptions)
                    {
                        return Err(Finding::of(&state.run, format!("cluster {cluster} will never archive its close")));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
