//! No cluster erases a closed run while another has it open.
//!
//! That is promised among clusters that know each other and know barriers, until one is evicted. A restore reopens runs
//! for a while; `closed_stays_closed` checks that none of them is continued.

use std::collections::BTreeSet;

use replicator::{ids::RunKey, io::Report};

use super::{Checker, Finding, Observation};
use crate::{exemption::Exemptions, plan::Plan, trace::name};

pub(super) struct ErasedWhenStable {
    is_promised: bool,
    open: BTreeSet<(RunKey, usize)>,
}

impl ErasedWhenStable {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { is_promised: plan.temporal.is_none() && plan.late.is_empty(), open: BTreeSet::new() }
    }
}

impl Checker for ErasedWhenStable {
    fn invariant(&self) -> &'static str {
        "a run is erased only when it is causally stable"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Restored { .. }
            | Observation::NamespaceRemoved { .. }
            | Observation::Reported { report: Report::MemberEvicted { .. }, .. } => self.is_promised = false,
            Observation::Committed { cluster, transaction, runs, .. } if self.is_promised => {
                for state in *runs {
                    let key = (state.run.clone(), *cluster);
                    if state.is_open() {
                        self.open.insert(key)
                    } else {
                        self.open.remove(&key)
                    };
                }
                if let Some((run, holder)) =
                    self.open.iter().find(|(open, _)| transaction.removed().any(|run| run == open))
                {
                    return Err(Finding::of(
                        run,
                        format!("{} erases it while it is open in {}", name(*cluster), name(*holder)),
                    ));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
