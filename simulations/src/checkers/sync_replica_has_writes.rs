//! With a synchronous replica, two clusters have every acknowledged write.

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes};
use replicator::{
    history::event::delivered_update_id,
    ids::{EventId, RunId},
    workflow::chains::record::InputId,
};

use super::{
    Checker, Fact, Finding, Observation, QuiescentWorld,
    acknowledged_exactly_once::{Once, once_of},
    state_of,
};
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
        let Observation::SyncAcknowledged { fact, stores, is_removed } = seen else { return Ok(()) };
        let (mut holders, mut restored) = (Vec::new(), 0);
        for (cluster, (store, is_restored)) in stores.iter().enumerate() {
            match has_write(store, fact)? {
                true => holders.push(name(cluster)),
                false => restored += usize::from(*is_restored),
            }
        }
        if 2 <= holders.len() {
            return Ok(());
        }
        let text = format!("only {holders:?} have {fact:?}");
        let finding = Finding { subject: Some(fact.workflow().workflow.clone()), text };
        exemptions.excuse(Err(finding), *is_removed || 2 <= holders.len() + restored, Exemption::ConfirmedWriteRemoved)
    }

    fn check_quiescent(&mut self, _: &QuiescentWorld<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }
}

/// Whether a store has the write that an acknowledgement stands for.
///
/// # Errors
///
/// If a run of the workflow cannot be decoded.
pub fn has_write(store: &Store, fact: &Fact) -> Result<bool, Finding> {
    let workflow = fact.workflow();
    let records = |event: &HistoryEvent, what: Once<'_>| once_of(workflow, event) == Some(what);
    let is_match = |run: RunId, event: &HistoryEvent| match (fact, event.attributes.as_ref()) {
        (Fact::Started { run: started, .. }, _) => run == *started,
        // The reply to a duplicate names the current run, but the input may be in an earlier one.
        (Fact::Signaled { request_id, .. }, Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal))) => {
            signal.request_id == *request_id
        }
        (Fact::Updated { request_id, .. }, Some(attributes)) => delivered_update_id(attributes) == Some(request_id),
        (Fact::Attached { request_id, .. }, _) => records(event, Once::Attachment(request_id)),
        (Fact::WorkflowTaskCompleted { run: of, scheduled }, _) => {
            run == of.run && records(event, Once::WorkflowTask(scheduled.0))
        }
        (Fact::ActivityCompleted { run: of, scheduled }, _) => {
            run == of.run && records(event, Once::Activity(scheduled.0))
        }
        (Fact::Terminated { .. }, Some(Attributes::WorkflowExecutionTerminatedEventAttributes(_))) => true,
        (Fact::Signaled { .. } | Fact::Updated { .. } | Fact::Terminated { .. }, _) => false,
    };
    for run in store.runs().filter(|run| run.workflow == *workflow) {
        let state = state_of(store, run)?;
        // A later run of the chain has the effect of the signal.
        if let Fact::Signaled { request_id, .. } = fact
            && state.chain.consumed_under(InputId::signal(request_id)).is_some()
        {
            return Ok(true);
        }
        // An event is replicated while it is still buffered, and whichever cluster is active delivers it.
        let mut waiting = state.local.buffered.iter().chain(&state.local.peer_events);
        if waiting.any(|event| is_match(run.run, event)) {
            return Ok(true);
        }
        for history in state.histories.all() {
            let end = history.versions.last().event_id.next();
            let mut events = store.events(&history.branch, EventId::FIRST, end).flat_map(|batch| batch.iter());
            if events.any(|event| is_match(run.run, event)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
