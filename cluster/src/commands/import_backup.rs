//! `meridian import-backup`: copies a namespace from a backup into a running cluster. [`backup_reader`] reads the backup,
//! and [`procedures::migration::import_backup`] has the steps.

use std::{path::Path, sync::Arc};

use adapters::Ports;
use backup_reader::Source;
use cli::{Output, migration::BackupCopy};
use os::{Failed, Signals};
use replicator::{entropy::Entropy, ids::NamespaceId};
use store::{cassandra, copy::CopyableStore, mysql, postgres, sqlite};
use store_manager::store_url::{StoreTarget, StoreUrl};
use tracing::Span;

/// The options of the command.
#[derive(Debug, clap::Args)]
pub struct ImportBackup {
    /// The backup: the path of a SQLite file, or the URL of a restored database as for `meridian schema`. A file is
    /// duplicated in the folder for temporary files.
    #[arg(long, env = "MERIDIAN_BACKUP", hide_env_values = true, value_name = "STORE")]
    from: StoreUrl,
    #[command(flatten)]
    copy: BackupCopy,
}

impl ImportBackup {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// [`Failed`]. The backup is unchanged, and the same command can be run again.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        // The default action of a signal would leave the duplicate of a file behind.
        let mut signals = Signals::listen();
        let folder =
            tempfile::tempdir().map_err(|error| Failed(format!("cannot create a temporary folder: {error}")))?;
        tokio::select! {
            biased;
            () = signals.stop_requested() => Err(Failed("interrupted: run the same command again to go on".into())),
            done = Box::pin(self.import(folder.path(), output)) => done,
        }
    }

    async fn import(&self, folder: &Path, output: Output) -> Result<(), Failed> {
        let ports = Ports::real(Span::none());
        let store = open(&self.from, folder, &ports).await.map_err(|why| Failed(format!("--from: {why}")))?;
        let done = async {
            let source = Source::new(store.clone(), &self.copy.namespace, self.copy.query.as_deref()).await?;
            self.copy.run(&source, NamespaceId(Entropy::new(ports.seed).uuid()), output).await
        };
        let done = done.await;
        store.close().await;
        done
    }
}

async fn open(url: &StoreUrl, folder: &Path, ports: &Ports) -> Result<Arc<dyn CopyableStore>, store::Failed> {
    Ok(match url.read()? {
        StoreTarget::File(path) if !path.is_file() => {
            return Err(store::Failed("it is neither a URL nor a file".into()));
        }
        StoreTarget::File(path) => {
            // Opening a file upgrades its schema, and records where it lies.
            let duplicate = folder.join("backup");
            sqlite::duplicate(&path, &duplicate).await?;
            Arc::new(sqlite::open(&sqlite::Location::File(duplicate), &ports.spawn).await?)
        }
        StoreTarget::Postgres(options) => postgres::open_read_only(&options).await?,
        StoreTarget::Mysql(options) => mysql::open_read_only(&options).await?,
        StoreTarget::Cassandra(options) => Arc::new(cassandra::open_read_only(&options, &ports.spawn).await?),
        StoreTarget::Search(_) => {
            return Err(store::Failed("an index has no histories: name the main database".into()));
        }
    })
}
