//! `meridian.status.v1.StatusService`: operator calls about the peers of a cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use hosts::Owner;
use metadata::Metadata;
use proto::meridian::status::v1::{
    CatchingUp, GetReplicationStatusRequest, GetReplicationStatusResponse, NameCollision, PeerStatus, Removal,
    status_service_client::StatusServiceClient, status_service_server::StatusService,
};
use replicator::{
    ids::{NamespaceId, ShardId},
    io::Limit,
    namespace::Collision,
    shard::{Exposure, Standing},
    stream::Heard,
    time::{Timestamp, proto_duration},
    version::ClusterName,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status, async_trait};

use crate::{
    multi_host::{AllShards, HEAR_PEERS},
    ports::Clock,
    storage::removals::Removals,
};

/// Measures the replication lag of peers. Clones share all state.
#[derive(Clone)]
pub(crate) struct Lags {
    pub(crate) shards: AllShards,
    pub(crate) metadata: Metadata,
    pub(crate) removals: Removals,
    pub(crate) now: Clock,
}

/// The lag of one peer, over all shards.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PeerLag {
    /// Whether every shard has a stream to the peer.
    pub(crate) is_connected: bool,
    /// Whether all unreplicated data was counted.
    pub(crate) is_complete: bool,
    /// The data not yet replicated to the peer, by namespace.
    pub(crate) exposures: BTreeMap<NamespaceId, Exposure>,
    /// Whether the peer was disconnected for longer than tasks are retained for it.
    pub(crate) has_gap: bool,
    /// Namespaces that are being resynced to the peer.
    pub(crate) seeding: BTreeSet<NamespaceId>,
    /// The limit that throttles sending to the peer, and since when.
    pub(crate) held_back: Option<(Limit, Timestamp)>,
    /// The last contact with the peer; `None` if there was none since the cluster started.
    pub(crate) heard: Option<Heard>,
}

type OfShards = BTreeMap<ShardId, Vec<Standing>>;

impl Lags {
    /// The lag of every peer, by name. Counts all tasks in memory, and a few of those that are only in the store.
    pub(crate) async fn by_peer(&self) -> BTreeMap<Arc<str>, PeerLag> {
        self.peers(&self.shards.standings(STORED).await)
    }

    fn peers(&self, of_shards: &OfShards) -> BTreeMap<Arc<str>, PeerLag> {
        let view = self.metadata.clusters().view();
        let peers = view.peers.values().map(|peer| {
            let of_peer = of_shards.iter().map(|(shard, all)| (*shard, all.iter().find(|one| one.peer == peer.id)));
            (Arc::from(peer.name.as_str()), self.sum(&peer.name, of_peer))
        });
        peers.collect()
    }

    /// The namespaces that are catching up after a restore from a backup, each with the clusters that it waits for.
    pub(crate) async fn catching_up(&self) -> BTreeMap<String, BTreeSet<ClusterName>> {
        if !self.metadata.is_restored() {
            return BTreeMap::new();
        }
        self.resting(&self.shards.standings(0).await)
    }

    fn resting(&self, of_shards: &OfShards) -> BTreeMap<String, BTreeSet<ClusterName>> {
        let (mut resting, view) = (self.metadata.resting(), self.metadata.clusters().view());
        for standing in of_shards.values().flatten() {
            let Some(peer) = view.federation.topology.name_of(standing.peer) else { continue };
            for namespace in standing.awaited.iter().filter_map(|id| self.metadata.namespaces().get_by_id(*id)) {
                resting.entry(namespace.name.clone()).or_default().insert(peer.clone());
            }
        }
        resting
    }

    /// The time since the last contact with a peer; `None` if unknown.
    pub(crate) fn last_heard(&self, heard: Option<Heard>) -> Option<Duration> {
        heard.map(|heard| if heard.is_open { Duration::ZERO } else { self.age(Some(heard.at)) })
    }

    /// The time elapsed since a timestamp.
    pub(crate) fn age(&self, since: Option<Timestamp>) -> Duration {
        since.map_or(Duration::ZERO, |since| (self.now)().since(since))
    }

    /// Names that belong to two namespaces. Only the host that receives namespace changes from peers knows them.
    async fn collisions(&self) -> Vec<NameCollision> {
        let Some(Owner::There(host)) = self.shards.hosts.as_ref().map(|hosts| hosts.of_duty(HEAR_PEERS)) else {
            return self.metadata.collisions().iter().map(collision).collect();
        };
        let mut client = StatusServiceClient::new(host.channel());
        let answer = timeout(PATIENCE, client.get_replication_status(GetReplicationStatusRequest {})).await;
        // If that host is gone, another one takes over and detects them again.
        answer.ok().and_then(Result::ok).map(|answer| answer.into_inner().collisions).unwrap_or_default()
    }

    fn sum<'a>(&self, peer: &ClusterName, of_shards: impl Iterator<Item = (ShardId, Option<&'a Standing>)>) -> PeerLag {
        let namespaces = self.metadata.namespaces();
        let is_there = |id: &NamespaceId| namespaces.get_by_id(*id).is_none_or(|namespace| namespace.is_on(peer));
        sum(of_shards, is_there)
    }
}

fn sum<'a>(
    of_shards: impl Iterator<Item = (ShardId, Option<&'a Standing>)>,
    is_there: impl Fn(&NamespaceId) -> bool,
) -> PeerLag {
    let mut sum = PeerLag {
        is_connected: true,
        is_complete: true,
        exposures: BTreeMap::new(),
        has_gap: false,
        seeding: BTreeSet::new(),
        held_back: None,
        heard: None,
    };
    let mut shards = BTreeSet::new();
    for (shard, standing) in of_shards {
        shards.insert(shard);
        sum.is_connected &= standing.is_some_and(|standing| standing.is_open);
        sum.is_complete &= standing.is_some_and(|standing| standing.is_counted());
        let Some(standing) = standing else { continue };
        sum.has_gap |= standing.has_gap;
        sum.seeding.extend(&standing.seeding);
        sum.held_back = [sum.held_back, standing.held_back].into_iter().flatten().min_by_key(|(_, since)| *since);
        sum.heard = [sum.heard, standing.heard].into_iter().flatten().reduce(Heard::merge);
        for (namespace, exposure) in &standing.exposures {
            if is_there(namespace) {
                sum.exposures.entry(*namespace).or_default().merge(exposure);
            }
        }
    }
    sum.is_connected &= !shards.is_empty();
    sum
}

impl PeerLag {
    /// The unreplicated data of all namespaces.
    pub(crate) fn total(&self) -> Exposure {
        let mut total = Exposure::default();
        self.exposures.values().for_each(|exposure| total.merge(exposure));
        total
    }
}

#[async_trait]
impl StatusService for Lags {
    async fn get_replication_status(
        &self,
        _: Request<GetReplicationStatusRequest>,
    ) -> Result<Response<GetReplicationStatusResponse>, Status> {
        let of_shards = self.shards.standings(STORED).await;
        let catching_up = self.resting(&of_shards).into_iter().map(|(namespace, others)| CatchingUp {
            namespace,
            waits_for: others.iter().map(ToString::to_string).collect(),
        });
        let peers = self.peers(&of_shards).into_iter().map(|(name, lag)| {
            let total = lag.total();
            PeerStatus {
                cluster_name: name.to_string(),
                connected: lag.is_connected,
                lag_tasks: lag.is_complete.then(|| count(total.tasks)),
                lag: Some(proto_duration(self.age(total.since))),
                lag_events: count(total.events),
                lag_bytes: count(total.bytes),
                has_gap: lag.has_gap,
                seeding_namespaces: i64::try_from(lag.seeding.len()).unwrap_or(i64::MAX),
                held_back_by: lag.held_back.map(|(limit, _)| limit.as_str().into()).unwrap_or_default(),
                held_back: lag.held_back.map(|(_, since)| proto_duration(self.age(Some(since)))),
                last_heard: self.last_heard(lag.heard).map(proto_duration),
            }
        });
        let left = self.removals.left().into_iter().map(|(namespace, runs)| Removal { namespace, runs });
        let (peers, catching_up, removals) = (peers.collect(), catching_up.collect(), left.collect());
        let collisions = self.collisions().await;
        let view = self.metadata.clusters().view();
        let clusters = view.records.values().cloned().map(metadata::service::listed_cluster).collect();
        Ok(Response::new(GetReplicationStatusResponse { peers, collisions, catching_up, removals, clusters }))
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
pub(crate) fn count(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// How many tasks per shard are read from the store for a peer whose backlog exceeds what is in memory. That is enough
/// to determine the age of the backlog.
const STORED: usize = 128;

/// How long another host may take to respond.
const PATIENCE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use replicator::ids::{ClusterId, TaskId};

    use super::*;

    fn standing(is_open: bool, stored: bool, tasks: u64, since: i64) -> Standing {
        let exposure =
            Exposure { tasks, events: 2 * tasks, since: Some(Timestamp::from_millis(since)), ..Exposure::default() };
        Standing {
            peer: ClusterId(2),
            is_open,
            acked: TaskId(1),
            stored: stored.then_some(TaskId(5)),
            next: TaskId(9),
            exposures: [(NamespaceId::from_bytes([1; 16]), exposure)].into(),
            has_gap: false,
            seeding: BTreeSet::new(),
            held_back: None,
            heard: Some(Heard { is_open, at: Timestamp::from_millis(since), newest: None }),
            awaited: BTreeSet::new(),
        }
    }

    #[test]
    fn the_lag_of_a_peer_is_that_of_all_shards() {
        let check = |shards: [Option<Standing>; 2], expected: (bool, bool, u64, Option<i64>)| {
            let lag = sum((1..).map(ShardId).zip(shards.iter().map(Option::as_ref)), |_| true);
            let total = lag.total();
            let since = total.since.map(|since| since.0 / 1_000_000);
            assert_eq!((lag.is_connected, lag.is_complete, total.events, since), expected);
        };
        let one = || Some(standing(true, false, 3, 900));
        check([one(), Some(standing(true, false, 4, 700))], (true, true, 14, Some(700)));
        check([one(), Some(standing(false, false, 0, 950))], (false, true, 6, Some(900)));
        check([one(), None], (false, false, 6, Some(900)));
        check([one(), Some(standing(true, true, 1, 100))], (true, false, 8, Some(100)));
    }

    #[test]
    fn a_peer_was_last_heard_when_the_first_shard_lost_it() {
        let check = |shards: [Option<Standing>; 2], expected: Option<(bool, i64)>| {
            let lag = sum((1..).map(ShardId).zip(shards.iter().map(Option::as_ref)), |_| true);
            assert_eq!(lag.heard.map(|heard| (heard.is_open, heard.at.0 / 1_000_000)), expected);
        };
        check([Some(standing(false, false, 0, 900)), Some(standing(false, false, 0, 950))], Some((false, 900)));
        check([Some(standing(true, false, 0, 700)), Some(standing(false, false, 0, 950))], Some((false, 950)));
        check([Some(standing(true, false, 0, 700)), None], Some((true, 700)));
        check([None, None], None);
    }

    #[test]
    fn what_a_peer_does_not_have_anyhow_it_does_not_lack() {
        let standing = standing(true, false, 3, 900);
        let lag = sum([(ShardId(1), Some(&standing))].into_iter(), |_| false);
        assert_eq!((lag.is_connected, lag.total()), (true, Exposure::default()));
    }

    #[test]
    fn what_is_wrong_with_one_shard_is_said_of_the_peer() {
        let (mut held, mut gap) = (standing(true, false, 3, 900), standing(false, false, 0, 950));
        held.held_back = Some((Limit::Bytes, Timestamp::from_millis(400)));
        (gap.has_gap, gap.seeding) = (true, [NamespaceId::from_bytes([1; 16])].into());
        let lag = sum([(ShardId(1), Some(&held)), (ShardId(2), Some(&gap))].into_iter(), |_| true);
        assert_eq!((lag.has_gap, lag.seeding.len(), lag.is_complete), (true, 1, false));
        assert_eq!(lag.held_back, Some((Limit::Bytes, Timestamp::from_millis(400))));
    }
}
