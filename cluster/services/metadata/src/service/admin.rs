//! AdminService: the calls between clusters. Its other calls are not implemented.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use bytes::Bytes;
use proto::{
    grpc::Reply,
    temporal::server::api::{
        adminservice::v1::{
            AddOrUpdateRemoteClusterRequest, AddOrUpdateRemoteClusterResponse, DescribeClusterRequest,
            DescribeClusterResponse, DescribeMutableStateRequest, DescribeMutableStateResponse,
            GetNamespaceReplicationMessagesRequest, GetNamespaceReplicationMessagesResponse, GetNamespaceRequest,
            GetNamespaceResponse, GetWorkflowExecutionRawHistoryRequest, GetWorkflowExecutionRawHistoryResponse,
            GetWorkflowExecutionRawHistoryV2Request, GetWorkflowExecutionRawHistoryV2Response, ListClustersRequest,
            ListClustersResponse, ReapplyEventsRequest, ReapplyEventsResponse, RemoveRemoteClusterRequest,
            RemoveRemoteClusterResponse, StreamWorkflowReplicationMessagesRequest,
            StreamWorkflowReplicationMessagesResponse, admin_service_server::AdminService,
            get_namespace_request::Attributes,
        },
        cluster::v1::{HostInfo, MembershipInfo, RingInfo},
        persistence::v1::ClusterMetadata,
    },
};
use replicator_types::{ids::NamespaceId, namespace::replication, version::ClusterName};
use tonic::{
    Extensions, Request, Response, Status, Streaming,
    codegen::BoxStream,
    metadata::{MetadataMap, MetadataValue},
};

use crate::{
    Metadata,
    certificate::Certificate,
    clusters::{Join, View},
    confirm,
    endpoint::ReplicationEndpoint,
    feed::{Reader, WAIT_HEADER},
    introduction::Introduction,
    status::namespace_not_found,
};

/// Serves peers, and operators who use the same calls.
#[derive(Clone)]
pub struct Admin {
    metadata: Metadata,
    about: ServerInfo,
    runs: Arc<dyn ReplicationEndpoint>,
}

/// What a cluster reports about itself besides its record.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ServerInfo {
    /// The version of Temporal's server whose protocol is implemented.
    pub server_version: String,
    /// Clients that are known to work, with their versions.
    pub supported_clients: BTreeMap<String, String>,
    /// Kind of the store.
    pub persistence_store: String,
    /// Kind of the visibility store.
    pub visibility_store: String,
    /// This host, `host:port`.
    pub host: String,
}

impl Admin {
    /// A service for `metadata`. Calls about runs are delegated to `runs`.
    #[must_use]
    pub fn new(metadata: Metadata, about: ServerInfo, runs: Arc<dyn ReplicationEndpoint>) -> Self {
        Self { metadata, about, runs }
    }

    /// Only a known cluster has a position in the queue, and it may only use its own.
    fn check_reader(&self, metadata: &MetadataMap, extensions: &Extensions, reader: &str) -> Result<(), Status> {
        let view = self.metadata.clusters().view();
        let name = ClusterName::from(reader);
        Certificate::check(extensions, reader, view.peers.get(&name).map_or("", |peer| &peer.address))?;
        if let Some(caller) = Introduction::from_metadata(metadata)?.filter(|caller| caller.name != name) {
            return Err(Status::failed_precondition(format!("cluster {} asks as cluster {name}", caller.name)));
        }
        // A missing name is refused elsewhere.
        if !reader.is_empty() && (!view.records.contains_key(&name) || name == *view.current()) {
            return Err(Status::failed_precondition(format!("cluster {name} is not known here")));
        }
        Ok(())
    }

    /// This one host runs every service.
    fn membership(&self) -> MembershipInfo {
        let host = HostInfo { identity: self.about.host.clone() };
        let ring = |role: &str| RingInfo { role: role.into(), member_count: 1, members: vec![host.clone()] };
        MembershipInfo {
            current_host: Some(host.clone()),
            reachable_members: vec![self.about.host.clone()],
            rings: ["frontend", "history", "matching", "worker"].map(ring).into(),
        }
    }
}

impl AdminService for Admin {
    fn describe_cluster(&self, request: Request<DescribeClusterRequest>) -> Reply<'_, DescribeClusterResponse> {
        Box::pin(async move {
            let name = request.into_inner().cluster_name;
            let view = self.metadata.clusters().view();
            let name = if name.is_empty() { view.current().clone() } else { ClusterName::from(name) };
            let Some(mut record) = view.records.get(&name).cloned() else {
                return Err(Status::not_found(format!("Cluster {name} is not found.")));
            };
            if name == *view.current() {
                let (format, store) =
                    (self.metadata.clusters().own_format(), self.metadata.namespaces().store_incarnation());
                record.tags.extend(crate::peer_tags::own(format, store));
            }
            let about = self.about.clone();
            Ok(Response::new(DescribeClusterResponse {
                supported_clients: about.supported_clients,
                server_version: about.server_version,
                membership_info: Some(self.membership()),
                cluster_id: record.cluster_id,
                cluster_name: record.cluster_name,
                history_shard_count: record.history_shard_count,
                persistence_store: about.persistence_store,
                visibility_store: about.visibility_store,
                version_info: record.version_info,
                failover_version_increment: record.failover_version_increment,
                initial_failover_version: record.initial_failover_version,
                is_global_namespace_enabled: record.is_global_namespace_enabled,
                tags: record.tags,
                http_address: record.http_address,
            }))
        })
    }

    fn list_clusters(&self, request: Request<ListClustersRequest>) -> Reply<'_, ListClustersResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let view = self.metadata.clusters().view();
            let (clusters, next_page_token) = cluster_page(&view, request.page_size, &request.next_page_token)?;
            Ok(Response::new(ListClustersResponse { clusters, next_page_token }))
        })
    }

    fn add_or_update_remote_cluster(
        &self,
        request: Request<AddOrUpdateRemoteClusterRequest>,
    ) -> Reply<'_, AddOrUpdateRemoteClusterResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let join = Join {
                address: request.frontend_address,
                http_address: request.frontend_http_address,
                connection: request.enable_remote_cluster_connection,
                replication: request.enable_replication,
            };
            self.metadata.join(join).await?;
            Ok(Response::new(Default::default()))
        })
    }

    fn remove_remote_cluster(
        &self,
        request: Request<RemoveRemoteClusterRequest>,
    ) -> Reply<'_, RemoveRemoteClusterResponse> {
        Box::pin(async move {
            self.metadata.remove_peer(request.into_inner().cluster_name, crate::Parting::MayReturn).await?;
            Ok(Response::new(Default::default()))
        })
    }

    fn get_namespace_replication_messages(
        &self,
        request: Request<GetNamespaceReplicationMessagesRequest>,
    ) -> Reply<'_, GetNamespaceReplicationMessagesResponse> {
        Box::pin(async move {
            self.check_reader(request.metadata(), request.extensions(), &request.get_ref().cluster_name)?;
            let reader = if request.metadata().contains_key(WAIT_HEADER) { Reader::Meridian } else { Reader::Temporal };
            let mut response = Response::new(self.metadata.feed().messages(request.get_ref(), reader).await?);
            if reader == Reader::Meridian {
                response.metadata_mut().insert(WAIT_HEADER, MetadataValue::from_static("true"));
            }
            Ok(response)
        })
    }

    fn get_namespace(&self, request: Request<GetNamespaceRequest>) -> Reply<'_, GetNamespaceResponse> {
        Box::pin(async move {
            let namespaces = self.metadata.namespaces();
            let (metadata, _, request) = request.into_parts();
            let (found, asked) = match request.attributes {
                Some(Attributes::Namespace(name)) if !name.is_empty() => (namespaces.get(&name), name),
                Some(Attributes::Id(id)) if !id.is_empty() => {
                    (NamespaceId::parse(&id).ok().and_then(|id| namespaces.get_by_id(id)), id)
                }
                _ => return Err(Status::invalid_argument("Request is nil.")),
            };
            let id = found.ok_or_else(|| namespace_not_found(&asked))?.id;
            confirm::wait(namespaces, id, &metadata).await;
            let namespace = namespaces.get_by_id(id).ok_or_else(|| namespace_not_found(&asked))?;
            Ok(Response::new(replication::describe(&namespace)))
        })
    }

    fn stream_workflow_replication_messages(
        &self,
        request: Request<Streaming<StreamWorkflowReplicationMessagesRequest>>,
    ) -> Reply<'_, BoxStream<StreamWorkflowReplicationMessagesResponse>> {
        Box::pin(async move {
            self.runs.stream_workflow_replication_messages(request.map(|stream| Box::pin(stream) as _)).await
        })
    }

    fn get_workflow_execution_raw_history_v2(
        &self,
        request: Request<GetWorkflowExecutionRawHistoryV2Request>,
    ) -> Reply<'_, GetWorkflowExecutionRawHistoryV2Response> {
        Box::pin(async move { self.runs.get_workflow_execution_raw_history_v2(request).await })
    }

    fn get_workflow_execution_raw_history(
        &self,
        request: Request<GetWorkflowExecutionRawHistoryRequest>,
    ) -> Reply<'_, GetWorkflowExecutionRawHistoryResponse> {
        Box::pin(async move {
            let first = request.get_ref().start_event_id;
            // The bounds are inclusive here. The start needs no version, because the end selects the branch.
            let request = request.map(|request| GetWorkflowExecutionRawHistoryV2Request {
                namespace_id: request.namespace_id,
                execution: request.execution,
                end_event_id: if 0 < request.end_event_id { request.end_event_id.saturating_add(1) } else { 0 },
                end_event_version: request.end_event_version,
                maximum_page_size: request.maximum_page_size,
                next_page_token: request.next_page_token,
                ..Default::default()
            });
            Ok(self.runs.get_workflow_execution_raw_history_v2(request).await?.map(|page| {
                let batches = page.history_node_ids.into_iter().zip(page.history_batches);
                let (history_node_ids, history_batches) = batches.filter(|(node, _)| first <= *node).unzip();
                let (next_page_token, version_history) = (page.next_page_token, page.version_history);
                GetWorkflowExecutionRawHistoryResponse {
                    next_page_token,
                    history_batches,
                    version_history,
                    history_node_ids,
                }
            }))
        })
    }

    /// A Temporal standby offers the inputs of a losing branch. The branch itself is replicated, too, and the active cluster
    /// reapplies them from there: once, and with their origin.
    fn reapply_events(&self, _: Request<ReapplyEventsRequest>) -> Reply<'_, ReapplyEventsResponse> {
        Box::pin(async move { Ok(Response::new(ReapplyEventsResponse {})) })
    }

    fn describe_mutable_state(
        &self,
        request: Request<DescribeMutableStateRequest>,
    ) -> Reply<'_, DescribeMutableStateResponse> {
        Box::pin(async move { self.runs.describe_mutable_state(request).await })
    }
}

/// A page of the cluster table, by name, and the token of the next.
pub(super) fn cluster_page(view: &View, size: i32, token: &[u8]) -> Result<(Vec<ClusterMetadata>, Bytes), Status> {
    let size = usize::try_from(size).ok().filter(|size| *size > 0).unwrap_or(DEFAULT_PAGE_SIZE);
    let Ok(after) = str::from_utf8(token) else { return Err(Status::invalid_argument("Invalid NextPageToken.")) };
    let start = if after.is_empty() { Bound::Unbounded } else { Bound::Excluded(ClusterName::from(after)) };
    let mut rest = view.records.range((start, Bound::Unbounded));
    let page: Vec<_> = rest.by_ref().take(size).map(|(_, record)| record.clone()).collect();
    let next = match page.last() {
        Some(last) if rest.next().is_some() => Bytes::from(last.cluster_name.clone()),
        _ => Bytes::new(),
    };
    Ok((page, next))
}

/// Default size of a page of clusters.
const DEFAULT_PAGE_SIZE: usize = 100;
