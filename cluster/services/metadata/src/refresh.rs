//! Fetches a namespace from a peer that has a newer record.

use std::{
    collections::HashSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use proto::temporal::server::api::adminservice::v1::{GetNamespaceRequest, get_namespace_request::Attributes};
use replicator_types::{
    ids::{ClusterId, NamespaceId},
    namespace::replication::task_from_response,
};
use tonic::Status;

use crate::{clusters::Clusters, namespaces::Namespaces};

/// Fetches namespaces, with at most one fetch in flight for each.
#[derive(Clone)]
pub(crate) struct Refresher {
    clusters: Clusters,
    namespaces: Namespaces,
    in_flight: Arc<Mutex<HashSet<NamespaceId>>>,
}

impl Refresher {
    pub(crate) fn new(clusters: Clusters, namespaces: Namespaces) -> Self {
        Self { clusters, namespaces, in_flight: Arc::default() }
    }

    /// Fetches a namespace from a peer, and merges it. Does nothing when a fetch is already in flight.
    pub(crate) async fn refresh(&self, namespace: NamespaceId, from: ClusterId) -> Result<(), Status> {
        let Some(_guard) = FetchGuard::begin(&self.in_flight, namespace) else { return Ok(()) };
        self.fetch(namespace, from).await
    }

    pub(crate) async fn fetch(&self, namespace: NamespaceId, from: ClusterId) -> Result<(), Status> {
        let view = self.clusters.view();
        let peer = view.peer(from).ok_or_else(|| Status::not_found(format!("no peer has the id {from}")))?;
        let request = GetNamespaceRequest { attributes: Some(Attributes::Id(namespace.to_string())) };
        let mut admin = peer.admin();
        let response = tokio::time::timeout(FETCH_TIMEOUT, admin.get_namespace(request)).await;
        let response = response.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))?.into_inner();
        if response.is_global_namespace {
            self.namespaces.receive(task_from_response(response)).await?;
        }
        Ok(())
    }
}

/// Marks a namespace as being fetched, until dropped.
struct FetchGuard<'a> {
    in_flight: &'a Mutex<HashSet<NamespaceId>>,
    namespace: NamespaceId,
}

impl<'a> FetchGuard<'a> {
    fn begin(in_flight: &'a Mutex<HashSet<NamespaceId>>, namespace: NamespaceId) -> Option<Self> {
        let is_first = in_flight.lock().unwrap_or_else(PoisonError::into_inner).insert(namespace);
        is_first.then_some(Self { in_flight, namespace })
    }
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.namespace);
    }
}

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
