//! A batch job resumes from its recorded progress, whatever happens to its hosts and clusters.

use std::collections::BTreeMap;

use replicator::{
    ids::{BranchId, RunKey},
    workflow::MutableState,
};

use super::{Checker, Finding, Observation};

/// The progress of each job in each cluster, and its branch.
#[derive(Default)]
pub(super) struct BatchProgressMonotonic(BTreeMap<(usize, RunKey), (BranchId, i64)>);

impl Checker for BatchProgressMonotonic {
    fn invariant(&self) -> &'static str {
        "a batch job never loses progress"
    }

    fn observe(&mut self, seen: &Observation<'_>) -> Result<(), Finding> {
        if let Observation::Restored { cluster, .. } = seen {
            self.0.retain(|(of, _), _| of != cluster);
        }
        let Observation::Committed { cluster, runs, .. } = seen else { return Ok(()) };
        runs.iter().try_for_each(|run| self.check(*cluster, run))
    }
}

impl BatchProgressMonotonic {
    fn check(&mut self, cluster: usize, run: &MutableState) -> Result<(), Finding> {
        let Some(progress) = run.batch_progress() else { return Ok(()) };
        let branch = run.histories.current().branch.id;
        let before = self.0.insert((cluster, run.run.clone()), (branch, progress.named));
        // If both sides of a conflict continued the job, the losing side may have been further ahead.
        match before {
            Some((of, named)) if of == branch && named > progress.named => {
                let text = format!("its progress went back from {named} workflows to {}", progress.named);
                Err(Finding::of(&run.run, text))
            }
            _ => Ok(()),
        }
    }
}
