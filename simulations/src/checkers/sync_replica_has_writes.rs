//! With a synchronous replica, two clusters have every acknowledged write.

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes};
use replicator::{
    history::event::delivered_update_id,
    ids::{EventId, RunId},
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
        let Observation::SyncAcknowledged { fact, stores } = seen else { return Ok(()) };
        let (mut holders, mut former_holders) = (Vec::new(), 0);
        for (cluster, (store, may_have_lost)) in stores.iter().enumerate() {
            match has(store, fact)? {
                true => holders.push(name(cluster)),
                false => former_holders += usize::from(*may_have_lost),
            }
        }
        if 2 <= holders.len() {
            return Ok(());
        }
        let text = format!("only {holders:?} have {fact:?}");
        let finding = Finding { subject: Some(fact.workflow().workflow.clone()), text };
        exemptions.excuse(Err(finding), 2 <= holders.len() + former_holders, Exemption::ConfirmedWriteRemoved)
    }

    fn check_quiescent(&mut self, _: &QuiescentWorld<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }
}

fn has(store: &Store, fact: &Fact) -> Result<bool, Finding> {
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
        for history in state_of(store, run)?.histories.all() {
            let end = history.versions.last().event_id.next();
            let mut events = store.events(&history.branch, EventId::FIRST, end).flat_map(|batch| batch.iter());
            if events.any(|event| is_match(run.run, event)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
