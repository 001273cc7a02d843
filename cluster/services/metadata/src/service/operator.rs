//! OperatorService: clusters, search attributes, Nexus endpoints, and the deletion of namespaces.

use std::sync::Arc;

use proto::{
    grpc::Reply,
    temporal::api::operatorservice::v1::{
        self as api, AddOrUpdateRemoteClusterRequest, AddOrUpdateRemoteClusterResponse, AddSearchAttributesRequest,
        AddSearchAttributesResponse, ClusterMetadata, DeleteNamespaceRequest, DeleteNamespaceResponse,
        ListClustersRequest, ListClustersResponse, ListSearchAttributesRequest, ListSearchAttributesResponse,
        RemoveRemoteClusterRequest, RemoveRemoteClusterResponse, RemoveSearchAttributesRequest,
        RemoveSearchAttributesResponse, operator_service_server::OperatorService,
    },
};
use replicator_types::{
    ids::NamespaceId,
    namespace::{
        Change, Fate, Federation, Namespace, Refusal, Restorable, SoftDeletion, removal, search_attributes,
        soft_deletion::{self, Action},
    },
    time::{Timestamp, duration},
};
use tonic::{Request, Response, Status};

use crate::{
    Metadata,
    clusters::Join,
    nexus_endpoints::not_found,
    service::{
        admin::cluster_page,
        attributes::{registered, system_search_attributes},
        deletion, endpoints,
        soft_deletion::describe_restore,
    },
    status::{namespace_not_found, refused},
};

/// Serves operators.
#[derive(Clone)]
pub struct Operator {
    metadata: Metadata,
    is_protected: IsProtected,
    confirm: Option<super::ConfirmSettings>,
}

/// Returns whether the configuration protects the namespace of this name from deletion.
pub type IsProtected = Arc<dyn Fn(&str) -> bool + Send + Sync>;

impl Operator {
    /// A service for `metadata`.
    #[must_use]
    pub fn new(metadata: Metadata) -> Self {
        Self { metadata, confirm: None, is_protected: Arc::new(|_| false) }
    }

    /// Refuses to delete the namespaces for which `is_protected` holds.
    #[must_use]
    pub fn with_protected(self, is_protected: IsProtected) -> Self {
        Self { is_protected, ..self }
    }

    /// Makes changes of search attributes wait for the synchronous replica.
    #[must_use]
    pub fn with_confirmation(self, confirm: super::ConfirmSettings) -> Self {
        Self { confirm: Some(confirm), ..self }
    }

    /// Change the search attributes of a namespace, unless nothing has to change.
    async fn change(
        &self,
        namespace: String,
        decide: impl Fn(&Namespace, Timestamp, &Federation) -> Result<Option<Change>, Refusal> + Send + 'static,
    ) -> Result<(), Status> {
        if let Some(new) = self.metadata.namespaces().change_if(namespace.clone(), decide).await? {
            tracing::info!(namespace = new.name, config = new.config_version, "search attributes changed");
            self.metadata.namespaces().await_peers(&new).await;
        }
        if let Some((confirm, known)) = self.confirm.as_ref().zip(self.metadata.namespaces().get(&namespace)) {
            confirm(known.id).await?;
        }
        Ok(())
    }

    /// The namespace that a request names, by exactly one of its name and its ID.
    fn find(&self, name: &str, id: &str) -> Result<Arc<Namespace>, Status> {
        let namespaces = self.metadata.namespaces();
        match (name, id) {
            ("", "") => Err(Status::invalid_argument("Namespace not set on request.")),
            (name, "") => namespaces.resolve(name),
            ("", id) => {
                let found = NamespaceId::parse(id).ok().and_then(|id| namespaces.get_by_id(id));
                found.ok_or_else(|| namespace_not_found(id))
            }
            _ => Err(Status::invalid_argument("Only one of namespace name or Id should be set on request.")),
        }
    }

    /// Like [`Self::find`], unless the configuration protects the namespace.
    fn find_deletable(&self, name: &str, id: &str) -> Result<Arc<Namespace>, Status> {
        if (name, id) == (SYSTEM_NAMESPACE, "") {
            return Err(Status::failed_precondition("unable to delete system namespace"));
        }
        let found = self.find(name, id)?;
        if (self.is_protected)(&found.name) {
            return Err(Status::failed_precondition(format!("namespace {} is protected from deletion", found.name)));
        }
        Ok(found)
    }

    /// Soft-deletes or restores a namespace. A cluster that is cut off is not waited for, unless it is the synchronous replica.
    async fn change_soft_deletion(&self, namespace: &Namespace, action: Action) -> Result<(), Status> {
        let namespaces = self.metadata.namespaces();
        let decide = move |old: &_, now, federation: &_| soft_deletion::change(old, action, now, federation);
        let new = namespaces.change(namespace.name.clone(), decide).await?;
        match action {
            Action::Delete => tracing::info!(namespace = new.name, "namespace soft-deleted"),
            Action::Restore => tracing::info!(namespace = new.name, "namespace restored"),
        }
        self.confirm(&new).await
    }

    /// Waits for the synchronous replica, and briefly for the other peers.
    async fn confirm(&self, changed: &Namespace) -> Result<(), Status> {
        if let Some(confirm) = self.confirm.as_ref().filter(|_| !changed.is_removed()) {
            confirm(changed.id).await?;
        }
        self.metadata.namespaces().await_peers(changed).await;
        Ok(())
    }

    /// Takes a soft deletion or a deletion back. A name means the deleted namespace that last had it, unless its present owner is
    /// soft-deleted and is to keep the name.
    async fn restore(&self, name: &str, id: &str, new_name: Option<String>) -> Result<(), Status> {
        let predecessor = deletion::last_deleted(self.metadata.namespaces(), name).filter(|_| id.is_empty());
        let found = match (self.find(name, id), predecessor) {
            (Ok(owner), _) if owner.is_deleted() || owner.is_soft_deleted() && new_name.is_none() => owner,
            (_, Some(predecessor)) => predecessor,
            (owner, None) => owner?,
        };
        if found.is_restorable() || found.is_removed() || new_name.is_some() {
            let restored = deletion::restore(&self.metadata, &found, new_name).await?;
            tracing::info!(namespace = restored.name, id = %restored.id, "deleted namespace restored");
            return self.confirm(&restored).await;
        }
        let was_restored = found.deletion.as_ref().is_some_and(|it| it.fate == Fate::Restored);
        if was_restored && SoftDeletion::from_data(&found.data).is_none() {
            return self.confirm(&found).await;
        }
        self.change_soft_deletion(&found, Action::Restore).await
    }
}

fn check_name(namespace: &str) -> Result<(), Status> {
    if namespace.is_empty() { Err(Status::invalid_argument("Namespace is not set on request.")) } else { Ok(()) }
}

fn check_any(is_empty: bool) -> Result<(), Status> {
    if is_empty { Err(Status::invalid_argument("SearchAttributes are not set on request.")) } else { Ok(()) }
}

/// A cluster as operators see it.
#[must_use]
pub fn listed_cluster(record: proto::temporal::server::api::persistence::v1::ClusterMetadata) -> ClusterMetadata {
    ClusterMetadata {
        cluster_name: record.cluster_name,
        cluster_id: record.cluster_id,
        address: record.cluster_address,
        http_address: record.http_address,
        initial_failover_version: record.initial_failover_version,
        history_shard_count: record.history_shard_count,
        is_connection_enabled: record.is_connection_enabled,
        is_replication_enabled: record.is_replication_enabled,
    }
}

impl OperatorService for Operator {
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

    fn list_clusters(&self, request: Request<ListClustersRequest>) -> Reply<'_, ListClustersResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            let view = self.metadata.clusters().view();
            let (records, next_page_token) = cluster_page(&view, request.page_size, &request.next_page_token)?;
            let clusters = records.into_iter().map(listed_cluster);
            Ok(Response::new(ListClustersResponse { clusters: clusters.collect(), next_page_token }))
        })
    }

    fn delete_namespace(&self, request: Request<DeleteNamespaceRequest>) -> Reply<'_, DeleteNamespaceResponse> {
        Box::pin(async move {
            let DeleteNamespaceRequest { namespace, namespace_id, namespace_delete_delay } = request.into_inner();
            let found = self.find_deletable(&namespace, &namespace_id)?;
            removal::require_unprotected(&found).map_err(|refusal| refused(&refusal))?;
            endpoints::check_unused(&self.metadata.nexus_endpoints().table(), &found.name)?;
            if namespace_delete_delay.is_some_and(|delay| delay.seconds < 0 || delay.nanos < 0) {
                return Err(Status::invalid_argument("namespace_delete_delay must not be negative"));
            }
            let delay = namespace_delete_delay.map(|delay| duration(Some(&delay)));
            let deleted = deletion::delete(&self.metadata, &found, delay).await?;
            let restorable_until = deleted.restorable().map(|it| it.until.to_rfc3339());
            tracing::info!(namespace = found.name, id = %found.id, now_called = deleted.name, restorable_until, "namespace deleted");
            self.confirm(&deleted).await?;
            Ok(Response::new(DeleteNamespaceResponse { deleted_namespace: deleted.name.clone() }))
        })
    }

    fn soft_delete_namespace(
        &self,
        request: Request<api::SoftDeleteNamespaceRequest>,
    ) -> Reply<'_, api::SoftDeleteNamespaceResponse> {
        Box::pin(async move {
            let found = self.find_deletable(&request.get_ref().namespace, &request.get_ref().namespace_id)?;
            self.change_soft_deletion(&found, Action::Delete).await?;
            Ok(Response::new(Default::default()))
        })
    }

    fn restore_namespace(
        &self,
        request: Request<api::RestoreNamespaceRequest>,
    ) -> Reply<'_, api::RestoreNamespaceResponse> {
        Box::pin(async move {
            let new_name = request.metadata().get_bin(Restorable::NEW_NAME_HEADER).map(|value| {
                let name = value.to_bytes().ok().and_then(|bytes| String::from_utf8(bytes.into()).ok());
                name.ok_or_else(|| Status::invalid_argument(format!("{} is no text", Restorable::NEW_NAME_HEADER)))
            });
            self.restore(&request.get_ref().namespace, &request.get_ref().namespace_id, new_name.transpose()?).await?;
            Ok(Response::new(Default::default()))
        })
    }

    fn describe_namespace_restore(
        &self,
        request: Request<api::DescribeNamespaceRestoreRequest>,
    ) -> Reply<'_, api::DescribeNamespaceRestoreResponse> {
        Box::pin(async move {
            let found = self.find(&request.get_ref().namespace, &request.get_ref().namespace_id)?;
            describe_restore(&self.metadata, &found).await.map(Response::new)
        })
    }

    fn create_nexus_endpoint(
        &self,
        request: Request<api::CreateNexusEndpointRequest>,
    ) -> Reply<'_, api::CreateNexusEndpointResponse> {
        Box::pin(async move {
            let spec = endpoints::validate_spec(request.into_inner().spec, self.metadata.namespaces())?;
            let endpoint = self.metadata.nexus_endpoints().put(None, Some(spec)).await?;
            Ok(Response::new(api::CreateNexusEndpointResponse { endpoint }))
        })
    }

    fn update_nexus_endpoint(
        &self,
        request: Request<api::UpdateNexusEndpointRequest>,
    ) -> Reply<'_, api::UpdateNexusEndpointResponse> {
        Box::pin(async move {
            let api::UpdateNexusEndpointRequest { id, version, spec } = request.into_inner();
            let (old, spec) =
                ((endpoints::id(&id)?, version), endpoints::validate_spec(spec, self.metadata.namespaces())?);
            let endpoint = self.metadata.nexus_endpoints().put(Some(old), Some(spec)).await?;
            Ok(Response::new(api::UpdateNexusEndpointResponse { endpoint }))
        })
    }

    fn delete_nexus_endpoint(
        &self,
        request: Request<api::DeleteNexusEndpointRequest>,
    ) -> Reply<'_, api::DeleteNexusEndpointResponse> {
        Box::pin(async move {
            let old = endpoints::id_and_version(&request.get_ref().id, request.get_ref().version)?;
            self.metadata.nexus_endpoints().put(Some(old), None).await?;
            Ok(Response::new(Default::default()))
        })
    }

    fn get_nexus_endpoint(
        &self,
        request: Request<api::GetNexusEndpointRequest>,
    ) -> Reply<'_, api::GetNexusEndpointResponse> {
        Box::pin(async move {
            let id = endpoints::id(&request.get_ref().id)?;
            let endpoint = self.metadata.nexus_endpoints().table().get(&id).ok_or_else(|| not_found(&id))?;
            Ok(Response::new(api::GetNexusEndpointResponse { endpoint: Some(endpoint) }))
        })
    }

    fn list_nexus_endpoints(
        &self,
        request: Request<api::ListNexusEndpointsRequest>,
    ) -> Reply<'_, api::ListNexusEndpointsResponse> {
        Box::pin(async move {
            endpoints::page(&self.metadata.nexus_endpoints().table(), request.get_ref()).map(Response::new)
        })
    }

    fn list_search_attributes(
        &self,
        request: Request<ListSearchAttributesRequest>,
    ) -> Reply<'_, ListSearchAttributesResponse> {
        Box::pin(async move {
            let namespace = request.into_inner().namespace;
            check_name(&namespace)?;
            let namespace = self.metadata.namespaces().resolve(&namespace)?;
            Ok(Response::new(ListSearchAttributesResponse {
                custom_attributes: registered(&namespace),
                system_attributes: system_search_attributes(),
                ..Default::default()
            }))
        })
    }

    fn add_search_attributes(
        &self,
        request: Request<AddSearchAttributesRequest>,
    ) -> Reply<'_, AddSearchAttributesResponse> {
        Box::pin(async move {
            let AddSearchAttributesRequest { search_attributes: requested, namespace } = request.into_inner();
            check_any(requested.is_empty())?;
            check_name(&namespace)?;
            let decide =
                move |old: &_, now, federation: &_| search_attributes::register(old, &requested, now, federation);
            self.change(namespace, decide).await?;
            Ok(Response::new(AddSearchAttributesResponse::default()))
        })
    }

    fn remove_search_attributes(
        &self,
        request: Request<RemoveSearchAttributesRequest>,
    ) -> Reply<'_, RemoveSearchAttributesResponse> {
        Box::pin(async move {
            let RemoveSearchAttributesRequest { search_attributes: to_remove, namespace } = request.into_inner();
            check_any(to_remove.is_empty())?;
            check_name(&namespace)?;
            let decide =
                move |old: &_, now, federation: &_| search_attributes::remove(old, &to_remove, now, federation);
            self.change(namespace, decide).await?;
            Ok(Response::new(RemoveSearchAttributesResponse::default()))
        })
    }
}

/// Temporal's system namespace. It does not exist here, and permissions for it apply to the whole cluster.
const SYSTEM_NAMESPACE: &str = "temporal-system";
