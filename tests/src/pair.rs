//! Two `meridian server` processes, from the example files that operators start from.

use scratch_postgres::link::Link;

use crate::{
    certificates::Environment,
    cli,
    config::{Config, address},
    proxy::Proxy,
    server::Server,
    stores::Datastore,
};

/// Where the clusters keep their data.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Keep {
    /// In one file per cluster, as in the examples.
    OnDisk,
    /// In memory only.
    InMemory,
}

/// Starts the clusters `a` and `b` on their own ports. They are not joined yet.
///
/// # Panics
///
/// When an example cannot be read, or its cluster does not start.
#[must_use]
pub fn start(name: &str, keep: Keep) -> [Server; 2] {
    start_as(name, |config| selective(kept(config, keep)))
}

/// Like [`start`], but with the examples unchanged except for their ports.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_as_deployed(name: &str) -> [Server; 2] {
    start_as(name, |config| config)
}

/// Like [`start`], with `more` appended to both configurations.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_with(name: &str, keep: Keep, more: &str) -> [Server; 2] {
    start_as(name, |config| selective(kept(config, keep)).append(more))
}

/// Like [`start`], with `more` added to the `global` section of both configurations.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_with_global(name: &str, keep: Keep, more: &str) -> [Server; 2] {
    start_as(name, |config| selective(kept(config, keep)).global(more))
}

/// Like [`start`], but each cluster forwards all APIs to the active cluster, as needed with workers in both.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_forwarding_all(name: &str, keep: Keep) -> [Server; 2] {
    start_as(name, |config| forwarding_all(kept(config, keep)))
}

/// Like [`start_with`] on disk, with this many shards in each cluster.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_with_shards(name: &str, shards: usize, more: &str) -> [Server; 2] {
    start_as(name, |config| selective(config).shards(shards).append(more))
}

/// Start the cluster `b` alone.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn second(name: &str, keep: Keep) -> Server {
    Server::with_config(&format!("{name}-b"), &example("b", keep))
}

/// Starts only cluster `a`, with `more` appended to its configuration.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn alone(name: &str, keep: Keep, more: &str) -> Server {
    Server::with_config(name, &example("a", keep).append(more))
}

/// Starts only cluster `a`, with `more` added to its `global` section.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn alone_with_global(name: &str, keep: Keep, more: &str) -> Server {
    Server::with_config(name, &example("a", keep).global(more))
}

/// Starts only cluster `a`, with the given number of shards.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn alone_with_shards(name: &str, keep: Keep, shards: usize) -> Server {
    Server::with_config(name, &example("a", keep).shards(shards))
}

/// Sets up a database and starts only cluster `a` on it, with `more` appended to its configuration.
///
/// # Panics
///
/// As [`start`], and when the database cannot be set up.
#[must_use]
pub fn alone_on_postgres(name: &str, server: &scratch_postgres::Server, database: &str, more: &str) -> Server {
    on_database(name, "a", &server.url(database), &postgres(server, database), more)
}

/// Starts a third cluster `c`, configured like `b` except for its identity. It is not joined yet.
///
/// # Panics
///
/// When the example cannot be read, or the cluster does not start.
#[must_use]
pub fn third(name: &str, keep: Keep) -> Server {
    third_with_shards(name, keep, 4)
}

/// Like [`third`], with this number of shards.
///
/// # Panics
///
/// As [`third`].
#[must_use]
pub fn third_with_shards(name: &str, keep: Keep, shards: usize) -> Server {
    let config = example("b", keep)
        .shards(shards)
        .replace("cluster-b.db", "cluster-c.db")
        .replace("ClusterName: b", "ClusterName: c")
        .replace("b: {enabled: true, initialFailoverVersion: 2", "c: {enabled: true, initialFailoverVersion: 3");
    Server::with_config(&format!("{name}-c"), &config)
}

/// Register a namespace that is in both clusters, and active in `a`.
///
/// # Panics
///
/// When `a` refuses.
pub fn register(a: &Server, name: &str) {
    let command = "operator namespace create --global --cluster a --cluster b --active-cluster a --retention 3d -n";
    let words: Vec<_> = command.split(' ').chain([name]).collect();
    let _ = cli::temporal(a.address(0), &words).ok();
}

/// Sets up a database and starts cluster `a` or `b` on it.
///
/// # Panics
///
/// As [`start`], and when the database cannot be set up.
#[must_use]
pub fn on_postgres(name: &str, cluster: &str, server: &scratch_postgres::Server, database: &str) -> Server {
    on_database(name, cluster, &server.url(database), &postgres(server, database), "")
}

/// Starts cluster `a` on PostgreSQL, connected through `link`.
///
/// # Panics
///
/// As [`on_postgres`].
#[must_use]
pub fn on_linked_postgres(name: &str, link: &Link, server: &scratch_postgres::Server, database: &str) -> Server {
    on_database(name, "a", &server.url(database), &linked_postgres(link, database), "")
}

/// Starts both clusters like [`start_forwarding_all`], with `a` on PostgreSQL through `link` and `b` on disk.
///
/// # Panics
///
/// As [`on_postgres`].
#[must_use]
pub fn start_forwarding_all_on_linked_postgres(
    name: &str,
    link: &Link,
    server: &scratch_postgres::Server,
    database: &str,
) -> [Server; 2] {
    set_up(&server.url(database));
    let a = forwarding_all(Config::example("a")).set("sql", linked_postgres(link, database));
    let a = Server::with_config(&format!("{name}-a"), &a);
    [a, Server::with_config(&format!("{name}-b"), &forwarding_all(Config::example("b")))]
}

/// Starts cluster `a` on MariaDB, connected through `link`.
///
/// # Panics
///
/// As [`on_postgres`].
#[must_use]
pub fn on_linked_mariadb(name: &str, link: &Link, server: &scratch_mariadb::Server, database: &str) -> Server {
    on_database(name, "a", &server.url(database), &sql("mysql8", database, "tcp", &address(link.port()), "root"), "")
}

/// Like [`on_postgres`], on MariaDB.
///
/// # Panics
///
/// As [`on_postgres`].
#[must_use]
pub fn on_mariadb(name: &str, cluster: &str, server: &scratch_mariadb::Server, database: &str) -> Server {
    let sql = sql("mysql8", database, "unix", &server.socket().display().to_string(), "root");
    on_database(name, cluster, &server.url(database), &sql, "")
}

/// Starts one of the clusters on these stores (see [`crate::stores::with`]), with `more` appended to its configuration. It
/// forwards all APIs to the active cluster.
#[must_use]
pub fn on_stores(name: &str, cluster: &str, stores: &[&Datastore], more: &str) -> Server {
    let config = forwarding_all(Config::example(cluster)).stores(stores).append(more);
    Server::with_config(&format!("{name}-{cluster}"), &config)
}

/// Adds each cluster to the other as a peer, as an operator does.
///
/// # Panics
///
/// When one refuses.
pub fn join(a: &Server, b: &Server) {
    introduce(a.address(0), b.address(0));
    introduce(b.address(0), a.address(0));
}

/// Joins the clusters through links that can be cut. Returns the links to `a` and to `b`.
///
/// # Panics
///
/// When one refuses.
#[must_use]
pub fn join_by_links(a: &Server, b: &Server) -> [Proxy; 2] {
    let links = [a, b].map(|server| Proxy::to(server.address(0)));
    introduce(a.address(0), links[1].address());
    introduce(b.address(0), links[0].address());
    links
}

/// Adds the cluster at `peer` as a peer of the cluster at `address`.
///
/// # Panics
///
/// When it refuses.
pub fn introduce(address: &str, peer: &str) {
    introduce_as(&Environment::default(), address, peer);
}

/// Like [`introduce`], with an operator's credentials.
pub(crate) fn introduce_as(operator: &Environment, address: &str, peer: &str) {
    let frontend = format!("--frontend-address={peer}");
    let command = ["operator", "cluster", "upsert", &frontend, "--enable-connection", "--enable-replication"];
    let _ = cli::temporal_with(operator, &[&command[..], &["--address", address]].concat()).ok();
}

fn start_as(name: &str, change: impl Fn(Config) -> Config) -> [Server; 2] {
    let [a, b] = Config::examples(".");
    [("a", a), ("b", b)].map(|(cluster, config)| Server::with_config(&format!("{name}-{cluster}"), &change(config)))
}

fn example(cluster: &str, keep: Keep) -> Config {
    selective(kept(Config::example(cluster), keep))
}

fn kept(config: Config, keep: Keep) -> Config {
    if keep == Keep::InMemory { config.replace("mode: rwc", "mode: memory") } else { config }
}

/// Forwards only some APIs, because most tests need to see each cluster's own state.
fn selective(config: Config) -> Config {
    config.set("dcRedirectionPolicy", "{policy: selected-apis-forwarding}")
}

fn forwarding_all(config: Config) -> Config {
    config.set("dcRedirectionPolicy", "{policy: all-apis-forwarding}")
}

fn on_database(name: &str, cluster: &str, url: &str, sql: &str, more: &str) -> Server {
    set_up(url);
    Server::with_config(&format!("{name}-{cluster}"), &example(cluster, Keep::OnDisk).set("sql", sql).append(more))
}

fn set_up(url: &str) {
    let _ = cli::meridian(&["schema", "setup", "--store", url]).ok();
}

fn postgres(server: &scratch_postgres::Server, database: &str) -> String {
    sql("postgres12", database, "unix", &server.folder().display().to_string(), "meridian")
}

fn linked_postgres(link: &Link, database: &str) -> String {
    sql("postgres12", database, "tcp", &address(link.port()), "meridian")
}

fn sql(plugin: &str, database: &str, protocol: &str, address: &str, user: &str) -> String {
    let place = format!("connectProtocol: {protocol}, connectAddr: '{address}', user: {user}");
    format!("{{pluginName: {plugin}, databaseName: {database}, {place}}}")
}
