//! The calls of a failover, over any gRPC channel.

use bytes::Bytes;
use proto::{
    meridian::{
        failover::v1::{AbortHandoverRequest, HandOverRequest, failover_service_client::FailoverServiceClient},
        quorum::v1::{TakeOverRequest, quorum_service_client::QuorumServiceClient},
        shares::v1::share_service_client::ShareServiceClient,
    },
    temporal::api::workflowservice::v1::{
        DescribeNamespaceRequest, DescribeNamespaceResponse, ListNamespacesRequest,
        workflow_service_client::WorkflowServiceClient,
    },
};
use replicator_types::namespace::{Force, GroupMembership};
use tonic::{
    Request, Status,
    client::GrpcService,
    codegen::{Body, StdError},
    metadata::MetadataValue,
};

use crate::{
    groups::{Group, groups_of},
    handover::Handover,
    moves::{ForcedCall, Move, parse_placement},
};

/// A client of any cluster of the namespaces that it moves. The cluster forwards what another cluster must do.
#[derive(Clone)]
pub struct Client<C>(C);

#[allow(clippy::missing_errors_doc, reason = "every error is the server's refusal, or that of the transport")]
impl<C> Client<C>
where
    C: GrpcService<tonic::body::Body> + Clone + Send,
    C::Future: Send,
    C::Error: Into<StdError>,
    C::ResponseBody: Body<Data = Bytes> + Send + 'static,
    <C::ResponseBody as Body>::Error: Into<StdError> + Send,
{
    /// A client that calls through a channel.
    pub fn new(channel: C) -> Self {
        Self(channel)
    }

    /// Begins a graceful failover. [`Move::handover_request`] makes the request.
    pub async fn hand_over(&self, request: HandOverRequest) -> Result<Handover, Status> {
        let progress = FailoverServiceClient::new(self.0.clone()).hand_over(request).await?;
        Ok(Handover::new(progress.into_inner()))
    }

    /// Aborts the handover of a namespace. Returns whether that was in time to keep the namespace where it is.
    pub async fn abort(&self, namespace: &str) -> Result<bool, Status> {
        let request = AbortHandoverRequest { namespace: namespace.into() };
        Ok(FailoverServiceClient::new(self.0.clone()).abort_handover(request).await?.into_inner().in_time)
    }

    /// Makes a move without the cooperation of the active cluster. Returns the new failover version of the IDs. The server refuses a
    /// target that no member hears: see [`is_unheard_target`].
    pub async fn force(&self, forced: &Move) -> Result<i64, Status> {
        self.force_with(forced, Force::IfTargetIsHeard).await
    }

    /// Like [`Self::force`], also to a target that no member hears. A cluster that is cut off steps down in this way.
    pub async fn force_to_unheard_target(&self, forced: &Move) -> Result<i64, Status> {
        self.force_with(forced, Force::Always).await
    }

    async fn force_with(&self, forced: &Move, force: Force) -> Result<i64, Status> {
        match forced.forced_call() {
            ForcedCall::WholeNamespace(request) => {
                let updated =
                    WorkflowServiceClient::new(self.0.clone()).update_namespace(marked(*request, force)).await?;
                Ok(updated.into_inner().failover_version)
            }
            ForcedCall::SomeIds(request) => {
                let placement = ShareServiceClient::new(self.0.clone()).force_move(marked(request, force)).await?;
                Ok(parse_placement(placement.get_ref())?.version_of(&forced.ids).0)
            }
        }
    }

    /// Makes the called cluster active for a namespace whose quorum has no majority. Returns the new failover version.
    pub async fn take_over_without_quorum(&self, namespace: &str) -> Result<i64, Status> {
        let request = TakeOverRequest { namespace: namespace.into() };
        Ok(QuorumServiceClient::new(self.0.clone()).take_over(request).await?.into_inner().failover_version)
    }

    /// Describes a namespace.
    pub async fn describe(&self, namespace: &str) -> Result<DescribeNamespaceResponse, Status> {
        let request = DescribeNamespaceRequest { namespace: namespace.into(), ..Default::default() };
        Ok(WorkflowServiceClient::new(self.0.clone()).describe_namespace(request).await?.into_inner())
    }

    /// Describes all namespaces.
    pub async fn namespaces(&self) -> Result<Vec<DescribeNamespaceResponse>, Status> {
        let mut all = Vec::new();
        let mut request = ListNamespacesRequest { page_size: 1_000, ..Default::default() };
        loop {
            let page = WorkflowServiceClient::new(self.0.clone()).list_namespaces(request.clone()).await?.into_inner();
            all.extend(page.namespaces);
            if page.next_page_token.is_empty() {
                return Ok(all);
            }
            request.next_page_token = page.next_page_token;
        }
    }

    /// The group with which a namespace moves, if it has one. Only then are the other namespaces listed, which takes a
    /// permission for the whole cluster.
    pub async fn group_of(&self, namespace: &str) -> Result<Option<Group>, Status> {
        let info = self.describe(namespace).await?.namespace_info.unwrap_or_default();
        let Some(GroupMembership { group: name, .. }) = GroupMembership::of(&info.data) else { return Ok(None) };
        let listed = groups_of(&self.namespaces().await?).remove(&name);
        // The group may have changed between the two calls.
        let members = listed.filter(|members| members.contains(&info.name)).unwrap_or_else(|| vec![info.name]);
        Ok(Some(Group { name, members }))
    }
}

fn marked<T>(message: T, force: Force) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(Force::HEADER, MetadataValue::from_static(force.as_str()));
    request
}

/// The refusal of a forced failover to a cluster that may be down.
#[must_use]
pub fn unheard_target(text: &str) -> Status {
    let mut status = Status::failed_precondition(text);
    status.metadata_mut().insert(UNHEARD_TARGET_HEADER, MetadataValue::from_static("true"));
    status
}

/// Whether an error is [`unheard_target`]. A further confirmation overrides that refusal.
#[must_use]
pub fn is_unheard_target(status: &Status) -> bool {
    status.metadata().contains_key(UNHEARD_TARGET_HEADER)
}

const UNHEARD_TARGET_HEADER: &str = "meridian-unheard-target";
