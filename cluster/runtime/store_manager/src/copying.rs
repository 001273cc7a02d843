//! Copies a stopped cluster to another store, which may have another number of shards.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use prost::Message as _;
use proto::{meridian::persistence::v1::ShardRecord, temporal::server::api::persistence::v1::ClusterMetadata};
use replicator::{
    ids::{ClusterId, RangeId, ShardId},
    io::StoredRun,
    resharding::Resharding,
    task::HistoryTask,
    version::{Topology, failover::TopologyError},
    workflow::MutableState,
};
use store::{
    Failed, copy,
    copy::{CopyableStore, RunOutline, ShardLayout, Source},
};
use visibility::rebuild;

/// Copies a store that is not being written to an empty one, which gets `shards` shards if that is set. Calls
/// `progress` with the number of runs copied so far, and returns the total.
///
/// # Errors
///
/// [`Failed`]. The source is unchanged, and no server starts on an incomplete copy.
pub fn copy_store<'a>(
    from: &'a dyn CopyableStore,
    to: &'a dyn CopyableStore,
    shards: Option<u32>,
    progress: impl FnMut(u64) + Send + 'a,
) -> BoxFuture<'a, Result<u64, Failed>> {
    Box::pin(async move {
        let Some(shards) = shards else { return copy::copy(from, to, decode_run, progress).await };
        let refused = |why: &dyn std::fmt::Display| Failed(format!("--shards {shards}: {why}"));
        let plan = |source: &Source<'_>| {
            if source.own.history_shard_count.unsigned_abs() == shards {
                return Ok(None);
            }
            let topology = topology(source).map_err(|error| refused(&error))?;
            let plan = Resharding::new(topology, source.shards, shards).map_err(|refusal| refused(&refusal))?;
            Ok(Some(Box::new(Layout(plan)) as _))
        };
        let runs = copy::copy_with_layout(from, to, decode_run, plan, progress).await?;
        // A rebuild of a visibility index keeps its progress by shard.
        let indexes = rebuild::describe(to).await?.indexes.into_iter();
        let unfinished: Vec<_> =
            indexes.filter(|(_, progress)| !progress.shard_ids.is_empty()).map(|(name, _)| name).collect();
        if !unfinished.is_empty() {
            rebuild::begin(to, &unfinished, shards).await?;
        }
        Ok(runs)
    })
}

/// Marks the source of a finished copy as superseded, so that no server starts on it. A backup stays as it is.
///
/// # Errors
///
/// The source cannot be read or written.
pub async fn leave(source: &dyn CopyableStore) -> Result<(), Failed> {
    let (incarnation, shards) = (source.store_incarnation().await?, source.inventory().await?.shards);
    let mut records = shards.into_values().filter_map(|(_, record)| ShardRecord::decode(record).ok());
    let has_served = records.any(|record| record.life[..] == incarnation.as_bytes()[..]);
    let is_backup = incarnation.is_restored() && !has_served;
    if is_backup { Ok(()) } else { copy::supersede(source).await }
}

/// The rows are copied with their checksums, so damage is neither hidden nor made worse, and does not stop the copy.
fn decode_run(stored: StoredRun) -> Result<RunOutline, Failed> {
    let state = MutableState::decode(stored).map_err(|malformed| Failed(malformed.to_string()))?;
    let visibility = state.local.hidden.is_none().then(|| state.visibility());
    Ok(RunOutline { visibility, histories: state.histories })
}

fn topology(source: &Source<'_>) -> Result<Topology, TopologyError> {
    let id = |record: &ClusterMetadata| ClusterId(record.initial_failover_version.try_into().unwrap_or(0));
    let own = source.own;
    let mut topology = Topology::new(own.failover_version_increment, own.cluster_name.as_str().into(), id(own))?;
    for record in source.peers.iter().chain([own]) {
        topology.add(record.cluster_name.as_str().into(), id(record))?;
        topology.set_shards(id(record), record.history_shard_count.unsigned_abs());
        if let Some(server) = metadata::temporal_server(record) {
            topology.set_temporal(id(record), server);
        }
    }
    Ok(topology)
}

struct Layout(Resharding);

impl ShardLayout for Layout {
    fn shard_count(&self) -> u32 {
        self.0.shard_count()
    }

    fn shard(&self, shard: ShardId) -> (RangeId, Bytes) {
        self.0.shard(shard)
    }

    fn task(&self, task: HistoryTask) -> Option<(ShardId, HistoryTask)> {
        self.0.task(task)
    }

    fn run(&self, stored: StoredRun) -> Result<StoredRun, Failed> {
        if self.0.is_ahead_of_its_shard(&stored) {
            return Err(Failed("the row of its shard is lost or old: start the cluster, and let it recover".into()));
        }
        self.0.run(stored).map_err(|malformed| Failed(malformed.to_string()))
    }
}
