//! Peers that a restored cluster has to consult although its backup does not know them: those of its configuration, and
//! those that the operator names with `schema restored --peer`. Each is connected if it knows this cluster.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use replicator_types::{identity::Database, namespace::recovery};
use store::{Store, Unavailable};
use tonic::{Code, Status};

use crate::{
    clusters::{Clusters, Join},
    namespaces::Namespaces,
};

/// The named peers that are still to be connected. Clones share them.
#[derive(Clone)]
pub(crate) struct NamedPeers {
    store: Arc<dyn Store>,
    clusters: Clusters,
    /// Their addresses.
    pending: Arc<watch::Sender<BTreeSet<String>>>,
}

/// Has the next server on a restored store consult the clusters at these addresses. Replaces those named before.
///
/// # Errors
///
/// When the store is unavailable.
pub async fn name_peers(store: &dyn Store, addresses: &[String]) -> Result<(), Unavailable> {
    loop {
        let (version, _) = read(store).await?;
        if store.put_document(DOCUMENT, version, addresses.join("\n").into()).await?.is_some() {
            return Ok(());
        }
    }
}

/// Like [`name_peers`], but keeps the addresses that were named before.
///
/// # Errors
///
/// When the store is unavailable.
pub async fn name_another_peer(store: &dyn Store, address: &str) -> Result<(), Unavailable> {
    loop {
        let (version, mut named) = read(store).await?;
        named.retain(|other| other != address);
        named.push(address.to_owned());
        if store.put_document(DOCUMENT, version, named.join("\n").into()).await?.is_some() {
            return Ok(());
        }
    }
}

/// The addresses that the next server on a restored store will consult.
///
/// # Errors
///
/// When the store is unavailable.
pub async fn named_peers(store: &dyn Store) -> Result<Vec<String>, Unavailable> {
    Ok(read(store).await?.1)
}

impl NamedPeers {
    pub(crate) async fn open(
        store: Arc<dyn Store>,
        clusters: Clusters,
        namespaces: &Namespaces,
    ) -> Result<Self, Unavailable> {
        let (mut pending, store_incarnation, all) =
            (BTreeSet::new(), namespaces.store_incarnation(), namespaces.list());
        if store_incarnation.is_restored() {
            pending.extend(read(&*store).await?.1);
        }
        // Once every namespace has resumed, a cluster that the store does not know is one that an operator has removed.
        if store_incarnation.is_restored()
            && (all.is_empty() || all.iter().any(|known| recovery::needs_recovery(known, store_incarnation)))
        {
            let view = clusters.view();
            let unknown = clusters.own().configured_peers.iter().filter(|(name, _)| !view.records.contains_key(name));
            pending.extend(unknown.map(|(_, address)| address.clone()));
        }
        Ok(Self { store, clusters, pending: Arc::new(watch::Sender::new(pending)) })
    }

    pub(crate) fn pending(&self) -> BTreeSet<String> {
        self.pending.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<BTreeSet<String>> {
        self.pending.subscribe()
    }

    /// Connects all pending peers, however long they take to respond.
    pub(crate) async fn connect(&self) {
        join_all(self.pending().into_iter().map(|address| self.connect_with_retry(address))).await;
    }

    async fn connect_with_retry(&self, address: String) {
        let mut is_logged = false;
        while let Err(status) = self.connect_one(&address).await {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(address, cause = status.message(), "a peer that must be consulted is not connected yet");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        self.pending.send_modify(|pending| _ = pending.remove(&address));
    }

    async fn connect_one(&self, address: &str) -> Result<(), Status> {
        let own = self.clusters.own();
        let knows_us = match self.clusters.describe(address, own.name.as_str()).await {
            Ok(known) => own.compared_with(&known.cluster_id) == Database::Same,
            Err(status) if status.code() == Code::NotFound => false,
            Err(status) => return Err(status),
        };
        if knows_us {
            let join = Join { address: address.to_owned(), connection: true, replication: true, ..Join::default() };
            let response = self.clusters.probe(&join).await?;
            if !self.clusters.view().peers.contains_key(&response.cluster_name.as_str().into()) {
                self.clusters.add_or_update(join, response).await?;
            }
        } else {
            tracing::warn!(address, "the cluster at this address does not know this cluster, so it is not consulted");
        }
        self.remove_stored(address).await.map_err(|cause| crate::status::unavailable(&cause))
    }

    /// Removes an address from the stored list: if an operator disconnects the peer later, the next start must not
    /// reconnect it.
    async fn remove_stored(&self, address: &str) -> Result<(), Unavailable> {
        loop {
            let (version, mut named) = read(&*self.store).await?;
            let before = named.len();
            named.retain(|other| other != address);
            if named.len() == before
                || self.store.put_document(DOCUMENT, version, named.join("\n").into()).await?.is_some()
            {
                return Ok(());
            }
        }
    }
}

/// The version of the document, and its addresses.
async fn read(store: &dyn Store) -> Result<(Option<i64>, Vec<String>), Unavailable> {
    let Some((version, text)) = store.document(DOCUMENT).await? else { return Ok((None, Vec::new())) };
    Ok((Some(version), String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()))
}

/// The document has one address per line.
const DOCUMENT: &str = "peers-to-ask";

/// How long to wait before retrying a peer that did not respond.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
