//! At every durable moment, at most one run of a workflow id is open in a cluster, and it is the current run.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{RunId, RunKey, WorkflowKey},
    io::RunChange,
    workflow::state::execution::Phase,
};

use super::{Checker, Finding, Observation};
use crate::exemption::Exemptions;

/// The open runs of each cluster's workflows.
#[derive(Default)]
pub(super) struct OneOpenRun {
    open: BTreeMap<(usize, WorkflowKey), BTreeSet<RunId>>,
}

impl Checker for OneOpenRun {
    fn invariant(&self) -> &'static str {
        "at most one run of a workflow is open"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Restored { cluster, runs, .. } = seen {
            self.open.retain(|(of, _), _| of != cluster);
            for state in runs.iter().filter(|state| state.execution.phase == Phase::Running) {
                self.open.entry((*cluster, state.run.workflow.clone())).or_default().insert(state.run.run);
            }
        }
        let Observation::Committed { cluster, transaction, runs, store } = seen else { return Ok(()) };
        for state in *runs {
            let open = self.open.entry((*cluster, state.run.workflow.clone())).or_default();
            // A zombie is open only to replication, so it does not count as open here.
            match state.execution.phase {
                Phase::Running => open.insert(state.run.run),
                Phase::Zombie | Phase::Closed(_) => open.remove(&state.run.run),
            };
        }
        for write in transaction.runs.iter().filter(|write| matches!(write.change, RunChange::Delete { .. })) {
            self.open.entry((*cluster, write.run.workflow.clone())).or_default().remove(&write.run.run);
        }
        let Some(first) = transaction.runs.first() else { return Ok(()) };
        let workflow = &first.run.workflow;
        let open = &self.open[&(*cluster, workflow.clone())];
        let run = |run: &RunId| RunKey { workflow: workflow.clone(), run: *run };
        if let Some(second) = open.iter().nth(1) {
            return Err(Finding::of(&run(second), format!("{} runs are open: {open:?}", open.len())));
        }
        match open.first() {
            Some(open) if store.current(workflow) != Some(*open) => Err(Finding::of(
                &run(open),
                format!("it is open, but the current run is {:?}", store.current(workflow)),
            )),
            _ => Ok(()),
        }
    }
}
