//! Two `meridian server` processes, from the example files that operators start from.

use std::{fs, path::Path};

use scratch_ports::free_port;
use scratch_postgres::link::Link;

use crate::{
    cli,
    proxy::Proxy,
    server::Server,
    stores::{self, Datastore},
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
    start_as(name, |cluster| example(cluster, keep))
}

/// Like [`start`], but with the examples unchanged except for their ports.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_as_deployed(name: &str) -> [Server; 2] {
    start_as(name, |cluster| deployed(&format!("cluster-{cluster}.yaml")))
}

/// Like [`start`], with `more` appended to both configurations.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_with(name: &str, keep: Keep, more: &str) -> [Server; 2] {
    start_as(name, |cluster| format!("{}{more}\n", example(cluster, keep)))
}

/// Like [`start`], with `more` added to the `global` section of both configurations.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_with_global(name: &str, keep: Keep, more: &str) -> [Server; 2] {
    start_as(name, |cluster| example(cluster, keep).replace("global:\n", &format!("global:\n  {more}\n")))
}

/// Like [`start`], but each cluster forwards all APIs to the active cluster, as needed with workers in both.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_forwarding_all(name: &str, keep: Keep) -> [Server; 2] {
    start_as(name, |cluster| forwarding_all(&example(cluster, keep)))
}

/// Like [`start_with`] on disk, with this many shards in each cluster.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn start_with_shards(name: &str, shards: usize, more: &str) -> [Server; 2] {
    let (usual, base) = ("numHistoryShards: 4", free_port(4));
    [("a", 33), ("b", 133)].map(|(cluster, port)| {
        let text = moved(&example(cluster, Keep::OnDisk), base).replace(usual, &format!("numHistoryShards: {shards}"));
        Server::meridian_from_file(&format!("{name}-{cluster}"), &format!("{text}{more}\n"), base + port)
    })
}

fn forwarding_all(config: &str) -> String {
    let (some, all) = ("policy: selected-apis-forwarding", "policy: all-apis-forwarding");
    assert!(config.contains(some), "the example forwards something else: {config}");
    config.replace(some, all)
}

fn start_as(name: &str, config: impl Fn(&str) -> String) -> [Server; 2] {
    let base = free_port(4);
    [("a", 33), ("b", 133)].map(|(cluster, port)| {
        let text = moved(&config(cluster), base);
        Server::meridian_from_file(&format!("{name}-{cluster}"), &text, base + port)
    })
}

/// Start the cluster `b` alone.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn second(name: &str, keep: Keep) -> Server {
    let base = free_port(4);
    Server::meridian_from_file(&format!("{name}-b"), &moved(&example("b", keep), base), base + 133)
}

/// Starts only cluster `a`, with `more` appended to its configuration.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn alone(name: &str, keep: Keep, more: &str) -> Server {
    let base = free_port(4);
    let text = format!("{}{more}\n", moved(&example("a", keep), base));
    Server::meridian_from_file(name, &text, base + 33)
}

/// Starts only cluster `a`, with `more` added to its `global` section.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn alone_with_global(name: &str, keep: Keep, more: &str) -> Server {
    let base = free_port(4);
    let text = moved(&example("a", keep), base).replace("global:\n", &format!("global:\n  {more}\n"));
    Server::meridian_from_file(name, &text, base + 33)
}

/// Starts only cluster `a`, with the given number of shards.
///
/// # Panics
///
/// As [`start`].
#[must_use]
pub fn alone_with_shards(name: &str, keep: Keep, shards: usize) -> Server {
    let (base, usual) = (free_port(4), "numHistoryShards: 4");
    let text = example("a", keep);
    assert!(text.contains(usual), "the example has other shards: {text}");
    let text = moved(&text, base).replace(usual, &format!("numHistoryShards: {shards}"));
    Server::meridian_from_file(name, &text, base + 33)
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
    let base = free_port(4);
    let text = moved(&example("b", keep), base).replace("numHistoryShards: 4", &format!("numHistoryShards: {shards}"));
    let text = text.replace("cluster-b.db", "cluster-c.db").replace("ClusterName: b", "ClusterName: c");
    let text =
        text.replace("b: {enabled: true, initialFailoverVersion: 2", "c: {enabled: true, initialFailoverVersion: 3");
    Server::meridian_from_file(&format!("{name}-c"), &text, base + 133)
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

fn example(cluster: &str, keep: Keep) -> String {
    // Most tests need to see each cluster's own state.
    let text = deployed(&format!("cluster-{cluster}.yaml")).replace("all-apis-forwarding", "selected-apis-forwarding");
    if keep == Keep::InMemory { text.replace("mode: rwc", "mode: memory") } else { text }
}

/// Reads a file from `deploy`.
pub(crate) fn deployed(name: &str) -> String {
    let example = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(name);
    fs::read_to_string(&example).unwrap_or_else(|error| panic!("{}: {error}", example.display()))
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
    let place = format!("connectAddr: '127.0.0.1:{}', user: meridian", link.port());
    let sql = format!("pluginName: postgres12, databaseName: {database}, connectProtocol: tcp, {place}");
    on_database(name, "a", &server.url(database), &sql, "")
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
    let place = format!("connectAddr: '127.0.0.1:{}', user: meridian", link.port());
    let sql = format!("pluginName: postgres12, databaseName: {database}, connectProtocol: tcp, {place}");
    let a = start_on_database(name, "a", &server.url(database), &sql, &forwarding_all(&example("a", Keep::OnDisk)));
    let base = free_port(4);
    let b = moved(&forwarding_all(&example("b", Keep::OnDisk)), base);
    [a, Server::meridian_from_file(&format!("{name}-b"), &b, base + 133)]
}

fn postgres(server: &scratch_postgres::Server, database: &str) -> String {
    let place = format!("connectAddr: '{}', user: meridian", server.folder().display());
    format!("pluginName: postgres12, databaseName: {database}, connectProtocol: unix, {place}")
}

/// Starts cluster `a` on MariaDB, connected through `link`.
///
/// # Panics
///
/// As [`on_postgres`].
#[must_use]
pub fn on_linked_mariadb(name: &str, link: &Link, server: &scratch_mariadb::Server, database: &str) -> Server {
    let place = format!("connectAddr: '127.0.0.1:{}', user: root", link.port());
    let sql = format!("pluginName: mysql8, databaseName: {database}, connectProtocol: tcp, {place}");
    on_database(name, "a", &server.url(database), &sql, "")
}

/// Like [`on_postgres`], on MariaDB.
///
/// # Panics
///
/// As [`on_postgres`].
#[must_use]
pub fn on_mariadb(name: &str, cluster: &str, server: &scratch_mariadb::Server, database: &str) -> Server {
    let place = format!("connectAddr: '{}', user: root", server.socket().display());
    let sql = format!("pluginName: mysql8, databaseName: {database}, connectProtocol: unix, {place}");
    on_database(name, cluster, &server.url(database), &sql, "")
}

fn on_database(name: &str, cluster: &str, url: &str, sql: &str, more: &str) -> Server {
    start_on_database(name, cluster, url, sql, &format!("{}\n{more}", example(cluster, Keep::OnDisk)))
}

fn start_on_database(name: &str, cluster: &str, url: &str, sql: &str, config: &str) -> Server {
    let _ = cli::meridian(&["schema", "setup", "--store", url]).ok();
    let base = free_port(4);
    let port = if cluster == "a" { 33 } else { 133 };
    let sql = format!("      sql: {{{sql}}}");
    let text = moved(config, base);
    let lines = text.lines().map(|line| if line.trim_start().starts_with("sql:") { sql.as_str() } else { line });
    let text = format!("{}\n", lines.collect::<Vec<_>>().join("\n"));
    assert!(text.contains("connectProtocol"), "the example of {cluster} has no line for sql: {text}");
    Server::meridian_from_file(&format!("{name}-{cluster}"), &text, base + port)
}

/// Starts one of the clusters on these stores (see [`stores::with`]), with `more` appended to its configuration. It
/// forwards all APIs to the active cluster.
#[must_use]
pub fn on_stores(name: &str, cluster: &str, stores: &[&Datastore], more: &str) -> Server {
    let base = free_port(4);
    let text = stores::with(&moved(&forwarding_all(&example(cluster, Keep::OnDisk)), base), stores) + more;
    Server::meridian_from_file(&format!("{name}-{cluster}"), &text, base + if cluster == "a" { 33 } else { 133 })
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
    let frontend = format!("--frontend-address={peer}");
    let command = ["operator", "cluster", "upsert", &frontend, "--enable-connection", "--enable-replication"];
    let _ = cli::temporal(address, &command).ok();
}

/// Returns the text with its ports (69xx and 72xx for `a`, 79xx and 82xx for `b`) moved to the blocks starting at
/// `base`.
pub(crate) fn moved(text: &str, base: u16) -> String {
    let place = |word: &str| match word.parse::<u16>() {
        Ok(port) => match port / 100 {
            72 => (base + port % 100).to_string(),
            82 => (base + 100 + port % 100).to_string(),
            69 => (base + 200 + port % 100).to_string(),
            79 => (base + 300 + port % 100).to_string(),
            _ => word.to_owned(),
        },
        Err(_) => word.to_owned(),
    };
    let mut moved = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.starts_with(|first: char| first.is_ascii_digit());
        let end = rest.find(|next: char| next.is_ascii_digit() != digits).unwrap_or(rest.len());
        moved += &place(&rest[..end]);
        rest = &rest[end..];
    }
    moved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_move() {
        check("grpcPort: 7233, x: \"127.0.0.1:8243\", y: 6933", "grpcPort: 20033, x: \"127.0.0.1:20143\", y: 20233");
        check("30s 172800 10", "30s 172800 10");
    }

    #[track_caller]
    fn check(text: &str, expected: &str) {
        assert_eq!(moved(text, 20_000), expected);
    }
}
