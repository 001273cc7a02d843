//! The SQLite store: one file, or in memory.
//!
//! One connection writes, and all queued jobs share its next write and fsync (`writer`, `script`, `statement`,
//! `runner`). Reads use separate connections (`read`). The tables are laid out so that a write touches few pages.

mod backlog;
mod compression;
mod counters;
mod file_identity;
mod loads;
mod numbers;
mod read;
mod runner;
mod scan;
pub(crate) mod schema;
mod script;
mod statement;
mod tuning;
pub(crate) mod value;

mod backup;
mod writer;

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    future::Future,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use environment::Spawner;
use replicator_types::{
    history::Branch,
    ids::{EventId, NamespaceId, RangeId, RunId, ShardId, StoreIncarnation, WorkflowId, WorkflowKey},
    io::{CommitOutcome, Load, Loaded, Transaction},
};
use sqlx::{
    ConnectOptions as _, Connection as _, SqliteConnection,
    sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous},
};
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot};
use uuid::Uuid;

pub use self::{
    backup::{back_up, change_document, create_private, duplicate, read_document},
    tuning::Tuning,
};
use self::{
    file_identity::FileIdentity,
    read::{READERS, Readers},
    runner::unwritten,
    runner::{Runner, Target},
    statement::Script,
    writer::{StandaloneJob, Writer},
};
use crate::{
    ClusterRecord, Failed, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable,
    NamespaceWrite, NamespacesWritten, ScannedRun, Store, StoreFuture, Unavailable, group,
    group::{CommitCost, Job, Queue, WriteError, WriteErrorKind},
    page::{MAX_HISTORY_PAGE_BYTES, PageRequest},
    plan::View,
    reads,
    reads::closed,
    select::{Dialect, Indexes},
    sqlite::{
        counters::{counter, put_counter},
        tuning::BUSY_TIMEOUT,
    },
    table,
    table::{Values, column, counter::Counter, document::Document, message},
    visibility::{Count, Page, VisibilityError, filter::Query},
};

/// Where a database is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Location {
    /// In a file, which is created if missing. SQLite's WAL and a lock file are stored next to it.
    File(PathBuf),
    /// In memory, until the store is dropped.
    Memory,
}

/// Open a database, set up or upgrade its schema, and start its writer on `spawner`.
///
/// # Errors
///
/// The file is not ours, is newer than this binary, is in use by another process, or cannot be read or written.
pub fn open<'a>(location: &'a Location, spawner: &'a Spawner) -> StoreFuture<'a, Result<SqliteStore, Failed>> {
    Box::pin(async move { open_tuned(location, &Tuning::default(), spawner).await })
}

/// Like [`open`], with custom tuning.
///
/// # Errors
///
/// As [`open`].
pub fn open_tuned<'a>(
    location: &'a Location,
    tuning: &'a Tuning,
    spawner: &'a Spawner,
) -> StoreFuture<'a, Result<SqliteStore, Failed>> {
    Box::pin(async move {
        let (mut connection, target, options, lock) = match location {
            Location::File(path) => {
                let lock = lock(path)?;
                let (connection, options) = connect(path, tuning).await?;
                (connection, Target::File(path.clone(), tuning.clone()), Some(options), Some(lock))
            }
            Location::Memory => {
                // Both connections use one cache. A read that was abandoned must not lock a table against the runner.
                let name =
                    format!("file:meridian-{}?mode=memory&cache=shared", IN_MEMORY.fetch_add(1, Ordering::Relaxed));
                let options =
                    common_options(SqliteConnectOptions::new().filename(&name)).pragma("read_uncommitted", "ON");
                let mut connection = options
                    .connect()
                    .await
                    .map_err(|error| Failed(format!("the in-memory database cannot be opened: {error}")))?;
                schema::migrate(&mut connection, schema::SchemaState::Empty, Path::new("memory")).await?;
                (connection, Target::Memory(name), None, None)
            }
        };
        let mut runner = Runner::new(target);
        let store_incarnation = match location {
            Location::File(path) => {
                file_identity::store_incarnation(&mut connection, &mut runner, &FileIdentity::of(path)?)
                    .await
                    .map_err(|error| Failed(format!("the store incarnation cannot be determined: {}", error.text)))?
            }
            Location::Memory => crate::incarnation::of_new_store(),
        };
        let (numbers, reserved) = numbers::read(&mut connection)
            .await
            .map_err(|error| Failed(format!("the tables of the database cannot be read: {error}")))?;
        let connection = Arc::new(Mutex::new(connection));
        let readers = match &options {
            None => Readers::Memory(connection.clone()),
            Some(options) => Readers::File {
                options: Box::new(options.clone().read_only(true)),
                idle: Arc::default(),
                permits: Arc::new(Semaphore::new(READERS as usize)),
            },
        };
        let (jobs, queue) = mpsc::channel(group::QUEUE_CAPACITY);
        let (view, queue) = (View::default(), Queue::new(queue, CommitCost::Low));
        spawner(Box::pin(Writer { connection, options, queue, numbers, reserved, view, runner, lock }.run()));
        Ok(SqliteStore { jobs, readers, store_incarnation })
    })
}

/// The store.
#[derive(Clone)]
pub struct SqliteStore {
    jobs: mpsc::Sender<Job<StandaloneJob>>,
    readers: Readers,
    store_incarnation: StoreIncarnation,
}

impl fmt::Debug for SqliteStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqliteStore").finish_non_exhaustive()
    }
}

pub(crate) const DIALECT: Dialect = Dialect {
    indexes: Indexes::Named,
    numbered: false,
    join: "CROSS JOIN",
    run_id: "lower(substr(hex(v.run), 1, 8) || '-' || substr(hex(v.run), 9, 4) || '-' || substr(hex(v.run), 13, 4) \
             || '-' || substr(hex(v.run), 17, 4) || '-' || substr(hex(v.run), 21))",
};

/// The number of in-memory databases that were opened, which gives each its name.
static IN_MEMORY: AtomicU64 = AtomicU64::new(0);

/// More symbolic links in a row than the system follows.
const MAX_LINKS: usize = 256;

fn common_options(options: SqliteConnectOptions) -> SqliteConnectOptions {
    options
        .disable_statement_logging()
        .foreign_keys(false)
        .busy_timeout(BUSY_TIMEOUT)
        // Buffer the results of one SQL text, so that they are awaited together.
        .row_buffer_size(128)
        .pragma("temp_store", "memory")
}

/// Locks the file that SQLite will open, which is the target of any symbolic links. It may not exist yet.
fn lock(path: &Path) -> Result<File, Failed> {
    let follow = |link: &PathBuf| Some(link.parent()?.join(link.read_link().ok()?));
    let target = std::iter::successors(Some(path.to_owned()), follow).take(MAX_LINKS).last();
    let mut name = target.unwrap_or_default().into_os_string();
    name.push(".lock");
    let failed = |error: std::io::Error| Failed(format!("{} cannot be opened: {error}", path.display()));
    let file = File::options().create(true).truncate(false).write(true).open(&name).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(std::fs::TryLockError::WouldBlock) => {
            Err(Failed(format!("{} is in use by another process", path.display())))
        }
        Err(std::fs::TryLockError::Error(error)) => Err(failed(error)),
    }
}

async fn connect(path: &Path, tuning: &Tuning) -> Result<(SqliteConnection, SqliteConnectOptions), Failed> {
    let failed = |error: sqlx::Error| Failed(format!("{} cannot be opened: {error}", path.display()));
    let plain = SqliteConnectOptions::new().filename(path).busy_timeout(BUSY_TIMEOUT).disable_statement_logging();
    let found = if path.exists() {
        let mut connection = plain.clone().connect().await.map_err(failed)?;
        let found = schema::inspect(&mut connection, path).await?;
        connection.close().await.map_err(failed)?;
        found
    } else {
        // SQLite would let every user read the file. The WAL gets the file's permissions.
        let created = File::options().create(true).append(true).mode(0o600).open(path);
        created.map_err(|error| Failed(format!("{} cannot be opened: {error}", path.display())))?;
        schema::SchemaState::Empty
    };
    let options = common_options(plain)
        .page_size(tuning.page_bytes)
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Full);
    let mut connection = options.clone().connect().await.map_err(failed)?;
    schema::migrate(&mut connection, found, path).await?;
    Ok((connection, options))
}

/// Start a new store incarnation after the file was restored from a backup. Returns its number.
///
/// # Errors
///
/// The file is missing, is not ours, is in use, or cannot be written.
pub fn restored(path: &Path) -> StoreFuture<'_, Result<i64, Failed>> {
    Box::pin(async move {
        if !path.exists() {
            return Err(Failed(format!("{} does not exist", path.display())));
        }
        let _lock = lock(path)?;
        let (mut connection, _) = connect(path, &Tuning::default()).await?;
        let failed = |error: WriteError| Failed(format!("{} cannot be changed: {}", path.display(), error.text));
        let store_incarnation = counter(&mut connection, Counter::StoreIncarnation, 1)
            .await
            .map(crate::incarnation::after_restore)
            .map_err(failed)?;
        let mut script = Script::default();
        put_counter(&mut script, Counter::StoreIncarnation, store_incarnation);
        FileIdentity::of(path)?.store_fingerprint(&mut script);
        Runner::new(Target::File(path.to_owned(), Tuning::default())).write(script).await.map_err(failed)?;
        let closed = connection.close().await;
        closed.map_err(|error| Failed(format!("{} cannot be closed: {error}", path.display())))?;
        Ok(store_incarnation)
    })
}

/// The future of a standalone job.
type JobFuture<'c, T> = Pin<Box<dyn Future<Output = Result<T, WriteError>> + Send + 'c>>;

impl SqliteStore {
    /// Run a standalone job on the writer.
    async fn standalone<T: Send + 'static>(
        &self,
        work: impl for<'c> FnOnce(&'c mut SqliteConnection, &'c mut Runner) -> JobFuture<'c, T> + Send + 'static,
    ) -> Result<Result<T, WriteError>, Unavailable> {
        let (reply, response) = oneshot::channel();
        let standalone: StandaloneJob = Box::new(move |connection, runner| {
            Box::pin(async move {
                let done = work(connection, runner).await;
                let failure = done.as_ref().err().cloned();
                let _ = reply.send(done);
                failure
            })
        });
        self.jobs.send(Job::Standalone(standalone)).await.map_err(|_| closed())?;
        response.await.map_err(|_| closed())
    }

    /// The same for an idempotent job. An unknown outcome is reported as unavailable, so that the caller retries.
    async fn idempotent<T: Send + 'static>(
        &self,
        work: impl for<'c> FnOnce(&'c mut SqliteConnection, &'c mut Runner) -> JobFuture<'c, T> + Send + 'static,
    ) -> Result<T, Unavailable> {
        self.standalone(work).await?.map_err(|error| Unavailable(error.text))
    }

    /// Write a row if the version that `text` selects by `name` is `expected`. Returns the new version.
    async fn compare_and_put<R: table::Record + Send + 'static>(
        &self,
        text: &'static str,
        name: &str,
        expected: Option<i64>,
        row: impl FnOnce(String, i64) -> R + Send + 'static,
    ) -> Result<Option<i64>, Unavailable> {
        let name = name.to_owned();
        self.idempotent(move |connection, runner| {
            Box::pin(async move {
                let read = sqlx::query(text).bind(name.clone());
                let found = read.fetch_optional(&mut *connection).await.map_err(|error| unwritten(&error))?;
                let before = found.map(|row| column::<i64>(&row, 0)).transpose();
                if before.map_err(|error| unwritten(&error))? != expected {
                    return Ok(None);
                }
                let version = expected.unwrap_or(0) + 1;
                let mut script = Script::default();
                script.put([row(name, version)].into_iter());
                runner.write(script).await?;
                Ok(Some(version))
            })
        })
        .await
    }
}

impl Store for SqliteStore {
    fn commit(&self, transaction: Transaction) -> StoreFuture<'_, Result<CommitOutcome, Unavailable>> {
        Box::pin(reads::commit(&self.jobs, transaction))
    }

    fn load(&self, shard: ShardId, load: Load) -> StoreFuture<'_, Loaded> {
        Box::pin(reads::load(&self.readers, &self.jobs, self.store_incarnation, shard, load))
    }

    fn read_history<'a>(
        &'a self,
        _shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        let request = PageRequest { first, end, max_events, max_bytes: MAX_HISTORY_PAGE_BYTES };
        Box::pin(read::history(&self.readers, workflow, branch, request))
    }

    fn read_history_reverse<'a>(
        &'a self,
        _shard: ShardId,
        workflow: &'a WorkflowKey,
        branch: &'a Branch,
        first: EventId,
        end: EventId,
        max_events: usize,
    ) -> StoreFuture<'a, Result<HistoryPage, HistoryError>> {
        let request = PageRequest { first, end, max_events, max_bytes: MAX_HISTORY_PAGE_BYTES };
        Box::pin(read::history_reverse(&self.readers, workflow, branch, request))
    }

    fn list<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
        page_size: usize,
        token: &'a [u8],
    ) -> StoreFuture<'a, Result<Page, VisibilityError>> {
        Box::pin(reads::list(&self.readers, namespace, query, page_size, token))
    }

    fn count<'a>(
        &'a self,
        namespace: NamespaceId,
        query: &'a Query,
    ) -> StoreFuture<'a, Result<Count, VisibilityError>> {
        Box::pin(reads::count(&self.readers, namespace, query))
    }

    fn scan<'a>(
        &'a self,
        namespace: NamespaceId,
        after: Option<(&'a WorkflowId, RunId)>,
        limit: usize,
    ) -> StoreFuture<'a, Result<Vec<ScannedRun>, Unavailable>> {
        Box::pin(scan::runs(&self.readers, namespace, after, limit))
    }

    fn branches<'a>(
        &'a self,
        _: ShardId,
        workflow: &'a WorkflowKey,
        tree: RunId,
    ) -> StoreFuture<'a, Result<Vec<crate::types::ids::BranchId>, Unavailable>> {
        Box::pin(scan::branches(&self.readers, workflow, tree))
    }

    fn compare_visibility<'a>(
        &'a self,
        record: &'a crate::types::io::VisibilityRecord,
    ) -> StoreFuture<'a, Result<crate::Listed, Unavailable>> {
        Box::pin(reads::compare_visibility(&self.readers, record))
    }

    fn namespaces(&self) -> StoreFuture<'_, Result<NamespaceTable, Unavailable>> {
        Box::pin(async move {
            // The version is selected with every row, or alone if there is none, so that both come from one snapshot.
            let text = "SELECT counted.value, namespace.id, namespace.notification, namespace.record \
                        FROM (SELECT ifnull((SELECT value FROM counter WHERE counter = 1), 0) AS value) AS counted \
                        LEFT JOIN namespace ON true ORDER BY namespace.id";
            let rows = read::table(&self.readers, text, Values::default(), |row| {
                let record = match column::<Option<Bytes>>(row, 1)? {
                    Some(_) => Some(table::namespace::read(row, 1)?),
                    None => None,
                };
                Ok((column::<i64>(row, 0)?, record))
            });
            let rows = rows.await?;
            let notification = rows.first().map_or(0, |(notification, _)| *notification);
            Ok(NamespaceTable { notification, namespaces: rows.into_iter().filter_map(|(_, record)| record).collect() })
        })
    }

    fn namespace(&self, id: NamespaceId) -> StoreFuture<'_, Result<Option<NamespaceRecord>, Unavailable>> {
        Box::pin(async move {
            let text = "SELECT id, notification, record FROM namespace WHERE id = ?";
            let mut values = Values::default();
            values.id(id.as_bytes());
            let rows = read::table(&self.readers, text, values, |row| table::namespace::read(row, 0)).await?;
            Ok(rows.into_iter().next())
        })
    }

    fn write_namespaces(
        &self,
        expected: i64,
        writes: Vec<NamespaceWrite>,
        publish: Vec<Bytes>,
    ) -> StoreFuture<'_, Result<NamespacesWritten, Unavailable>> {
        Box::pin(async move {
            let done = self.standalone(move |connection, runner| {
                Box::pin(async move {
                    let before = counter(connection, Counter::Notification, 0).await?;
                    if before != expected {
                        return Ok(NamespacesWritten::Conflict);
                    }
                    let notification = before + 1;
                    let mut script = Script::default();
                    put_counter(&mut script, Counter::Notification, notification);
                    for write in writes {
                        match write {
                            NamespaceWrite::Put(id, record) => {
                                script.put([NamespaceRecord { id, record, notification }].into_iter());
                            }
                            NamespaceWrite::Delete(id) => {
                                script.add("DELETE FROM namespace WHERE id = ?", |values| _ = values.id(id.as_bytes()));
                            }
                        }
                    }
                    let last = counter(connection, Counter::LastMessage, -1).await?;
                    append(&mut script, last, publish);
                    runner.write(script).await?;
                    Ok(NamespacesWritten::Committed { notification })
                })
            });
            match done.await? {
                Ok(written) => Ok(written),
                Err(error) if error.kind == WriteErrorKind::Unknown => Ok(NamespacesWritten::Unknown),
                Err(error) => Err(Unavailable(error.text)),
            }
        })
    }

    fn publish(&self, messages: Vec<Bytes>) -> StoreFuture<'_, Result<i64, Unavailable>> {
        Box::pin(self.idempotent(move |connection, runner| {
            Box::pin(async move {
                let last = counter(connection, Counter::LastMessage, -1).await?;
                let mut script = Script::default();
                let last = append(&mut script, last, messages);
                runner.write(script).await?;
                Ok(last)
            })
        }))
    }

    fn published(&self, after: i64, limit: usize) -> StoreFuture<'_, Result<Vec<(i64, Bytes)>, Unavailable>> {
        Box::pin(async move {
            let text = "SELECT id, message FROM message WHERE id > ? ORDER BY id LIMIT ?";
            let mut values = Values::default();
            values.add(after).add(i64::try_from(limit).unwrap_or(i64::MAX));
            let rows = read::table(&self.readers, text, values, message::Row::read).await?;
            Ok(rows.into_iter().map(|row| (row.id, row.message)).collect())
        })
    }

    fn last_published(&self) -> StoreFuture<'_, Result<i64, Unavailable>> {
        Box::pin(async move {
            let text = "SELECT value FROM counter WHERE counter = 2";
            let rows = read::table(&self.readers, text, Values::default(), |row| column(row, 0)).await?;
            Ok(rows.first().copied().unwrap_or(-1))
        })
    }

    fn published_acks(&self) -> StoreFuture<'_, Result<BTreeMap<String, i64>, Unavailable>> {
        Box::pin(async move {
            let text = "SELECT cluster, id FROM message_ack";
            let rows = read::table(&self.readers, text, Values::default(), message::Ack::read).await?;
            Ok(rows.into_iter().map(|ack| (ack.cluster, ack.id)).collect())
        })
    }

    fn ack_published<'a>(&'a self, cluster: &'a str, id: Option<i64>) -> StoreFuture<'a, Result<(), Unavailable>> {
        let cluster = cluster.to_owned();
        Box::pin(self.idempotent(move |_, runner| {
            Box::pin(async move {
                let mut script = Script::default();
                match id {
                    Some(id) => script.add(
                        "INSERT INTO message_ack VALUES (?, ?) \
                         ON CONFLICT (cluster) DO UPDATE SET id = max(id, excluded.id)",
                        |values| _ = values.add(cluster).add(id),
                    ),
                    None => script.add("DELETE FROM message_ack WHERE cluster = ?", |values| _ = values.add(cluster)),
                }
                runner.write(script).await
            })
        }))
    }

    fn forget_published(&self, id: i64) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.idempotent(move |_, runner| {
            Box::pin(async move {
                let mut script = Script::default();
                script.add("DELETE FROM message WHERE id <= ?", |values| _ = values.add(id));
                runner.write(script).await
            })
        }))
    }

    fn clusters(&self) -> StoreFuture<'_, Result<Vec<ClusterRecord>, Unavailable>> {
        Box::pin(async move {
            let text = "SELECT name, version, record FROM cluster ORDER BY name";
            read::table(&self.readers, text, Values::default(), table::cluster::read).await
        })
    }

    fn put_cluster<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        let text = "SELECT version FROM cluster WHERE name = ?";
        Box::pin(self.compare_and_put(text, name, expected, |name, version| ClusterRecord { name, version, record }))
    }

    fn size(&self) -> StoreFuture<'_, Result<Option<i64>, Unavailable>> {
        let text = "SELECT page_count * page_size FROM pragma_page_count(), pragma_page_size()";
        Box::pin(
            async move { Ok(read::table(&self.readers, text, Values::default(), |row| column(row, 0)).await?.pop()) },
        )
    }

    fn document<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<Option<(i64, Bytes)>, Unavailable>> {
        Box::pin(async move {
            let (text, mut values) = ("SELECT name, version, record FROM document WHERE name = ?", Values::default());
            values.add(name);
            let found = read::table(&self.readers, text, values, table::document::read).await?;
            Ok(found.into_iter().next().map(|Document { version, record, .. }| (version, record)))
        })
    }

    fn put_document<'a>(
        &'a self,
        name: &'a str,
        expected: Option<i64>,
        record: Bytes,
    ) -> StoreFuture<'a, Result<Option<i64>, Unavailable>> {
        let text = "SELECT version FROM document WHERE name = ?";
        Box::pin(self.compare_and_put(text, name, expected, |name, version| Document { name, version, record }))
    }

    fn delete_cluster<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Result<bool, Unavailable>> {
        let name = name.to_owned();
        Box::pin(self.idempotent(move |connection, runner| {
            Box::pin(async move {
                let read = sqlx::query("SELECT 1 FROM cluster WHERE name = ?").bind(name.clone());
                let row = read.fetch_optional(&mut *connection).await.map_err(|error| unwritten(&error))?;
                let mut script = Script::default();
                script.add("DELETE FROM cluster WHERE name = ?", |values| _ = values.add(name));
                runner.write(script).await?;
                Ok(row.is_some())
            })
        }))
    }

    fn ranges(&self) -> StoreFuture<'_, Result<BTreeMap<ShardId, RangeId>, Unavailable>> {
        Box::pin(async move {
            let rows = read::table(&self.readers, table::shard::RANGES, Values::default(), table::shard::read_range);
            Ok(rows.await?.into_iter().collect())
        })
    }

    fn members(&self) -> StoreFuture<'_, Result<Vec<MemberRecord>, Unavailable>> {
        Box::pin(async move {
            let text = "SELECT id, heartbeat, record FROM member ORDER BY id";
            read::table(&self.readers, text, Values::default(), table::member::read).await
        })
    }

    fn put_member(&self, member: MemberRecord) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.idempotent(move |_, runner| {
            Box::pin(async move {
                let mut script = Script::default();
                script.put([member].into_iter());
                runner.write(script).await
            })
        }))
    }

    fn remove_members(&self, ids: Vec<Uuid>) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.idempotent(move |_, runner| {
            Box::pin(async move {
                let mut script = Script::default();
                for id in ids {
                    script.add("DELETE FROM member WHERE id = ?", |values| _ = values.id(id.as_bytes()));
                }
                runner.write(script).await
            })
        }))
    }

    fn store_incarnation(&self) -> StoreFuture<'_, Result<StoreIncarnation, Unavailable>> {
        Box::pin(std::future::ready(Ok(self.store_incarnation)))
    }

    fn set_store_incarnation(&self, next: StoreIncarnation) -> StoreFuture<'_, Result<(), Unavailable>> {
        Box::pin(self.idempotent(move |_, runner| {
            let mut script = Script::default();
            put_counter(&mut script, Counter::StoreIncarnation, next.number().cast_signed());
            Box::pin(runner.write(script))
        }))
    }

    fn begin_incarnation(&self, fresh: Uuid) -> StoreFuture<'_, Result<Identity, Unavailable>> {
        Box::pin(self.idempotent(move |connection, runner| {
            Box::pin(async move {
                let read = sqlx::query("SELECT value FROM counter WHERE counter = 4");
                let row = read.fetch_optional(&mut *connection).await.map_err(|error| unwritten(&error))?;
                let id = row.map(|row| table::id_bytes(&row, 0)).transpose().map_err(|error| unwritten(&error))?;
                let id = id.map_or(fresh, Uuid::from_bytes);
                let incarnation = counter(connection, Counter::Incarnation, 0).await? + 1;
                let mut script = Script::default();
                put_counter(&mut script, Counter::Incarnation, incarnation);
                script.add("INSERT OR REPLACE INTO counter VALUES (4, ?)", |values| _ = values.id(id.as_bytes()));
                runner.write(script).await?;
                Ok(Identity { id, incarnation })
            })
        }))
    }

    fn close(&self) -> StoreFuture<'_, ()> {
        Box::pin(async move {
            // Close the writer last, so that it leaves a self-contained file.
            self.readers.close().await;
            let (done, closed) = oneshot::channel();
            if self.jobs.send(Job::Close(done)).await.is_ok() {
                let _ = closed.await;
            }
        })
    }
}

/// Append messages after `last`. Returns the new last id.
fn append(script: &mut Script, last: i64, messages: Vec<Bytes>) -> i64 {
    if messages.is_empty() {
        return last;
    }
    let rows: Vec<_> = (last + 1..).zip(messages).map(|(id, message)| message::Row { id, message }).collect();
    let last = rows.last().map_or(last, |row| row.id);
    put_counter(script, Counter::LastMessage, last);
    script.put(rows.into_iter());
    last
}
