//! A multi-process cluster on one database, with one service per process.

use std::{fs, net::TcpStream};

use scratch_ports::free_port;
use serde_json::{Value, json};

use crate::{
    certificates::Authority, cli, config::Config, launch::Launch, pages::Metrics, server::Server, stores::Datastore,
    wait, written,
};

/// The processes of a cluster.
#[derive(Debug)]
pub struct Apart {
    /// The processes, each with the service that it runs.
    pub hosts: Vec<(&'static str, Server)>,
    database: String,
    /// The first port of the first process.
    base: u16,
}

impl Apart {
    /// Start a process for each of these services, on a fresh database of `server`.
    ///
    /// # Panics
    ///
    /// When the database cannot be prepared, or a process does not start.
    #[must_use]
    pub fn start(name: &str, server: &scratch_postgres::Server, services: &[&'static str]) -> Self {
        Self::start_as("a", name, server, services, "")
    }

    /// Like [`Self::start`], but the hosts connect to each other only over TLS and accept only each other's gossip.
    /// Each presents the certificate `host` of `authority`.
    ///
    /// # Panics
    ///
    /// As [`Self::start`], and when the gossip key cannot be written.
    #[must_use]
    pub fn start_by_tls(
        name: &str,
        authority: &Authority,
        server: &scratch_postgres::Server,
        services: &[&'static str],
    ) -> Self {
        let global = internode(authority) + REFRESH;
        Start { global: &global, ..Start::of("a", name, services) }.on(server, |_| {})
    }

    /// Starts the clusters `a` and `b` with TLS on all connections. Hosts of a cluster present the certificate `host`
    /// of `authority` to each other, and their cluster's certificate to everyone else. The clusters are not joined yet.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn pair_by_tls(
        name: &str,
        authority: &Authority,
        server: &scratch_postgres::Server,
        services: &[&'static str],
    ) -> [Self; 2] {
        ["host", "a", "b"].iter().for_each(|shown| authority.issue(shown, shown));
        let folder = authority.folder().display();
        let count = u16::try_from(services.len()).expect("a few");
        let base = free_port(2 * count);
        let bases = [("a", base), ("b", base + PORTS * count)];
        bases.map(|(cluster, base)| {
            let (peer, there) = bases.into_iter().find(|(other, _)| *other != cluster).expect("there are two");
            let own = format!("certFile: {folder}/{cluster}.pem, keyFile: {folder}/{cluster}.key");
            let more = format!(
                "    frontend:
      server: {{{own}, clientCaFiles: [{folder}/ca.pem], requireClientAuth: true}}
    remoteClusters:
      \"127.0.0.1:{there}\":
        server: {{{own}}}
        client: {{rootCaFiles: [{folder}/ca.pem], serverName: {peer}}}
"
            );
            let global = internode(authority) + &more + REFRESH;
            let name = format!("{name}-{cluster}");
            let start = Start { global: &global, base, is_probed: false, ..Start::of(cluster, &name, services) };
            start.on(server, |_| {})
        })
    }

    /// Like [`Self::start`], for cluster `a` or `b`, with more lines in the section `global`. The clusters are not joined
    /// yet.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn start_as(
        cluster: &str,
        name: &str,
        server: &scratch_postgres::Server,
        services: &[&'static str],
        global: &str,
    ) -> Self {
        Start { global, ..Start::of(cluster, name, services) }.on(server, |_| {})
    }

    /// Like [`Self::start`], but the database records each host's writes.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn start_noted(name: &str, server: &scratch_postgres::Server, services: &[&'static str]) -> Self {
        Start::of("a", name, services).on(server, |database| written::note(server, database))
    }

    /// Start a process for each of these services, on these stores.
    #[must_use]
    pub fn start_on(name: &str, stores: &[&Datastore], services: &[&'static str]) -> Self {
        Start::of("a", name, services).each(&stores[0].name, |config, _| config.stores(stores))
    }

    /// The database that all hosts share.
    #[must_use]
    pub fn database(&self) -> &str {
        &self.database
    }

    /// A host's database user name.
    ///
    /// # Panics
    ///
    /// When `host` exceeds `u16::MAX`.
    #[must_use]
    pub fn user(&self, host: usize) -> String {
        user(&self.database, u16::try_from(host).expect("a few"))
    }

    /// The address on which other hosts call a host.
    #[must_use]
    pub fn internal_address(&self, host: usize) -> String {
        self.address(host, INTERNAL)
    }

    /// The address of a frontend's HTTP API and console.
    #[must_use]
    pub fn http_address(&self, host: usize) -> String {
        self.address(host, HTTP)
    }

    /// A host's metrics.
    #[must_use]
    pub fn metrics(&self, host: usize) -> Metrics {
        Metrics::read(&self.address(host, METRICS))
    }

    /// The metrics of a host that may still be starting.
    ///
    /// # Errors
    ///
    /// The host does not accept connections yet.
    pub fn metrics_yet(&self, host: usize) -> Result<Metrics, String> {
        let address = self.address(host, METRICS);
        drop(TcpStream::connect(&address).map_err(|error| format!("{address}: {error}"))?);
        Ok(Metrics::read(&address))
    }

    /// Waits until each history host has acquired the shards assigned to it with all hosts present.
    ///
    /// # Panics
    ///
    /// When a host never does.
    pub fn until_shards_acquired(&self) {
        wait::until("every shard to be where it stays", || {
            // First, so that the owners are those of a view with all these members.
            let members = cli::meridian(&["cluster", "members", "--address", &self.addresses()[0]]).out;
            let shards = cli::meridian(&["cluster", "shards", "--address", &self.addresses()[0], "-o", "json"]);
            let shards: Value = serde_json::from_str(&shards.out).map_err(|_| shards.err)?;
            let owners = shards["owners"].as_array().map(Vec::as_slice).unwrap_or_default();
            for host in (0..self.hosts.len()).filter(|host| self.hosts[*host].0.contains("history")) {
                let address = self.internal_address(host);
                let part =
                    owners.iter().find(|owner| owner["address"] == *address).and_then(|it| it["shards"].as_array());
                let has = self.metrics_yet(host)?.sum("numshards_gauge", &[]);
                // The ring may assign a host no shard.
                if !members.contains(&address) || part.map_or(0.0, |part| part.len() as f64) != has {
                    return Err(format!("{address} has {has} shards; {shards}"));
                }
            }
            Ok(())
        });
    }

    /// The address on which a frontend host serves clients.
    #[must_use]
    pub fn client_address(&self, host: usize) -> String {
        self.address(host, 0)
    }

    fn address(&self, host: usize, port: u16) -> String {
        format!("127.0.0.1:{}", usize::from(self.base + port) + host * usize::from(PORTS))
    }

    /// The addresses on which the cluster serves clients.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.hosts.iter().flat_map(|(_, server)| server.addresses().to_vec()).collect()
    }
}

/// The parameters of a cluster to start.
struct Start<'a> {
    cluster: &'a str,
    name: &'a str,
    services: &'a [&'static str],
    /// Additional lines for the configuration's `global` section.
    global: &'a str,
    /// The first port of the first process.
    base: u16,
    /// Whether frontends accept any client, so that their readiness can be probed.
    is_probed: bool,
}

impl<'a> Start<'a> {
    fn of(cluster: &'a str, name: &'a str, services: &'a [&'static str]) -> Self {
        let base = free_port(u16::try_from(services.len()).expect("a few"));
        Self { cluster, name, services, global: "", base, is_probed: true }
    }

    fn on(self, server: &scratch_postgres::Server, prepare: impl FnOnce(&str)) -> Apart {
        let database = server.create();
        let _ = cli::meridian(&["schema", "setup", "--store", &server.url(&database)]).ok();
        prepare(&database);
        let sql = |host: u16| {
            let user = user(&database, host);
            server.query(&database, &format!("CREATE ROLE {user} SUPERUSER LOGIN"));
            let socket = server.folder().display();
            format!(
                "{{pluginName: postgres12, databaseName: {database}, connectProtocol: unix, connectAddr: '{socket}', user: {user}, maxConns: 8}}"
            )
        };
        self.each(&database, |config, host| config.set("sql", sql(host)))
    }

    /// `with_stores` gives the configuration of the host with this number its stores.
    fn each(self, database: &str, with_stores: impl Fn(Config, u16) -> Config) -> Apart {
        let Self { cluster, name, services, global, base, is_probed } = self;
        let hosts = services.iter().zip(0..).map(|(service, number)| {
            let config = with_stores(config(cluster, service, base, base + PORTS * number).global(global), number);
            let launch = Launch::server(&config).arguments(["--services", service]);
            let launch = if service.contains("frontend") && is_probed { launch } else { launch.without_clients() };
            (*service, Server::start(&format!("{name}-{number}-{service}"), launch))
        });
        Apart { hosts: hosts.collect(), database: database.to_owned(), base }
    }
}

/// The start of the `tls` section and the lines before it: hosts connect to each other only over TLS, each presents the
/// certificate `host`, and they accept only each other's gossip.
fn internode(authority: &Authority) -> String {
    let folder = authority.folder().display();
    fs::write(authority.folder().join("gossip.key"), "a key that only the hosts of the cluster have")
        .expect("write the key of gossip");
    format!(
        "  membership: {{gossipKeyFile: {folder}/gossip.key}}
  tls:
    internode:
      server: {{certFile: {folder}/host.pem, keyFile: {folder}/host.key, clientCaFiles: [{folder}/ca.pem], requireClientAuth: true}}
      client: {{rootCaFiles: [{folder}/ca.pem], serverName: host}}
"
    )
}

/// The end of the section `tls`.
const REFRESH: &str = "    refreshInterval: 200ms\n";

/// The configuration file of a process whose ports start at `port`, in a cluster whose first process is at `first`.
fn config(cluster: &str, service: &str, first: u16, port: u16) -> Config {
    let (internal, gossip, http) = (port + INTERNAL, port + 20, port + HTTP);
    let mut services = json!({});
    services["frontend"]["rpc"] =
        json!({"grpcPort": port, "httpPort": http, "membershipPort": gossip, "bindOnLocalHost": true});
    // A process with several services listens on the ports of the first.
    match service.split(',').next().unwrap_or(service) {
        "frontend" => services["internal-frontend"]["rpc"] = json!({"grpcPort": internal, "bindOnLocalHost": true}),
        other => {
            services[other]["rpc"] = json!({"grpcPort": internal, "membershipPort": gossip, "bindOnLocalHost": true})
        }
    }
    Config::host(cluster, first, &services, port + METRICS).shards(16)
}

fn user(database: &str, host: u16) -> String {
    format!("{database}_host_{host}")
}

/// The offset of the internal port from a process's first port.
const INTERNAL: u16 = 10;

/// The offset of the metrics port from a process's first port.
const METRICS: u16 = 30;

/// The offset of the HTTP port from a process's first port.
const HTTP: u16 = 40;

/// The distance between the ports of consecutive processes.
const PORTS: u16 = 100;
