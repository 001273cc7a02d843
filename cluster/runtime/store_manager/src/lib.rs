//! The stores of a running cluster: opening, measuring, copying and upgrading them, and removing namespaces from them.

pub mod backups;
pub mod copying;
pub mod counted_store;
mod password;
pub mod promotion;
pub mod removals;
pub mod store_url;
pub mod upgrades;
pub mod visibility_stores;
pub mod writability;

use std::sync::Arc;

use config::{Keyspace, Location, Persistence, VisibilityLocation};
use environment::Spawner;
use store::{Address, Failed, Fence, Store, Tls, cassandra, copy, mysql, postgres, sqlite};

/// Opens the store of a configuration.
///
/// `exclusive`: only this process may have it open. `fence`: what happens when another server becomes its primary.
pub(crate) async fn open(
    location: &Location,
    exclusive: bool,
    fence: Option<Fence>,
    spawner: &Spawner,
) -> Result<Arc<dyn Store>, Failed> {
    let store: Arc<dyn Store> = match location {
        Location::Memory => Arc::new(sqlite::open(&sqlite::Location::Memory, spawner).await?),
        Location::File(path) => Arc::new(sqlite::open(&sqlite::Location::File(path.clone()), spawner).await?),
        Location::Postgres(database) => {
            let mut options = postgres_options(database);
            options.max_connections = database.max_connections;
            options.max_lifetime = database.max_connection_lifetime;
            // Another server that is unaware of this one would only steal its shards.
            options.exclusive = exclusive;
            options.fence = fence;
            Arc::new(postgres::open(&options, spawner).await?)
        }
        Location::Mysql(database) => {
            let mut options = mysql_options(database);
            options.max_connections = database.max_connections;
            options.max_lifetime = database.max_connection_lifetime;
            options.exclusive = exclusive;
            options.fence = fence;
            Arc::new(mysql::open(&options, spawner).await?)
        }
        Location::Cassandra(place) => Arc::new(cassandra::open(&keyspace(place)?, spawner).await?),
    };
    copy::check_finished(&*store).await?;
    copy::check_current(&*store).await?;
    Ok(store)
}

/// The connection options for a database of PostgreSQL.
#[must_use]
pub fn postgres_options(database: &config::Database) -> postgres::Options {
    let mut options = postgres::Options::from_address(&address(database));
    options.password_source = database.password_command.clone().map(password::source);
    options
}

/// The connection options for a database of MySQL or MariaDB.
#[must_use]
pub fn mysql_options(database: &config::Database) -> mysql::Options {
    let mut options = mysql::Options::from_address(&address(database));
    options.password_source = database.password_command.clone().map(password::source);
    options
}

/// The connection options for a keyspace.
pub fn keyspace(keyspace: &Keyspace) -> Result<cassandra::Options, Failed> {
    let defaults = cassandra::Options::new(keyspace.nodes.clone(), keyspace.name.clone());
    Ok(cassandra::Options {
        datacenter: keyspace.datacenter.clone(),
        login: keyspace.login.clone().map(|login| (login.user, login.password)),
        tls: keyspace.tls.as_ref().map(tls::Client::settings).transpose().map_err(Failed)?.map(Arc::new),
        consistency: if keyspace.is_quorum_global { cassandra::Consistency::Quorum } else { defaults.consistency },
        serial_consistency: if keyspace.is_serial_global {
            cassandra::SerialConsistency::Serial
        } else {
            defaults.serial_consistency
        },
        connections: keyspace.connections.unwrap_or(defaults.connections),
        connect_timeout: keyspace.connect_timeout.unwrap_or(defaults.connect_timeout),
        timeout: keyspace.timeout.unwrap_or(defaults.timeout),
        allows_periodic_commit_log: keyspace.allows_periodic_commit_log,
        ..defaults
    })
}

/// The store name that clients see, the same as for Temporal's plugins.
pub fn name(location: &Location) -> &'static str {
    match location {
        Location::Memory | Location::File(_) => "sqlite",
        Location::Postgres(_) => "postgres12",
        Location::Mysql(_) => "mysql8",
        Location::Cassandra(_) => "cassandra",
    }
}

/// Like `name`, for the visibility store that serves reads.
pub fn visibility_name(persistence: &Persistence) -> String {
    String::from(match persistence.visibility_stores.first().map(|visibility| &visibility.location) {
        None | Some(VisibilityLocation::Store) => name(&persistence.location),
        Some(VisibilityLocation::Sql(location)) => name(location),
        Some(VisibilityLocation::Search(_)) => "elasticsearch",
    })
}

/// Whether the main store is given visibility records, which it is unless all visibility stores are separate.
#[must_use]
pub fn is_listed_in_main_store(persistence: &Persistence) -> bool {
    let stores = &persistence.visibility_stores;
    stores.is_empty() || stores.iter().any(|it| matches!(it.location, VisibilityLocation::Store))
}

/// Creates the tables in an empty SQL database.
pub(crate) async fn create_schema(location: &Location) -> Result<(), Failed> {
    match location {
        Location::Postgres(database) => postgres::schema::setup(&postgres_options(database)).await.map(drop),
        Location::Mysql(database) => mysql::schema::setup(&mysql_options(database)).await.map(drop),
        Location::Memory | Location::File(_) | Location::Cassandra(_) => Ok(()),
    }
}

fn address(database: &config::Database) -> Address {
    let tls = database.tls.as_ref().map(|tls| Tls {
        authorities: tls.authorities.clone(),
        is_optional: tls.is_optional,
        is_verified: tls.verify_host || tls.authorities.is_some(),
        verify_host: tls.verify_host,
        client: tls.client.clone(),
    });
    Address {
        host: database.host.clone(),
        port: database.port,
        database: database.database.clone(),
        user: database.user.clone(),
        password: database.password.clone(),
        tls,
    }
}
