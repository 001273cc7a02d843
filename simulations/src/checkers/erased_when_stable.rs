//! No cluster erases a closed run while another has it open.
//!
//! That is promised among clusters that know each other and know barriers, until one is evicted. A restore reopens the
//! earlier runs for a while; `closed_stays_closed` checks that none of them is continued.

use std::collections::BTreeSet;

use replicator::{ids::RunKey, io::Report};

use super::{Checker, Finding, Observation};
use crate::{
    exemption::{Exemption, Exemptions},
    plan::Plan,
    trace::name,
};

pub(super) struct ErasedWhenStable {
    is_promised: bool,
    open: BTreeSet<(RunKey, usize)>,
    /// Every run that was ever stored, and those of them that were stored before the latest restore.
    stored: BTreeSet<RunKey>,
    restored: BTreeSet<RunKey>,
}

impl ErasedWhenStable {
    pub(super) fn new(plan: &Plan) -> Self {
        let (open, stored, restored) = Default::default();
        Self { is_promised: plan.temporal.is_none() && plan.late.is_empty(), open, stored, restored }
    }
}

impl Checker for ErasedWhenStable {
    fn invariant(&self) -> &'static str {
        "a run is erased only when it is causally stable"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Restored { .. } => self.restored.clone_from(&self.stored),
            Observation::NamespaceRemoved { .. }
            | Observation::Reported { report: Report::MemberEvicted { .. }, .. } => self.is_promised = false,
            Observation::Committed { cluster, transaction, runs, .. } if self.is_promised => {
                for state in *runs {
                    self.stored.insert(state.run.clone());
                    let key = (state.run.clone(), *cluster);
                    if state.is_open() {
                        self.open.insert(key)
                    } else {
                        self.open.remove(&key)
                    };
                }
                for (run, holder) in self.open.iter().filter(|(open, _)| transaction.removed().any(|run| run == open)) {
                    if !self.restored.contains(run) {
                        let text = format!("{} erases it while it is open in {}", name(*cluster), name(*holder));
                        return Err(Finding::of(run, text));
                    }
                    exemptions.hit(Exemption::ErasureOfRestoredRun);
                }
            }
            _ => {}
        }
        Ok(())
    }
}
