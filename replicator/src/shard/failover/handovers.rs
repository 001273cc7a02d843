//! The namespaces that are being handed over, and the work that is allowed meanwhile.

use alloc::collections::BTreeMap;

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
pub(super) struct Handovers {
    /// The target cluster of each handover, until this shard has reported it as nearly caught up.
    pub(super) catching_up: BTreeMap<NamespaceId, ClusterName>,
    /// Namespaces whose writes are paused.
    pub(super) paused: BTreeMap<NamespaceId, PauseState>,
    /// The counter that numbers pauses.
    pub(super) pause_count: u64,
}

impl Handovers {
    /// Whether the namespace's writes are paused.
    pub(super) fn is_paused(&self, namespace: NamespaceId) -> bool {
        self.paused.contains_key(&namespace)
    }

    /// Whether a handover is waiting for peers' acknowledgements.
    pub(super) fn is_urgent(&self) -> bool {
        self.paused.values().any(|state| !state.is_drained)
    }

    /// The earliest time at which a pause or its parked requests time out.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.paused.values().map(|state| state.pause.until.min(state.request_deadline)).min()
    }

    /// Resets the watermarks after the shard was lost, because the writes in flight have unknown outcomes.
    pub(super) fn reset_watermarks(&mut self) {
        self.paused.values_mut().for_each(|state| state.watermark = None);
    }
}

/// A pause of a namespace's writes.
#[derive(Debug)]
pub(super) struct PauseState {
    /// Identifies this pause within the shard.
    pub(super) number: u64,
    /// The target cluster and the expiry time.
    pub(super) pause: Pause,
    /// When parked requests are failed with a retryable error, so that none outlasts its caller's deadline.
    pub(super) request_deadline: Timestamp,
    /// Every task written for the namespace has a lower id. `None` while a write is in flight.
    pub(super) watermark: Option<TaskId>,
    /// Whether the target cluster has been reported as fully caught up.
    pub(super) is_drained: bool,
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
