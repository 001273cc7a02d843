//! Replication of signals that are buffered behind a workflow task, so that a synchronous replica can confirm them
//! before that task ends.
//!
//! A peer keeps them apart from its own buffer, and applies nothing. It drops each when the flushed event arrives. If it
//! becomes active first, it delivers them before it decides anything else about the workflow. The request id
//! deduplicates such a signal against the original, which may return on a losing branch.

use alloc::{string::ToString, vec::Vec};

use prost::Message as _;
use proto::temporal::server::api::replication::v1::SyncActivityTaskAttributes;

use super::failover;
use crate::{
    defects::{Defect, planted},
    history::event::{Attributes, HistoryEvent},
    ids::{ClusterId, EventId, RunId, TaskId},
    task::ReplicationTask,
    time::Timestamp,
    version::FailoverVersion,
    workflow::{
        EventMeta, MutableState, request,
        transaction::draft::{Draft, Run},
    },
};

impl MutableState {
    /// Whether the signal with this request id is buffered, and has not been handed to replication under this failover
    /// version. A peer may have dropped it as obsolete if it has an earlier one.
    #[must_use]
    pub fn has_unreplicated_signal(&self, id: &str, version: FailoverVersion) -> bool {
        let is_unreplicated = |event: &HistoryEvent| !is_replicated(event) || event.version < version.0;
        self.local.buffered.iter().any(|event| is_unreplicated(event) && request_id(event) == Some(id))
    }

    /// The task, which is to get this id, that replicates the buffered signals which no earlier task has.
    pub(in crate::workflow) fn replicate_new_signals(&mut self, now: Timestamp, id: TaskId) -> Option<ReplicationTask> {
        let mut signals = Vec::new();
        for event in self.local.buffered.iter_mut().filter(|it| !is_replicated(it) && request_id(it).is_some()) {
            event.task_id = id.0;
            signals.push(event.clone());
        }
        self.signal_task(signals, now, None)
    }

    /// The task that gives a resynced peer the replicated signals that no event has yet, whoever buffered them.
    #[must_use]
    pub fn signal_resync_task(&self, now: Timestamp, to: ClusterId) -> Option<ReplicationTask> {
        let own = self.local.buffered.iter().filter(|event| is_replicated(event));
        self.signal_task(self.local.peer_signals.iter().chain(own).cloned().collect(), now, Some(to))
    }

    fn signal_task(
        &self,
        signals: Vec<HistoryEvent>,
        now: Timestamp,
        to: Option<ClusterId>,
    ) -> Option<ReplicationTask> {
        let sync = SyncActivityTaskAttributes {
            version: signals.last()?.version,
            namespace_id: self.run.workflow.namespace.to_string(),
            workflow_id: self.run.workflow.workflow.to_string(),
            run_id: self.run.run.to_string(),
            version_history: Some(self.histories.current().to_wire()),
            meridian_signals: signals,
            ..SyncActivityTaskAttributes::default()
        };
        let attributes = sync.encode_to_vec().into();
        Some(ReplicationTask::SyncActivity { written: now, scheduled: EventId::FIRST, attributes, to })
    }

    fn lacks(&self, signal: &HistoryEvent) -> bool {
        request_id(signal).is_some_and(|id| !self.has_signal_request(id))
    }
}

impl Draft<'_> {
    /// Keeps the signals that a peer has buffered for a loaded run. Returns whether any was new.
    pub(crate) fn keep_peer_signals(&mut self, id: RunId, signals: &[HistoryEvent]) -> bool {
        let needed = Vec::from_iter(signals.iter().filter(|signal| self.must_keep(&self.runs[&id], signal)));
        let kept = &mut self.runs.get_mut(&id).expect("the run is loaded").state.local.peer_signals;
        let before = kept.len();
        for signal in needed {
            if kept.iter().all(|known| request_id(known) != request_id(signal)) {
                kept.push(signal.clone());
            }
        }
        before < kept.len()
    }

    /// Drops the signals of peers that replicated events have made obsolete.
    pub(in crate::workflow) fn drop_obsolete_peer_signals(&mut self, id: RunId) {
        let run = &self.runs[&id];
        let signals = &run.state.local.peer_signals;
        if !signals.iter().all(|signal| self.must_keep(run, signal)) {
            let kept = signals.iter().filter(|signal| self.must_keep(run, signal)).cloned().collect();
            let run = self.runs.get_mut(&id).expect("it was just read");
            (run.state.local.peer_signals, run.changes.changed) = (kept, true);
        }
    }

    /// Whether this cluster may have to deliver a peer's signal, or have its only other copy.
    fn must_keep(&self, run: &Run, signal: &HistoryEvent) -> bool {
        let version = FailoverVersion(signal.version);
        let is_awaited = || match version < run.state.last_write_version() {
            false => run.state.is_open(),
            // Until the writer learns of the failover, it takes an acknowledgement for a confirmation. It then flushes the
            // signal to a losing branch, from which it is reapplied.
            true => {
                let mut losing = run.changes.backfill.iter().flat_map(|(_, batch)| batch.events());
                !self.has_all_writes_of(version) && losing.all(|event| request_id(event) != request_id(signal))
            }
        };
        run.state.lacks(signal) && (self.namespace.is_active_in(self.topology.current()) || is_awaited())
    }
}

/// In the active cluster, delivers the signals of peers to the current run. Returns whether the draft has changed.
pub(crate) fn deliver(draft: &mut Draft<'_>) -> bool {
    if planted(Defect::PeerSignalsAreNotDelivered) {
        return false;
    }
    let holders = draft.runs.iter().filter(|(_, run)| !run.state.local.peer_signals.is_empty());
    let holders: Vec<RunId> = holders.map(|(id, _)| *id).collect();
    let current = *draft.current;
    if holders.is_empty() || draft.require_active_for(current.unwrap_or(holders[0])).is_err() {
        return false;
    }
    let mut signals = Vec::new();
    for holder in holders {
        let run = draft.runs.get_mut(&holder).expect("it was just read");
        signals.append(&mut run.state.local.peer_signals);
        run.changes.changed = true;
    }
    let Some(current) = current.filter(|run| draft.runs[run].state.execution.is_running()) else { return true };
    let mut transition = draft.transition(current).expect("the current run is loaded");
    for signal in signals {
        if transition.run.state.lacks(&signal)
            && !planted(Defect::PeerSignalsAreDropped)
            && let Some(attributes) = signal.attributes
        {
            failover::on_version_change(&mut transition);
            transition
                .record_or_buffer(attributes, EventMeta { user_metadata: signal.user_metadata, links: signal.links });
        }
    }
    request::enforce_limit(draft, current);
    request::release_callers(draft, current);
    true
}

/// The request id of a signal that has one.
#[must_use]
pub fn request_id(event: &HistoryEvent) -> Option<&str> {
    let Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) = &event.attributes else { return None };
    Some(signal.request_id.as_str()).filter(|id| !id.is_empty())
}

/// A buffered event has no task id of its own. It gets that of the replication task which carries it.
fn is_replicated(event: &HistoryEvent) -> bool {
    event.task_id != 0
}
