//! The namespaces of this cluster.

use std::{
    collections::{BTreeMap, HashMap},
    ops::Bound,
    sync::{Arc, Mutex as SyncMutex, OnceLock, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use environment::Backoff;
use prost::Message;
use proto::temporal::server::api::replication::v1::NamespaceTaskAttributes;
use replicator_types::{
    entropy::Entropy,
    ids::{NamespaceId, StoreIncarnation, WorkflowKey},
    namespace::{
        Change, Federation, Namespace, Refusal, merge,
        merge::ExistingNamespaces,
        recovery, replication,
        settings::{Cause, Overridden},
        stored,
    },
    placement::IdSet,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};
use store::{NamespaceTable, NamespaceWrite, NamespacesWritten};
use tokio::sync::{Mutex, MutexGuard};
use tonic::Status;

use crate::{
    clusters::{Clusters, OpenError},
    detached::detached,
    names::Names,
    ports::Ports,
    status::{namespace_not_found, refused, unavailable},
};

/// Receives every namespace, and then every change as soon as it is durable, in order.
pub type Listener = Box<dyn Fn(&Arc<Namespace>) + Send + Sync>;

/// Receives a namespace whose workflow IDs a command to this process has moved by force, those IDs, and the name of the
/// caller, if known.
pub type ForceListener = Box<dyn Fn(&Namespace, &IdSet, Option<String>) + Send + Sync>;

/// The namespaces of this cluster, all in memory. Clones share them.
///
/// A change returns once it is durable, visible here and delivered to every listener.
#[derive(Clone)]
pub struct Namespaces {
    shared: Arc<Shared>,
}

struct Shared {
    ports: Ports,
    /// The store incarnation.
    store_incarnation: StoreIncarnation,
    clusters: Clusters,
    names: Names,
    table: watch::Sender<Table>,
    writer: Mutex<Writer>,
    entropy: SyncMutex<Entropy>,
    /// Changes whenever a message for peers is published.
    published: watch::Sender<u64>,
    force_listener: OnceLock<ForceListener>,
}

/// The state behind the write lock.
struct Writer {
    /// The notification version of the last change, on which the next write is conditional.
    notification: i64,
    listeners: Vec<Listener>,
}

/// While this is held, no change is in progress in this process.
pub(crate) struct WriteGuard<'a> {
    shared: &'a Shared,
    writer: MutexGuard<'a, Writer>,
}

impl WriteGuard<'_> {
    /// Reloads from the store: another host may have changed something.
    pub(crate) async fn read(&mut self) -> Result<(), Status> {
        self.shared.reload(&mut self.writer).await
    }
}

/// A snapshot of the namespaces.
#[derive(Default)]
pub(crate) struct Table {
    by_id: HashMap<NamespaceId, Arc<Namespace>>,
    /// Ordered, for pagination.
    by_name: BTreeMap<String, NamespaceId>,
}

impl Namespaces {
    /// Read all namespaces.
    ///
    /// # Errors
    ///
    /// When they cannot be read.
    pub async fn open(ports: Ports, clusters: Clusters) -> Result<Self, OpenError> {
        let stored = ports.store.namespaces().await.map_err(OpenError::Unavailable)?;
        let store_incarnation = ports.store.store_incarnation().await.map_err(OpenError::Unavailable)?;
        let notification = stored.notification;
        let table = Table::decode(&stored).map_err(OpenError::Contradiction)?;
        let shared = Shared {
            store_incarnation,
            names: Names::new(clusters.clone()),
            clusters,
            table: watch::Sender::new(table),
            writer: Mutex::new(Writer { notification, listeners: Vec::new() }),
            entropy: SyncMutex::new(Entropy::new(ports.seed)),
            published: watch::Sender::new(0),
            force_listener: OnceLock::new(),
            ports,
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// The store incarnation.
    pub(crate) fn store_incarnation(&self) -> StoreIncarnation {
        self.shared.store_incarnation
    }

    /// Whether a namespace is waiting for other clusters because the store was restored from a backup.
    #[must_use]
    pub fn needs_recovery(&self, namespace: &Namespace) -> bool {
        recovery::needs_recovery(namespace, self.shared.store_incarnation)
    }

    /// Compares names with those of peers.
    pub(crate) fn names(&self) -> &Names {
        &self.shared.names
    }

    /// The namespace of this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<Arc<Namespace>> {
        self.shared.table.borrow().by_name(name).cloned()
    }

    /// The namespace with this id.
    #[must_use]
    pub fn get_by_id(&self, id: NamespaceId) -> Option<Arc<Namespace>> {
        self.shared.table.borrow().by_id.get(&id).cloned()
    }

    /// The namespace of this name, or an error that there is none.
    ///
    /// # Errors
    ///
    /// `NotFound` with its detail.
    pub fn resolve(&self, name: &str) -> Result<Arc<Namespace>, Status> {
        self.get(name).ok_or_else(|| namespace_not_found(name))
    }

    /// All namespaces, ordered by name.
    #[must_use]
    pub fn list(&self) -> Vec<Arc<Namespace>> {
        self.list_after(None, usize::MAX)
    }

    /// At most `limit` namespaces with names above `after`, ordered by name.
    #[must_use]
    pub fn list_after(&self, after: Option<&str>, limit: usize) -> Vec<Arc<Namespace>> {
        let table = self.shared.table.borrow();
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let ids = table.by_name.range::<str, _>((start, Bound::Unbounded)).take(limit);
        ids.map(|(_, id)| table.by_id[id].clone()).collect()
    }

    /// Waits until a namespace differs from `seen`; `None` when it no longer exists.
    pub async fn changed(&self, seen: &Arc<Namespace>) -> Option<Arc<Namespace>> {
        let mut table = self.shared.table.subscribe();
        let other = |table: &Table| table.by_id.get(&seen.id).is_none_or(|now| !Arc::ptr_eq(now, seen));
        match table.wait_for(|table| other(table)).await {
            Ok(table) => table.by_id.get(&seen.id).cloned(),
            Err(_) => None,
        }
    }

    /// Wait until there is a namespace of this name.
    pub async fn appeared(&self, name: &str) -> Option<Arc<Namespace>> {
        let mut table = self.shared.table.subscribe();
        let table = table.wait_for(|table| table.by_name.contains_key(name)).await.ok()?;
        table.by_name(name).cloned()
    }

    /// Calls `listener` with all namespaces, and then with every change. It runs under the write lock, so it must not
    /// block.
    pub async fn listen(&self, listener: Listener) {
        let mut writer = self.shared.writer.lock().await;
        for namespace in self.list() {
            listener(&namespace);
        }
        writer.listeners.push(listener);
    }

    /// Sets the one listener for [`Self::report_forced`].
    pub fn listen_to_forced(&self, listener: ForceListener) {
        _ = self.shared.force_listener.set(listener);
    }

    /// Tells the listener who gave a command that the quorum did not decide, if the command has moved workflow IDs.
    pub fn report_forced(&self, before: &Namespace, after: &Namespace, ids: &IdSet, by: Option<String>) {
        if let Some(listener) = self.shared.force_listener.get().filter(|_| before.placement != after.placement) {
            listener(after, ids, by);
        }
    }

    /// Waits briefly until the connected clusters of a namespace have its latest change.
    pub async fn await_peers(&self, namespace: &Namespace) {
        crate::propagation::await_peers(&self.shared.ports, &self.shared.clusters, namespace).await;
    }

    /// Waits until no change is in progress. While the guard is held, this process changes nothing.
    pub(crate) async fn lock_writes(&self) -> WriteGuard<'_> {
        WriteGuard { shared: &self.shared, writer: self.shared.writer.lock().await }
    }

    /// Changes whenever a namespace does.
    pub(crate) fn watch(&self) -> watch::Receiver<Table> {
        self.shared.table.subscribe()
    }

    /// Changes whenever a message for peers is published.
    pub(crate) fn published(&self) -> watch::Receiver<u64> {
        self.shared.published.subscribe()
    }

    /// Merges a record that a peer sent. Returns whether it changed anything.
    ///
    /// # Errors
    ///
    /// `InvalidArgument` when it can never be merged. Any other error may be transient.
    pub async fn receive(&self, task: NamespaceTaskAttributes) -> Result<bool, Status> {
        let here = self.shared.clusters.own().name.clone();
        // The merge may be decided several times; only the decision that is written is reported.
        let overridden = Arc::new(SyncMutex::new(Vec::new()));
        let found = overridden.clone();
        let decide = move |table: &Table, _: &Federation| {
            let (change, overridden) = change_from_peer(table, &task, &here)?;
            *found.lock().unwrap_or_else(PoisonError::into_inner) = overridden;
            Ok(change)
        };
        let Some(namespace) = self.write(decide).await? else { return Ok(false) };
        for change in overridden.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            log_overridden(&namespace.name, change);
        }
        Ok(true)
    }

    /// Changes a namespace. `decide` gets the current record and returns the change. It is called again after a
    /// conflict with another change.
    ///
    /// # Errors
    ///
    /// The refusal of `decide`, or that the store is unavailable.
    pub async fn change(
        &self,
        name: String,
        decide: impl Fn(&Namespace, Timestamp, &Federation) -> Result<Change, Refusal> + Send + 'static,
    ) -> Result<Arc<Namespace>, Status> {
        let wrote = self.change_if(name, move |old, now, federation| decide(old, now, federation).map(Some)).await?;
        Ok(wrote.expect("a change is written"))
    }

    /// Decides a change, and writes nothing.
    ///
    /// # Errors
    ///
    /// The refusal.
    pub fn preview<T>(&self, decide: impl FnOnce(Timestamp, &Federation) -> Result<T, Refusal>) -> Result<T, Status> {
        decide((self.shared.ports.clock)(), &self.shared.clusters.view().federation)
            .map_err(|it| crate::status::refused(&it))
    }

    /// Like [`Self::change`], but `decide` may return that nothing has to change.
    ///
    /// # Errors
    ///
    /// As [`Self::change`].
    pub async fn change_if(
        &self,
        name: String,
        decide: impl Fn(&Namespace, Timestamp, &Federation) -> Result<Option<Change>, Refusal> + Send + 'static,
    ) -> Result<Option<Arc<Namespace>>, Status> {
        let clock = self.shared.ports.clock.clone();
        self.write(move |table, federation| {
            let old = table.by_name(&name).ok_or_else(|| Refusal::NotFound(name.clone()))?;
            decide(old, clock(), federation)
        })
        .await
    }

    /// Changes many namespaces, in few writes. `decide` gets the current record of each that exists, and the value that belongs to it.
    ///
    /// # Errors
    ///
    /// When the store is unavailable. Some of the namespaces may have been changed.
    pub async fn change_each<T: Clone + Send + 'static>(
        &self,
        values: &BTreeMap<NamespaceId, T>,
        decide: fn(&Namespace, &T, &Federation) -> Option<Change>,
    ) -> Result<(), Status> {
        let values = Vec::from_iter(values.iter().map(|(id, value)| (*id, value.clone())));
        for some in Vec::from_iter(values.chunks(MAX_CHANGES_PER_WRITE).map(<[_]>::to_vec)) {
            self.write_all(move |table, federation| {
                Ok(some.iter().filter_map(|(id, value)| decide(table.by_id.get(id)?, value, federation)).collect())
            })
            .await?;
        }
        Ok(())
    }

    /// Checks that a change does not add a namespace to a cluster where another one has its name. This calls other
    /// clusters, so no lock is held: the change is decided again when it is written.
    pub(crate) async fn check_names(
        &self,
        name: &str,
        decide: impl FnOnce(Option<&Namespace>, Timestamp, &Federation) -> Result<Change, Refusal>,
    ) -> Result<(), Status> {
        let old = self.get(name);
        let decided = decide(old.as_deref(), (self.shared.ports.clock)(), &self.shared.clusters.view().federation);
        match decided {
            Ok(change) => self.names().check_change(old.as_deref(), &change.namespace).await,
            // The change itself will be refused.
            Err(_) => Ok(()),
        }
    }

    /// Like [`Self::change_if`], for a change of the name. `decide` also learns which names are taken. Returns the record.
    pub(crate) async fn rename(
        &self,
        old: &Namespace,
        decide: impl Fn(&Namespace, &dyn Fn(&str) -> bool, Timestamp, &Federation) -> Result<Option<Change>, Refusal>
        + Send
        + 'static,
    ) -> Result<Arc<Namespace>, Status> {
        let (clock, id, name) = (self.shared.ports.clock.clone(), old.id, old.name.clone());
        let rename = move |table: &Table, federation: &Federation| {
            let old = table.by_id.get(&id).ok_or_else(|| Refusal::NotFound(name.clone()))?;
            decide(old, &|name| table.by_name.contains_key(name), clock(), federation)
        };
        self.write(rename).await?.or_else(|| self.get_by_id(id)).ok_or_else(|| namespace_not_found(&old.name))
    }

    /// Deletes the record of a removed namespace that has no runs left.
    ///
    /// # Errors
    ///
    /// When the store is unavailable.
    pub async fn purge(&self, id: NamespaceId) -> Result<(), Status> {
        let shared = self.shared.clone();
        detached(&self.shared.ports.spawn, async move {
            shared.purge(id).await?;
            shared.ports.notify_hosts().await;
            Ok(())
        })
        .await
    }

    /// Resumes a namespace after the store was restored. Returns its failover version.
    ///
    /// # Errors
    ///
    /// When there is no such namespace, or the store is unavailable.
    pub(crate) async fn resume(&self, name: String, ruling: Ruling) -> Result<i64, Status> {
        let (clock, store_incarnation) = (self.shared.ports.clock.clone(), self.shared.store_incarnation);
        let known = name.clone();
        let resume = move |table: &Table, federation: &Federation| {
            let old = table.by_name(&known).ok_or_else(|| Refusal::NotFound(known.clone()))?;
            let unchanged = |suspended| {
                recovery::needs_recovery(old, store_incarnation).then(|| {
                    recovery::resume_unchanged(old, store_incarnation, federation.topology.current(), suspended)
                })
            };
            Ok(match ruling {
                Ruling::Ungoverned if old.is_global => recovery::resume(old, store_incarnation, clock(), federation),
                Ruling::Ungoverned => unchanged(None),
                Ruling::Decided { suspended } => unchanged(suspended),
            })
        };
        self.write(resume).await?;
        self.resolve(&name).map(|namespace| namespace.placement.highest().version.0)
    }

    /// See [`recovery::reinstate_failover`].
    ///
    /// # Errors
    ///
    /// When the store is unavailable.
    pub async fn reinstate_failover(&self, key: WorkflowKey, version: FailoverVersion) -> Result<(), Status> {
        let clock = self.shared.ports.clock.clone();
        let reinstate = move |table: &Table, federation: &Federation| {
            Ok(table
                .by_id
                .get(&key.namespace)
                .and_then(|old| recovery::reinstate_failover(old, &key.workflow, version, clock(), federation)))
        };
        self.write(reinstate).await.map(drop)
    }

    /// Adds a namespace. The first argument of `decide` is whether the name is taken.
    pub(crate) async fn add(
        &self,
        name: String,
        decide: impl Fn(bool, NamespaceId, &Federation) -> Result<Change, Refusal> + Send + 'static,
    ) -> Result<Arc<Namespace>, Status> {
        let shared = self.shared.clone();
        let wrote = self
            .write(move |table, federation| {
                let mut change = decide(table.by_name.contains_key(&name), shared.fresh_id(table), federation)?;
                // A new namespace has lost nothing by the restore.
                change.namespace.resumed_in =
                    shared.store_incarnation.is_restored().then_some(shared.store_incarnation);
                change.namespace.initial_members =
                    shared.clusters.view().initial_members(&change.namespace, shared.store_incarnation);
                Ok(Some(change))
            })
            .await?;
        Ok(wrote.expect("a change is written"))
    }

    async fn write(
        &self,
        decide: impl Fn(&Table, &Federation) -> Result<Option<Change>, Refusal> + Send + 'static,
    ) -> Result<Option<Arc<Namespace>>, Status> {
        Ok(self.write_all(move |table, federation| decide(table, federation).map(Vec::from_iter)).await?.pop())
    }

    async fn write_all(
        &self,
        decide: impl Fn(&Table, &Federation) -> Result<Vec<Change>, Refusal> + Send + 'static,
    ) -> Result<Vec<Arc<Namespace>>, Status> {
        let shared = self.shared.clone();
        detached(&self.shared.ports.spawn, async move {
            let wrote = shared.write(decide).await;
            if !wrote.as_ref().is_ok_and(Vec::is_empty) {
                // The lock is released first: other hosts may be about to notify this one of a change, too.
                shared.ports.notify_hosts().await;
            }
            wrote
        })
        .await
    }

    /// Reloads everything after another host has changed something. Returns once the change is visible here.
    ///
    /// # Errors
    ///
    /// When the store is unavailable.
    pub async fn refresh_from_store(&self) -> Result<(), Status> {
        let mut writer = self.shared.writer.lock().await;
        self.shared.reload(&mut writer).await?;
        // The messages for peers are in the store.
        self.shared.published.send_modify(|step| *step += 1);
        Ok(())
    }
}

impl Shared {
    /// Writes the changes of different namespaces together, and returns their new records.
    async fn write(
        &self,
        decide: impl Fn(&Table, &Federation) -> Result<Vec<Change>, Refusal>,
    ) -> Result<Vec<Arc<Namespace>>, Status> {
        let mut writer = self.writer.lock().await;
        // The records that a write with an unknown outcome would have stored.
        let mut unconfirmed: Option<Vec<Arc<Namespace>>> = None;
        for _ in 0..MAX_ATTEMPTS {
            let stored = |namespace: &Arc<Namespace>| {
                self.table.borrow().by_id.get(&namespace.id).filter(|now| *now == namespace).cloned()
            };
            if let Some(written) = unconfirmed.take().and_then(|records| records.iter().map(stored).collect()) {
                return Ok(written);
            }
            let decided = decide(&self.table.borrow(), &self.clusters.view().federation);
            let changes = decided.map_err(|refusal| refused(&refusal))?;
            if changes.is_empty() {
                return Ok(Vec::new());
            }
            let message = |it: &Change| Some(replication::task(&it.namespace, it.publish?).encode_to_vec().into());
            let publish: Vec<Bytes> = changes.iter().filter_map(message).collect();
            let is_published = !publish.is_empty();
            let records = Vec::from_iter(changes.into_iter().map(|change| Arc::new(change.namespace)));
            let writes = records.iter().map(|it| NamespaceWrite::Put(it.id, stored::encode(it).into())).collect();
            match self.ports.store.write_namespaces(writer.notification, writes, publish).await {
                Ok(NamespacesWritten::Committed { notification }) => {
                    writer.notification = notification;
                    records.iter().for_each(|namespace| self.install(&writer, namespace.clone()));
                    if is_published {
                        self.published.send_modify(|step| *step += 1);
                    }
                    return Ok(records);
                }
                Ok(NamespacesWritten::Conflict) => self.reload(&mut writer).await?,
                Ok(NamespacesWritten::Unknown) => {
                    tracing::warn!(namespace = records[0].name, "the outcome of a namespace write is unknown");
                    unconfirmed = Some(records);
                    self.reload_with_retry(&mut writer).await;
                    // If it was written, so was its message to peers.
                    self.published.send_modify(|step| *step += 1);
                }
                Err(cause) => return Err(unavailable(&cause)),
            }
        }
        Err(Status::unavailable("namespaces are being changed concurrently; try again"))
    }

    async fn purge(&self, id: NamespaceId) -> Result<(), Status> {
        let mut writer = self.writer.lock().await;
        for _ in 0..MAX_ATTEMPTS {
            if !self.table.borrow().by_id.contains_key(&id) {
                return Ok(());
            }
            let write = vec![NamespaceWrite::Delete(id)];
            match self.ports.store.write_namespaces(writer.notification, write, Vec::new()).await {
                Ok(NamespacesWritten::Committed { notification }) => {
                    writer.notification = notification;
                    self.table.send_modify(|table| table.remove(id));
                }
                Ok(NamespacesWritten::Conflict | NamespacesWritten::Unknown) => self.reload(&mut writer).await?,
                Err(cause) => return Err(unavailable(&cause)),
            }
        }
        Err(Status::unavailable("namespaces are being changed concurrently; try again"))
    }

    /// An id that no namespace here has. Even if a seed is used twice, a new namespace must not replace another.
    fn fresh_id(&self, table: &Table) -> NamespaceId {
        let mut entropy = self.entropy.lock().unwrap_or_else(PoisonError::into_inner);
        let mut ids = std::iter::repeat_with(|| NamespaceId(entropy.uuid()));
        ids.find(|id| !table.by_id.contains_key(id)).expect("the sequence of ids is infinite")
    }

    /// Make a durable change visible.
    fn install(&self, writer: &Writer, namespace: Arc<Namespace>) {
        // Listeners first, above all the shards: code that sees the change in the table relies on them knowing it.
        for listener in &writer.listeners {
            listener(&namespace);
        }
        self.table.send_modify(|table| table.put(namespace));
    }

    /// Read everything again, and make changes visible.
    async fn reload(&self, writer: &mut Writer) -> Result<(), Status> {
        let stored = self.ports.store.namespaces().await.map_err(|cause| unavailable(&cause))?;
        let fresh = Table::decode(&stored).map_err(Status::internal)?;
        writer.notification = stored.notification;
        let gone: Vec<_> = {
            let table = self.table.borrow();
            table.by_id.keys().filter(|id| !fresh.by_id.contains_key(id)).copied().collect()
        };
        if !gone.is_empty() {
            self.table.send_modify(|table| gone.iter().for_each(|id| table.remove(*id)));
        }
        let changed: Vec<_> = {
            let table = self.table.borrow();
            let is_changed = |namespace: &&Arc<Namespace>| table.by_id.get(&namespace.id) != Some(*namespace);
            fresh.by_name.values().map(|id| &fresh.by_id[id]).filter(is_changed).cloned().collect()
        };
        for namespace in changed {
            self.install(writer, namespace);
        }
        Ok(())
    }

    /// Reloads, retrying with backoff while the store is unavailable: until then the true state is unknown.
    async fn reload_with_retry(&self, writer: &mut Writer) {
        let mut backoff = Backoff::new(INITIAL_RELOAD_BACKOFF, MAX_RELOAD_BACKOFF);
        while let Err(cause) = self.reload(writer).await {
            tracing::warn!(%cause, "cannot reload the namespaces yet");
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

impl Table {
    fn decode(stored: &NamespaceTable) -> Result<Self, String> {
        let mut table = Self::default();
        for row in &stored.namespaces {
            let namespace = stored::decode(&row.record).map_err(|error| format!("namespace {}: {error}", row.id))?;
            if namespace.id != row.id {
                return Err(format!("namespace {} is stored under the id {}", namespace.id, row.id));
            }
            if let Some(other) = table.by_name.get(&namespace.name) {
                return Err(format!("namespaces {other} and {} have the same name {:?}", row.id, namespace.name));
            }
            table.put(Arc::new(namespace));
        }
        Ok(table)
    }

    fn by_name(&self, name: &str) -> Option<&Arc<Namespace>> {
        self.by_name.get(name).map(|id| &self.by_id[id])
    }

    fn put(&mut self, namespace: Arc<Namespace>) {
        self.remove(namespace.id);
        self.by_name.insert(namespace.name.clone(), namespace.id);
        self.by_id.insert(namespace.id, namespace);
    }

    fn remove(&mut self, id: NamespaceId) {
        if let Some(old) = self.by_id.remove(&id) {
            self.by_name.remove(&old.name);
        }
    }
}

/// The change that results from a peer's record, and the changes of settings that it overrides.
fn change_from_peer(
    table: &Table,
    task: &NamespaceTaskAttributes,
    here: &ClusterName,
) -> Result<(Option<Change>, Vec<Overridden>), Refusal> {
    let by_id = NamespaceId::parse(&task.id).ok().and_then(|id| table.by_id.get(&id));
    let by_name = task.info.as_ref().and_then(|info| table.by_name(&info.name));
    let known = ExistingNamespaces { by_id: by_id.map(Arc::as_ref), by_name: by_name.map(Arc::as_ref) };
    let Some(namespace) = merge::merge(known, task, here)? else { return Ok((None, Vec::new())) };
    let change = Change { publish: merge::operation_to_forward(known.by_id, &namespace), namespace };
    Ok((Some(change), known.by_id.map(|old| merge::overridden(old, task)).unwrap_or_default()))
}

/// Tells operators that a change of theirs is not in force.
fn log_overridden(namespace: &str, Overridden { field, cluster, cause }: &Overridden) {
    let changed_in = cluster.as_ref().map(ClusterName::as_str);
    let cause = match cause {
        Cause::LaterChange(by) => format!("cluster {by} changed it later, without knowing of this change"),
        Cause::TooManySearchAttributes => "the clusters together registered too many attributes of its type".into(),
        Cause::WholeRecord => {
            "all settings were replaced by those of a Temporal cluster, which may not have had this change".into()
        }
    };
    tracing::warn!(namespace, %field, changed_in, cause, "a change of a namespace setting was overridden");
}

/// Maximum attempts of a change on conflicts. Temporal tries a peer's record as often.
const MAX_ATTEMPTS: usize = 30;

/// Backoff between attempts to reload.
const INITIAL_RELOAD_BACKOFF: Duration = Duration::from_millis(50);
const MAX_RELOAD_BACKOFF: Duration = Duration::from_secs(1);
/// How a namespace resumes after a restore.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ruling {
    /// No quorum governs it. If it is active here, this cluster takes a new failover version by itself.
    Ungoverned,
    /// Its record reflects what the quorum has decided since the restore.
    Decided {
        /// If some of this cluster's workflow IDs wait for an operator: their highest failover version.
        suspended: Option<FailoverVersion>,
    },
}

/// Bounds the size of a write, and the time for which it holds other changes back.
const MAX_CHANGES_PER_WRITE: usize = 64;
