//! The branches of a run really diverge: none is a prefix of another. Otherwise the events of one branch were stored as
//! two branches.

use super::{Checker, Finding, Observation};
use crate::exemption::Exemptions;

/// Needs no model: the run lists its own branches.
pub(super) struct BranchesDiverge;

impl Checker for BranchesDiverge {
    fn invariant(&self) -> &'static str {
        "no branch of a run is a prefix of another"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Committed { cluster, runs, .. } = seen else { return Ok(()) };
        for state in *runs {
            let branches = state.histories.all();
            for (index, one) in branches.iter().enumerate() {
                let end = one.versions.last();
                let extends_it = |other: &usize| *other != index && branches[*other].versions.contains(end);
                if let Some(other) = (0..branches.len()).find(extends_it) {
                    let text =
                        format!("cluster {cluster}: branch {index} ends at {end}, where branch {other} continues");
                    return Err(Finding::of(&state.run, text));
                }
            }
        }
        Ok(())
    }
}
