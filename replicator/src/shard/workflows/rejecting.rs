//! What becomes of a peer's task that cannot be applied.

use alloc::{
    boxed::Box,
    string::{String, ToString},
};
use core::{fmt, time::Duration};

use super::Workflows;
use crate::{
    io::RequestId,
    shard::work::{InboundOrigin, InboundTask, Work},
    stream::incoming::IncomingKind,
    task::TaskKey,
    time::Timestamp,
    version::Topology,
};

/// Why a task cannot be applied.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Cause {
    /// A stored run of its workflow does not match its checksums.
    RunDamaged(String),
    /// A read of this store has failed.
    BranchUnreadable(String),
    /// The peer has not responded.
    FetchFailed(String),
    /// It needs events of a run which the peer has removed.
    RunRemovedAtPeer,
    /// The same if the peer has the run, but not that branch of it.
    EventsMissingAtPeer,
    /// It is of a newer run, while the removal of the run before that may be in flight.
    CloseAwaited,
    /// It does not fit what is stored, or is malformed.
    Refused(String),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RunDamaged(problem) => write!(f, "what is stored of its workflow cannot be read: {problem}"),
            Self::BranchUnreadable(problem) => write!(f, "the branch that it belongs to cannot be read: {problem}"),
            Self::FetchFailed(problem) => write!(f, "the events before it cannot be fetched: {problem}"),
            Self::RunRemovedAtPeer => f.write_str("the peer no longer has the run"),
            Self::EventsMissingAtPeer => f.write_str("the peer does not have the events before it"),
            Self::CloseAwaited => f.write_str("it would terminate a run that a third cluster may have closed"),
            Self::Refused(reason) => f.write_str(reason),
        }
    }
}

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
        cause: Cause,
        topology: &Topology,
    ) -> Option<Rejection> {
        let has_events = matches!(inbound.incoming.kind, IncomingKind::History(_) | IncomingKind::Reference { .. });
        let is_retried = match (&inbound.incoming.kind, &cause) {
            // The task can be applied after the repair. It may carry a signal that is acknowledged once this cluster confirms it.
            (_, Cause::RunDamaged(_)) => true,
            (IncomingKind::History(_) | IncomingKind::Reference { .. }, _) => true,
            (IncomingKind::Deletion { .. }, Cause::BranchUnreadable(_)) => true,
            (IncomingKind::Deletion { .. }, _) => false,
            (IncomingKind::Activity { .. }, Cause::FetchFailed(_)) => true,
            // Temporal takes an acknowledgement for proof that a task is applied, and sends nothing again.
            (IncomingKind::Activity { .. }, _) => topology.is_temporal(inbound.stream.cluster),
        };
        let is_orphaned = has_events
            && matches!(cause, Cause::RunRemovedAtPeer | Cause::EventsMissingAtPeer)
            && ORPHAN_AGE <= now.since(inbound.incoming.written_at);
        let reason = cause.to_string();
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
                self.reject(now, *next, cause, topology)
            }
        }
    }
}

/// Until a task is this old, the removal of its run or a third cluster's events may be in flight.
const ORPHAN_AGE: Duration = Duration::from_secs(60);
