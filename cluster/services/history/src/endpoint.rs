//! Serves peers' calls about runs: replication streams, missing events, and the state of a run.

use std::sync::Arc;

use metadata::{Introduction, MessageStream, Metadata, ReplicationEndpoint};
use prost::Message;
use proto::{
    grpc::Reply,
    meridian::replication::v1::HistoryExtension,
    temporal::{
        api::{
            common::v1::{DataBlob, WorkflowExecution},
            enums::v1::EncodingType,
            history::v1::History as HistoryMessage,
        },
        server::api::{
            adminservice::v1 as admin,
            history::v1 as history,
            persistence::v1::{WorkflowExecutionInfo, WorkflowMutableState},
        },
    },
};
use replicator::{
    ids::{EventId, NamespaceId, RunId, ShardId, WorkflowKey},
    io::{Call, Failure, Request as Ask, Response as Answer, RunView},
    stream::outgoing::versions_to_wire,
    version::{FailoverVersion, VersionHistoryItem},
};
use tonic::{Request, Response, Status};

use crate::{
    history::History,
    inbox::Inbox,
    ports::Ports,
    stream_wire::ShardSet,
    streams::{self, Bandwidth, Sources},
    temporal::Edge,
};

/// Serves peers. Clones share all state.
#[derive(Clone)]
pub struct Endpoint {
    history: History,
    metadata: Metadata,
}

impl Endpoint {
    /// An endpoint that serves the shards of `history`.
    #[must_use]
    pub fn new(history: History, metadata: Metadata) -> Self {
        Self { history, metadata }
    }

    async fn view(&self, namespace: NamespaceId, execution: &WorkflowExecution) -> Result<RunView, Status> {
        let run = match execution.run_id.as_str() {
            "" => None,
            run => Some(RunId::parse(run).map_err(|_| Status::invalid_argument("execution.run_id is not a UUID"))?),
        };
        let workflow = WorkflowKey { namespace, workflow: execution.workflow_id.as_str().into() };
        match self.history.call(Ask { workflow, run, call: Call::UnconfirmedView }).await {
            Ok(Answer::View(view)) => Ok(*view),
            Ok(_) => Err(Status::internal("unexpected response type")),
            Err(failure) => Err(status(failure)),
        }
    }
}

impl ReplicationEndpoint for Endpoint {
    fn stream_workflow_replication_messages(
        &self,
        request: Request<MessageStream<admin::StreamWorkflowReplicationMessagesRequest>>,
    ) -> Reply<'_, MessageStream<admin::StreamWorkflowReplicationMessagesResponse>> {
        Box::pin(async move { streams::serve(self.history.clone(), self.metadata.clusters().watch(), request) })
    }

    fn get_workflow_execution_raw_history_v2(
        &self,
        request: Request<admin::GetWorkflowExecutionRawHistoryV2Request>,
    ) -> Reply<'_, admin::GetWorkflowExecutionRawHistoryV2Response> {
        Box::pin(async move {
            let request = request.into_inner();
            let namespace = NamespaceId::parse(&request.namespace_id)
                .map_err(|_| Status::invalid_argument("namespace_id is not a UUID"))?;
            let execution = request.execution.ok_or_else(|| Status::invalid_argument("execution is missing"))?;
            if execution.run_id.is_empty() {
                return Err(Status::invalid_argument("execution.run_id is missing"));
            }
            let page_size = usize::try_from(request.maximum_page_size).unwrap_or(0);
            if page_size == 0 {
                return Err(Status::invalid_argument("maximum_page_size must be positive"));
            }
            let view = self.view(namespace, &execution).await?;
            let after = bound(request.start_event_id, request.start_event_version);
            let before = bound(request.end_event_id, request.end_event_version);
            let (branch, events) = view.histories.events_for_gap((after, before));
            let branch = branch.clone();
            let first = match request.next_page_token.as_ref().try_into() {
                Ok(token) => EventId(i64::from_be_bytes(token)),
                Err(_) => events.start,
            };
            let items = versions_to_wire(&branch.versions);
            let meridian = Some(HistoryExtension {
                start_request_id: view.start_request_id.clone(),
                reset_request_id: view.reset_request_id.clone(),
                chain_record: view.chain_record.clone(),
            });
            let on_branch = RunView { histories: single_branch(&branch), ..view };
            let page = self.history.events(&on_branch, first, events.end, page_size).await.map_err(status)?;
            let nodes = page.batches.iter().map(|batch| {
                let events = HistoryMessage::decode(batch.clone()).map(|history| history.events).unwrap_or_default();
                events.first().map_or(0, |event| event.event_id)
            });
            let history_node_ids = nodes.collect();
            let blob = |data| DataBlob { encoding_type: EncodingType::Proto3.into(), data };
            Ok(Response::new(admin::GetWorkflowExecutionRawHistoryV2Response {
                next_page_token: page.next.map_or_else(Default::default, |next| next.0.to_be_bytes().to_vec().into()),
                history_batches: page.batches.into_iter().map(blob).collect(),
                version_history: Some(history::VersionHistory { branch_token: branch.branch.token(), items }),
                history_node_ids,
                meridian,
            }))
        })
    }

    fn describe_mutable_state(
        &self,
        request: Request<admin::DescribeMutableStateRequest>,
    ) -> Reply<'_, admin::DescribeMutableStateResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let namespace = self.metadata.namespaces().get(&request.namespace);
            let namespace = namespace.ok_or_else(|| metadata::status::namespace_not_found(&request.namespace))?;
            let execution = request.execution.ok_or_else(|| Status::invalid_argument("execution is missing"))?;
            let view = self.view(namespace.id, &execution).await?;
            let version_histories = history::VersionHistories {
                current_version_history_index: i32::try_from(view.histories.current_index()).unwrap_or(0),
                histories: view
                    .histories
                    .all()
                    .iter()
                    .map(|branch| history::VersionHistory {
                        branch_token: branch.branch.token(),
                        items: versions_to_wire(&branch.versions),
                    })
                    .collect(),
            };
            let state = WorkflowMutableState {
                execution_info: Some(WorkflowExecutionInfo {
                    namespace_id: namespace.id.to_string(),
                    workflow_id: execution.workflow_id,
                    version_histories: Some(version_histories),
                    first_execution_run_id: view.first_run.to_string(),
                    ..WorkflowExecutionInfo::default()
                }),
                execution_state: Some(proto::temporal::server::api::persistence::v1::WorkflowExecutionState {
                    run_id: view.run.run.to_string(),
                    status: view.status,
                    ..Default::default()
                }),
                next_event_id: view.next_event_id.0,
                ..WorkflowMutableState::default()
            };
            Ok(Response::new(admin::DescribeMutableStateResponse {
                shard_id: self.history.shard_of(&view.run.workflow).to_string(),
                cache_mutable_state: Some(state.clone()),
                database_mutable_state: Some(state),
                ..admin::DescribeMutableStateResponse::default()
            }))
        })
    }
}

/// An endpoint that translates the events which a Temporal peer fetches. Only Meridian clusters introduce themselves.
pub struct ForTemporal {
    /// Serves the calls.
    pub inner: Arc<dyn ReplicationEndpoint>,
    /// The namespaces and peers.
    pub metadata: Arc<Metadata>,
}

impl ReplicationEndpoint for ForTemporal {
    fn stream_workflow_replication_messages(
        &self,
        request: Request<MessageStream<admin::StreamWorkflowReplicationMessagesRequest>>,
    ) -> Reply<'_, MessageStream<admin::StreamWorkflowReplicationMessagesResponse>> {
        Box::pin(async move { self.inner.stream_workflow_replication_messages(request).await })
    }

    fn get_workflow_execution_raw_history_v2(
        &self,
        request: Request<admin::GetWorkflowExecutionRawHistoryV2Request>,
    ) -> Reply<'_, admin::GetWorkflowExecutionRawHistoryV2Response> {
        Box::pin(async move {
            let is_anonymous = Introduction::from_metadata(request.metadata())?.is_none();
            let id = NamespaceId::parse(&request.get_ref().namespace_id).ok().filter(|_| is_anonymous);
            let mut response = self.inner.get_workflow_execution_raw_history_v2(request).await?;
            if let Some(namespace) = id.and_then(|id| self.metadata.namespaces().get_by_id(id))
                && let Some((peer, _)) = self.metadata.clusters().view().temporal_member(&namespace)
                && let Some(edge) = Edge::to(&self.metadata, peer.id)
            {
                edge.export(namespace.id, &mut response.get_mut().history_batches);
            }
            Ok(response)
        })
    }

    fn describe_mutable_state(
        &self,
        request: Request<admin::DescribeMutableStateRequest>,
    ) -> Reply<'_, admin::DescribeMutableStateResponse> {
        Box::pin(async move { self.inner.describe_mutable_state(request).await })
    }
}

impl Sources for History {
    fn ports(&self) -> &Ports {
        self.ports()
    }

    fn count(&self) -> u32 {
        self.shard_count()
    }

    fn owned(&self) -> ShardSet {
        ShardSet::new(&self.held())
    }

    fn bandwidth(&self) -> Arc<Bandwidth> {
        Arc::clone(&self.bandwidth)
    }

    fn events(&self, shard: ShardId) -> Option<Inbox> {
        self.handle(shard).map(|handle| handle.events.clone())
    }
}

/// Version histories that contain only this branch.
fn single_branch(branch: &replicator::version::histories::BranchHistory) -> replicator::version::VersionHistories {
    replicator::version::VersionHistories::new(branch.branch.clone(), branch.versions.clone())
}

/// One end of a range; `None` when its id is zero.
fn bound(event: i64, version: i64) -> Option<VersionHistoryItem> {
    let item = VersionHistoryItem { event_id: EventId(event), version: FailoverVersion(version) };
    (event > 0 && version >= 0).then_some(item)
}

/// The status returned to a peer. `NOT_FOUND` only if the run certainly does not exist here, because peers act on it.
fn status(failure: Failure) -> Status {
    match failure {
        Failure::NotFound(text) => Status::not_found(text),
        Failure::InvalidArgument(text) => Status::invalid_argument(text),
        failure => Status::unavailable(format!("{failure:?}")),
    }
}
