//! Handover of a namespace: what this shard pauses, and when it reports that the target cluster has caught up.
//!
//! While writes are paused, requests and timers stay parked at their workflow, in order. Peers' tasks are still
//! applied, and reads are served. Events that were buffered behind started workflow tasks are flushed. Once no write is
//! in flight, the next task id is recorded as a watermark: every task of the namespace has a lower id, whatever other
//! namespaces write meanwhile. When the target cluster has acknowledged every stream up to the watermark, the shard
//! reports the namespace as drained, once.
//!
//! Writes resume when the namespace record says so, when the namespace is active elsewhere, or when the expiry time in
//! the record has passed. So they resume even if the initiator of the pause is gone.

use crate::{ids::WorkflowKey, namespace::Namespace, placement::IdSet, shard::in_flight::PauseId};
use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use crate::{
    ids::{NamespaceId, TaskId},
    io::Call,
    namespace::Pause,
    shard::work::Work,
    time::Timestamp,
    version::ClusterName,
};

/// Namespaces that are being handed over.
#[derive(Debug, Default)]
pub(crate) struct Handovers {
    /// The target cluster of each handover, until this shard has reported it as nearly caught up.
    catching_up: BTreeMap<NamespaceId, ClusterName>,
    /// Namespaces whose writes are paused.
    paused: BTreeMap<NamespaceId, PauseState>,
    /// The counter that numbers pauses.
    pause_count: u64,
}

impl Handovers {
    /// Whether a workflow's writes are paused.
    pub(crate) fn is_paused(&self, key: &WorkflowKey) -> bool {
        self.paused_ids(key.namespace).contains(&key.workflow)
    }

    /// The workflows whose writes are paused.
    pub(crate) fn paused_ids(&self, namespace: NamespaceId) -> IdSet {
        self.paused.get(&namespace).map(|state| state.pause.ids.clone()).unwrap_or_default()
    }

    /// Whether a handover is waiting for peers' acknowledgements.
    pub(crate) fn is_urgent(&self) -> bool {
        self.paused.values().any(|state| !state.is_drained)
    }

    /// Whether a namespace is being handed over.
    pub(crate) fn concerns(&self, namespace: NamespaceId) -> bool {
        self.catching_up.contains_key(&namespace) || self.paused.contains_key(&namespace)
    }

    /// Whether any namespace is.
    pub(crate) fn is_any_running(&self) -> bool {
        !self.catching_up.is_empty() || !self.paused.is_empty()
    }

    /// The earliest time at which a pause or its parked requests time out.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        self.paused.values().map(|state| state.pause.until.min(state.request_deadline)).min()
    }

    /// Resets the watermarks after the shard was lost, because the writes in flight have unknown outcomes.
    pub(crate) fn reset_watermarks(&mut self) {
        self.paused.values_mut().for_each(|state| state.watermark = None);
    }

    /// Starts watching a handover to the cluster `to`.
    pub(crate) fn watch(&mut self, namespace: NamespaceId, to: ClusterName) {
        self.catching_up.insert(namespace, to);
    }

    /// Pauses or resumes writes according to the namespace record.
    pub(crate) fn update(&mut self, now: Timestamp, namespace: &Namespace, has_share: bool) -> Option<PauseChange> {
        let id = namespace.id;
        let Some(pause) = namespace.replication_state.pause().filter(|pause| has_share && now < pause.until) else {
            self.catching_up.retain(|catching_up, _| has_share || *catching_up != id);
            return self.paused.remove(&id).map(|_| PauseChange::Ended);
        };
        self.pause_count += 1;
        let (number, pause) = (self.pause_count, pause.clone());
        if let Some(state) = self.paused.get_mut(&id).filter(|state| state.pause.ids == pause.ids) {
            if state.pause.to != pause.to {
                (state.number, state.is_drained) = (number, false);
            }
            state.pause = pause;
            return None;
        }
        let request_deadline = now + PARKED_REQUEST_TIMEOUT;
        let replaced =
            self.paused.insert(id, PauseState { number, pause, request_deadline, watermark: None, is_drained: false });
        Some(if replaced.is_some() { PauseChange::Replaced } else { PauseChange::Began })
    }

    /// Ends a pause that has expired, and returns its namespace.
    pub(crate) fn pop_expired(&mut self, now: Timestamp) -> Option<NamespaceId> {
        self.paused.extract_if(.., |_, state| state.pause.until <= now).next().map(|(id, _)| id)
    }

    /// The namespaces whose requests have been parked for too long. Their timeout starts again.
    pub(crate) fn take_request_timeouts(&mut self, now: Timestamp) -> Vec<NamespaceId> {
        let mut timed_out = Vec::new();
        for (id, state) in self.paused.iter_mut().filter(|(_, state)| state.request_deadline <= now) {
            state.request_deadline = now + PARKED_REQUEST_TIMEOUT;
            timed_out.push(*id);
        }
        timed_out
    }

    /// Stops watching the handovers whose target has nearly caught up, and returns their namespaces.
    pub(crate) fn take_caught_up(
        &mut self,
        is_caught_up: impl Fn(&ClusterName, NamespaceId) -> bool,
    ) -> Vec<NamespaceId> {
        self.catching_up.extract_if(.., |id, to| is_caught_up(to, *id)).map(|(id, _)| id).collect()
    }

    /// Records `end` as the watermark of each paused namespace that has stopped writing.
    pub(crate) fn record_watermarks(
        &mut self,
        end: TaskId,
        is_quiescent: impl Fn(NamespaceId, &IdSet) -> bool,
        is_resyncing: impl Fn(&ClusterName, NamespaceId) -> bool,
    ) {
        for (id, state) in &mut self.paused {
            if state.pause.to.as_ref().is_some_and(|to| is_resyncing(to, *id)) {
                // A resync writes tasks above any watermark that was recorded earlier.
                state.watermark = None;
            } else if state.watermark.is_none() && is_quiescent(*id, &state.pause.ids) {
                state.watermark = Some(end);
            }
        }
    }

    /// Returns, once, each pause whose target has acknowledged the watermark.
    pub(crate) fn take_drained(
        &mut self,
        has_acked: impl Fn(&ClusterName, NamespaceId, TaskId) -> bool,
    ) -> Vec<PauseId> {
        let mut drained = Vec::new();
        for (id, state) in self.paused.iter_mut().filter(|(_, state)| !state.is_drained) {
            state.is_drained = state
                .pause
                .to
                .as_ref()
                .zip(state.watermark)
                .is_some_and(|(to, watermark)| has_acked(to, *id, watermark));
            drained.extend(state.is_drained.then_some(PauseId { namespace: *id, number: state.number }));
        }
        drained
    }

    /// Whether a pause still lasts. Another may have begun since it ended.
    pub(crate) fn is_current(&self, pause: &PauseId) -> bool {
        self.paused.get(&pause.namespace).is_some_and(|state| state.number == pause.number)
    }

    /// Handles the failure of the write that was to prove ownership: these pauses are returned as drained again.
    pub(crate) fn on_proof_failed(&mut self, drained: &[PauseId]) {
        for pause in drained {
            if let Some(state) = self.paused.get_mut(&pause.namespace).filter(|state| state.number == pause.number) {
                state.is_drained = false;
            }
        }
    }
}

/// What a new namespace record does to the pause of its writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseChange {
    Began,
    Ended,
    /// The pause of other workflows has taken its place.
    Replaced,
}

/// A pause of a namespace's writes.
#[derive(Debug)]
struct PauseState {
    /// Identifies this pause within the shard.
    number: u64,
    /// The target cluster and the expiry time.
    pause: Pause,
    /// When parked requests are failed with a retryable error, so that none outlasts its caller's deadline.
    request_deadline: Timestamp,
    /// Every task written for the namespace has a lower id. `None` while a write is in flight.
    watermark: Option<TaskId>,
    /// Whether the target cluster has been reported as fully caught up.
    is_drained: bool,
}

/// Whether the work proceeds while its namespace's writes are paused: replication in both directions, flushing of
/// buffered events, and reads.
pub(crate) fn is_allowed_while_paused(work: &Work) -> bool {
    match work {
        Work::Incoming(_) | Work::FlushBuffer(..) | Work::Resync(..) | Work::CheckBuffer => true,
        Work::Request(_, request) => {
            matches!(
                request.call,
                Call::View
                    | Call::UnconfirmedView
                    | Call::Describe
                    | Call::DescribeActivityExecution
                    | Call::DescribeOperation
            )
        }
        Work::Task(_)
        | Work::CallCompleted(..)
        | Work::DeliveryCompleted(..)
        | Work::CheckOutbound(_)
        | Work::RetryLostTasks(_)
        | Work::RevertStart(_) => false,
    }
}

/// How long a request stays parked during a handover. Callers' deadlines are usually at least as long.
const PARKED_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
