//! Notices that the store has lost writes of this shard, and would let it use their task ids again.
//!
//! The evidence is always a task that the shard does not know of. But another host may have acquired the shard, and written that task.
//! So the shard first acquires a new range, which fences that host and brings its writes. Only evidence that outlasts this counts.

use super::Shard;
use crate::{
    ids::{ClusterId, RangeId, TaskId},
    io::Report,
    probes::{Probe, reach},
    stream::terms::Position,
    time::Timestamp,
    workflow::transaction::task_ids::TaskIds,
};

/// A task that the shard does not know of.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Suspicion {
    /// A queue or a run has the id, although the shard has yet to allocate it.
    StoreHas(TaskId),
    /// A peer has received the task.
    PeerHas(ClusterId, Position),
}

impl Shard {
    /// Acquires the shard again, to judge a suspicion.
    pub(super) fn suspect_rollback(&mut self, now: Timestamp, suspicion: Suspicion) {
        self.suspicion = Some(suspicion);
        if self.storage.is_retained() {
            self.reload(now);
        }
    }

    /// An id that was used before a range was acquired, although it is not below that range.
    pub(super) fn id_used_before(&self, range: RangeId) -> Option<TaskId> {
        let in_queue = match self.suspicion {
            Some(Suspicion::StoreHas(task)) => Some(task),
            Some(Suspicion::PeerHas(..)) | None => None,
        };
        let of_this_host = self.last_range.map(|last| TaskIds::for_range(last).peek());
        in_queue.max(of_this_host).filter(|used| range <= TaskIds::range_of(*used))
    }

    /// Ends the suspicion once the queues are loaded. Returns a peer's task that they lack.
    pub(super) fn task_that_only_a_peer_has(&mut self) -> Option<(ClusterId, TaskId)> {
        match self.suspicion {
            Some(Suspicion::PeerHas(peer, newest)) if !self.sender.has_written(newest) => Some((peer, newest.task)),
            _ => {
                self.suspicion = None;
                None
            }
        }
    }

    /// Gives the shard up. The driver begins a new incarnation of the store, which then recovers like a restored backup.
    pub(super) fn stop_as_rolled_back(&mut self, seen_by: Option<ClusterId>, task: TaskId) {
        reach(Probe::ShardHasLostWrites);
        self.storage.disown();
        self.storage.report(Report::RolledBack { seen_by, task });
    }
}
