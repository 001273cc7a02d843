//! `meridian.status.v1.StatusService`: operator calls about the peers of a cluster.

use crate::heartbeats::Heartbeats;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use environment::Clock;
use host_calls::Owner;
use metadata::{Metadata, Peer};
use multi_host::{AllShards, NAMESPACE_REPLICATION_SINGLETON};
use proto::{
    grpc::Reply,
    meridian::status::v1::{
        BlockedRun, CatchingUp, GetReplicationStatusRequest, GetReplicationStatusResponse, NameCollision, PeerStatus,
        Removal, TemporalPeer, status_service_client::StatusServiceClient, status_service_server::StatusService,
    },
};
use replicator::{
    ids::{NamespaceId, ShardId},
    io::Limit,
    namespace::Collision,
    shard::{PeerReplicationStatus, Unreplicated},
    stream::PeerContact,
    time::{Timestamp, proto_duration},
    version::ClusterName,
};
use store_manager::removals::Removals;
use tokio::time::timeout;
use tonic::{Request, Response};

/// Measures the replication lag of peers. Clones share all state.
#[derive(Clone)]
pub struct Lags {
    /// The shards of all hosts.
    pub shards: AllShards,
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// The namespaces whose runs are being deleted.
    pub removals: Removals,
    /// Which peers respond.
    pub heartbeats: Heartbeats,
    /// The wall clock.
    pub now: Clock,
}

/// The lag of one peer, over all shards.
#[derive(Clone, Debug)]
pub struct PeerLag {
    /// How the peer has responded to heartbeats.
    pub heartbeats: health::Contact,
    /// Whether the peer answers, and every shard has a stream to it.
    pub is_connected: bool,
    /// Whether all unreplicated data was counted.
    pub is_complete: bool,
    /// The data not yet replicated to the peer, by namespace.
    pub unreplicated: BTreeMap<NamespaceId, Unreplicated>,
    /// Whether the peer was disconnected for longer than tasks are retained for it.
    pub has_gap: bool,
    /// Namespaces that are being resynced to the peer.
    pub resyncing: BTreeSet<NamespaceId>,
    /// The runs that they have sent.
    pub(crate) resynced_runs: u64,
    /// The limit that throttles sending to the peer, and since when.
    pub held_back: Option<(Limit, Timestamp)>,
    /// The last contact with the peer; `None` if there was none since the cluster started.
    pub contact: Option<PeerContact>,
}

type LagsByShard = BTreeMap<ShardId, Vec<PeerReplicationStatus>>;

impl Lags {
    /// The lag of every peer, by name. Counts all tasks in memory, and a few of those that are only in the store.
    pub async fn by_peer(&self) -> BTreeMap<Arc<str>, PeerLag> {
        self.peers(&self.shards.lags(MAX_STORED_TASKS).await)
    }

    fn peers(&self, by_shard: &LagsByShard) -> BTreeMap<Arc<str>, PeerLag> {
        let view = self.metadata.clusters().view();
        let peers = view.peers.values().map(|peer| {
            let of_peer = by_shard.iter().map(|(shard, all)| (*shard, all.iter().find(|one| one.peer == peer.id)));
            let (lag, heartbeats) = (self.sum(&peer.name, of_peer), self.heartbeats.contact(peer));
            let contact = lag.contact.map(|it| PeerContact { is_open: it.is_open && heartbeats.is_answering(), ..it });
            let is_connected = lag.is_connected && heartbeats.is_answering();
            (Arc::from(peer.name.as_str()), PeerLag { heartbeats, is_connected, contact, ..lag })
        });
        peers.collect()
    }

    /// The namespaces that are catching up after a restore from a backup, each with the clusters that it waits for.
    pub async fn catching_up(&self) -> BTreeMap<String, BTreeSet<ClusterName>> {
        if !self.metadata.is_restored() {
            return BTreeMap::new();
        }
        self.recovering_namespaces(&self.shards.lags(0).await)
    }

    fn recovering_namespaces(&self, by_shard: &LagsByShard) -> BTreeMap<String, BTreeSet<ClusterName>> {
        let (mut recovering, view) = (self.metadata.awaiting_recovery(), self.metadata.clusters().view());
        for peer_lag in by_shard.values().flatten() {
            let Some(peer) = view.federation.topology.name_of(peer_lag.peer) else { continue };
            for namespace in peer_lag.recovering.iter().filter_map(|id| self.metadata.namespaces().get_by_id(*id)) {
                recovering.entry(namespace.name.clone()).or_default().insert(peer.clone());
            }
        }
        recovering
    }

    /// The time elapsed since a timestamp.
    pub fn age(&self, since: Option<Timestamp>) -> Duration {
        since.map_or(Duration::ZERO, |since| (self.now)().since(since))
    }

    /// The Temporal peers by name, each with the runs whose tasks are not acknowledged to it.
    async fn temporal_peers(&self) -> BTreeMap<String, TemporalPeer> {
        let view = self.metadata.clusters().view();
        if !view.federation.topology.has_temporal() {
            return BTreeMap::new();
        }
        let quarantined: Vec<_> = self.shards.quarantined().await.into_values().flatten().collect();
        let status = |peer: &Peer| {
            let server_version = peer.temporal.as_ref()?.server.version.clone();
            let mut reasons = BTreeMap::new();
            for task in quarantined.iter().filter(|task| task.from.cluster == peer.id) {
                reasons.entry(&task.run).or_insert(&task.reason);
            }
            let blocked = reasons.iter().take(MAX_BLOCKED_RUNS).map(|(run, reason)| {
                let (id, namespaces) = (run.workflow.namespace, self.metadata.namespaces());
                BlockedRun {
                    namespace: namespaces.get_by_id(id).map_or_else(|| id.to_string(), |it| it.name.clone()),
                    workflow_id: run.workflow.workflow.to_string(),
                    run_id: run.run.to_string(),
                    reason: (*reason).clone(),
                }
            });
            let status = TemporalPeer {
                server_version,
                blocked: blocked.collect(),
                blocked_runs: count(reasons.len() as u64),
                lag: None,
            };
            Some((peer.name.to_string(), status))
        };
        view.peers.values().filter_map(status).collect()
    }

    /// Names that belong to two namespaces. Only the host that receives namespace changes from peers knows them.
    async fn collisions(&self) -> Vec<NameCollision> {
        let Some(Owner::Remote(host)) =
            self.shards.hosts.as_ref().map(|hosts| hosts.singleton_owner(NAMESPACE_REPLICATION_SINGLETON))
        else {
            return self.metadata.collisions().iter().map(collision).collect();
        };
        let mut client = StatusServiceClient::new(host.channel());
        let response = timeout(CALL_TIMEOUT, client.get_replication_status(GetReplicationStatusRequest {})).await;
        // If that host is gone, another one takes over and detects them again.
        response.ok().and_then(Result::ok).map(|response| response.into_inner().collisions).unwrap_or_default()
    }

    fn sum<'a>(
        &self,
        peer: &ClusterName,
        by_shard: impl Iterator<Item = (ShardId, Option<&'a PeerReplicationStatus>)>,
    ) -> PeerLag {
        let namespaces = self.metadata.namespaces();
        let is_on_peer = |id: &NamespaceId| namespaces.get_by_id(*id).is_none_or(|namespace| namespace.is_on(peer));
        sum(by_shard, is_on_peer)
    }
}

fn sum<'a>(
    by_shard: impl Iterator<Item = (ShardId, Option<&'a PeerReplicationStatus>)>,
    is_on_peer: impl Fn(&NamespaceId) -> bool,
) -> PeerLag {
    let mut sum = PeerLag {
        heartbeats: health::Contact::default(),
        is_connected: true,
        is_complete: true,
        unreplicated: BTreeMap::new(),
        has_gap: false,
        resyncing: BTreeSet::new(),
        resynced_runs: 0,
        held_back: None,
        contact: None,
    };
    let mut shards = BTreeSet::new();
    for (shard, peer_lag) in by_shard {
        shards.insert(shard);
        sum.is_connected &= peer_lag.is_some_and(|peer_lag| peer_lag.is_open);
        sum.is_complete &= peer_lag.is_some_and(|peer_lag| peer_lag.is_fully_counted());
        let Some(peer_lag) = peer_lag else { continue };
        sum.has_gap |= peer_lag.has_gap;
        sum.resyncing.extend(&peer_lag.resyncing);
        sum.resynced_runs += peer_lag.resynced_runs;
        sum.held_back = [sum.held_back, peer_lag.throttled].into_iter().flatten().min_by_key(|(_, since)| *since);
        sum.contact = [sum.contact, peer_lag.received].into_iter().flatten().reduce(PeerContact::merge);
        for (namespace, unreplicated) in &peer_lag.unreplicated {
            if is_on_peer(namespace) {
                sum.unreplicated.entry(*namespace).or_default().merge(unreplicated);
            }
        }
    }
    sum.is_connected &= !shards.is_empty();
    sum
}

impl PeerLag {
    /// The unreplicated data of all namespaces.
    pub fn total(&self) -> Unreplicated {
        let mut total = Unreplicated::default();
        self.unreplicated.values().for_each(|unreplicated| total.merge(unreplicated));
        total
    }
}

impl StatusService for Lags {
    fn get_replication_status(
        &self,
        _: Request<GetReplicationStatusRequest>,
    ) -> Reply<'_, GetReplicationStatusResponse> {
        Box::pin(async move {
            let by_shard = self.shards.lags(MAX_STORED_TASKS).await;
            let catching_up = self.recovering_namespaces(&by_shard).into_iter().map(|(namespace, others)| CatchingUp {
                namespace,
                waits_for: others.iter().map(ToString::to_string).collect(),
            });
            let mut temporal = self.temporal_peers().await;
            let peers = self.peers(&by_shard).into_iter().map(|(name, lag)| {
                let total = lag.total();
                let behind =
                    lag.contact.filter(|contact| contact.is_open).map(|it| proto_duration(self.age(it.behind_since)));
                PeerStatus {
                    cluster_name: name.to_string(),
                    connected: lag.is_connected,
                    lag_tasks: lag.is_complete.then(|| count(total.tasks)),
                    lag: Some(proto_duration(self.age(total.since))),
                    lag_events: count(total.events),
                    lag_bytes: count(total.bytes),
                    has_gap: lag.has_gap,
                    resynced_runs: if lag.resyncing.is_empty() { 0 } else { lag.resynced_runs.cast_signed() },
                    seeding_namespaces: i64::try_from(lag.resyncing.len()).unwrap_or(i64::MAX),
                    held_back_by: lag.held_back.map(|(limit, _)| limit.as_str().into()).unwrap_or_default(),
                    held_back: lag.held_back.map(|(_, since)| proto_duration(self.age(Some(since)))),
                    last_heard: lag
                        .heartbeats
                        .last_answer
                        .map(|age| proto_duration(if lag.heartbeats.is_answering() { Duration::ZERO } else { age })),
                    temporal: temporal.remove(&*name).map(|peer| TemporalPeer { lag: behind, ..peer }),
                }
            });
            let left = self.removals.left().into_iter().map(|(namespace, runs)| Removal { namespace, runs });
            let (peers, catching_up, removals) = (peers.collect(), catching_up.collect(), left.collect());
            let collisions = self.collisions().await;
            let view = self.metadata.clusters().view();
            let clusters = view.records.values().cloned().map(metadata::service::listed_cluster).collect();
            Ok(Response::new(GetReplicationStatusResponse { peers, collisions, catching_up, removals, clusters }))
        })
    }
}

fn collision(found: &Collision) -> NameCollision {
    NameCollision {
        namespace: found.name.clone(),
        cluster_name: found.from.to_string(),
        id: found.id.map(|id| id.to_string()).unwrap_or_default(),
        other_cluster_name: found.to.to_string(),
        other_id: found.other.to_string(),
        text: found.to_string(),
    }
}

/// Converts a count for the wire.
pub fn count(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// How many tasks per shard are read from the store for a peer whose backlog exceeds what is in memory. That is enough
/// to determine the age of the backlog.
const MAX_STORED_TASKS: usize = 128;

/// How many of the runs that hold up a Temporal peer are named.
const MAX_BLOCKED_RUNS: usize = 10;

/// How long another host may take to respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use replicator::ids::{ClusterId, TaskId};

    use super::*;

    fn shard_lag(is_open: bool, stored: bool, tasks: u64, since: i64) -> PeerReplicationStatus {
        let unreplicated = Unreplicated {
            tasks,
            events: 2 * tasks,
            since: Some(Timestamp::from_millis(since)),
            ..Unreplicated::default()
        };
        PeerReplicationStatus {
            peer: ClusterId(2),
            is_open,
            acked: TaskId(1),
            uncounted_through: stored.then_some(TaskId(5)),
            next_task_id: TaskId(9),
            unreplicated: [(NamespaceId::from_bytes([1; 16]), unreplicated)].into(),
            has_gap: false,
            resyncing: BTreeSet::new(),
            resynced_runs: 0,
            omitted: BTreeSet::new(),
            throttled: None,
            received: Some(PeerContact {
                is_open,
                last_contact: Timestamp::from_millis(since),
                newest_task_time: None,
                behind_since: None,
            }),
            recovering: BTreeSet::new(),
        }
    }

    #[test]
    fn the_lag_of_a_peer_is_that_of_all_shards() {
        let check = |shards: [Option<PeerReplicationStatus>; 2], expected: (bool, bool, u64, Option<i64>)| {
            let lag = sum((1..).map(ShardId).zip(shards.iter().map(Option::as_ref)), |_| true);
            let total = lag.total();
            let since = total.since.map(|since| since.0 / 1_000_000);
            assert_eq!((lag.is_connected, lag.is_complete, total.events, since), expected);
        };
        let one = || Some(shard_lag(true, false, 3, 900));
        check([one(), Some(shard_lag(true, false, 4, 700))], (true, true, 14, Some(700)));
        check([one(), Some(shard_lag(false, false, 0, 950))], (false, true, 6, Some(900)));
        check([one(), None], (false, false, 6, Some(900)));
        check([one(), Some(shard_lag(true, true, 1, 100))], (true, false, 8, Some(100)));
    }

    #[test]
    fn last_contact_is_when_the_first_shard_lost_the_peer() {
        let check = |shards: [Option<PeerReplicationStatus>; 2], expected: Option<(bool, i64)>| {
            let lag = sum((1..).map(ShardId).zip(shards.iter().map(Option::as_ref)), |_| true);
            assert_eq!(lag.contact.map(|contact| (contact.is_open, contact.last_contact.0 / 1_000_000)), expected);
        };
        check([Some(shard_lag(false, false, 0, 900)), Some(shard_lag(false, false, 0, 950))], Some((false, 900)));
        check([Some(shard_lag(true, false, 0, 700)), Some(shard_lag(false, false, 0, 950))], Some((false, 950)));
        check([Some(shard_lag(true, false, 0, 700)), None], Some((true, 700)));
        check([None, None], None);
    }

    #[test]
    fn namespaces_that_are_not_on_the_peer_do_not_count() {
        let peer_lag = shard_lag(true, false, 3, 900);
        let lag = sum([(ShardId(1), Some(&peer_lag))].into_iter(), |_| false);
        assert_eq!((lag.is_connected, lag.total()), (true, Unreplicated::default()));
    }

    #[test]
    fn a_problem_of_one_shard_is_reported_for_the_peer() {
        let (mut held, mut gap) = (shard_lag(true, false, 3, 900), shard_lag(false, false, 0, 950));
        held.throttled = Some((Limit::Bytes, Timestamp::from_millis(400)));
        (gap.has_gap, gap.resyncing) = (true, [NamespaceId::from_bytes([1; 16])].into());
        let lag = sum([(ShardId(1), Some(&held)), (ShardId(2), Some(&gap))].into_iter(), |_| true);
        assert_eq!((lag.has_gap, lag.resyncing.len(), lag.is_complete), (true, 1, false));
        assert_eq!(lag.held_back, Some((Limit::Bytes, Timestamp::from_millis(400))));
    }
}
