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
    relay: Relay,
}

impl Exposure {
    pub(crate) fn new(awaits: Vec<ClusterId>, has_late_tasks: bool, is_synced: bool, relay: Relay) -> Self {
        Self { awaits, has_late_tasks, is_synced, relay }
    }
}

/// A task that has no id yet.
type Row = (Timestamp, FailoverVersion, TaskKind);

/// The conflict that ends unresolved with an expired run that was terminated because it lost. Either the active cluster,
/// which would reapply its inputs, has not received that termination, or it had removed the winner by then.
pub(crate) fn unsettled_loss(state: &MutableState, meta: &Metadata, sender: &Sender) -> Option<ExpiredBranch> {
    let (workflow, local) = (&state.run.workflow, &state.local);
    let assignment = meta.namespaces.get(&workflow.namespace)?.assignment(&workflow.workflow);
    let active = meta.topology.id_of(&assignment.cluster)?;
    let version = if active == meta.topology.current_id() {
        let lacks_winner = state.execution.close()?.lost && local.suppressed_by.is_none();
        lacks_winner.then_some(assignment.version)?
    } else {
        let is_unreceived = local.pending_reapplications.has_pending(&state.histories)
            && meta.topology.is_mine(state.last_write_version())
            && !sender.has_received(active, workflow, local.close_replication_task_id, meta);
        local.suppressed_by.filter(|_| is_unreceived)?.version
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
    let Exposure { awaits, has_late_tasks, is_synced, relay } = exposure;
    let has_several_writers = footprint.is_some_and(RunFootprint::has_several_writers);
    let was_open = footprint.is_some_and(RunFootprint::is_open);
    let is_from_peer = footprint.is_some_and(RunFootprint::is_closed_by_peer);
    let is_relayed = footprint.is_some() && !removal.is_expired && relay == Relay::All;
    let has_expired_remotely = footprint.is_some_and(RunFootprint::has_expired_remotely);
    let has_peers = namespace.has_members_other_than(topology.current());
    let is_required = has_peers && !matches!(reason, RemovalReason::Retention(_));
    // Before its first complete copy, this shard's lack of the run would prove nothing to its writer after a restore.
    // A cluster that has left the namespace expects no copy.
    let is_incomplete = is_from_peer && namespace.is_on(topology.current()) && !is_synced;
    let may_resurrect = !awaits.is_empty() || has_several_writers || has_late_tasks || is_incomplete;
    if reason == RemovalReason::NamespaceRemoved
        || !is_required && (!may_resurrect || planted(Defect::ErasedRunLeavesNoTombstone))
    {
        return Vec::new();
    }
    // If every cluster knows that the run closed, any cluster that continues it has a winning branch, unless that
    // branch has expired already.
    let may_continue = awaits.is_empty() && matches!(reason, RemovalReason::Retention(_)) && !has_expired_remotely;
    let is_expired = removal.is_expired && !may_continue;
    let removal = Removal { is_expired, ..removal };
    let members = awaits.iter().filter(|cluster| namespace.peers(topology).any(|peer| peer == **cluster));
    let recipients: Vec<Option<ClusterId>> = match reason {
        // A peer that sent a stale copy here may have sent it to every cluster.
        RemovalReason::Deleted | RemovalReason::StaleCopy if has_peers => [None].into(),
        // Other clusters may have received the run from this one. A resync may have sent an open copy to any of them.
        RemovalReason::Peer(from) if removal.is_expired && was_open || is_relayed => {
            namespace.peers(topology).filter(|to| *to != from).map(Some).collect()
        }
        RemovalReason::Peer(from) if removal.is_expired => {
            members.filter(|to| **to != from).map(|to| Some(*to)).collect()
        }
        RemovalReason::Retention(_) => members.map(|cluster| Some(*cluster)).collect(),
        RemovalReason::Deleted
        | RemovalReason::StaleCopy
        | RemovalReason::Peer(_)
        | RemovalReason::DeletedEverywhere
        | RemovalReason::NamespaceRemoved => Vec::new(),
    };
    let tombstone = TaskKind::Tombstone(Box::new(Tombstone { removal: removal.clone(), awaits }));
    let deletions = recipients.into_iter().map(|to| deletion(now, &removal, to));
    [(expiry(now, namespace), removal.last().version, tombstone)].into_iter().chain(deletions).collect()
}

/// Whether nothing can resurrect the run of a tombstone: no quarantined task can, and every cluster that may have a copy
/// has received the removal or is retired.
pub(crate) fn is_obsolete(
    meta: &Metadata,
    sender: &Sender,
    quarantine: &Quarantine,
) -> impl Fn(TaskKey, &RunKey, &Tombstone) -> bool {
    |key, run, tombstone| {
        let mut awaited = tombstone.awaits.iter().filter(|cluster| !meta.topology.retired().contains(cluster));
        !quarantine.contains_workflow(&run.workflow)
            && awaited.all(|cluster| sender.has_received(*cluster, &run.workflow, key.id, meta))
    }
}

fn deletion(now: Timestamp, removal: &Removal, to: Option<ClusterId>) -> Row {
    let task = ReplicationTask::Deletion { written: now, removal: Box::new(removal.clone()), to };
    (Timestamp::ZERO, removal.last().version, TaskKind::Replication(task))
}

/// A record is kept for as long as its run would have been.
fn expiry(now: Timestamp, namespace: &Namespace) -> Timestamp {
    now + namespace.retention.max(MIN_TOMBSTONE_RETENTION)
}

/// The minimum time for which the tombstone of a deleted run is kept.
const MIN_TOMBSTONE_RETENTION: Duration = Duration::from_secs(86_400);
