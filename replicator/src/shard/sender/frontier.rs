//! Tells peers how far the other peers have applied this shard's writes. `receiver/frontiers.rs` is the other side.
//!
//! Each cluster replicates only its own writes, so only the cluster that closed a run knows who has the close. With three
//! or more clusters, the others need to know too when they remove the run.

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};
use core::time::Duration;

use proto::{
    meridian::replication::v1::{Frontier, PeerProgress, StreamExtension},
    temporal::server::api::replication::v1 as wire,
};

use crate::{
    ids::{ClusterId, TaskId},
    io::{Frame, Output, StreamKey, StreamRole},
    shard::{
        metadata::Metadata,
        storage::Storage,
        timers::{Timer, Timers},
    },
    stream::Source,
    time::Timestamp,
};

/// The frontier of this shard's own writes.
#[derive(Debug, Default)]
pub(super) struct OwnFrontier {
    /// The id after the newest replication task.
    written_below: TaskId,
    peer_progress: BTreeMap<ClusterId, Progress>,
    /// What every open stream has been told.
    last_frontier: Option<Frontier>,
}

/// Both ids are earlier values of `written_below`. An acknowledged watermark can lie between an event's id and that of
/// its replication task, and these cannot.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    applied_below: TaskId,
    /// What the peer must apply before `applied_below` advances.
    target: TaskId,
}

impl OwnFrontier {
    /// Records that everything below this id is written, or will be with the same transaction.
    pub(super) fn on_written(&mut self, below: TaskId) {
        self.written_below = self.written_below.max(below);
    }

    /// A stream has opened, and has not been told anything.
    pub(super) fn on_stream_opened(&mut self) {
        self.last_frontier = None;
    }

    /// Advances a peer's progress. `sources` has an entry for each of its shards that needs a stream.
    fn progress(&mut self, cluster: ClusterId, sources: &[Option<&Source>]) -> PeerProgress {
        let has_applied = |below| {
            !sources.is_empty() && sources.iter().all(|source| source.is_some_and(|it| it.has_applied_below(below)))
        };
        let progress = self.peer_progress.entry(cluster).or_default();
        for below in [progress.target, self.written_below] {
            if has_applied(below) {
                *progress = Progress { applied_below: below, target: self.written_below };
            }
        }
        // A peer that is being resynced gets runs as they are now, so none that it has not had is left open there.
        let is_receiving = sources.iter().flatten().any(|source| source.is_open && !source.needs_resync);
        let sent = sources.iter().flatten().map(|source| source.next_task_at_close).max().unwrap_or_default();
        let sent_below = if is_receiving { 0 } else { sent.next().0 };
        PeerProgress { cluster_id: cluster.0, applied_below: progress.applied_below.0, sent_below }
    }

    /// Sends the frontier to every peer, if it has changed.
    pub(super) fn announce(&mut self, sources: &BTreeMap<StreamKey, Source>, meta: &Metadata, storage: &mut Storage) {
        let here = meta.topology.current_id();
        self.peer_progress.retain(|cluster, _| meta.topology.name_of(*cluster).is_some());
        let peers = meta.topology.clusters().map(|(_, id)| id).filter(|id| *id != here).map(|cluster| {
            let source = |shard| sources.get(&StreamKey { cluster, shard, role: StreamRole::Source });
            let sources: Vec<_> = meta.topology.overlapping_shards(meta.shard, cluster).map(source).collect();
            self.progress(cluster, &sources)
        });
        let frontier = Some(Frontier { peers: peers.collect(), written_below: self.written_below.0 });
        if core::mem::replace(&mut self.last_frontier, frontier.clone()) == frontier {
            return;
        }
        let extension = Some(StreamExtension { frontier, ..StreamExtension::default() });
        for source in sources.values().filter(|source| source.is_open) {
            let messages = wire::WorkflowReplicationMessages {
                exclusive_high_watermark: source.sent.next().0,
                meridian: extension.clone(),
                ..Default::default()
            };
            storage.emit(Output::Frame(source.key, Box::new(Frame::Tasks(messages))));
        }
    }
}

/// Makes sure that a change of the frontier is announced well within the retention period.
pub(in crate::shard) fn schedule_frontier(timers: &mut Timers, meta: &Metadata, now: Timestamp) {
    if timers.get(Timer::Frontier).is_none() && meta.has_several_peers() {
        let retention = meta.namespaces.values().filter(|it| it.is_replicated()).map(|it| it.retention).min();
        schedule_frontier_for(timers, meta, now, retention.unwrap_or(Duration::MAX));
    }
}

/// The same for a namespace with this retention period, which may be new.
pub(in crate::shard) fn schedule_frontier_for(
    timers: &mut Timers,
    meta: &Metadata,
    now: Timestamp,
    retention: Duration,
) {
    if meta.has_several_peers() {
        timers.set_no_later_than(Timer::Frontier, now + (retention / 8).clamp(MIN_INTERVAL, MAX_INTERVAL));
    }
}

/// The bounds of the time between two announcements.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
