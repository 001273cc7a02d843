//! `meridian schema`: sets up or migrates a database or an index, reports its schema version, and marks it as restored
//! from a backup.

use std::fmt;

use cli::{CommandResult, Output};
use os::Failed;
use reports::text::Text;
use serde::Serialize;
use store::{cassandra, mysql, postgres, postgres::schema::SchemaState, sqlite};
use store_manager::store_url::{StoreTarget, StoreUrl};
use visibility::{search, search::SearchIndex};

use super::stores;

/// Commands for preparing a cluster's database.
#[derive(Debug, clap::Subcommand)]
pub enum Schema {
    /// Commands that manage the tables.
    #[command(flatten)]
    Tables(Tables),
    /// Mark the database as restored from a backup. No server may be running on it. When a server starts, it fetches
    /// what the backup lacks from all other clusters before it makes any decisions. This also lets servers start on a database
    /// that `store copy` has superseded.
    Restored(Restored),
}

/// Options for marking a database as restored.
#[derive(Debug, clap::Args)]
pub struct Restored {
    #[command(flatten)]
    database: Database,
    /// Address of a cluster that was connected after the backup was taken, and must also be contacted. May be repeated.
    #[arg(long, value_name = "HOST:PORT", value_parser = address)]
    peer: Vec<String>,
    /// Stop waiting for the clusters named by an earlier --peer.
    #[arg(long, conflicts_with = "peer")]
    forget_peers: bool,
}

fn address(text: &str) -> Result<String, &'static str> {
    metadata::peer::is_address(text).then(|| text.to_owned()).ok_or("host:port is required")
}

/// Commands that manage the tables on a database server. A SQLite file is set up automatically when it is opened.
#[derive(Debug, clap::Subcommand)]
pub enum Tables {
    /// Create the tables in an empty database.
    Setup {
        /// The database to set up.
        #[command(flatten)]
        database: Database,
        /// Number of copies that Cassandra or a search engine keeps. If given, a missing keyspace is created.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        replicas: Option<u32>,
    },
    /// Migrate the schema to the version of this program. Servers of the previous release may keep running.
    Update(Database),
    /// Show the schema version.
    Version(Database),
}

/// Selects a database.
#[derive(Debug, clap::Args)]
pub struct Database {
    /// Database URL: postgres://USER:PASSWORD@HOST:PORT/DATABASE, with ?sslmode=verify-full&sslrootcert=FILE for TLS
    /// and ?host=/FOLDER for a socket; or mysql://USER:PASSWORD@HOST:PORT/DATABASE, with
    /// ?ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE and ?socket=/FILE; or cassandra://USER:PASSWORD@HOST,HOST/KEYSPACE, with
    /// ?datacenter=NAME&caFile=FILE; or https://USER:PASSWORD@HOST:PORT/INDEX. `restored` also accepts the path of a
    /// SQLite file.
    #[arg(long, env = "MERIDIAN_STORE", hide_env_values = true, value_name = "URL")]
    store: StoreUrl,
}

/// The schema versions that the command reports.
#[derive(Debug, Serialize)]
struct Versions {
    store: Text,
    /// The schema version after the command; `None` if there is no schema.
    version: Option<i64>,
    /// The schema version before the command.
    before: Option<i64>,
    /// The schema version that this binary creates and uses.
    known: i64,
}

impl Schema {
    /// Runs the command.
    ///
    /// # Errors
    ///
    /// [`Failed`] if nothing was done.
    pub async fn run(&self, output: Output) -> Result<(), Failed> {
        match self {
            Self::Tables(tables) => tables.run().await.map_err(|failed| Failed(failed.0))?.write(output),
            Self::Restored(restored) => restored.run().await.map_err(|failed| Failed(failed.0))?.write(output),
        }
    }
}

impl Tables {
    async fn run(&self) -> Result<Versions, store::Failed> {
        let (Self::Setup { database, .. } | Self::Update(database) | Self::Version(database)) = self;
        let store = database.store.read()?;
        let (before, latest) = match &store {
            StoreTarget::File(_) => {
                return Err(store::Failed(
                    "expected a URL; a SQLite file is set up automatically when it is opened".into(),
                ));
            }
            StoreTarget::Postgres(options) => {
                (schema_version(options, postgres::schema::inspect(options).await?)?, postgres::schema::latest())
            }
            StoreTarget::Mysql(options) => {
                (schema_version(options, mysql::schema::inspect(options).await?)?, mysql::schema::latest())
            }
            StoreTarget::Cassandra(options) => {
                (schema_version(options, cassandra::schema::inspect(options).await?)?, cassandra::schema::latest())
            }
            StoreTarget::Search(index) => (SearchIndex::new(index.clone())?.version().await?, search::VERSION),
        };
        let version = match (self, &store) {
            (Self::Version(_), _) | (_, StoreTarget::File(_)) => before,
            (Self::Setup { .. }, StoreTarget::Postgres(options)) => Some(postgres::schema::setup(options).await?),
            (Self::Update(_), StoreTarget::Postgres(options)) => Some(postgres::schema::update(options).await?),
            (Self::Setup { .. }, StoreTarget::Mysql(options)) => Some(mysql::schema::setup(options).await?),
            (Self::Update(_), StoreTarget::Mysql(options)) => Some(mysql::schema::update(options).await?),
            (Self::Setup { replicas, .. }, StoreTarget::Cassandra(options)) => {
                Some(cassandra::schema::setup(options, *replicas).await?)
            }
            (Self::Update(_), StoreTarget::Cassandra(options)) => Some(cassandra::schema::update(options).await?),
            (Self::Setup { replicas, .. }, StoreTarget::Search(index)) => {
                SearchIndex::new(index.clone())?.setup(*replicas).await.map(|()| Some(latest))?
            }
            (Self::Update(_), StoreTarget::Search(index)) => {
                SearchIndex::new(index.clone())?.check().await.map(|()| before)?
            }
        };
        Ok(Versions { store: store.to_string().into(), version, before, known: latest })
    }
}

impl Restored {
    async fn run(&self) -> Result<RestoreOutput, store::Failed> {
        let named = self.database.store.read()?;
        let mut store_incarnation = begin_store_incarnation(&named).await?;
        stores::reinstate(&named).await?;
        if self.forget_peers || !self.peer.is_empty() {
            let store = stores::open(&named).await?;
            // Opening the store may have revealed that it is a copy, which starts another store incarnation.
            store_incarnation = store.store_incarnation().await?.number().try_into().unwrap_or(store_incarnation);
            metadata::name_peers(&*store, &self.peer).await?;
            store.close().await;
        }
        Ok(RestoreOutput {
            store: named.to_string().into(),
            life: replicator::ids::StoreIncarnation::from_number(store_incarnation).sequence(),
        })
    }
}

/// Starts a new store incarnation and returns its number.
async fn begin_store_incarnation(store: &StoreTarget) -> Result<i64, store::Failed> {
    Ok(match store {
        StoreTarget::File(path) => sqlite::restored(path).await?,
        StoreTarget::Postgres(options) => postgres::schema::restored(options).await?,
        StoreTarget::Mysql(options) => mysql::schema::restored(options).await?,
        StoreTarget::Cassandra(options) => cassandra::schema::restored(options).await?,
        StoreTarget::Search(_) => {
            return Err(store::Failed("after restoring an index, run meridian visibility rebuild".into()));
        }
    })
}

/// The output of `restored`. The store incarnation is the number of restores plus one.
#[derive(Debug, Serialize)]
struct RestoreOutput {
    store: Text,
    life: i64,
}

impl fmt::Display for RestoreOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { store, life } = self;
        write!(
            f,
            "{store} is at store incarnation {life}. Its cluster resyncs from all peers before it is active \
                 again."
        )
    }
}

/// The version of the schema that was found; `None` if the database is empty.
fn schema_version(options: &impl fmt::Display, found: SchemaState) -> Result<Option<i64>, store::Failed> {
    match found {
        SchemaState::Empty => Ok(None),
        SchemaState::Ours(version) | SchemaState::Expanded(version) => Ok(Some(version)),
        SchemaState::Foreign => Err(store::Failed(format!("{options} holds tables of another program"))),
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { store, version, before, known } = self;
        match (version, before) {
            (None, _) => write!(f, "{store} has no tables yet"),
            (Some(version), None) => write!(f, "{store} was set up with schema version {version}"),
            (Some(version), Some(before)) if version > before => {
                write!(f, "{store} was migrated from schema version {before} to {version}")
            }
            (Some(version), _) if version > known => {
                write!(f, "{store} has schema version {version}, newer than that of this binary ({known})")
            }
            (Some(version), _) => write!(f, "{store} has schema version {version}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text() {
        let check = |version, before, expected: &str| {
            let versions = Versions { store: "database m at db:5432".into(), version, before, known: 1 };
            assert_eq!(versions.render(Output::Text), format!("database m at db:5432 {expected}\n"));
        };
        check(None, None, "has no tables yet");
        check(Some(1), None, "was set up with schema version 1");
        check(Some(1), Some(1), "has schema version 1");
        check(Some(2), Some(1), "was migrated from schema version 1 to 2");
        check(Some(7), Some(7), "has schema version 7, newer than that of this binary (1)");
    }

    #[test]
    fn json() {
        let versions = Versions { store: "database m at db:5432".into(), version: Some(1), before: None, known: 1 };
        let value: serde_json::Value = serde_json::from_str(&versions.render(Output::Json)).unwrap();
        let expected = serde_json::json!({
            "store": "database m at db:5432", "version": 1, "before": null, "known": 1,
        });
        assert_eq!(value, expected);
    }

    #[test]
    fn the_url_is_not_shown() {
        let schema = Schema::Tables(Tables::Update(Database { store: "postgres://u:hunter2@h/d".parse().unwrap() }));
        assert!(!format!("{schema:?}").contains("hunter2"));
    }
}
