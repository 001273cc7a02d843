//! `meridian store`: copies a cluster's database to another one, backs it up, and checks it.

use std::{
    fmt, fs, io,
    io::Write as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use adapters::Ports;
use cli::{CommandResult, Output};
use reports::text::Text;
use serde::Serialize;
use store::{Failed, cassandra, copy::CopyableStore, mysql, postgres, sqlite};
use store_manager::copying::copy_store;
use tokio::time::Instant;
use tracing::Span;

use super::{
    store_check,
    store_url::{StoreTarget, StoreUrl},
};

/// Commands that operate on a whole database.
#[derive(Debug, clap::Subcommand)]
pub enum Stores {
    /// Copy all data to an empty database of any supported type. No server may be running on either database.
    Copy {
        /// The two databases.
        #[command(flatten)]
        ends: SourceAndTarget,
        /// Give the cluster this number of shards. It must be a multiple or a divisor of each peer's.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(config::MAX_HISTORY_SHARDS)))]
        shards: Option<u32>,
    },
    /// Write a point-in-time snapshot of a database to a new SQLite file. Servers may keep running.
    ///
    /// The snapshot is then checked. If it has damaged runs, the file is kept, and the command exits with 1.
    Backup(SourceAndTarget),
    /// Compare every run of a backup, or of a stopped cluster's database, with its checksums. Exits with 1 if any is damaged.
    Check(Checkable),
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

/// The command's output.
#[derive(Debug, Serialize)]
struct Copied {
    from: Text,
    to: Text,
    /// The number of runs copied; `None` for a backup.
    runs: Option<u64>,
    /// The number of shards that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    shards: Option<u32>,
}

impl Stores {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// [`os::Failed`]. The source is unchanged.
    pub async fn run(&self, output: Output) -> Result<(), os::Failed> {
        let failed = |failed: Failed| os::Failed(failed.0);
        match self {
            Self::Copy { ends, .. } => self.copied(ends).await.map_err(failed)?.write(output),
            Self::Backup(ends) => {
                self.copied(ends).await.map_err(failed)?.write(output)?;
                let verdict = check(&ends.to).await.and_then(|checked| checked.verdict());
                verdict.map_err(|why| os::Failed(format!("the backup is written, but {why}")))
            }
            Self::Check(Checkable { store }) => {
                let checked = check(store).await.map_err(failed)?;
                checked.write(output)?;
                checked.verdict().map_err(|_| os::Failed("the database is damaged".into()))
            }
        }
    }

    async fn copied(&self, ends: &SourceAndTarget) -> Result<Copied, Failed> {
        let (from, to) = (ends.from.read()?, ends.to.read()?);
        if matches!(&from, StoreTarget::File(path) if !path.exists()) {
            return Err(Failed("--from is neither a URL nor a file".into()));
        }
        let runs = match (self, &to) {
            (Self::Copy { shards, .. }, _) => Some(copy(open(&from).await?, &to, *shards).await?),
            (_, StoreTarget::File(file)) => back_up(&from, file).await.map(|()| None)?,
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
    let folder = tempfile::tempdir().map_err(|error| Failed(format!("cannot create a temporary folder: {error}")))?;
    let snapshot = folder.path().join("snapshot");
    sqlite::back_up(&path, &snapshot).await?;
    store_check::check(open(&StoreTarget::File(snapshot)).await?).await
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

async fn copy(from: Arc<dyn CopyableStore>, to: &StoreTarget, shards: Option<u32>) -> Result<u64, Failed> {
    let (to, mut last_report) = (open(to).await?, Instant::now());
    let progress = |runs| {
        if last_report.elapsed() > Duration::from_secs(5) {
            last_report = Instant::now();
            let _ = writeln!(io::stderr(), "{runs} runs so far");
        }
    };
    let runs = copy_store(&*from, &*to, shards, progress).await;
    from.close().await;
    to.close().await;
    runs
}

/// Writes a backup under a temporary name, and renames it to `file` once it is complete.
async fn back_up(from: &StoreTarget, file: &Path) -> Result<(), Failed> {
    let failed = |error: io::Error| Failed(format!("{} cannot be written: {error}", file.display()));
    if file.exists() {
        return Err(Failed(format!("{} already exists", file.display())));
    }
    let folder = PathBuf::from(format!("{}.{}.partial", file.display(), std::process::id()));
    fs::create_dir(&folder).map_err(failed)?;
    let written = async {
        let partial = folder.join("backup");
        let target = StoreTarget::File(partial.clone());
        match from {
            StoreTarget::File(path) => sqlite::back_up(path, &partial).await?,
            StoreTarget::Postgres(options) => _ = copy(postgres::snapshot(options).await?, &target, None).await?,
            StoreTarget::Mysql(options) => _ = copy(mysql::snapshot(options).await?, &target, None).await?,
            _ => {
                return Err(Failed(format!("{from} has no point-in-time reads: use its server's own snapshots")));
            }
        }
        // A cluster that starts from the backup must fetch later writes from its peers.
        sqlite::restored(&partial).await?;
        fs::File::open(&partial).and_then(|partial| partial.sync_all()).map_err(failed)?;
        fs::rename(partial, file).and_then(|()| fs::File::open(folder.join(".."))?.sync_all()).map_err(failed)
    };
    let written = written.await;
    let _ = fs::remove_dir_all(folder);
    written
}

impl fmt::Display for Copied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { from, to, runs: None, .. } => write!(f, "{to} is a backup of {from}"),
            Self { from, to, runs: Some(runs), shards } => {
                write!(f, "Copied {runs} runs from {from} to {to}. Do not start a server on the source again.")?;
                shards.map_or(Ok(()), |shards| write!(f, " Set persistence.numHistoryShards to {shards}."))
            }
        }
    }
}
