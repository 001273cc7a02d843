//! The rows that a start decodes and that belong to no run: finds the unreadable ones, and replaces them where that is safe.
//!
//! This happens before any component reads the store, so each component finds its rows readable or missing. If a row held a promise to
//! other clusters, the store is recovered like a restored backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use config::Config;
use documents::document::Replicated;
use futures_util::future::try_join_all;
use metadata::{clusters, nexus_endpoints, routings};
use prost::Message;
use proto::{
    meridian::{
        drill::v1::DrillSchedules,
        evacuation::v1::Evacuations,
        nexus::v1::Endpoints,
        persistence::v1::{RetiredClusters, Upgrade},
        replication::v1::CheckpointRecord,
        routing::v1::{Index, Record},
        shares::v1::{Canaries, TemporaryMoves},
        timeline::v1::FailoverLog,
        verification::v1::{Scrubs, Verifications},
    },
    temporal::server::api::persistence::v1::ClusterMetadata,
};
use quorum::StoredLog;
use quorum_driver::{MEMBER_DOCUMENT, Transport, rollback::declaration};
use replicator::{entropy::Entropy, ids::NamespaceId, namespace::stored};
use store::{
    ClusterRecord, Failed, NamespaceRecord, NamespaceWrite, Store, Unavailable,
    release::{self, Release},
};
use tracing::warn;

/// A row that cannot be decoded.
pub struct DamagedRow {
    table: &'static str,
    key: String,
    remedy: Remedy,
}

impl fmt::Display for DamagedRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the row {:?} of the table {} cannot be read", self.key, self.table)
    }
}

#[derive(Debug, PartialEq)]
enum Remedy {
    /// The document gets this content. Peers send what it lacks.
    Rewrite { version: i64, content: Vec<u8> },
    /// The quorum's member has forgotten its vote and its need for a lease, so it must be admitted anew.
    ForgetMember { version: i64 },
    /// Nothing proves that the store has all its writes. A new store incarnation has new checkpoints.
    RestartCheckpoints,
    /// The cluster's own record is written from its configuration.
    Reconfigure,
    /// The peer is asked to describe itself, and no namespace resumes before it has responded.
    Reconnect { address: String },
    /// The record is deleted, and the recovery fetches it from a peer.
    FetchNamespace(NamespaceId),
    /// The same, if a peer says that it has a copy.
    AskForNamespace(NamespaceId),
    /// Only an operator can decide. The text says what to do.
    Manual(&'static str),
}

impl Remedy {
    fn needs_new_incarnation(&self) -> bool {
        match self {
            Self::ForgetMember { .. } | Self::RestartCheckpoints | Self::Reconnect { .. } => true,
            Self::FetchNamespace(_) | Self::AskForNamespace(_) => true,
            Self::Rewrite { .. } | Self::Reconfigure | Self::Manual(_) => false,
        }
    }
}

/// What a cluster has to rebuild its rows from, unlike a witness.
#[derive(Clone, Copy)]
pub struct Cluster<'a> {
    /// Its configuration.
    pub config: &'a Config,
    /// Reaches its peers.
    pub transport: &'a Transport,
}

/// Replaces all damaged rows, or none. A witness is no `cluster`. If the store needs a new incarnation, the rollback detector
/// restarts the process afterwards.
///
/// # Errors
///
/// A row cannot be rebuilt, or the store is unavailable.
pub async fn mend(store: &dyn Store, cluster: Option<Cluster<'_>>, this: &Release, seed: u64) -> Result<(), Failed> {
    let damaged = find(store, cluster.map(|it| it.config), this).await?;
    if damaged.is_empty() {
        return Ok(());
    }
    // The rows of a later release only look damaged.
    if let Ok(Some((_, upgrade))) = release::read_upgrade(store).await {
        this.check(&upgrade)?;
    }
    for row in &damaged {
        let advice = match row.remedy {
            Remedy::Manual(advice) => advice,
            Remedy::AskForNamespace(id) if !is_shared_with_peer(store, cluster, id).await? => START_PEER,
            _ => continue,
        };
        return Err(Failed(format!("the database is damaged: {row}; {advice}")));
    }
    // This comes first: after a crash, a row that was replaced no longer shows what the store has forgotten.
    if damaged.iter().any(|row| row.remedy.needs_new_incarnation()) {
        let random = Entropy::new(seed).next_u64();
        declaration::declare_lost_writes(store, random).await?;
    }
    for row in damaged {
        warn!(table = row.table, row = row.key.as_str(), "a stored row cannot be read, and is replaced");
        replace(store, row).await?;
    }
    Ok(())
}

/// A conflict needs no retry: another host has then written the document.
async fn replace(store: &dyn Store, row: DamagedRow) -> Result<(), Unavailable> {
    let DamagedRow { key, remedy, .. } = row;
    match remedy {
        Remedy::Rewrite { version, content } => store.put_document(&key, Some(version), content.into()).await.map(drop),
        Remedy::ForgetMember { version } => {
            store.put_document(&key, Some(version), quorum::forgotten_state().into()).await.map(drop)
        }
        Remedy::Reconfigure => store.delete_cluster(&key).await.map(drop),
        Remedy::Reconnect { address } => {
            metadata::name_another_peer(store, &address).await?;
            store.delete_cluster(&key).await.map(drop)
        }
        Remedy::FetchNamespace(id) | Remedy::AskForNamespace(id) => {
            let expected = store.namespaces().await?.notification;
            store.write_namespaces(expected, vec![NamespaceWrite::Delete(id)], Vec::new()).await.map(drop)
        }
        Remedy::RestartCheckpoints | Remedy::Manual(_) => Ok(()),
    }
}

/// The damaged rows of a store. Writes nothing. `config` only affects their remedies.
///
/// # Errors
///
/// The store is unavailable.
pub async fn find(store: &dyn Store, config: Option<&Config>, this: &Release) -> Result<Vec<DamagedRow>, Unavailable> {
    let namespaces = store.namespaces().await?.namespaces;
    let records = store.clusters().await?;
    let mut damaged = damaged_documents(store, &namespaces, records.len() > 1, this).await?;
    for row in &namespaces {
        if !stored::decode(&row.record).is_ok_and(|namespace| namespace.id == row.id) {
            let remedy = remedy_for_namespace(store, row.id).await?;
            damaged.push(DamagedRow { table: "namespace", key: row.id.to_string(), remedy });
        }
    }
    if records.is_empty() {
        damaged.extend(lost_peers(store, &namespaces).await?);
    }
    for row in &records {
        if !decodes::<ClusterMetadata>(&row.record) {
            let remedy = remedy_for_cluster(store, row, config).await?;
            damaged.push(DamagedRow { table: "cluster", key: row.name.clone(), remedy });
        }
    }
    Ok(damaged)
}

/// The peers of a store whose table of clusters has lost all rows, even the cluster's own. Those that it will ask already are left out.
async fn lost_peers(store: &dyn Store, namespaces: &[NamespaceRecord]) -> Result<Vec<DamagedRow>, Unavailable> {
    let readable = namespaces.iter().filter_map(|row| stored::decode(&row.record).ok());
    let members = BTreeSet::from_iter(readable.flat_map(|namespace| namespace.clusters).map(|name| name.to_string()));
    if members.len() < 2 {
        return Ok(Vec::new());
    }
    let checkpoints = store.document(declaration::DOCUMENT).await?.unwrap_or_default().1;
    let (contacts, named) =
        (CheckpointRecord::decode(checkpoints).unwrap_or_default().contacts, metadata::named_peers(store).await?);
    let lost = contacts.into_iter().filter(|(name, address)| members.contains(name) && !named.contains(address));
    Ok(lost.map(|(key, address)| DamagedRow { table: "cluster", key, remedy: Remedy::Reconnect { address } }).collect())
}

/// An unreadable record does not say whether a peer has a copy. The quorum's log may show that without a call.
async fn remedy_for_namespace(store: &dyn Store, id: NamespaceId) -> Result<Remedy, Unavailable> {
    let log = store.document(MEMBER_DOCUMENT).await?.and_then(|(_, bytes)| StoredLog::read(&bytes).ok());
    let governed = log.as_ref().and_then(|log| log.decisions.namespaces.get(&id));
    let is_shared = governed.is_some_and(|it| 1 < it.policy.order.iter().filter(|cluster| it.lists(cluster)).count());
    Ok(if is_shared { Remedy::FetchNamespace(id) } else { Remedy::AskForNamespace(id) })
}

async fn is_shared_with_peer(
    store: &dyn Store,
    cluster: Option<Cluster<'_>>,
    id: NamespaceId,
) -> Result<bool, Unavailable> {
    let Some(Cluster { config, transport }) = cluster else { return Ok(false) };
    for row in store.clusters().await?.into_iter().filter(|row| row.name != config.cluster.name) {
        let Ok(peer) = ClusterMetadata::decode(row.record) else { continue };
        if transport.shares_namespace(&row.name, &peer.cluster_address, id, &config.cluster.name).await {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn remedy_for_cluster(
    store: &dyn Store,
    row: &ClusterRecord,
    config: Option<&Config>,
) -> Result<Remedy, Unavailable> {
    let Some(config) = config else { return Ok(Remedy::Manual(RESTORE)) };
    if row.name == config.cluster.name {
        // The record guards the shard count. With another count, workflows would be looked for in the wrong shards.
        let is_count_confirmed = store.ranges().await?.len() == config.persistence.num_history_shards as usize;
        return Ok(if is_count_confirmed { Remedy::Reconfigure } else { Remedy::Manual(CHECK_SHARD_COUNT) });
    }
    let checkpoints = store.document(declaration::DOCUMENT).await?.unwrap_or_default().1;
    let mut addresses = BTreeMap::<String, String>::new();
    addresses.extend(config.cluster.peers.clone());
    addresses.extend(CheckpointRecord::decode(checkpoints).unwrap_or_default().contacts);
    Ok(addresses.remove(&row.name).map_or(Remedy::Manual(NAME_PEER), |address| Remedy::Reconnect { address }))
}

/// A document that a start decodes.
struct Document {
    name: String,
    is_readable: fn(&[u8]) -> bool,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    /// A record of the control plane. It merges with the copies of peers, and a cluster without peers can do without it.
    Replicated,
    Endpoints,
    Routing(NamespaceId),
    RoutingIndex,
    RetiredClusters,
    Upgrade,
    Checkpoints,
    Member,
}

impl Document {
    fn of<M: Message + Default>(name: &str, kind: Kind) -> Self {
        Self { name: name.to_owned(), is_readable: decodes::<M>, kind }
    }

    fn replicated<M: Replicated>() -> Self {
        Self::of::<M>(M::NAME, Kind::Replicated)
    }

    /// All but the routings, of which each namespace may have one.
    fn fixed() -> Vec<Self> {
        vec![
            Self::of::<Upgrade>(release::DOCUMENT, Kind::Upgrade),
            Self::of::<CheckpointRecord>(declaration::DOCUMENT, Kind::Checkpoints),
            Self { name: MEMBER_DOCUMENT.to_owned(), is_readable: is_member_readable, kind: Kind::Member },
            Self::of::<RetiredClusters>(clusters::RETIRED, Kind::RetiredClusters),
            Self::of::<Endpoints>(nexus_endpoints::DOCUMENT, Kind::Endpoints),
            Self::of::<Index>(routings::INDEX, Kind::RoutingIndex),
            Self::replicated::<Evacuations>(),
            Self::replicated::<FailoverLog>(),
            Self::replicated::<DrillSchedules>(),
            Self::replicated::<Verifications>(),
            Self::replicated::<Scrubs>(),
            Self::replicated::<Canaries>(),
            Self::replicated::<TemporaryMoves>(),
        ]
    }
}

fn decodes<M: Message + Default>(bytes: &[u8]) -> bool {
    M::decode(bytes).is_ok()
}

fn is_member_readable(bytes: &[u8]) -> bool {
    StoredLog::read(bytes).is_ok()
}

/// What the other rows say about the remedy for a document.
struct Surroundings<'a> {
    release: &'a Release,
    has_peers: bool,
    /// The namespaces that no other cluster has.
    unshared: BTreeSet<NamespaceId>,
    /// The namespaces that have a routing.
    routed: Index,
}

async fn damaged_documents(
    store: &dyn Store,
    namespaces: &[NamespaceRecord],
    has_peers: bool,
    this: &Release,
) -> Result<Vec<DamagedRow>, Unavailable> {
    let index = store.document(routings::INDEX).await?.unwrap_or_default().1;
    let routed: Vec<NamespaceId> = match Index::decode(index) {
        Ok(index) => index.namespace_ids.iter().filter_map(|id| NamespaceId::parse(id).ok()).collect(),
        Err(_) => namespaces.iter().map(|row| row.id).collect(),
    };
    let mut all = Document::fixed();
    all.extend(routed.into_iter().map(|id| Document::of::<Record>(&routings::name(id), Kind::Routing(id))));
    let reads = Vec::from_iter(all.iter().map(|document| store.document(&document.name)));
    let rows = try_join_all(reads).await?;

    let readable = namespaces.iter().filter_map(|row| stored::decode(&row.record).ok());
    let unshared = readable.filter(|namespace| !namespace.is_replicated()).map(|namespace| namespace.id).collect();
    let mut surroundings = Surroundings { release: this, has_peers, unshared, routed: Index::default() };
    for (document, row) in all.iter().zip(&rows) {
        if let (Kind::Routing(id), Some(_)) = (document.kind, row) {
            surroundings.routed.namespace_ids.push(id.to_string());
        }
    }
    let mut damaged = Vec::new();
    for (document, row) in all.into_iter().zip(rows) {
        let Some((version, bytes)) = row else { continue };
        if !(document.is_readable)(&bytes) {
            let remedy = remedy_for_document(document.kind, version, &bytes, &surroundings);
            damaged.push(DamagedRow { table: "document", key: document.name, remedy });
        }
    }
    Ok(damaged)
}

fn remedy_for_document(kind: Kind, version: i64, damaged: &[u8], surroundings: &Surroundings<'_>) -> Remedy {
    let rewrite = |content: Vec<u8>| Remedy::Rewrite { version, content };
    match kind {
        Kind::Endpoints if !surroundings.has_peers => Remedy::Manual(SET_AGAIN),
        Kind::Routing(namespace) if surroundings.unshared.contains(&namespace) => Remedy::Manual(SET_AGAIN),
        Kind::Replicated | Kind::Endpoints | Kind::Routing(_) => rewrite(Vec::new()),
        Kind::RoutingIndex => rewrite(surroundings.routed.encode_to_vec()),
        Kind::RetiredClusters => Remedy::Manual(FORGET_RETIRED),
        Kind::Upgrade => match salvage_upgrade(damaged, surroundings.release) {
            Some(upgrade) => rewrite(upgrade.encode_to_vec()),
            None => Remedy::Manual(RESTORE),
        },
        Kind::Checkpoints => Remedy::RestartCheckpoints,
        Kind::Member => Remedy::ForgetMember { version },
    }
}

/// The format is the first field, so damage further on spares it. It cannot be guessed: it keeps out releases that would misread the data.
fn salvage_upgrade(damaged: &[u8], this: &Release) -> Option<Upgrade> {
    let mut readable_part = Upgrade::default();
    _ = readable_part.merge(damaged);
    let format = readable_part.format;
    (1..=this.format).contains(&format).then(|| Upgrade { format, release: this.version.into() })
}

const RESTORE: &str = "restore a backup";
const START_PEER: &str = "no cluster that answers has a copy: start one that has, or restore a backup";
const CHECK_SHARD_COUNT: &str = "it is rebuilt only if numHistoryShards equals the number of stored shards: correct that setting, or restore a backup";
const NAME_PEER: &str = "delete the row, and run `meridian schema restored` with `--peer` and that cluster's address";
const SET_AGAIN: &str = "no other cluster has a copy: restore a backup, or delete the row and make its settings again";
const FORGET_RETIRED: &str = "restore a backup, or delete the row and never add a retired cluster's database again";

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, reason = "a test has a runtime of its own")]

    use std::sync::Arc;

    use environment::Spawner;
    use replicator::ids::StoreIncarnation;
    use store::sqlite::{self, Location, SqliteStore};

    use super::*;

    /// A field that ends too early.
    const GARBAGE: &[u8] = b"\x7a\x05cut";

    async fn store_with_damage_in(documents: &[&str]) -> SqliteStore {
        let spawner: Spawner = Arc::new(|task| drop(tokio::spawn(task)));
        let store = sqlite::open(&Location::Memory, &spawner).await.expect("opens");
        for name in documents {
            store.put_document(name, None, GARBAGE.into()).await.expect("written");
        }
        store
    }

    async fn damaged_keys(store: &dyn Store) -> Vec<String> {
        find(store, None, Release::current()).await.expect("read").into_iter().map(|row| row.key).collect()
    }

    #[tokio::test]
    async fn only_a_forgotten_promise_begins_a_store_incarnation() {
        for (name, is_restored) in [("scrubs", false), ("routings", false), ("checkpoints", true), ("quorum", true)] {
            let store = store_with_damage_in(&[name]).await;
            assert_eq!(damaged_keys(&store).await, [name]);
            mend(&store, None, Release::current(), 1).await.expect("mended");
            assert!(damaged_keys(&store).await.is_empty(), "{name}");
            let checkpoints = store.document(declaration::DOCUMENT).await.expect("read");
            let named = checkpoints.map(|(_, bytes)| CheckpointRecord::decode(bytes).expect("readable").incarnation);
            let named = named.map(|number| StoreIncarnation::from_number(number.cast_signed()));
            assert_eq!(named.is_some_and(|it| it.is_restored()), is_restored, "{name}");
        }
    }

    #[tokio::test]
    async fn a_row_without_a_copy_is_named_and_nothing_is_replaced() {
        let store = store_with_damage_in(&["scrubs", "nexus-endpoints"]).await;
        let Failed(text) = mend(&store, None, Release::current(), 1).await.expect_err("it has no peer");
        assert!(text.contains("\"nexus-endpoints\" of the table document") && text.ends_with(SET_AGAIN), "{text}");
        assert_eq!(damaged_keys(&store).await, ["nexus-endpoints", "scrubs"]);
    }

    #[test]
    fn the_format_of_an_upgrade_is_kept_and_never_guessed() {
        let this = Release::current();
        let salvaged = |format: u32, length: usize| {
            let whole = Upgrade { format, release: "0.5.0".into() }.encode_to_vec();
            salvage_upgrade(&whole[..length], this).map(|upgrade| upgrade.format)
        };
        assert_eq!([salvaged(3, 8), salvaged(3, 1), salvaged(this.format + 1, 8)], [Some(3), None, None]);
    }
}
