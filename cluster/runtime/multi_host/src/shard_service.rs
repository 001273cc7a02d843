//! `meridian.internal.v1.ShardService`: reports on this host's shards to other hosts that are serving an operator's
//! request.

use history::History;
use proto::{
    grpc::Reply,
    meridian::internal::v1::{
        GetHandoverRequest, GetHandoverResponse, GetStandingsRequest, GetStandingsResponse, GetToldRequest,
        GetToldResponse, ListKeptRequest, ListKeptResponse, RetryKeptRequest, RetryKeptResponse, ShardStandings,
        SkipKeptRequest, SkipKeptResponse, TellHandoverRequest, TellHandoverResponse, WatchHandoverRequest,
        WatchHandoverResponse, shard_service_server::ShardService,
    },
};
use replicator::{
    ids::{NamespaceId, ShardId, TaskId},
    io::{Failure, HandoverProgress},
    version::ClusterName,
};
use tonic::{Request, Response, Status};

use crate::{handover_inboxes::RunningHandovers, report_wire};

/// Implements the service for the shards of this host. Clones share all state.
#[derive(Clone)]
pub struct LocalShards {
    /// The shards of this host.
    pub history: History,
    /// The handovers that this host drives.
    pub running: RunningHandovers,
}

impl LocalShards {
    fn shard(&self, number: u32) -> Result<ShardId, Status> {
        let count = self.history.shard_count();
        let is_valid = (1..=count).contains(&number);
        is_valid
            .then_some(ShardId(number))
            .ok_or_else(|| Status::invalid_argument(format!("shard_id {number} is not between 1 and {count}")))
    }
}

impl ShardService for LocalShards {
    fn get_standings(&self, request: Request<GetStandingsRequest>) -> Reply<'_, GetStandingsResponse> {
        Box::pin(async move {
            let limit = usize::try_from(request.into_inner().limit).unwrap_or(usize::MAX);
            let lags = self.history.replication_lag(limit).await;
            let shards = lags.iter().map(|(shard, peers)| ShardStandings {
                shard_id: shard.0,
                peers: peers.iter().map(report_wire::encode_lag).collect(),
            });
            Ok(Response::new(GetStandingsResponse { shards: shards.collect() }))
        })
    }

    fn get_told(&self, request: Request<GetToldRequest>) -> Reply<'_, GetToldResponse> {
        Box::pin(async move {
            let namespace = namespace(&request.into_inner().namespace_id)?;
            // First, so that the other results are of this failover version or a later one.
            let status = self.history.namespace_status(namespace).await;
            let resynced = self.history.resynced(namespace).await;
            let shard_ids = |is_resynced| {
                resynced
                    .iter()
                    .filter(move |(_, resynced)| **resynced == is_resynced)
                    .map(|(shard, _)| shard.0)
                    .collect()
            };
            let missing_writes_from = self.history.missing_writers(namespace).await;
            Ok(Response::new(GetToldResponse {
                seeded_shard_ids: shard_ids(true),
                unseeded_shard_ids: shard_ids(false),
                unheard_clusters: missing_writes_from.iter().map(ToString::to_string).collect(),
                failover_version: status.as_ref().map(|status| status.versions.lowest().0),
                version_map: status.as_ref().map(|status| status.versions.to_wire()).unwrap_or_default(),
                caveats: status.map(|status| status.caveats).unwrap_or_default(),
            }))
        })
    }

    fn list_kept(&self, _: Request<ListKeptRequest>) -> Reply<'_, ListKeptResponse> {
        Box::pin(async move {
            let quarantined = self.history.quarantined().await;
            let quarantined = quarantined
                .iter()
                .flat_map(|(shard, tasks)| tasks.iter().map(|task| report_wire::encode_quarantined(*shard, task)));
            Ok(Response::new(ListKeptResponse { kept: quarantined.collect() }))
        })
    }

    fn retry_kept(&self, request: Request<RetryKeptRequest>) -> Reply<'_, RetryKeptResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let (shard, task) = (self.shard(request.shard_id)?, TaskId(request.task_id));
            let is_first = self.history.retry_quarantined(shard, task).await.map_err(refused)?;
            Ok(Response::new(RetryKeptResponse { is_first }))
        })
    }

    fn skip_kept(&self, request: Request<SkipKeptRequest>) -> Reply<'_, SkipKeptResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let tasks = request.task_ids.iter().copied().map(TaskId).collect();
            let skipped = self.history.skip_quarantined(self.shard(request.shard_id)?, tasks).await.map_err(refused)?;
            Ok(Response::new(SkipKeptResponse { task_ids: skipped.iter().map(|task| task.0).collect() }))
        })
    }

    fn watch_handover(&self, request: Request<WatchHandoverRequest>) -> Reply<'_, WatchHandoverResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let to = ClusterName::from(request.to_cluster.as_str());
            self.history.watch_handover(namespace(&request.namespace_id)?, &to);
            Ok(Response::new(WatchHandoverResponse {}))
        })
    }

    fn tell_handover(&self, request: Request<TellHandoverRequest>) -> Reply<'_, TellHandoverResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let progress =
                if request.is_drained { HandoverProgress::Drained } else { HandoverProgress::NearlyCaughtUp };
            self.running.progress(self.shard(request.shard_id)?, namespace(&request.namespace_id)?, progress);
            Ok(Response::new(TellHandoverResponse {}))
        })
    }

    fn get_handover(&self, request: Request<GetHandoverRequest>) -> Reply<'_, GetHandoverResponse> {
        Box::pin(async move {
            let is_driven = self.running.drives(namespace(&request.into_inner().namespace_id)?);
            Ok(Response::new(GetHandoverResponse { is_driven }))
        })
    }
}

fn namespace(id: &str) -> Result<NamespaceId, Status> {
    NamespaceId::parse(id).map_err(|_| Status::invalid_argument("namespace_id is not a UUID"))
}

fn refused(failure: Failure) -> Status {
    match failure {
        Failure::ShardMoved => Status::unavailable("the shard is moving to another host"),
        failure => Status::unavailable(format!("{failure:?}")),
    }
}
