//! Fresh databases and indexes of every kind, in the forms that commands and configuration files use.

use scratch_servers::fresh_name;

use crate::{cli, provision, wait};

/// A datastore with its schema set up.
#[derive(Clone, Debug)]
pub struct Datastore {
    /// The name of the database, keyspace or index.
    pub name: String,
    /// The URL for commands.
    pub url: String,
    /// The entry for `datastores`.
    pub yaml: String,
}

impl Datastore {
    /// A SQLite file that does not exist yet.
    #[must_use]
    pub fn sqlite() -> Self {
        let name = fresh_name();
        let url =
            provision::scratch(&format!("store-{}-{name}", std::process::id())).join("store.db").display().to_string();
        Self { name, yaml: format!("sql: {{pluginName: sqlite, databaseName: '{url}'}}"), url }
    }

    /// In PostgreSQL.
    #[must_use]
    pub fn postgres(server: &scratch_postgres::Server) -> Self {
        let (name, socket) = (server.create(), server.folder().display());
        let place = format!("connectProtocol: unix, connectAddr: '{socket}', user: meridian");
        let yaml = format!("sql: {{pluginName: postgres12, databaseName: {name}, {place}}}");
        Self { url: server.url(&name), name, yaml }.prepared()
    }

    /// In MariaDB.
    #[must_use]
    pub fn mariadb(server: &scratch_mariadb::Server) -> Self {
        let name = server.create();
        let place = format!("connectProtocol: unix, connectAddr: '{}', user: root", server.socket().display());
        let yaml = format!("sql: {{pluginName: mysql8, databaseName: {name}, {place}}}");
        Self { url: server.url(&name), name, yaml }.prepared()
    }

    /// In MySQL, with a password and without TLS.
    #[must_use]
    pub fn mysql(server: &scratch_servers::Server) -> Self {
        let (name, address) = (scratch_servers::mysql::create(server), server.address());
        let login = "user: meridian, password: secret";
        let yaml = format!("sql: {{pluginName: mysql8, databaseName: {name}, connectAddr: '{address}', {login}}}");
        Self { url: scratch_servers::mysql::url(server, &name), name, yaml }.prepared()
    }

    /// In the Cassandra at `host:port`, with additional configuration keys.
    #[must_use]
    pub fn cassandra(address: &str, more: &str) -> Self {
        let name = fresh_name();
        let yaml = format!(
            "cassandra: {{hosts: '{address}', keyspace: {name}, user: cassandra, password: cassandra, {more}}}"
        );
        Self { url: format!("cassandra://cassandra:cassandra@{address}/{name}"), name, yaml }.prepared()
    }

    /// In OpenSearch.
    #[must_use]
    pub fn search(server: &scratch_servers::Server) -> Self {
        let (name, address) = (fresh_name(), server.address());
        let yaml =
            format!("elasticsearch: {{url: {{scheme: http, host: '{address}'}}, indices: {{visibility: {name}}}}}");
        Self { url: format!("http://{address}/{name}"), name, yaml }.prepared()
    }

    /// Sets up the schema.
    #[must_use]
    pub fn prepared(self) -> Self {
        self.replicated(1)
    }

    /// Sets up the schema, with `copies` replicas for a new keyspace or index.
    #[must_use]
    pub fn replicated(self, copies: u32) -> Self {
        // A server that has just started listening may not have loaded its users yet.
        wait::until("the tables", || {
            let done = cli::meridian(&["schema", "setup", &format!("--replicas={copies}"), "--store", &self.url]);
            if done.success { Ok(()) } else { Err(done.err) }
        });
        self
    }
}

/// Replaces a configuration's stores with these: the default store, and up to two visibility stores.
///
/// # Panics
///
/// When the configuration has no shard count.
#[must_use]
pub fn with(config: &str, stores: &[&Datastore]) -> String {
    let (before, rest) = config.split_once("persistence:\n").expect("the section");
    let shards = rest.lines().find(|line| line.contains("numHistoryShards:")).expect("a number of shards");
    let rest: String = rest.split_inclusive('\n').skip_while(|line| line.starts_with(' ')).collect();
    let named =
        ["defaultStore", "visibilityStore", "secondaryVisibilityStore"].into_iter().zip(["default", "first", "second"]);
    let lines = named
        .zip(stores)
        .map(|((key, name), store)| (format!("  {key}: {name}\n"), format!("    {name}: {{{}}}\n", store.yaml)));
    let (keys, stores): (String, String) = lines.unzip();
    format!("{before}persistence:\n{shards}\n{keys}  datastores:\n{stores}{rest}")
}

/// The configuration sections that make every new namespace archive to `uri`, using these providers.
#[must_use]
pub fn archival(providers: &str, uri: &str) -> String {
    let (archive, default) = (
        format!("{{state: enabled, enableRead: true, provider: {{{providers}}}}}"),
        format!("{{state: enabled, URI: '{uri}'}}"),
    );
    format!(
        "archival: {{history: {archive}, visibility: {archive}}}\n\
         namespaceDefaults: {{archival: {{history: {default}, visibility: {default}}}}}\n"
    )
}

/// The provider for an S3 server.
#[must_use]
pub fn s3(server: &scratch_servers::Server) -> String {
    format!("s3store: {{region: us-east-1, endpoint: 'http://{}', s3ForcePathStyle: true}}", server.address())
}
