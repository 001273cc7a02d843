//! The frontend's interface to namespaces: [`Registry`], or a fake in tests.

use std::{future::Future, pin::Pin, sync::Arc};

use futures_util::{FutureExt, future::BoxFuture};
use metadata::{
    Metadata, Routings,
    routings::Decide,
    service::{NamespaceCalls, Requester},
};
use proto::temporal::api::workflowservice::v1 as api;
use replicator::{ids::NamespaceId, namespace::Namespace, routing::Routing, version::ClusterName};
use tonic::Status;

/// The future result of a namespace call.
pub type NamespaceFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Status>> + Send + 'a>>;

/// Reads and changes the namespaces of this cluster. Reads never block.
pub trait Namespaces: Send + Sync + 'static {
    /// The namespace of this name.
    fn by_name(&self, name: &str) -> Option<Arc<Namespace>>;

    /// The namespace with this id.
    fn by_id(&self, id: NamespaceId) -> Option<Arc<Namespace>>;

    /// Waits until a namespace differs from `seen`. Returns `None` if it was removed.
    fn changed<'a>(&'a self, seen: &'a Arc<Namespace>) -> BoxFuture<'a, Option<Arc<Namespace>>>;

    /// Whether a Temporal cluster has the namespace, too.
    fn is_shared_with_temporal(&self, _id: NamespaceId) -> bool {
        false
    }

    /// The worker deployments of a namespace, and the settings of its task queues.
    fn routing(&self, id: NamespaceId) -> Arc<Routing>;

    /// Whether another cluster is known to route a deployment's tasks as this one does.
    fn is_routed_alike<'a>(
        &'a self,
        _id: NamespaceId,
        _deployment: &'a str,
        _peer: &'a ClusterName,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    /// Changes the routing record of a namespace.
    fn update_routing(&self, id: NamespaceId, decide: Decide) -> NamespaceFuture<'_, ()>;

    /// Waits until the synchronous replica, if there is one, has the namespace's present settings and routing record.
    fn confirm(&self, _id: NamespaceId) -> NamespaceFuture<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    /// The names of the namespaces in a group.
    fn members_of_group(&self, _group: &str) -> Vec<String> {
        Vec::new()
    }

    /// `RegisterNamespace`.
    fn register(&self, request: api::RegisterNamespaceRequest) -> NamespaceFuture<'_, api::RegisterNamespaceResponse>;

    /// `DescribeNamespace`.
    fn describe(&self, request: &api::DescribeNamespaceRequest) -> Result<api::DescribeNamespaceResponse, Status>;

    /// `ListNamespaces`.
    fn list(&self, request: &api::ListNamespacesRequest) -> Result<api::ListNamespacesResponse, Status>;

    /// `UpdateNamespace`.
    fn update(
        &self,
        request: api::UpdateNamespaceRequest,
        requester: Requester,
    ) -> NamespaceFuture<'_, api::UpdateNamespaceResponse>;

    /// `DeprecateNamespace`.
    fn deprecate(
        &self,
        request: api::DeprecateNamespaceRequest,
    ) -> NamespaceFuture<'_, api::DeprecateNamespaceResponse>;
}

/// The namespaces of a running cluster.
pub struct Registry {
    clusters: metadata::Clusters,
    namespaces: metadata::Namespaces,
    routings: Routings,
    calls: NamespaceCalls,
}

impl Registry {
    /// Creates a registry from the metadata and the calls that change namespaces.
    #[must_use]
    pub fn new(metadata: &Metadata, calls: NamespaceCalls) -> Self {
        Self {
            clusters: metadata.clusters().clone(),
            namespaces: metadata.namespaces().clone(),
            routings: metadata.routings().clone(),
            calls,
        }
    }
}

impl Namespaces for Registry {
    fn by_name(&self, name: &str) -> Option<Arc<Namespace>> {
        self.namespaces.get(name)
    }

    fn members_of_group(&self, group: &str) -> Vec<String> {
        let is_member = |it: &Arc<Namespace>| {
            !it.is_deleted() && replicator::namespace::GroupMembership::of(&it.data).is_some_and(|it| it.group == group)
        };
        self.namespaces.list().into_iter().filter(is_member).map(|it| it.name.clone()).collect()
    }

    fn by_id(&self, id: NamespaceId) -> Option<Arc<Namespace>> {
        self.namespaces.get_by_id(id)
    }

    fn changed<'a>(&'a self, seen: &'a Arc<Namespace>) -> BoxFuture<'a, Option<Arc<Namespace>>> {
        self.namespaces.changed(seen).boxed()
    }

    fn is_shared_with_temporal(&self, id: NamespaceId) -> bool {
        let view = self.clusters.view();
        view.federation.topology.has_temporal()
            && self.by_id(id).is_some_and(|it| view.federation.topology.find_temporal(it.members()).is_some())
    }

    fn routing(&self, id: NamespaceId) -> Arc<Routing> {
        self.routings.all().get(&id).cloned().unwrap_or_default()
    }

    fn is_routed_alike<'a>(
        &'a self,
        id: NamespaceId,
        deployment: &'a str,
        peer: &'a ClusterName,
    ) -> BoxFuture<'a, bool> {
        self.routings.is_routed_alike(id, deployment, peer).boxed()
    }

    fn update_routing(&self, id: NamespaceId, decide: Decide) -> NamespaceFuture<'_, ()> {
        Box::pin(async move {
            self.routings.change(id, decide).await?;
            self.confirm(id).await
        })
    }

    fn confirm(&self, id: NamespaceId) -> NamespaceFuture<'_, ()> {
        self.calls.confirm(id).boxed()
    }

    fn register(&self, request: api::RegisterNamespaceRequest) -> NamespaceFuture<'_, api::RegisterNamespaceResponse> {
        self.calls.register_with_defaults(request).boxed()
    }

    fn describe(&self, request: &api::DescribeNamespaceRequest) -> Result<api::DescribeNamespaceResponse, Status> {
        self.calls.describe(request)
    }

    fn list(&self, request: &api::ListNamespacesRequest) -> Result<api::ListNamespacesResponse, Status> {
        self.calls.list(request)
    }

    fn update(
        &self,
        request: api::UpdateNamespaceRequest,
        requester: Requester,
    ) -> NamespaceFuture<'_, api::UpdateNamespaceResponse> {
        self.calls.update_by(request, requester).boxed()
    }

    fn deprecate(
        &self,
        request: api::DeprecateNamespaceRequest,
    ) -> NamespaceFuture<'_, api::DeprecateNamespaceResponse> {
        self.calls.deprecate(request).boxed()
    }
}
