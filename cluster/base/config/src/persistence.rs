//! `persistence`: the cluster's datastores and its number of shards.

use std::{collections::BTreeMap, path::PathBuf};

use crate::{
    backlog::ReplicationBacklog,
    cassandra::Keyspace,
    database::{Database, Server},
    report::Report,
    search::SearchIndex,
    section::Section,
};

/// The cluster's datastores.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Persistence {
    /// The database with runs and namespaces.
    pub location: Location,
    /// The visibility stores. All are written, and the first is read. If empty, visibility records are kept only in the
    /// default store.
    pub visibility_stores: Vec<VisibilityStoreConfig>,
    /// Number of history shards, from 1 to [`MAX_HISTORY_SHARDS`]. Never changes for a given database.
    pub num_history_shards: u32,
    /// What each shard retains for disconnected peers.
    pub backlog: ReplicationBacklog,
}

/// Where a database is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Location {
    /// An in-memory SQLite database, which is lost when the process ends.
    Memory,
    /// An SQLite file, which is created if it does not exist. A relative path is resolved against the working
    /// directory.
    File(PathBuf),
    /// In PostgreSQL, prepared by `meridian schema setup`.
    Postgres(Database),
    /// In MariaDB or MySQL, prepared by `meridian schema setup`.
    Mysql(Database),
    /// In Cassandra or ScyllaDB, prepared by `meridian schema setup`.
    Cassandra(Box<Keyspace>),
}

/// A visibility store.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct VisibilityStoreConfig {
    /// The name of the datastore.
    pub name: String,
    /// Where the records are kept.
    pub location: VisibilityLocation,
}

/// Where visibility records are kept.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum VisibilityLocation {
    /// In the default store, with the runs.
    Store,
    /// In a separate SQL database.
    Sql(Location),
    /// In a search engine.
    Search(SearchIndex),
}

/// The kind of a datastore.
enum Datastore {
    Database(Location),
    Search(SearchIndex),
}

impl Location {
    /// Whether several processes may share the database.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        match self {
            Self::Memory | Self::File(_) => false,
            Self::Postgres(_) | Self::Mysql(_) | Self::Cassandra(_) => true,
        }
    }
}

impl Persistence {
    pub(crate) fn read(mut persistence: Section<'_>, report: &mut Report) -> Option<Self> {
        let num_history_shards = persistence.integer("numHistoryShards", 1..=i64::from(MAX_HISTORY_SHARDS), report);
        let default = persistence.required_text("defaultStore", "the name of one of the datastores", report);
        let datastores = persistence.section("datastores", report);
        let names = VISIBILITY_STORE_KEYS.map(|key| persistence.text(key, report).filter(|name| !name.is_empty()));
        persistence.refused("advancedVisibilityStore", "is not read any more; write visibilityStore", report);
        let backlog = if persistence.is_set("replicationBacklog") {
            let backlog = persistence.section("replicationBacklog", report);
            backlog.and_then(|section| ReplicationBacklog::read(section, report)).unwrap_or_default()
        } else {
            ReplicationBacklog::default()
        };
        persistence.finish(report);
        let (default, [first, second]) = (default?, names);
        let first = first.unwrap_or_else(|| default.clone());
        let named: Vec<_> = [("defaultStore", default), (VISIBILITY_STORE_KEYS[0], first)]
            .into_iter()
            .chain(second.map(|name| (VISIBILITY_STORE_KEYS[1], name)))
            .collect();
        let stores = read_datastores(datastores?, &named, report);
        let Datastore::Database(location) = stores.get(named[0].1.as_str())? else {
            report.problem(
                "persistence.defaultStore".to_owned(),
                "is a search engine, which can only hold visibility records; sql or cassandra is required",
            );
            return None;
        };
        let lists = visibility_stores(location, &named[1..], &stores, report)?;
        let num_history_shards = u32::try_from(num_history_shards?).expect("in range");
        Some(Self { location: location.clone(), visibility_stores: lists, num_history_shards, backlog })
    }
}

/// The keys that name visibility stores.
const VISIBILITY_STORE_KEYS: [&str; 2] = ["visibilityStore", "secondaryVisibilityStore"];

/// The visibility stores that these keys name.
fn visibility_stores(
    default: &Location,
    named: &[(&str, String)],
    stores: &BTreeMap<&str, Datastore>,
    report: &mut Report,
) -> Option<Vec<VisibilityStoreConfig>> {
    let mut all: Vec<VisibilityStoreConfig> = Vec::new();
    for (key, name) in named {
        let path = format!("persistence.{key}");
        let place = match stores.get(name.as_str())? {
            Datastore::Database(Location::Cassandra(_)) => {
                report.problem(
                    path,
                    "must name a datastore with sql or elasticsearch: Cassandra cannot hold visibility records",
                );
                return None;
            }
            Datastore::Database(location) if location == default => VisibilityLocation::Store,
            Datastore::Database(location) => VisibilityLocation::Sql(location.clone()),
            Datastore::Search(index) => VisibilityLocation::Search(index.clone()),
        };
        if all.iter().any(|other| other.location == place) {
            report.problem(path, "is the same as visibilityStore");
        }
        all.push(VisibilityStoreConfig { name: name.clone(), location: place });
    }
    Some(if matches!(all[..], [VisibilityStoreConfig { location: VisibilityLocation::Store, .. }]) {
        Vec::new()
    } else {
        all
    })
}

/// Reads the datastores that these keys name, leaving out invalid ones.
fn read_datastores<'a>(
    mut datastores: Section<'a>,
    named: &[(&str, String)],
    report: &mut Report,
) -> BTreeMap<&'a str, Datastore> {
    let mut missing: BTreeMap<&str, &str> = named.iter().rev().map(|(key, name)| (name.as_str(), *key)).collect();
    let mut stores = BTreeMap::new();
    for name in datastores.names() {
        if missing.remove(name).is_some() {
            let store = datastores.section(name, report).and_then(|store| read_datastore(store, report));
            stores.extend(store.map(|store| (name, store)));
        } else {
            datastores.inert(name, "no key names this store", report);
        }
    }
    for (name, key) in missing {
        report.problem(datastores.path(name), format!("is missing, and {key} names it"));
    }
    stores
}

fn read_datastore(mut store: Section<'_>, report: &mut Report) -> Option<Datastore> {
    store.refused("customDatastore", "does not exist; there are sql, cassandra and elasticsearch", report);
    store.inert("faultInjection", "the server has no fault injection", report);
    let kinds: Vec<_> = ["sql", "cassandra", "elasticsearch", "customDatastore"]
        .into_iter()
        .filter(|kind| store.is_set(kind))
        .collect();
    if let [first, second, ..] = kinds[..] {
        report.problem(store.path(second), format!("is given together with {first}; a datastore has one kind"));
    }
    let kind = kinds.first().copied().unwrap_or("sql");
    let section = store.section(kind, report);
    store.finish(report);
    match kind {
        "sql" => read_sql(section?, report).map(Datastore::Database),
        "cassandra" => {
            Keyspace::read(section?, report).map(|keyspace| Datastore::Database(Location::Cassandra(keyspace.into())))
        }
        "elasticsearch" => SearchIndex::read(section?, report).map(Datastore::Search),
        _ => None,
    }
}

fn read_sql(mut sql: Section<'_>, report: &mut Report) -> Option<Location> {
    let plugin = sql.required_text("pluginName", "sqlite, postgres12 or mysql8", report)?;
    match plugin.as_str() {
        "sqlite" => read_sqlite(sql, report),
        "postgres12" | "postgres12_pgx" => Database::read(sql, Server::Postgres, report).map(Location::Postgres),
        "mysql8" => Database::read(sql, Server::Mariadb, report).map(Location::Mysql),
        _ => {
            let problem =
                format!("{plugin:?} does not exist yet; there are sqlite, postgres12, postgres12_pgx and mysql8");
            report.problem(sql.path("pluginName"), problem);
            // The other keys belong to an unknown database, so they are not checked.
            None
        }
    }
}

fn read_sqlite(mut sql: Section<'_>, report: &mut Report) -> Option<Location> {
    let name = sql.text("databaseName", report);
    let in_memory = sql.section("connectAttributes", report).and_then(|attributes| read_mode(attributes, report));
    for key in ["user", "password", "connectAddr", "connectProtocol", "tls", "authPlugin"] {
        sql.inert(key, "SQLite is a file and not a server", report);
    }
    for key in ["maxConns", "maxIdleConns", "maxConnLifetime", "taskScanPartitions"] {
        sql.inert(key, "the server chooses how it uses SQLite", report);
    }
    let path = sql.path("databaseName");
    sql.finish(report);
    let (name, in_memory) = (name?, in_memory?);
    if in_memory {
        return Some(Location::Memory);
    }
    let problem = match name.as_str() {
        "" => "is missing; the path of the database is required".to_owned(),
        name if name == ":memory:" || name.starts_with("file:") => {
            format!("is {name:?}; a plain path is required, or connectAttributes: {{mode: memory}} to keep nothing")
        }
        name => return Some(Location::File(PathBuf::from(name))),
    };
    report.problem(path, problem);
    None
}

/// Whether the database is in memory.
fn read_mode(mut attributes: Section<'_>, report: &mut Report) -> Option<bool> {
    let in_memory = attributes.choice("mode", &MODES, report);
    for name in attributes.names().filter(|name| *name != "mode") {
        attributes.inert(name, "the server chooses how it uses SQLite", report);
    }
    in_memory
}

/// `ro` and `rw` are omitted on purpose: a server that may not write or create its database cannot start.
const MODES: [(&str, bool); 2] = [("rwc", false), ("memory", true)];

/// Each shard costs a row, queues and memory for as long as the database lives. A higher number is surely a mistake.
pub const MAX_HISTORY_SHARDS: u32 = 16_384;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::section::tests::read;

    #[test]
    fn locations() {
        let check = |sql: &str, location| {
            let expected = Persistence {
                location,
                visibility_stores: Vec::new(),
                num_history_shards: 4,
                backlog: ReplicationBacklog::default(),
            };
            assert_eq!(read("persistence", &with_sql(sql), Persistence::read), (Some(expected), vec![]), "{sql}");
        };
        let file = Location::File("a.db".into());
        check("pluginName: sqlite, databaseName: a.db", file.clone());
        check("pluginName: sqlite, databaseName: a.db, connectAttributes: {mode: rwc}", file.clone());
        check("pluginName: sqlite, databaseName: a.db, connectAttributes: {mode: }, user: '', maxConns: 0", file);
        check("pluginName: sqlite, databaseName: /var/lib/7.db", Location::File("/var/lib/7.db".into()));
        check("pluginName: sqlite, databaseName: default, connectAttributes: {mode: memory}", Location::Memory);
        check("pluginName: sqlite, connectAttributes: {mode: memory}", Location::Memory);
    }

    #[test]
    fn postgres_by_either_of_its_plugins() {
        for plugin in ["postgres12", "postgres12_pgx"] {
            let keys = "databaseName: m, connectAddr: 'db:5432', user: me, password: hunter2";
            let (found, report) =
                read("persistence", &with_sql(&format!("pluginName: {plugin}, {keys}")), Persistence::read);
            let location = found.expect("accepted").location;
            assert!(matches!(&location, Location::Postgres(database) if database.host == "db"), "{location:?}");
            assert_eq!(report, Vec::<String>::new());
        }
    }

    #[test]
    fn mariadb_by_the_plugin_of_mysql() {
        let keys = "pluginName: mysql8, databaseName: m, connectAddr: 'db:3306', user: me, password: hunter2";
        let (found, report) = read("persistence", &with_sql(keys), Persistence::read);
        let location = found.expect("accepted").location;
        assert!(matches!(&location, Location::Mysql(database) if database.port == 3306), "{location:?}");
        assert_eq!(report, Vec::<String>::new());
    }

    #[test]
    fn sql_problems() {
        check_sql(
            "",
            "! persistence.datastores.default.sql.pluginName: is missing; sqlite, postgres12 or mysql8 is required",
        );
        for plugin in ["postgres", "mysql", "cassandra"] {
            check_sql(
                &format!("pluginName: {plugin}, databaseName: temporal, connectAddr: 'db:1', password: hunter2"),
                &format!(
                    "! persistence.datastores.default.sql.pluginName: \"{plugin}\" does not exist yet; there are sqlite, \
                     postgres12, postgres12_pgx and mysql8"
                ),
            );
        }
        check_sql(
            "pluginName: sqlite",
            "! persistence.datastores.default.sql.databaseName: is missing; the path of the database is required",
        );
        check_sql(
            "pluginName: sqlite, databaseName: ':memory:'",
            "! persistence.datastores.default.sql.databaseName: is \":memory:\"; a plain path is required, or \
             connectAttributes: {mode: memory} to keep nothing",
        );
        check_sql(
            "pluginName: sqlite, databaseName: a.db, connectAttributes: {mode: ro}",
            "! persistence.datastores.default.sql.connectAttributes.mode: is \"ro\"; allowed are: rwc, memory",
        );
    }

    #[test]
    fn sql_notices() {
        check_sql(
            "pluginName: sqlite, databaseName: a.db, maxConns: 20, password: hunter2, journal: off, \
             connectAttributes: {journal_mode: wal, setup: true, cache: }",
            "~ persistence.datastores.default.sql.connectAttributes.journal_mode: has no effect: the server chooses \
             how it uses SQLite\n\
             ~ persistence.datastores.default.sql.connectAttributes.setup: has no effect: the server chooses how it \
             uses SQLite\n\
             ~ persistence.datastores.default.sql.password: has no effect: SQLite is a file and not a server\n\
             ~ persistence.datastores.default.sql.maxConns: has no effect: the server chooses how it uses SQLite\n\
             ~ persistence.datastores.default.sql.journal: is not a known key and is ignored",
        );
    }

    #[test]
    fn stores_of_other_kinds() {
        let check = |datastores: &str, expected: &str| {
            check(&format!("{{numHistoryShards: 1, defaultStore: default, datastores: {{{datastores}}}}}"), expected);
        };
        check(
            "default: {cassandra: {hosts: a, keyspace: k}}",
            "! persistence.visibilityStore: must name a datastore with sql or elasticsearch: Cassandra cannot hold \
             visibility records",
        );
        check(
            "other: {sql: {pluginName: sqlite}}",
            "! persistence.datastores.default: is missing, and defaultStore names it\n\
             ~ persistence.datastores.other: has no effect: no key names this store",
        );
        check("", "! persistence.datastores.default: is missing, and defaultStore names it");
        check(
            "default: {faultInjection: {rate: 0.1}, sql: {pluginName: sqlite, databaseName: a.db}}",
            "~ persistence.datastores.default.faultInjection: has no effect: the server has no fault injection",
        );
        check("default: 1", "! persistence.datastores.default: is a whole number; a section of keys is required");
    }

    #[test]
    fn visibility_uses_the_default_store_unless_a_key_names_another() {
        let check = |keys: &str, names: &[&str], problem: &str| {
            let text = format!(
                "{{numHistoryShards: 1, defaultStore: default, {keys}, datastores: {{\
                 default: {{sql: {{pluginName: sqlite, databaseName: a.db}}}}, \
                 es: {{elasticsearch: {{url: {{host: 'es:9200'}}, indices: {{visibility: v}}}}}}}}}}"
            );
            let (found, report) = read("persistence", &text, Persistence::read);
            assert_eq!(report.iter().find(|line| line.starts_with('!')).map_or("", String::as_str), problem);
            if problem.is_empty() {
                assert_eq!(
                    found
                        .expect(keys)
                        .visibility_stores
                        .iter()
                        .map(|visibility_stores| &visibility_stores.name)
                        .collect::<Vec<_>>(),
                    names
                );
            }
        };
        check("visibilityStore: default", &[], "");
        check("visibilityStore: , secondaryVisibilityStore: ''", &[], "");
        check("visibilityStore: es", &["es"], "");
        check("secondaryVisibilityStore: es", &["default", "es"], "");
        check("visibilityStore: x", &[], "! persistence.datastores.x: is missing, and visibilityStore names it");
        let twice = "! persistence.secondaryVisibilityStore: is the same as visibilityStore";
        check("visibilityStore: es, secondaryVisibilityStore: es", &[], twice);
    }

    #[test]
    fn shards() {
        let sql = "datastores: {default: {sql: {pluginName: sqlite, databaseName: a.db}}}";
        for (shards, wrong) in [("0", "is 0"), ("16385", "is 16385"), ("", "is missing"), ("many", "is text")] {
            check(
                &format!("{{numHistoryShards: {shards}, defaultStore: default, {sql}}}"),
                &format!("! persistence.numHistoryShards: {wrong}; a whole number from 1 to 16384 is required"),
            );
        }
        for shards in [1, 16384] {
            check(&format!("{{numHistoryShards: {shards}, defaultStore: default, {sql}}}"), "");
        }
    }

    #[test]
    fn nothing_at_all() {
        check(
            "",
            "! persistence.numHistoryShards: is missing; a whole number from 1 to 16384 is required\n\
             ! persistence.defaultStore: is missing; the name of one of the datastores is required",
        );
    }

    fn with_sql(sql: &str) -> String {
        format!("{{numHistoryShards: 4, defaultStore: default, datastores: {{default: {{sql: {{{sql}}}}}}}}}")
    }

    #[track_caller]
    fn check_sql(sql: &str, expected: &str) {
        check(&with_sql(sql), expected);
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(read("persistence", text, Persistence::read).1.join("\n"), expected, "{text}");
    }
}
