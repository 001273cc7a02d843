//! What becomes of a peer's task that cannot be applied.

use alloc::{boxed::Box, string::String};
use core::time::Duration;

use super::Workflows;
use crate::{
    io::RequestId,
    shard::work::{InboundOrigin, InboundTask, Work},
    stream::incoming::IncomingKind,
    task::TaskKey,
    time::Timestamp,
    version::Topology,
};

/// What the shard must do with such a task. The strings are the reason.
pub(crate) enum Rejection {
    /// Tell the caller that sent it.
    Fail(RequestId, String),
    Quarantine(InboundTask, String),
    /// Its retry has failed, and there will be another.
    KeepQuarantined(TaskKey, String),
    /// Treat it as done.
    Skip(InboundTask),
}

impl Workflows {
    /// Decides what becomes of a task; `None` if nothing is left to do. Events are quarantined. An activity's state is dropped
    /// unless a retry can succeed, because events record how the activity ends. So is a removal.
    pub(crate) fn reject(
        &mut self,
        now: Timestamp,
        mut inbound: InboundTask,
        reason: String,
        topology: &Topology,
    ) -> Option<Rejection> {
        let has_events = matches!(inbound.incoming.kind, IncomingKind::History(_) | IncomingKind::Reference { .. });
        let is_retried = match inbound.incoming.kind {
            // The task can be applied after the repair. It may carry a signal that is acknowledged once this cluster confirms it.
            _ if reason.starts_with(RUN_DAMAGED) => true,
            IncomingKind::Deletion { .. } => reason.starts_with(BRANCH_UNREADABLE),
            // Temporal takes an acknowledgement for proof that a task is applied, and sends nothing again.
            IncomingKind::Activity { .. } => {
                topology.is_temporal(inbound.stream.cluster) || reason.starts_with(FETCH_FAILED)
            }
            IncomingKind::History(_) | IncomingKind::Reference { .. } => true,
        };
        let is_orphaned = has_events
            && [RUN_REMOVED_AT_PEER, EVENTS_MISSING_AT_PEER].contains(&&*reason)
            && ORPHAN_AGE <= now.since(inbound.incoming.written_at);
        match inbound.origin {
            InboundOrigin::Requested(id) => Some(Rejection::Fail(id, reason)),
            InboundOrigin::Streamed(_) | InboundOrigin::Quarantined(_) if !is_retried => Some(Rejection::Skip(inbound)),
            InboundOrigin::Streamed(_) => Some(Rejection::Quarantine(inbound, reason)),
            InboundOrigin::Quarantined(_) if is_orphaned => {
                inbound.incoming.is_orphaned = true;
                self.park(&inbound.incoming.run.workflow.clone(), Work::Incoming(Box::new(inbound)));
                None
            }
            InboundOrigin::Quarantined(key) => Some(Rejection::KeepQuarantined(key, reason)),
            // A resync of the namespace delivers it again if it is needed.
            InboundOrigin::Piggybacked => None,
            // The task that waits for the fetched events cannot be applied either.
            InboundOrigin::Fetched(waiting_run) => {
                let slot = self.get_mut(&inbound.incoming.run.workflow)?;
                // Its retry must not conclude that the peer lacks the run.
                slot.fetched.retain(|run, gap| (*run, *gap) != (inbound.incoming.run.run, (None, None)));
                let is_next =
                    |work: &Work| matches!(work, Work::Incoming(next) if next.incoming.run.run == waiting_run);
                let Work::Incoming(next) = slot.parked.remove(slot.parked.iter().position(is_next)?)? else {
                    return None;
                };
                self.reject(now, *next, reason, topology)
            }
        }
    }
}

/// The quarantine reason of a task that needs events of a run which the peer has removed.
pub(super) const RUN_REMOVED_AT_PEER: &str = "the peer no longer has the run";

/// The same if the peer has the run, but not that branch of it.
pub(super) const EVENTS_MISSING_AT_PEER: &str = "the peer does not have the events before it";

/// The quarantine reason of a newer run's task, while the removal of the run before it may be in flight.
pub(super) const CLOSE_AWAITED: &str = "it would terminate a run that a third cluster may have closed";

/// How the quarantine reason begins if the peer has not responded.
pub(super) const FETCH_FAILED: &str = "the events before it cannot be fetched";

/// How the reason begins if a read of this store has failed.
pub(crate) const BRANCH_UNREADABLE: &str = "the branch that it belongs to cannot be read";

/// How the reason begins if a stored run does not match its checksums.
pub(crate) const RUN_DAMAGED: &str = "what is stored of its workflow cannot be read";

/// Until a task is this old, the removal of its run or a third cluster's events may be in flight.
const ORPHAN_AGE: Duration = Duration::from_secs(60);
