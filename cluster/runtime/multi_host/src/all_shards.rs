//! Operator requests that cover all shards of the cluster, on whichever host they are.
//!
//! A host queries its own shards and every other host that owns shards. Shards that do not respond are missing from the
//! result.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use environment::Spawner;
use futures_util::future::join_all;
use history::History;
use host_calls::{Host, HostCallError, Hosts, Owner, Service};
use proto::meridian::{
    divergence::v1::CaveatKind,
    internal::v1::{
        GetHandoverRequest, GetStandingsRequest, GetToldRequest, ListKeptRequest, RetryKeptRequest, SkipKeptRequest,
        TellHandoverRequest, WatchHandoverRequest, shard_service_client::ShardServiceClient,
    },
};
use replicator::{
    ids::{NamespaceId, ShardId, TaskId},
    io::{Failure, HandoverProgress, QuarantinedTask},
    placement::VersionMap,
    shard::{NamespaceStatus, PeerReplicationStatus},
    version::ClusterName,
};
use tokio::time::sleep;
use tonic::{Request, Response, Status, transport::Channel};

use crate::report_wire;

/// All shards of the cluster. Clones share all state.
#[derive(Clone)]
pub struct AllShards {
    /// The shards of this host.
    pub local: History,
    /// The other hosts; `None` if all shards are local.
    pub hosts: Option<Hosts>,
    /// Spawns background tasks.
    pub spawn: Spawner,
}

impl Lacking {
    /// At least how many tasks of the namespace are quarantined, given that so many are listed. Shards list only those
    /// that they hold in memory.
    pub fn quarantined(&self, listed: usize) -> usize {
        let mut caveats = self.status.iter().flat_map(|status| &status.caveats);
        listed.max(caveats.any(|caveat| caveat.kind() == CaveatKind::Quarantined).into())
    }
}

impl AllShards {
    /// See [`History::replication_lag`]. A shard that does not respond has an empty list.
    pub async fn lags(&self, limit: usize) -> BTreeMap<ShardId, Vec<PeerReplicationStatus>> {
        let mut lags = self.local.replication_lag(limit).await;
        let request = GetStandingsRequest { limit: u32::try_from(limit).unwrap_or(u32::MAX) };
        let call = async |mut client: Client, request| client.get_standings(request).await;
        for response in self.call_others(&request, call).await {
            for shard_lags in response.shards {
                let peers = shard_lags.peers.into_iter().filter_map(report_wire::decode_lag).collect();
                lags.entry(ShardId(shard_lags.shard_id)).or_insert(peers);
            }
        }
        for shard in (1..=self.local.shard_count()).map(ShardId) {
            lags.entry(shard).or_default();
        }
        lags
    }

    /// What this cluster lacks of a namespace.
    pub async fn lacking(&self, namespace: NamespaceId) -> Lacking {
        // First, so that the other results are of this failover version or a later one.
        let mut statuses = Vec::from_iter(self.local.namespace_status(namespace).await);
        let (mut resynced, mut missing_writes_from) =
            (self.local.resynced(namespace).await, self.local.missing_writers(namespace).await);
        let request = GetToldRequest { namespace_id: namespace.to_string() };
        let call = async |mut client: Client, request| client.get_told(request).await;
        for response in self.call_others(&request, call).await {
            // A shard that is moving may be reported by two hosts.
            let mut note = |shard: u32, is_resynced| _ = resynced.entry(ShardId(shard)).or_insert(is_resynced);
            response.seeded_shard_ids.into_iter().for_each(|shard| note(shard, true));
            response.unseeded_shard_ids.into_iter().for_each(|shard| note(shard, false));
            missing_writes_from.extend(response.unheard_clusters.iter().map(|name| ClusterName::from(name.as_str())));
            statuses.extend(response.failover_version.map(|version| NamespaceStatus {
                versions: VersionMap::from_wire(version, &response.version_map),
                caveats: response.caveats,
            }));
        }
        Lacking {
            needs_resync: resynced.iter().filter(|(_, is_resynced)| !**is_resynced).map(|(shard, _)| *shard).collect(),
            unresponsive: (1..=self.local.shard_count())
                .map(ShardId)
                .filter(|shard| !resynced.contains_key(shard))
                .collect(),
            missing_writes_from,
            status: statuses.into_iter().reduce(NamespaceStatus::merge),
        }
    }

    /// See [`History::quarantined`].
    pub async fn quarantined(&self) -> BTreeMap<ShardId, Vec<QuarantinedTask>> {
        let mut quarantined = self.local.quarantined().await;
        let call = async |mut client: Client, request| client.list_kept(request).await;
        for response in self.call_others(&ListKeptRequest {}, call).await {
            for (shard, task) in response.kept.into_iter().filter_map(report_wire::decode_quarantined) {
                quarantined.entry(shard).or_default().push(task);
            }
        }
        quarantined
    }

    /// See [`History::retry_quarantined`].
    pub async fn retry_quarantined(&self, shard: ShardId, task: TaskId) -> Result<bool, Failure> {
        let Some(host) = self.remote_owner(shard)? else { return self.local.retry_quarantined(shard, task).await };
        let request = RetryKeptRequest { shard_id: shard.0, task_id: task.0 };
        let response =
            call_host(&host, request, async |mut client: Client, request| client.retry_kept(request).await).await;
        Ok(response.map_err(failure)?.is_first)
    }

    /// See [`History::skip_quarantined`].
    pub async fn skip_quarantined(&self, shard: ShardId, tasks: Vec<TaskId>) -> Result<Vec<TaskId>, Failure> {
        let Some(host) = self.remote_owner(shard)? else { return self.local.skip_quarantined(shard, tasks).await };
        let request = SkipKeptRequest { shard_id: shard.0, task_ids: tasks.iter().map(|task| task.0).collect() };
        let response =
            call_host(&host, request, async |mut client: Client, request| client.skip_kept(request).await).await;
        Ok(response.map_err(failure)?.task_ids.into_iter().map(TaskId).collect())
    }

    /// See [`History::watch_handover`].
    pub fn watch_handover(&self, namespace: NamespaceId, to: &ClusterName) {
        self.local.watch_handover(namespace, to);
        let request = WatchHandoverRequest { namespace_id: namespace.to_string(), to_cluster: to.to_string() };
        for host in self.others() {
            let call = |mut client: Client, request| async move { client.watch_handover(request).await.map(drop) };
            send_with_retries(&self.spawn, host, request.clone(), call);
        }
    }

    /// The host that owns a shard; `None` if it is this host.
    fn remote_owner(&self, shard: ShardId) -> Result<Option<Host>, Failure> {
        match self.hosts.as_ref().map(|hosts| hosts.shard_owner(shard)) {
            None | Some(Owner::Local) => Ok(None),
            Some(Owner::Remote(host)) => Ok(Some(host)),
            Some(Owner::Unassigned) => Err(Failure::ShardMoved),
        }
    }

    fn others(&self) -> Vec<Host> {
        self.hosts.as_ref().map(|hosts| hosts.others(Service::History)).unwrap_or_default()
    }

    /// Calls all other hosts, and returns the responses of those that respond.
    async fn call_others<Q: Clone, A>(
        &self,
        message: &Q,
        call: impl AsyncFn(Client, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Vec<A> {
        let calls = self.others().into_iter().map(|host| {
            let (message, call) = (message.clone(), &call);
            async move {
                let response = call_host(&host, message, async |client, request| call(client, request).await).await;
                let lost = |error| {
                    tracing::warn!(host = host.member().address, trouble = %error, "cannot query a host's shards");
                };
                response.map_err(lost).ok()
            }
        });
        join_all(calls).await.into_iter().flatten().collect()
    }
}

/// What a cluster lacks of a namespace.
pub struct Lacking {
    /// Shards that still need a resync of the namespace.
    pub needs_resync: BTreeSet<ShardId>,
    /// Shards that do not respond.
    pub unresponsive: BTreeSet<ShardId>,
    /// Clusters whose writes to the namespace may be missing in some shard.
    pub missing_writes_from: BTreeSet<ClusterName>,
    /// What the shards know of the namespace; `None` if none of those that respond has it.
    pub status: Option<NamespaceStatus>,
}

/// Sends a local shard's handover progress to all other hosts. One of them drives the handover.
pub fn broadcast_progress(
    hosts: &Hosts,
    spawn: &Spawner,
    shard: ShardId,
    namespace: NamespaceId,
    progress: HandoverProgress,
) {
    let request = TellHandoverRequest {
        shard_id: shard.0,
        namespace_id: namespace.to_string(),
        is_drained: progress == HandoverProgress::Drained,
    };
    for host in hosts.all_others() {
        let call = |mut client: Client, request| async move { client.tell_handover(request).await.map(drop) };
        send_with_retries(spawn, host, request.clone(), call);
    }
}

/// Whether another host drives the handover of a namespace. A host that does not respond is assumed to.
pub async fn is_driven_elsewhere(hosts: &Hosts, namespace: NamespaceId) -> bool {
    let calls = hosts.all_others().into_iter().map(|host| async move {
        let request = GetHandoverRequest { namespace_id: namespace.to_string() };
        let response =
            call_host(&host, request, async |mut client: Client, request| client.get_handover(request).await).await;
        response.is_ok_and(|response| !response.is_driven)
    });
    !join_all(calls).await.into_iter().all(|is_idle| is_idle)
}

/// Sends a message to another host, with a bounded number of retries, until the host acknowledges it or is gone.
fn send_with_retries<Q, F>(
    spawn: &Spawner,
    host: Host,
    message: Q,
    call: impl Fn(Client, Request<Q>) -> F + Send + Sync + 'static,
) where
    Q: Clone + Send + Sync + 'static,
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    spawn(Box::pin(async move {
        for _ in 0..MAX_ATTEMPTS {
            let mut request = Request::new(message.clone());
            request.set_timeout(CALL_TIMEOUT);
            match host.await_response(call(client(&host), request)).await {
                Ok(()) => return,
                Err(error) => {
                    tracing::debug!(host = host.member().address, trouble = %error, "retrying a call to a host")
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }));
}

type Client = ShardServiceClient<Channel>;

fn client(host: &Host) -> Client {
    ShardServiceClient::new(host.channel()).max_decoding_message_size(usize::MAX)
}

async fn call_host<Q, A>(
    host: &Host,
    message: Q,
    call: impl AsyncFnOnce(Client, Request<Q>) -> Result<Response<A>, Status>,
) -> Result<A, HostCallError> {
    let mut request = Request::new(message);
    request.set_timeout(CALL_TIMEOUT);
    let response = host.await_response(call(client(host), request)).await;
    response.map(Response::into_inner)
}

fn failure(error: HostCallError) -> Failure {
    match error {
        HostCallError::Refused(status) => Failure::Unavailable(status.message().to_owned()),
        HostCallError::Moved | HostCallError::NotReached => Failure::ShardMoved,
        HostCallError::Lost => Failure::Unavailable("lost contact with the shard's host; check the outcome".into()),
    }
}

/// How long a host may take to respond for its shards.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of attempts to send a message.
const MAX_ATTEMPTS: usize = 20;

/// The delay between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
