//! `meridian store`: copies a cluster's database to another one, backs it up, and checks it.

use std::{
    io,
    io::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use adapters::Ports;
use cli::{
    CommandResult, Output,
    store_output::{Copied, RECORD_LATER, Recorded},
};
use replicator::time::Timestamp;
use reports::{text::Text, time};
use store::{
    Failed, cassandra,
    copy::{self, CopyableStore},
    mysql, postgres, sqlite,
};
use store_manager::store_url::{StoreTarget, StoreUrl};
use store_manager::{
    backups::{self, Taken},
    copying::{copy_store, leave},
};
use tokio::time::Instant;
use tracing::Span;

use super::store_check;

/// Commands that operate on a whole database.
#[derive(Debug, clap::Subcommand)]
pub enum Stores {
    /// Copy all data to an empty database of any supported type. No server may be running on either database.
    ///
    /// Unless the source is a backup, it is then marked as superseded, and no server starts on it.
    Copy {
        /// The two databases.
        #[command(flatten)]
        ends: SourceAndTarget,
        /// Give the cluster this number of shards. It must be a multiple or a divisor of each peer's.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(config::MAX_HISTORY_SHARDS)))]
        shards: Option<u32>,
    },
    /// Write a point-in-time snapshot of a database to a new SQLite file. Servers may keep running, except on Cassandra.
    ///
    /// Only the file's owner may read it. The snapshot is then checked, and recorded in the source for `meridian doctor`. If it
    /// has damaged runs, the file is kept, and the command exits with 1.
    Backup(BackupEnds),
    /// Record that another tool has backed up a database, for `meridian doctor` and the metrics. Servers may keep running.
    RecordBackup(OtherBackup),
    /// Compare every run of a backup, or of a stopped cluster's database, with its checksums. Exits with 1 if any is damaged.
    Check(Checkable),
}

/// The database to back up, and the file.
#[derive(Debug, clap::Args)]
pub struct BackupEnds {
    /// The database: a URL as for `meridian schema`, or the path of a SQLite file.
    #[arg(
        long,
        env = "MERIDIAN_STORE",
        hide_env_values = true,
        value_name = "URL",
        required_unless_present = "config"
    )]
    from: Option<StoreUrl>,
    /// Back up the database that this configuration file of a cluster names, whatever --from is.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The new file.
    #[arg(long, env = "MERIDIAN_TARGET_STORE", hide_env_values = true, value_name = "FILE")]
    to: StoreUrl,
}

impl BackupEnds {
    fn source(&self) -> Result<StoreTarget, Failed> {
        match (&self.config, &self.from) {
            (Some(file), _) => StoreTarget::of_configuration(file),
            (None, Some(url)) => url.read(),
            (None, None) => Err(Failed("--from or --config is required".into())),
        }
    }
}

/// A backup that another tool has taken.
#[derive(Debug, clap::Args)]
pub struct OtherBackup {
    /// The database that was backed up: a URL as for `meridian schema`, or the path of a SQLite file.
    #[arg(long, env = "MERIDIAN_STORE", hide_env_values = true, value_name = "URL")]
    store: StoreUrl,
    /// What took the backup, such as `pg_basebackup`.
    #[arg(long, value_name = "NAME")]
    tool: String,
    /// When the backup began, such as 2027-01-05T03:00:00Z. [default: now]
    #[arg(long, value_parser = time::parse_timestamp)]
    time: Option<Timestamp>,
}

/// The database to check.
#[derive(Debug, clap::Args)]
pub struct Checkable {
    /// The path of a backup or SQLite file, or a URL as for `meridian schema`.
    #[arg(env = "MERIDIAN_STORE", hide_env_values = true, value_name = "STORE")]
    store: StoreUrl,
}

/// Source and target databases.
#[derive(Debug, clap::Args)]
pub struct SourceAndTarget {
    /// Source database: a URL as for `meridian schema`, or the path of a SQLite file.
    #[arg(long, env = "MERIDIAN_STORE", hide_env_values = true, value_name = "URL")]
    from: StoreUrl,
    /// Target database, in the same form. Prepare a database on a server with `meridian schema setup` first.
    #[arg(long, env = "MERIDIAN_TARGET_STORE", hide_env_values = true, value_name = "URL")]
    to: StoreUrl,
}

impl Stores {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// [`os::Failed`]. The data of the source is unchanged.
    pub async fn run(&self, output: Output) -> Result<(), os::Failed> {
        let failed = |failed: Failed| os::Failed(failed.0);
        match self {
            Self::Copy { ends, .. } => {
                self.copied(&ends.from.read().map_err(failed)?, &ends.to).await.map_err(failed)?.write(output)
            }
            Self::Backup(ends) => {
                let (began, from) = (os::wall_clock(), ends.source().map_err(failed)?);
                self.copied(&from, &ends.to).await.map_err(failed)?.write(output)?;
                let verdict = check(&ends.to).await.and_then(|checked| checked.verdict());
                verdict.map_err(|why| os::Failed(format!("the backup is written, but {why}")))?;
                if let Err(why) = record(&from, "meridian store backup", began).await {
                    let why = Text::from(why.0);
                    let _ = writeln!(
                        io::stderr(),
                        "The backup is complete, but could not be recorded: {why}\n{RECORD_LATER}"
                    );
                }
                Ok(())
            }
            Self::RecordBackup(OtherBackup { store, tool, time }) => {
                record(&store.read().map_err(failed)?, tool, time.unwrap_or_else(os::wall_clock))
                    .await
                    .map_err(failed)?
                    .write(output)
            }
            Self::Check(Checkable { store }) => {
                let checked = check(store).await.map_err(failed)?;
                checked.write(output)?;
                checked.verdict().map_err(|_| os::Failed("the database is damaged".into()))
            }
        }
    }

    async fn copied(&self, from: &StoreTarget, to: &StoreUrl) -> Result<Copied, Failed> {
        let to = to.read()?;
        if matches!(from, StoreTarget::File(path) if !path.exists()) {
            return Err(Failed("--from is neither a URL nor a file".into()));
        }
        let runs = match (self, &to) {
            (Self::Copy { shards, .. }, _) => Some(move_cluster(from, &to, *shards).await?),
            (_, StoreTarget::File(file)) => back_up(from, file).await.map(|()| None)?,
            _ => return Err(Failed("--to is a URL, but a backup is written to a file".into())),
        };
        let shards = if let Self::Copy { shards, .. } = self { *shards } else { None };
        Ok(Copied { from: from.to_string().into(), to: to.to_string().into(), runs, shards })
    }
}

async fn check(store: &StoreUrl) -> Result<store_check::Checked, Failed> {
    let StoreTarget::File(path) = store.read()? else { return store_check::check(open(&store.read()?).await?).await };
    if !path.exists() {
        return Err(Failed(format!("{} is neither a URL nor a file", path.display())));
    }
    // Opening a file upgrades its schema and records where it lies. A backup must stay as it is, so a snapshot is checked.
    let folder = scratch_beside(&path)?;
    let snapshot = folder.path().join("snapshot");
    sqlite::back_up(&path, &snapshot).await?;
    store_check::check(open(&StoreTarget::File(snapshot)).await?).await
}

/// A folder for a copy of a file. The system's temporary folder is often too small for a database, so it serves only for a file on a
/// medium that cannot be written.
fn scratch_beside(file: &Path) -> Result<tempfile::TempDir, Failed> {
    let mut builder = tempfile::Builder::new();
    let builder = builder.prefix(".meridian-check-");
    let folder = builder.tempdir_in(file.parent().unwrap_or(file)).or_else(|_| builder.tempdir());
    folder.map_err(|error| Failed(format!("cannot create a temporary folder: {error}")))
}

/// Open a store that no server is using.
pub(super) async fn open(store: &StoreTarget) -> Result<Arc<dyn CopyableStore>, Failed> {
    let spawn = Ports::real(Span::none()).spawn;
    Ok(match store {
        StoreTarget::File(path) => Arc::new(sqlite::open(&sqlite::Location::File(path.clone()), &spawn).await?),
        StoreTarget::Postgres(options) => {
            postgres::schema::check_unused(options).await?;
            Arc::new(postgres::open(options, &spawn).await?)
        }
        StoreTarget::Mysql(options) => {
            mysql::schema::check_unused(options).await?;
            Arc::new(mysql::open(options, &spawn).await?)
        }
        StoreTarget::Cassandra(options) => Arc::new(cassandra::open(options, &spawn).await?),
        StoreTarget::Search(_) => return Err(Failed("to populate an index, use meridian visibility rebuild".into())),
    })
}

async fn move_cluster(from: &StoreTarget, to: &StoreTarget, shards: Option<u32>) -> Result<u64, Failed> {
    let source = open(from).await?;
    let moved = async {
        let runs = copy(&*source, to, shards).await?;
        let unmarked = |why: Failed| {
            Failed(format!("the copy is complete, but the source is not marked as superseded: {}", why.0))
        };
        leave(&*source).await.map(|()| runs).map_err(unmarked)
    };
    let runs = moved.await;
    source.close().await;
    runs
}

/// Lets servers start on a database again that `store copy` has superseded.
pub(super) async fn reinstate(store: &StoreTarget) -> Result<(), Failed> {
    match store {
        StoreTarget::File(path) => sqlite::change_document(path, copy::SUPERSEDED, |_| Default::default()).await,
        StoreTarget::Postgres(options) => copy::reinstate(&*postgres::open_documents(options).await?).await,
        StoreTarget::Mysql(options) => copy::reinstate(&*mysql::open_documents(options).await?).await,
        StoreTarget::Cassandra(_) | StoreTarget::Search(_) => copy::reinstate(&*open(store).await?).await,
    }
}

async fn copy(from: &dyn CopyableStore, to: &StoreTarget, shards: Option<u32>) -> Result<u64, Failed> {
    let (to, mut last_report) = (open(to).await?, Instant::now());
    let progress = |runs| {
        if last_report.elapsed() > Duration::from_secs(5) {
            last_report = Instant::now();
            let _ = writeln!(io::stderr(), "{runs} runs so far");
        }
    };
    let runs = copy_store(from, &*to, shards, progress).await;
    to.close().await;
    runs
}

async fn back_up(from: &StoreTarget, file: &Path) -> Result<(), Failed> {
    let write = async |partial: &Path| {
        let snapshot = match from {
            StoreTarget::File(path) => {
                sqlite::back_up(path, partial).await?;
                return copy::check_mark(sqlite::read_document(partial, copy::SUPERSEDED).await?);
            }
            StoreTarget::Postgres(options) => postgres::snapshot(options).await?,
            StoreTarget::Mysql(options) => mysql::snapshot(options).await?,
            // A keyspace has no point-in-time reads. The copy fails if a server writes meanwhile.
            StoreTarget::Cassandra(_) | StoreTarget::Search(_) => open(from).await?,
        };
        sqlite::create_private(partial)
            .map_err(|error| Failed(format!("{} cannot be written: {error}", file.display())))?;
        let copied = copy(&*snapshot, &StoreTarget::File(partial.into()), None).await;
        snapshot.close().await;
        copied.map(drop)
    };
    backups::write_file(file, write).await
}

/// Records a backup in the database that was backed up.
async fn record(store: &StoreTarget, tool: &str, time: Timestamp) -> Result<Recorded, Failed> {
    let taken = Taken::new(tool, time, os::wall_clock())?;
    match store {
        StoreTarget::File(path) if !path.exists() => return Err(Failed("--store is neither a URL nor a file".into())),
        StoreTarget::File(path) => taken.record_in_file(path).await?,
        StoreTarget::Postgres(options) => taken.record(&*postgres::open_documents(options).await?).await?,
        StoreTarget::Mysql(options) => taken.record(&*mysql::open_documents(options).await?).await?,
        StoreTarget::Cassandra(_) => taken.record(&*open(store).await?).await?,
        StoreTarget::Search(_) => return Err(Failed("--store is an index, not the database of a cluster".into())),
    }
    Ok(Recorded { store: store.to_string().into(), tool: tool.into(), time: time::format_timestamp(time) })
}
