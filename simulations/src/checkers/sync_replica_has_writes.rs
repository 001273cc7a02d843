//! With a synchronous replica, both clusters have every acknowledged write.

use proto::temporal::api::history::v1::history_event::Attributes;
use replicator::{
    history::event::delivered_update_id,
    ids::{EventId, RunKey},
};

use super::{Checker, Fact, Finding, Observation, QuiescentWorld, state_of};
use crate::{
    exemption::{Exemption, Exemptions},
    store::Store,
    trace::name,
};

/// Stateless.
pub(super) struct SyncReplicaHasWrites;

impl Checker for SyncReplicaHasWrites {
    fn invariant(&self) -> &'static str {
        "the synchronous replica has every write when it is acknowledged"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let Observation::SyncAcknowledged { cluster, fact, store } = seen else { return Ok(()) };
        if has(store, fact, exemptions)? {
            return Ok(());
        }
        let text = format!("{} does not have {fact:?}", name(*cluster));
        Err(Finding { subject: Some(fact.workflow().workflow.clone()), text })
    }

    fn check_quiescent(&mut self, _: &QuiescentWorld<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }
}

fn has(store: &Store, fact: &Fact, exemptions: &mut Exemptions) -> Result<bool, Finding> {
    match fact {
        Fact::Started { workflow, run, .. } => {
            Ok(store.run(&RunKey { workflow: workflow.clone(), run: *run }).is_some())
        }
        // The reply to a duplicate signal names the current run, but the signal may be in an earlier one.
        Fact::Signaled { workflow, request_id, .. } | Fact::Updated { workflow, request_id, .. } => {
            let mut runs = store.runs().filter(|run| run.workflow == *workflow);
            runs.try_fold(false, |found, run| Ok(found || has_input(store, run, request_id)?))
        }
        _ => {
            exemptions.hit(Exemption::WriteUncheckedOnSyncReplica);
            Ok(true)
        }
    }
}

fn has_input(store: &Store, run: &RunKey, request: &str) -> Result<bool, Finding> {
    let is_match = |attributes: &Attributes| match attributes {
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => signal.request_id == *request,
        attributes => delivered_update_id(attributes).is_some_and(|update| update == request),
    };
    let state = state_of(store, run)?;
    Ok(state.histories.all().iter().any(|history| {
        let end = history.versions.last().event_id.next();
        let mut events = store.events(&history.branch, EventId::FIRST, end).flat_map(|batch| batch.iter());
        events.any(|event| event.attributes.as_ref().is_some_and(is_match))
    }))
}
