//! A batch job resumes from its recorded progress, whatever happens to its hosts and clusters.

use std::collections::BTreeMap;

use replicator::{
    ids::{BranchId, RunKey},
    workflow::MutableState,
};

use super::{Checker, Finding, Observation};
use crate::exemption::{Exemption, Exemptions};

/// The progress of each job in each cluster, and its branch.
#[derive(Default)]
pub(super) struct BatchProgressMonotonic(BTreeMap<(usize, RunKey), (BranchId, i64)>);

impl Checker for BatchProgressMonotonic {
    fn invariant(&self) -> &'static str {
        "a batch job never loses progress"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Restored { cluster, .. } = seen {
            self.0.retain(|(of, _), _| of != cluster);
        }
        let Observation::Committed { cluster, runs, .. } = seen else { return Ok(()) };
        runs.iter().try_for_each(|run| self.check(*cluster, run, exemptions))
    }
}

impl BatchProgressMonotonic {
    fn check(&mut self, cluster: usize, run: &MutableState, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let Some(progress) = run.batch_progress() else { return Ok(()) };
        let branch = run.histories.current().branch.id;
        let before = self.0.insert((cluster, run.run.clone()), (branch, progress.named));
        // If both sides of a conflict continued the job, the losing side may have been further ahead.
        match before {
            Some((of, named)) if named > progress.named => {
                let text = format!("its progress went back from {named} workflows to {}", progress.named);
                exemptions.excuse(Err(Finding::of(&run.run, text)), of != branch, Exemption::BatchProgressOnOtherBranch)
            }
            _ => Ok(()),
        }
    }
}
