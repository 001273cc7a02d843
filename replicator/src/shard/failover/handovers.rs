//! Namespaces that are being handed over, and the work that goes on meanwhile.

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
    /// The new side of each, until this shard has reported that it is near.
    pub(super) approaching: BTreeMap<NamespaceId, ClusterName>,
    /// Namespaces whose writes are held back.
    pub(super) held: BTreeMap<NamespaceId, Held>,
    /// Pauses so far; numbers them.
    pub(super) pauses: u64,
}

impl Handovers {
    /// Whether writes of the namespace are held back.
    pub(super) fn holds(&self, namespace: NamespaceId) -> bool {
        self.held.contains_key(&namespace)
    }

    /// Whether a handover waits for peers to acknowledge.
    pub(super) fn is_urgent(&self) -> bool {
        self.held.values().any(|held| !held.is_drained)
    }

    /// When something is due.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.held.values().map(|held| held.pause.until.min(held.patience)).min()
    }

    /// The shard was lost: the outcome of the writes under way is unknown.
    pub(super) fn forget_marks(&mut self) {
        self.held.values_mut().for_each(|held| held.mark = None);
    }
}

/// A pause of a namespace's writes.
#[derive(Debug)]
pub(super) struct Held {
    /// Names this pause among those of the shard.
    pub(super) number: u64,
    /// For whom and until when.
    pub(super) pause: Pause,
    /// When waiting requests are answered with "try again", so that none waits longer than its caller.
    pub(super) patience: Timestamp,
    /// Everything that was written for the namespace has a lower id. `None` while a write is under way.
    pub(super) mark: Option<TaskId>,
    /// Whether it was reported that the new side has everything.
    pub(super) is_drained: bool,
}

/// Whether work goes on while writes of its namespace are held back: replication in both directions, buffered events,
/// and reads.
pub(crate) fn goes_on(work: &Work) -> bool {
    match work {
        Work::Incoming(_) | Work::Moved(..) | Work::Seed(..) | Work::Look => true,
        Work::Request(_, request) => {
            matches!(
                request.call,
                Call::View | Call::Describe | Call::DescribeActivityExecution | Call::DescribeOperation
            )
        }
        Work::Task(_) | Work::Called(..) | Work::Delivered(..) | Work::Call(_) => false,
    }
}
