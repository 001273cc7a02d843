//! Signals stay in order. A signal that was sent after another signal to the same workflow was acknowledged follows
//! that signal in the surviving history, across any failover. No order is guaranteed while both sides of a failover may
//! write.

use std::collections::BTreeMap;

use proto::temporal::api::history::v1::history_event::Attributes;
use replicator::ids::{EventId, RunKey, WorkflowKey};

use super::{Checker, Fact, Finding, Observation, QuiescentWorld, state_of};
use crate::{
    exemption::{Exemption, Exemptions},
    trace::name,
};

/// When each signal was first sent and first acknowledged, by a logical clock that counts observations.
pub(super) struct SignalsStayOrdered {
    may_conflict: bool,
    clock: u64,
    sent: BTreeMap<(WorkflowKey, String), u64>,
    acknowledged: BTreeMap<(WorkflowKey, String), u64>,
}

impl SignalsStayOrdered {
    pub(super) fn new(may_conflict: bool) -> Self {
        let (sent, acknowledged) = Default::default();
        Self { may_conflict, clock: 0, sent, acknowledged }
    }
}

impl Checker for SignalsStayOrdered {
    fn invariant(&self) -> &'static str {
        "signals are in the order in which they were acknowledged"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        self.clock += 1;
        match seen {
            Observation::ConflictsPossible => self.may_conflict = true,
            Observation::SignalSent { workflow, request_id } => {
                self.sent.entry(((*workflow).clone(), (*request_id).to_owned())).or_insert(self.clock);
            }
            Observation::Acknowledged { fact: Fact::Signaled { workflow, request_id, .. } } => {
                self.acknowledged.entry((workflow.clone(), request_id.clone())).or_insert(self.clock);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        exemptions.excuse(self.check_all(world), self.may_conflict, Exemption::SignalOrderIfConflictsPossible)
    }
}

impl SignalsStayOrdered {
    fn check_all(&self, world: &QuiescentWorld<'_>) -> Result<(), Finding> {
        for (cluster, store) in world.stores.iter().enumerate() {
            for run in store.runs() {
                let state = state_of(store, run)?;
                let branch = &state.histories.current().branch;
                let events = store.events(branch, EventId::FIRST, state.next_event_id()).flat_map(|batch| batch.iter());
                let requests = events.filter_map(|event| match &event.attributes {
                    Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => Some(&signal.request_id),
                    _ => None,
                });
                self.check(run, requests, name(cluster))?;
            }
        }
        Ok(())
    }

    fn check<'a>(
        &self,
        run: &RunKey,
        requests: impl Iterator<Item = &'a String>,
        cluster: &str,
    ) -> Result<(), Finding> {
        // Of the preceding signals, the one that was sent last.
        let mut latest: Option<(u64, &String)> = None;
        for request in requests {
            let key = (run.workflow.clone(), request.clone());
            let acknowledged = self.acknowledged.get(&key);
            if let (Some(acknowledged), Some((sent, before))) = (acknowledged, latest)
                && *acknowledged < sent
            {
                let text =
                    format!("{request} was acknowledged before {before} was sent, but comes after it in {cluster}");
                return Err(Finding::of(run, text));
            }
            latest = latest.max(self.sent.get(&key).map(|sent| (*sent, request)));
        }
        Ok(())
    }
}
