//! The five calls of WorkflowService about namespaces.

use std::{cmp::Ordering, pin::Pin, sync::Arc, time::Duration};

use proto::temporal::api::{
    enums::v1 as enums,
    namespace::v1::{NamespaceInfo, namespace_info},
    workflowservice::v1::{
        DeprecateNamespaceRequest, DeprecateNamespaceResponse, DescribeNamespaceRequest, DescribeNamespaceResponse,
        ListNamespacesRequest, ListNamespacesResponse, RegisterNamespaceRequest, RegisterNamespaceResponse,
        UpdateNamespaceRequest, UpdateNamespaceResponse,
    },
};
use replicator_types::{
    ids::NamespaceId,
    namespace::{
        Force, Namespace, Refusal, Restorable, register,
        replication::{config, failover_history, info, replication_config},
        update,
    },
    placement::{IdSet, Placement},
    version::{ClusterName, FailoverVersion},
};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{namespaces::Namespaces, status::namespace_not_found};

/// Serves the calls about namespaces. The frontend's WorkflowService forwards them here.
#[derive(Clone)]
pub struct NamespaceCalls {
    namespaces: Namespaces,
    features: NamespaceFeatures,
    failover_handler: Option<FailoverHandler>,
    clusters_handler: Option<ClustersHandler>,
    confirm: Option<ConfirmSettings>,
    defaults: Option<ApplyDefaults>,
}

/// Waits until a namespace's synchronous replica, if it has one, has its settings.
pub type ConfirmSettings = Arc<dyn Fn(NamespaceId) -> BoxFuture<Result<(), Status>> + Send + Sync>;

/// Fails a namespace over to a cluster, unless that is to be done by changing this cluster's record.
pub type FailoverHandler =
    Arc<dyn Fn(Arc<Namespace>, ClusterName, Requester) -> BoxFuture<Result<Delegated, Status>> + Send + Sync>;

/// Who asks for a change of a namespace, and on which terms.
#[derive(Clone, Debug)]
pub struct Requester {
    /// The caller's name, if it is known.
    pub name: Option<String>,
    /// When a change of the active cluster is forced.
    pub force: Force,
    /// For how long the caller waits, if it has said so.
    pub timeout: Option<Duration>,
}

impl Default for Requester {
    fn default() -> Self {
        Self { name: None, force: Force::IfActiveIsDown, timeout: None }
    }
}

/// What a [`FailoverHandler`] has done.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Delegated {
    /// Nothing. The failover is forced by changing this cluster's record.
    No,
    /// The namespace has moved under this version, and this cluster's record follows.
    Moved(FailoverVersion),
    /// The namespace has moved under this version, which this cluster cannot record, because it cannot write.
    MovedUnrecorded(FailoverVersion),
}

/// Fills in what a caller's registration leaves to the deployment.
pub type ApplyDefaults =
    Arc<dyn Fn(RegisterNamespaceRequest) -> BoxFuture<Result<RegisterNamespaceRequest, Status>> + Send + Sync>;

/// Agrees to a namespace's new list of clusters before its record changes. Also gets the name of the caller, if known.
pub type ClustersHandler =
    Arc<dyn Fn(Arc<Namespace>, Vec<ClusterName>, Option<String>) -> BoxFuture<Result<(), Status>> + Send + Sync>;

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The server's capabilities for a namespace. SDKs rely on them, so they must be accurate; the default is none. Limits
/// are announced by the code that enforces them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NamespaceFeatures {
    /// Announced features.
    pub capabilities: namespace_info::Capabilities,
    /// Whether schedules are supported.
    pub schedules: bool,
}

impl NamespaceCalls {
    /// A service for `namespaces` that announces `features`.
    #[must_use]
    pub fn new(namespaces: Namespaces, features: NamespaceFeatures) -> Self {
        Self { namespaces, features, failover_handler: None, clusters_handler: None, confirm: None, defaults: None }
    }

    /// Sets the handler that is tried first for a failover.
    #[must_use]
    pub fn with_failover_handler(self, failover_handler: FailoverHandler) -> Self {
        Self { failover_handler: Some(failover_handler), ..self }
    }

    /// Sets the handler that must agree to a change of a namespace's clusters.
    #[must_use]
    pub fn with_clusters_handler(self, clusters_handler: ClustersHandler) -> Self {
        Self { clusters_handler: Some(clusters_handler), ..self }
    }

    /// Sets the defaults of the namespaces that callers register.
    #[must_use]
    pub fn with_defaults(self, defaults: Option<ApplyDefaults>) -> Self {
        Self { defaults, ..self }
    }

    /// Makes changes of settings wait for the synchronous replica.
    #[must_use]
    pub fn with_confirmation(self, confirm: ConfirmSettings) -> Self {
        Self { confirm: Some(confirm), ..self }
    }

    /// Waits until a change of a namespace's settings may be acknowledged.
    ///
    /// # Errors
    ///
    /// UNAVAILABLE, if the synchronous replica does not confirm it.
    pub async fn confirm(&self, namespace: NamespaceId) -> Result<(), Status> {
        let Some(confirm) = &self.confirm else { return Ok(()) };
        confirm(namespace).await
    }

    /// RegisterNamespace. When this returns, the namespace is visible to every other call, also in its connected clusters.
    ///
    /// # Errors
    ///
    /// When the name is taken, or the request asks for something that a namespace cannot have.
    pub async fn register(&self, request: RegisterNamespaceRequest) -> Result<RegisterNamespaceResponse, Status> {
        let name = request.namespace.clone();
        let decide = |old: Option<&Namespace>, _, federation: &_| {
            register::register(&request, old.is_some(), NamespaceId::from_bytes([0; 16]), federation)
        };
        self.namespaces.check_names(&name, decide).await?;
        let added = self
            .namespaces
            .add(name, move |taken, id, federation| register::register(&request, taken, id, federation))
            .await?;
        tracing::info!(namespace = added.name, id = %added.id, version = %added.home().version, "namespace registered");
        self.namespaces.await_peers(&added).await;
        Ok(RegisterNamespaceResponse::default())
    }

    /// Like [`Self::register`], with the deployment's defaults. Waits briefly for the default policy, so that the first workflows
    /// have its protection.
    ///
    /// # Errors
    ///
    /// As [`Self::register`], or that the deployment is not connected yet.
    pub async fn register_with_defaults(
        &self,
        request: RegisterNamespaceRequest,
    ) -> Result<RegisterNamespaceResponse, Status> {
        let (name, names_clusters) = (request.namespace.clone(), !request.clusters.is_empty());
        let Some(defaults) = self.defaults.as_ref().filter(|_| self.namespaces.get(&name).is_none()) else {
            return self.register(request).await;
        };
        let local = RegisterNamespaceRequest { is_global_namespace: false, ..request.clone() };
        let is_valid_as_local = self
            .namespaces
            .preview(|_, all| register::register(&local, false, NamespaceId::from_bytes([0; 16]), all))
            .is_ok();
        let response = self.register(defaults(request).await?).await.map_err(|status| {
            let is_due_to_defaults = status.code() == Code::InvalidArgument && is_valid_as_local && !names_clusters;
            if is_due_to_defaults {
                Status::invalid_argument(format!("{} {REPLICATED}", status.message()))
            } else {
                status
            }
        })?;
        let until_governed = async {
            let mut namespace = self.namespaces.get(&name);
            while let Some(waiting) = namespace.filter(|it| it.data.contains_key(Namespace::DEFAULT_POLICY_KEY)) {
                namespace = self.namespaces.changed(&waiting).await;
            }
        };
        _ = timeout(DEFAULT_POLICY_TIMEOUT, until_governed).await;
        Ok(response)
    }

    /// DescribeNamespace, by name or by id.
    ///
    /// # Errors
    ///
    /// When there is no such namespace, or the request has both a name and an id, or neither.
    pub fn describe(&self, request: &DescribeNamespaceRequest) -> Result<DescribeNamespaceResponse, Status> {
        let (name, id) = (request.namespace.as_str(), request.id.as_str());
        let found = match (name, id) {
            ("", "") => return Err(Status::invalid_argument("Namespace not set on request.")),
            (name, "") => self.namespaces.get(name),
            ("", id) => NamespaceId::parse(id).ok().and_then(|id| self.namespaces.get_by_id(id)),
            _ => {
                let text = "GetNamespace operation failed.  Both ID and Name specified in request.";
                return Err(Status::invalid_argument(text));
            }
        };
        let namespace = found.ok_or_else(|| namespace_not_found(if name.is_empty() { id } else { name }))?;
        Ok(self.description(&namespace))
    }

    /// ListNamespaces, ordered by name.
    ///
    /// # Errors
    ///
    /// When the page token is not one of ours.
    pub fn list(&self, request: &ListNamespacesRequest) -> Result<ListNamespacesResponse, Status> {
        let size = usize::try_from(request.page_size).ok().filter(|size| *size > 0).unwrap_or(DEFAULT_PAGE_SIZE);
        let include_deleted = request.namespace_filter.is_some_and(|filter| filter.include_deleted);
        let Ok(token) = str::from_utf8(&request.next_page_token) else {
            return Err(Status::invalid_argument("Invalid NextPageToken."));
        };
        let mut after = (!token.is_empty()).then(|| token.to_owned());
        let mut response = ListNamespacesResponse::default();
        let mut bytes = 0;
        while response.namespaces.len() < size && bytes < MAX_PAGE_BYTES {
            let remaining = size - response.namespaces.len();
            let mut found = self.namespaces.list_after(after.as_deref(), remaining);
            let (count, mut fitting) = (found.len(), 0);
            while fitting < count && bytes < MAX_PAGE_BYTES {
                bytes += found[fitting].text_bytes() + DESCRIPTION_OVERHEAD;
                fitting += 1;
            }
            found.truncate(fitting);
            after = found.last().map(|namespace| namespace.name.clone());
            let is_end = count < remaining && fitting == count;
            let shown = found.iter().filter(|n| include_deleted || !n.is_deleted());
            response.namespaces.extend(shown.map(|namespace| self.description(namespace)));
            if is_end {
                return Ok(response);
            }
        }
        if let Some(after) = after.filter(|after| !self.namespaces.list_after(Some(after), 1).is_empty()) {
            response.next_page_token = after.into();
        }
        Ok(response)
    }

    /// UpdateNamespace: settings, failover, promotion, or a pause of writes. When this returns, every shard knows of a
    /// failover.
    ///
    /// # Errors
    ///
    /// When there is no such namespace, or it cannot be changed as the request says.
    pub async fn update(&self, request: UpdateNamespaceRequest) -> Result<UpdateNamespaceResponse, Status> {
        self.update_by(request, Requester::default()).await
    }

    /// Like [`Self::update`], for a caller.
    ///
    /// # Errors
    ///
    /// As [`Self::update`].
    pub async fn update_by(
        &self,
        request: UpdateNamespaceRequest,
        requester: Requester,
    ) -> Result<UpdateNamespaceResponse, Status> {
        check_name(&request.namespace)?;
        let (name, by) = (request.namespace.clone(), requester.name.clone());
        let decide = |old: Option<&Namespace>, now, federation: &_| match old {
            Some(old) => update::update(old, &request, now, federation),
            None => Err(Refusal::NotFound(request.namespace.clone())),
        };
        self.namespaces.check_names(&name, decide).await?;
        let old = self.namespaces.get(&name).filter(|_| request.config.is_some() || request.update_info.is_some());
        self.delegate_clusters(&request, by.clone()).await?;
        let new = match self.delegate_failover(&request, requester).await? {
            Some(failed_over) => failed_over,
            None => {
                let to = request.replication_config.as_ref().map_or("", |config| &config.active_cluster_name);
                let before_failover = self.namespaces.get(&name).filter(|_| !to.is_empty());
                let update = move |old: &Namespace, now, federation: &_| {
                    let change = update::update(old, &request, now, federation)?;
                    check_new_members(old, &change.namespace).map(|()| change)
                };
                let new = self.namespaces.change(name, update).await?;
                if let Some(before) = before_failover {
                    self.namespaces.report_forced(&before, &new, &IdSet::ALL, by);
                }
                new
            }
        };
        tracing::info!(
            namespace = new.name,
            config = new.config_version,
            active = %new.home().cluster,
            version = %new.home().version,
            "namespace updated"
        );
        // An operator ends an outage by changing the active cluster or the list of clusters, so those never wait.
        if old.is_some_and(|old| (&old.placement, &old.clusters) == (&new.placement, &new.clusters)) {
            self.confirm(new.id).await?;
            self.namespaces.await_peers(&new).await;
        }
        Ok(UpdateNamespaceResponse {
            namespace_info: Some(self.info(&new)),
            config: Some(config(&new)),
            replication_config: Some(replication_config(&new)),
            failover_version: new.home().version.0,
            is_global_namespace: new.is_global,
        })
    }

    /// Asks the quorum first, if the request is valid and changes the list of clusters.
    async fn delegate_clusters(&self, request: &UpdateNamespaceRequest, by: Option<String>) -> Result<(), Status> {
        let has_list = request.replication_config.as_ref().is_some_and(|config| !config.clusters.is_empty());
        let Some(handler) = self.clusters_handler.as_ref().filter(|_| has_list) else { return Ok(()) };
        let old = self.namespaces.resolve(&request.namespace)?;
        let new = self.namespaces.preview(|now, federation| {
            let change = update::update(&old, request, now, federation)?;
            check_new_members(&old, &change.namespace).map(|()| change.namespace)
        })?;
        if new.clusters == old.clusters { Ok(()) } else { handler(old, new.clusters, by).await }
    }

    /// Offers the request to the failover handler, if it is a valid failover. Returns the record if the handler has moved the namespace.
    async fn delegate_failover(
        &self,
        request: &UpdateNamespaceRequest,
        requester: Requester,
    ) -> Result<Option<Arc<Namespace>>, Status> {
        let to = request.replication_config.as_ref().map_or("", |config| &config.active_cluster_name);
        let Some(failover_handler) = self.failover_handler.as_ref().filter(|_| !to.is_empty()) else { return Ok(None) };
        let mut namespace = self.namespaces.resolve(&request.namespace)?;
        self.namespaces.preview(|now, federation| update::update(&namespace, request, now, federation))?;
        let version = match failover_handler(namespace.clone(), to.into(), requester).await? {
            Delegated::No => return Ok(None),
            Delegated::Moved(version) => version,
            Delegated::MovedUnrecorded(version) => {
                Arc::make_mut(&mut namespace).placement = Placement::whole(to.into(), version);
                version
            }
        };
        // The shares of a split namespace may all get the same version, one after the other.
        let has_moved = |it: &Namespace| match it.placement.highest().version.cmp(&version) {
            Ordering::Equal => !it.placement.is_split(),
            order => order.is_gt(),
        };
        while !has_moved(&namespace) {
            let changed = self.namespaces.changed(&namespace).await;
            namespace = changed.ok_or_else(|| namespace_not_found(&request.namespace))?;
        }
        Ok(Some(namespace))
    }

    /// DeprecateNamespace.
    ///
    /// # Errors
    ///
    /// When there is no such namespace, or it cannot be deprecated here.
    pub async fn deprecate(&self, request: DeprecateNamespaceRequest) -> Result<DeprecateNamespaceResponse, Status> {
        check_name(&request.namespace)?;
        let deprecate = |old: &Namespace, _, federation: &_| update::deprecate(old, federation);
        let deprecated = self.namespaces.change(request.namespace, deprecate).await?;
        self.confirm(deprecated.id).await?;
        self.namespaces.await_peers(&deprecated).await;
        Ok(DeprecateNamespaceResponse::default())
    }

    fn description(&self, namespace: &Namespace) -> DescribeNamespaceResponse {
        DescribeNamespaceResponse {
            namespace_info: Some(self.info(namespace)),
            config: Some(config(namespace)),
            replication_config: Some(replication_config(namespace)),
            failover_version: namespace.home().version.0,
            is_global_namespace: namespace.is_global,
            failover_history: failover_history(&namespace.failover_history),
            ..Default::default()
        }
    }

    fn info(&self, namespace: &Namespace) -> NamespaceInfo {
        let mut info = info(namespace);
        if let Some(restorable) = namespace.restorable() {
            info.set_state(enums::NamespaceState::Deleted);
            info.data.insert(Restorable::KEY.into(), restorable.to_value());
        } else if namespace.is_soft_deleted() {
            info.set_state(enums::NamespaceState::SoftDeleted);
        }
        if namespace.placement.is_split() {
            let shares = Vec::from_iter(
                namespace.placement.shares_of(&IdSet::ALL).map(|(cluster, ids)| format!("{cluster} has {ids}")),
            );
            info.data.insert(Namespace::SHARES_KEY.into(), shares.join("; "));
        }
        NamespaceInfo {
            capabilities: Some(self.features.capabilities),
            supports_schedules: self.features.schedules,
            ..info
        }
    }
}

/// A cluster that does not know version maps would take the version of home for that of all workflow IDs.
fn check_new_members(old: &Namespace, new: &Namespace) -> Result<(), Refusal> {
    match new.members().find(|cluster| old.placement.as_uniform().is_none() && !old.is_on(cluster)) {
        None => Ok(()),
        Some(cluster) => Err(Refusal::FailedPrecondition(format!(
            "cluster {cluster} cannot join namespace {} while its workflow IDs have different failover versions: move \
             them to one cluster, and run `meridian placement --coalesce`",
            old.name
        ))),
    }
}

fn check_name(name: &str) -> Result<(), Status> {
    if name.is_empty() { Err(Status::invalid_argument("Namespace is not set on request.")) } else { Ok(()) }
}

const REPLICATED: &str = "A namespace that names no cluster is replicated to the clusters of the deployment. That needs the \
    master cluster, and a retention of at least a day. Name one cluster to keep the namespace there.";

/// Less than the ten seconds for which SDKs wait.
const DEFAULT_POLICY_TIMEOUT: Duration = Duration::from_secs(7);

/// Default size of a page of namespaces.
const DEFAULT_PAGE_SIZE: usize = 100;

/// A page ends with the namespace that reaches this size. Many clients accept no more than 4 MiB.
const MAX_PAGE_BYTES: usize = 3 << 20;
/// About what the description of a namespace has besides its free text.
const DESCRIPTION_OVERHEAD: usize = 512;
