//! Nexus endpoints. All connected clusters have the same endpoints, and each may change them.
//!
//! They are one document in the store. A cluster sends it to its peers after a change, and compares it with theirs
//! every few seconds. A cluster that never had an endpoint sends nothing.

mod table;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use prost::Message;
use proto::{
    meridian::nexus::v1::{
        self as wire, TellEndpointsRequest, TellEndpointsResponse, nexus_service_client::NexusServiceClient,
    },
    temporal::api::{
        errordetails::v1::NotFoundFailure,
        nexus::v1::{Endpoint, EndpointSpec},
    },
};
use replicator_types::entropy::Entropy;
use store::Unavailable;
use tokio::time::sleep;
use tonic::{Code, Status};

pub use self::table::Table;
use crate::{
    Clusters, Peer, Ports,
    comparing::compare_with_peers,
    detached::detached,
    documents::{self, PROPAGATION_TIMEOUT, SYNC_INTERVAL, SYNC_TIMEOUT},
    status::status,
};

/// The endpoints of a cluster. Clones share them.
#[derive(Clone)]
pub struct NexusEndpoints(Arc<Shared>);

struct Shared {
    ports: Ports,
    clusters: Clusters,
    table: Mutex<Arc<Table>>,
    /// The write lock, which also guards the id generator.
    writer: tokio::sync::Mutex<Entropy>,
}

impl NexusEndpoints {
    /// Empty until the endpoints are read from the store.
    pub(crate) fn new(ports: Ports, clusters: Clusters) -> Self {
        let writer = Entropy::new(!ports.seed).into();
        Self(Arc::new(Shared { ports, clusters, table: Mutex::default(), writer }))
    }

    /// The current endpoints.
    #[must_use]
    pub fn table(&self) -> Arc<Table> {
        self.0.table.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads the endpoints from the store.
    pub(crate) async fn read(&self) -> Result<Arc<Table>, Unavailable> {
        let (stored, version) = documents::read(&self.0.ports, DOCUMENT).await?;
        Ok(self.install(Table::new(stored, version)))
    }

    fn install(&self, table: Table) -> Arc<Table> {
        let (table, mut known) = (Arc::new(table), self.0.table.lock().unwrap_or_else(PoisonError::into_inner));
        if known.version < table.version {
            *known = table.clone();
        }
        table
    }

    /// Create an endpoint, or replace the one that has this id and version. Without a specification it is deleted.
    pub(crate) async fn put(
        &self,
        old: Option<(String, i64)>,
        spec: Option<EndpointSpec>,
    ) -> Result<Option<Endpoint>, Status> {
        let is_new = old.is_none();
        let (id, version) = match old {
            Some(old) => old,
            None => (self.0.writer.lock().await.uuid().to_string(), 0),
        };
        let (now, key) = ((self.0.ports.clock)(), id.clone());
        let written = self.change(move |table, next| {
            let (created, changed) = match table.get(&key) {
                None if is_new => (Some(now.into()), None),
                None => return Err(not_found(&key)),
                Some(old) if old.version == version => {
                    (old.created_time, Some(table::next_change(&table.stored.all[&key], now).into()))
                }
                Some(old) => {
                    let text = format!("nexus endpoint version mismatch. received: {version} expected {}", old.version);
                    return Err(Status::failed_precondition(text));
                }
            };
            if let Some(spec) = spec.as_ref().filter(|spec| table.names().get(&spec.name).is_some_and(|id| *id != key))
            {
                return Err(Status::already_exists(format!("Endpoint with name {} already registered", spec.name)));
            }
            next.all.insert(
                key.clone(),
                wire::Endpoint { version: version.saturating_add(1), spec: spec.clone(), created, changed },
            );
            if spec.is_some() && MAX_SIZE < next.encoded_len() {
                return Err(Status::failed_precondition(format!(
                    "all endpoints together may have at most {MAX_SIZE} bytes"
                )));
            }
            Ok(())
        });
        let written = written.await?;
        self.sync_with_peers(PROPAGATION_TIMEOUT).await;
        Ok(written.get(&id))
    }

    /// Stores endpoints of Temporal under their ids, because events name them. Those that exist keep their changes, unless
    /// Temporal has changed them later.
    ///
    /// # Errors
    ///
    /// When another endpoint has one of the names, or the store is unavailable.
    pub async fn import(&self, endpoints: Vec<Endpoint>) -> Result<(), Status> {
        let written = self.change(move |table, next| {
            for Endpoint { id, spec, version, created_time, last_modified_time, .. } in endpoints.clone() {
                let name = &spec.as_ref().ok_or_else(|| Status::invalid_argument("endpoints.spec is missing"))?.name;
                if let Some(other) = table.names().get(name).filter(|other| **other != id) {
                    if table.spec(other) == spec.as_ref() {
                        continue;
                    }
                    return Err(Status::already_exists(format!("another Nexus endpoint has the name {name}")));
                }
                let endpoint = wire::Endpoint { version, spec, created: created_time, changed: last_modified_time };
                table::merge(next, &wire::Endpoints { all: [(id, endpoint)].into() });
            }
            match MAX_SIZE < next.encoded_len() {
                true => Err(Status::failed_precondition(format!(
                    "all endpoints together may have at most {MAX_SIZE} bytes"
                ))),
                false => Ok(()),
            }
        });
        written.await?;
        self.sync_with_peers(PROPAGATION_TIMEOUT).await;
        Ok(())
    }

    /// Applies `decide` to the table, writes it and notifies the other hosts.
    async fn change(
        &self,
        decide: impl Fn(&Table, &mut wire::Endpoints) -> Result<(), Status> + Send + 'static,
    ) -> Result<Arc<Table>, Status> {
        let this = self.clone();
        let work = async move {
            let _writer = this.0.writer.lock().await;
            let decide = move |next: &mut wire::Endpoints| decide(&Table::new(next.clone(), None), next);
            let (stored, version) = documents::change(&this.0.ports, DOCUMENT, decide).await?;
            Ok(this.install(Table::new(stored, version)))
        };
        detached(&self.0.ports.spawn, work).await
    }

    /// Merges the endpoints that a peer sent, if any. Returns this cluster's endpoints if the digests differ.
    ///
    /// # Errors
    ///
    /// When the store is unavailable, or an endpoint is larger than any cluster would have accepted.
    pub async fn receive(&self, request: TellEndpointsRequest) -> Result<TellEndpointsResponse, Status> {
        let mut told = request.endpoints.iter().flat_map(|endpoints| &endpoints.all);
        if told.any(|(id, endpoint)| MAX_ENDPOINT_SIZE < id.len() + endpoint.encoded_len()) {
            return Err(Status::invalid_argument(format!("endpoints: one has more than {MAX_ENDPOINT_SIZE} bytes")));
        }
        let table = match request.endpoints {
            Some(theirs) => self.merge(theirs).await?,
            None => self.table(),
        };
        Ok(TellEndpointsResponse { endpoints: (table.digest != request.digest).then(|| table.stored.clone()) })
    }

    async fn merge(&self, theirs: wire::Endpoints) -> Result<Arc<Table>, Status> {
        self.change(move |_, next| {
            for id in table::merge(next, &theirs) {
                let endpoint = next.all[&id].spec.as_ref().map(|spec| spec.name.as_str());
                tracing::warn!(id, endpoint, "a change of a Nexus endpoint was overridden by one in another cluster");
            }
            Ok(())
        })
        .await
    }

    /// Syncs the endpoints with the peers periodically. Never returns.
    pub(crate) async fn sync_periodically(self) {
        loop {
            if self.table().version.is_some() {
                self.sync_with_peers(SYNC_TIMEOUT).await;
            }
            sleep(SYNC_INTERVAL).await;
        }
    }

    async fn sync_with_peers(&self, max_wait: Duration) {
        let compare = |peer: Peer| async move { self.sync_with(&peer).await };
        compare_with_peers(&self.0.clusters, "Nexus endpoints", max_wait, compare).await;
    }

    async fn sync_with(&self, peer: &Peer) -> Result<(), Status> {
        let mut client = NexusServiceClient::new(peer.channel.clone()).max_decoding_message_size(8 * MAX_SIZE);
        let compared =
            client.tell_endpoints(TellEndpointsRequest { digest: self.table().digest, endpoints: None }).await?;
        let Some(theirs) = compared.into_inner().endpoints else { return Ok(()) };
        let both = self.merge(theirs).await?;
        client
            .tell_endpoints(TellEndpointsRequest { digest: both.digest, endpoints: Some(both.stored.clone()) })
            .await
            .map(drop)
    }
}

/// The error for an unknown endpoint id.
pub(crate) fn not_found(id: &str) -> Status {
    status(Code::NotFound, format!("could not find Nexus endpoint with ID: {id}"), NotFoundFailure::default())
}

/// The name of the document that has all endpoints.
pub const DOCUMENT: &str = "nexus-endpoints";

/// Maximum size of all endpoints together, in bytes.
const MAX_SIZE: usize = 4 << 20;
const MAX_ENDPOINT_SIZE: usize = 64 << 10;
