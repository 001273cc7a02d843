//! What the erasure of a run leaves: a tombstone if it could come back, and the record of a conflict that it cuts short.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, EventId, RunKey, TaskId},
    namespace::Namespace,
    shard::{
        metadata::Metadata,
        quarantine::Quarantine,
        sender::{RunFootprint, Sender},
    },
    stream::relay::Relay,
    task::{ExpiredBranch, Removal, ReplicationTask, TaskKey, TaskKind, Tombstone},
    time::Timestamp,
    version::{FailoverVersion, Topology, VersionHistory, VersionHistoryItem},
    workflow::MutableState,
};

/// Why a run is removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum RemovalReason {
    /// A caller of this cluster deleted the run.
    Deleted,
    /// The run was hidden by a deletion, which is replicated already.
    DeletedEverywhere,
    /// A peer replicated the deletion.
    Peer(ClusterId),
    /// The run was removed earlier without a tombstone, and a peer has sent a stale copy of it.
    StaleCopy,
    /// The run's retention has expired. It had closed when this task id was allocated.
    Retention(TaskId),
    /// The run's namespace was removed. No peer can resurrect the run.
    NamespaceRemoved,
}

/// How an erased run could come back.
pub(crate) struct Exposure {
    /// The clusters that may have it open.
    awaits: Vec<ClusterId>,
    /// Whether peers' tasks of its workflow are pending, or a resync in flight may have read it.
    has_late_tasks: bool,
    /// Whether this shard has ever had a complete copy of the namespace.
    is_synced: bool,
    /// Whether the run was started by a store that was lost afterwards, and restored from a backup without the run.
    is_start_in_gap: bool,
    relay: Relay,
}

impl Exposure {
    pub(crate) fn new(
        awaits: Vec<ClusterId>,
        has_late_tasks: bool,
        is_synced: bool,
        is_start_in_gap: bool,
        relay: Relay,
    ) -> Self {
        Self { awaits, has_late_tasks, is_synced, is_start_in_gap, relay }
    }
}

/// A task that has no id yet.
type Row = (Timestamp, FailoverVersion, TaskKind);

/// The conflict that ends unresolved with an expired run that was terminated because it lost. Either the active cluster,
/// which would reapply its inputs, has not received that termination, or it had removed the winner by then.
pub(crate) fn unsettled_loss(state: &MutableState, meta: &Metadata, sender: &Sender) -> Option<ExpiredBranch> {
    let workflow = &state.run.workflow;
    let local = &state.local;
    let assignment = meta.namespaces.get(&workflow.namespace)?.assignment(&workflow.workflow);
    let active = meta.topology.id_of(&assignment.cluster)?;
    let version = if active == meta.topology.current_id() {
        let lacks_winner = state.execution.close()?.lost && local.verdict.suppression().is_none();
        lacks_winner.then_some(assignment.version)?
    } else {
        let winner = local.verdict.suppression()?;
        let is_unreceived = state.has_pending_reapplications()
            && meta.topology.is_mine(state.last_write_version())
            && !sender.has_received(active, workflow, local.close_replication_task_id, meta);
        is_unreceived.then_some(winner.version)?
    };
    let start = VersionHistory::new(VersionHistoryItem { event_id: EventId::FIRST, version });
    ExpiredBranch::between(&start, &state.histories.current().versions)
}

/// Records an expired branch. The report has it for as long as it would have had a losing branch.
///
/// If the run expired here, its removal is sent to every peer: one that had the close may have switched to the other
/// branch since.
pub(crate) fn expired_branch_rows(
    now: Timestamp,
    namespace: &Namespace,
    branch: ExpiredBranch,
    removal: Option<&Removal>,
) -> Vec<Row> {
    let record = (expiry(now, namespace), branch.remote.last().version, TaskKind::ExpiredBranch(Box::new(branch)));
    [record].into_iter().chain(removal.filter(|it| it.is_expired).map(|it| deletion(now, it, None))).collect()
}

/// Leaves a tombstone if the removed run could be resurrected, and replicates the removal to peers that may not
/// know of it.
pub(crate) fn tombstone_rows(
    now: Timestamp,
    topology: &Topology,
    namespace: &Namespace,
    footprint: Option<&RunFootprint>,
    removal: Removal,
    reason: RemovalReason,
    exposure: Exposure,
) -> Vec<Row> {
    let erasure = Erasure { topology, namespace, footprint, reason, exposure };
    if !erasure.needs_tombstone() {
        return Vec::new();
    }
    let removal = Removal { is_expired: removal.is_expired && !erasure.lets_later_branch_win(), ..removal };
    let deletions = Vec::from_iter(erasure.recipients(&removal).into_iter().map(|to| deletion(now, &removal, to)));
    let version = removal.last().version;
    let tombstone = TaskKind::Tombstone(Box::new(Tombstone { removal, awaits: erasure.exposure.awaits }));
    [(expiry(now, namespace), version, tombstone)].into_iter().chain(deletions).collect()
}

/// The circumstances in which a run is erased.
struct Erasure<'a> {
    topology: &'a Topology,
    namespace: &'a Namespace,
    /// `None` if the run was not stored here.
    footprint: Option<&'a RunFootprint>,
    reason: RemovalReason,
    exposure: Exposure,
}

impl Erasure<'_> {
    /// Every cluster erases an expired run by itself, so an expiry needs a tombstone only if a copy could come back. Peers learn
    /// of any other removal from a task, which their own tasks for the run may cross.
    fn needs_tombstone(&self) -> bool {
        match self.reason {
            RemovalReason::NamespaceRemoved => false,
            RemovalReason::Retention(_) => self.may_come_back(),
            RemovalReason::Deleted
            | RemovalReason::DeletedEverywhere
            | RemovalReason::Peer(_)
            | RemovalReason::StaleCopy => self.has_peers() || self.may_come_back(),
        }
    }

    fn may_come_back(&self) -> bool {
        let may_be_open_elsewhere = !self.exposure.awaits.is_empty();
        // A writer that misses an acknowledgement resends its part of the run, without the close.
        let may_be_resent_in_part = self.footprint.is_some_and(RunFootprint::has_several_writers);
        let has_reason = may_be_open_elsewhere
            || may_be_resent_in_part
            || self.exposure.has_late_tasks
            || self.is_absence_no_proof();
        has_reason && !planted(Defect::ErasedRunLeavesNoTombstone)
    }

    /// A restored cluster asks its peers whether they still have its open runs. This shard's lack of the run would prove nothing
    /// if its version vector leaves the run's start out, or before its first complete copy of the namespace. A cluster that has
    /// left the namespace expects no copy.
    fn is_absence_no_proof(&self) -> bool {
        let is_closed_by_peer = self.footprint.is_some_and(RunFootprint::is_closed_by_peer);
        let awaits_first_copy = self.namespace.is_on(self.topology.current()) && !self.exposure.is_synced;
        (self.exposure.is_start_in_gap && self.has_peers()) || (is_closed_by_peer && awaits_first_copy)
    }

    /// If every cluster knows that the run has closed, then a cluster that continues the run has a winning branch, and the
    /// tombstone must not stop that branch. The exception is a winning branch that has expired already.
    fn lets_later_branch_win(&self) -> bool {
        let has_expired_here = matches!(self.reason, RemovalReason::Retention(_));
        let is_close_known_everywhere = self.exposure.awaits.is_empty();
        has_expired_here && is_close_known_everywhere && !self.footprint.is_some_and(RunFootprint::has_expired_remotely)
    }

    /// The peers to which the removal is replicated. `None` stands for all peers.
    fn recipients(&self, removal: &Removal) -> Vec<Option<ClusterId>> {
        let peers = || self.namespace.peers(self.topology);
        let awaited_peers = self.exposure.awaits.iter().copied().filter(|cluster| peers().any(|peer| peer == *cluster));
        match self.reason {
            // A peer that sent a stale copy here may have sent it to every cluster.
            RemovalReason::Deleted | RemovalReason::StaleCopy if self.has_peers() => [None].into(),
            RemovalReason::Retention(_) => awaited_peers.map(Some).collect(),
            RemovalReason::Peer(from) if self.may_have_spread_run(removal) => {
                peers().filter(|to| *to != from).map(Some).collect()
            }
            RemovalReason::Peer(from) if removal.is_expired => {
                awaited_peers.filter(|to| *to != from).map(Some).collect()
            }
            RemovalReason::Deleted
            | RemovalReason::StaleCopy
            | RemovalReason::Peer(_)
            | RemovalReason::DeletedEverywhere
            | RemovalReason::NamespaceRemoved => Vec::new(),
        }
    }

    /// Whether a third cluster may have its copy from this one, and so may not hear of the removal from its origin.
    fn may_have_spread_run(&self, removal: &Removal) -> bool {
        let Some(footprint) = self.footprint else { return false };
        if removal.is_expired {
            // A resync may have sent the open copy to any peer.
            footprint.is_open()
        } else {
            self.exposure.relay == Relay::All
        }
    }

    fn has_peers(&self) -> bool {
        self.namespace.has_members_other_than(self.topology.current())
    }
}

/// Whether a tombstone has surely expired, and nothing can resurrect its run: no quarantined task can, and every cluster that may
/// have a copy has received the removal or is retired.
pub(crate) fn is_obsolete(
    now: Timestamp,
    meta: &Metadata,
    sender: &Sender,
    quarantine: &Quarantine,
) -> impl Fn(TaskKey, &RunKey, &Tombstone) -> bool {
    move |key, run, tombstone| {
        let period = meta.namespaces.get(&run.workflow.namespace).map_or(MIN_TOMBSTONE_RETENTION, kept_for);
        let has_expired = meta.clock_trust.has_passed(key.fire_time - period, key.fire_time, now);
        let mut awaited = tombstone.awaits.iter().filter(|cluster| !meta.topology.retired().contains(cluster));
        has_expired
            && !quarantine.contains_workflow(&run.workflow)
            && awaited.all(|cluster| sender.has_received(*cluster, &run.workflow, key.id, meta))
    }
}

fn deletion(now: Timestamp, removal: &Removal, to: Option<ClusterId>) -> Row {
    let task = ReplicationTask::Deletion { written: now, removal: Box::new(removal.clone()), to };
    (Timestamp::ZERO, removal.last().version, TaskKind::Replication(task))
}

fn expiry(now: Timestamp, namespace: &Namespace) -> Timestamp {
    now + kept_for(namespace)
}

/// A record is kept for as long as its run would have been.
fn kept_for(namespace: &Namespace) -> Duration {
    namespace.retention.max(MIN_TOMBSTONE_RETENTION)
}

/// The minimum time for which the tombstone of a deleted run is kept.
const MIN_TOMBSTONE_RETENTION: Duration = Duration::from_secs(86_400);
