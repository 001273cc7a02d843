//! Signals stay in order. A signal that was sent after another signal to the same workflow was acknowledged follows
//! that signal in the surviving history, across any failover. No order is guaranteed in a workflow to which both sides
//! of a failover have written.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::history::v1::history_event::Attributes;
use replicator::ids::{RunId, WorkflowKey};

use super::{
    Checker, Fact, Finding, Observation,
    workflows::{History, Workflow, Workflows},
};
use crate::exemption::{Exemption, Exemptions};

/// When each signal was first sent and first acknowledged, by a logical clock that counts observations.
#[derive(Default)]
pub(super) struct SignalsStayOrdered {
    clock: u64,
    sent: BTreeMap<(WorkflowKey, String), u64>,
    /// With the run that the acknowledgement names.
    acknowledged: BTreeMap<(WorkflowKey, String), (u64, RunId)>,
}

impl Checker for SignalsStayOrdered {
    fn invariant(&self) -> &'static str {
        "signals are in the order in which they were acknowledged"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        self.clock += 1;
        match seen {
            Observation::SignalSent { workflow, request_id } => {
                self.sent.entry(((*workflow).clone(), (*request_id).to_owned())).or_insert(self.clock);
            }
            Observation::Acknowledged { fact: Fact::Signaled { workflow, request_id, run } } => {
                self.acknowledged.entry((workflow.clone(), request_id.clone())).or_insert((self.clock, *run));
            }
            _ => {}
        }
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        workflows.values().try_for_each(|workflow| {
            let result = workflow.chains().iter().try_for_each(|chain| {
                // A signal that a chain has twice is judged by the checker for duplicates.
                let mut seen = BTreeSet::new();
                chain.iter().try_for_each(|history| self.check(workflow, *history, &mut seen))
            });
            exemptions.excuse(result, workflow.has_conflict(), Exemption::SignalOrderInConflict)
        })
    }
}

impl SignalsStayOrdered {
    /// `seen` has the request ids of the chain's earlier signals.
    fn check(&self, workflow: &Workflow<'_>, history: History<'_>, seen: &mut BTreeSet<String>) -> Result<(), Finding> {
        let requests = history.events().filter_map(|event| match &event.attributes {
            Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => Some(&signal.request_id),
            _ => None,
        });
        // A request that is sent again is a new signal to a later chain.
        let is_of_chain = |run| workflow.runs.get(run).is_some_and(|it| it.first_run() == history.run.first_run());
        // Of the preceding signals, the one that was sent last.
        let mut latest: Option<(u64, &String)> = None;
        for request in requests.filter(|request| seen.insert((*request).clone())) {
            let key = (workflow.key.clone(), request.clone());
            if let (Some((acknowledged, run)), Some((sent, before))) = (self.acknowledged.get(&key), latest)
                && *acknowledged < sent
                && is_of_chain(run)
            {
                let text = format!("{request} was acknowledged before {before} was sent, but comes after it");
                return Err(Finding::of(history.run.key(), text));
            }
            latest = latest.max(self.sent.get(&key).map(|sent| (*sent, request)));
        }
        Ok(())
    }
}
