//! `meridian.internal.v1.HostService`: calls from the other hosts of the cluster.
//!
//! Even messages from other hosts are validated: sizes are limited, and the error for an invalid field names the field.

use frontend::Frontend;
use history::History;
use host_calls::{
    Hosts, wire,
    wire::{Change, Malformed, PollerDemand},
};
use matching::{HostId, MAX_NAME_BYTES, Matching, QueueKey, QueueKind};
use metadata::Metadata;
use proto::{
    grpc::Reply,
    meridian::internal::v1::{
        DeliverRequest, DeliverResponse, Kind, OfferRequest, OfferResponse, QueryRequest, QueryResponse,
        RefreshRequest, RefreshResponse, StartTaskRequest, StartTaskResponse, WantRequest, WantResponse, YieldRequest,
        YieldResponse, host_service_server::HostService,
    },
};
use replicator::{
    ids::ShardId,
    io::{Dispatch, StoredBacklog},
};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use crate::{
    external_requests,
    offers::{MAX_BATCH_SIZE, normal_queue},
};

/// Implements the service. Clones share all state.
#[derive(Clone)]
pub struct HostHandler {
    /// The public API of this host.
    pub frontend: Frontend,
    /// The shards of this host.
    pub history: History,
    /// The task queues of this host.
    pub matching: Matching,
    /// Namespaces and clusters.
    pub metadata: Metadata,
    /// The other hosts; `None` in a single-host cluster.
    pub hosts: Option<Hosts>,
}

impl HostHandler {
    fn is_mine(&self, dispatch: &Dispatch, partition: u32) -> bool {
        let (namespace, queue) = (dispatch.run.workflow.namespace, normal_queue(dispatch));
        self.hosts.as_ref().is_none_or(|hosts| hosts.is_my_partition(namespace, queue, partition))
    }
}

impl HostService for HostHandler {
    fn offer(&self, request: Request<OfferRequest>) -> Reply<'_, OfferResponse> {
        Box::pin(async move {
            let changes = request.into_inner().changes;
            if MAX_BATCH_SIZE < changes.len() {
                return Err(Status::invalid_argument(format!(
                    "changes has {} entries, more than {MAX_BATCH_SIZE}",
                    changes.len()
                )));
            }
            let mut elsewhere = Vec::new();
            for (number, change) in (0..).zip(changes) {
                match wire::read_change(change) {
                    // This host would silently drop the task along with the partition.
                    Ok(
                        Change::Offered(dispatch, partition)
                        | Change::Stored(StoredBacklog { task: dispatch, .. }, partition),
                    ) if !self.is_mine(&dispatch, partition) => {
                        elsewhere.push(number);
                    }
                    Ok(Change::Offered(dispatch, partition)) => self.matching.offer(dispatch, partition),
                    Ok(Change::Stored(backlog, _)) => self.matching.set_stored(backlog),
                    Ok(Change::Withdrawn(run, scheduled)) => self.matching.withdraw(run, scheduled),
                    // A malformed entry does not affect the others.
                    Err(Malformed(field)) => tracing::warn!(field, "ignoring a malformed task offer from another host"),
                }
            }
            Ok(Response::new(OfferResponse { elsewhere }))
        })
    }

    fn want(&self, request: Request<WantRequest>) -> Reply<'_, WantResponse> {
        Box::pin(async move {
            let WantRequest { host_id, wants } = request.into_inner();
            if MAX_BATCH_SIZE < wants.len() {
                return Err(Status::invalid_argument(format!(
                    "wants has {} entries, more than {MAX_BATCH_SIZE}",
                    wants.len()
                )));
            }
            let id = Uuid::parse_str(&host_id).map_err(|_| Status::invalid_argument("host_id is not a UUID"))?;
            // The demand of an unknown host would never be removed when that host is gone.
            if self.hosts.as_ref().is_none_or(|hosts| hosts.host_by_id(id).is_none()) {
                return Err(Status::unavailable("host_id is not known yet; try again"));
            }
            for want in wants {
                match wire::read_demand(want) {
                    // No worker could poll a queue with such a name.
                    Ok(PollerDemand { queue, .. }) if MAX_NAME_BYTES < queue.len() => {}
                    Ok(PollerDemand { namespace, kind, queue, version, pollers }) => {
                        let kind = match kind {
                            Kind::Activity => QueueKind::Activity,
                            Kind::Nexus => QueueKind::Nexus,
                            _ => QueueKind::Workflow,
                        };
                        self.matching.set_remote_demand(
                            QueueKey::new(namespace, kind, queue).for_version(version),
                            HostId(id.as_u128()),
                            pollers as usize,
                        );
                    }
                    Err(Malformed(field)) => {
                        tracing::warn!(field, "ignoring malformed poller demand from another host")
                    }
                }
            }
            Ok(Response::new(WantResponse {}))
        })
    }

    fn start_task(&self, request: Request<StartTaskRequest>) -> Reply<'_, StartTaskResponse> {
        Box::pin(async move { self.frontend.start_task(request.into_inner()).await.map(Response::new) })
    }

    fn query(&self, request: Request<QueryRequest>) -> Reply<'_, QueryResponse> {
        Box::pin(async move { self.frontend.dispatch_query(request.into_inner()).await.map(Response::new) })
    }

    fn deliver(&self, request: Request<DeliverRequest>) -> Reply<'_, DeliverResponse> {
        Box::pin(
            async move { external_requests::deliver(&self.history, request.into_inner()).await.map(Response::new) },
        )
    }

    /// Waits until the shards are released. The caller sets its own timeout.
    fn r#yield(&self, request: Request<YieldRequest>) -> Reply<'_, YieldResponse> {
        Box::pin(async move {
            let shards: Vec<_> = request.into_inner().shard_ids.into_iter().map(ShardId).collect();
            let count = self.history.shard_count();
            if (count as usize) < shards.len() || !shards.iter().all(|shard| (1..=count).contains(&shard.0)) {
                return Err(Status::invalid_argument(format!("shard_ids must be between 1 and {count}")));
            }
            self.history.released(&shards).await;
            Ok(Response::new(YieldResponse {}))
        })
    }

    fn refresh(&self, _: Request<RefreshRequest>) -> Reply<'_, RefreshResponse> {
        Box::pin(async move {
            self.metadata.refresh_from_store().await?;
            Ok(Response::new(RefreshResponse {}))
        })
    }
}
