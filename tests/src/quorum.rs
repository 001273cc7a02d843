//! Two clusters and a witness that decide together where a namespace is active.

use crate::{
    cli,
    config::Config,
    launch::Launch,
    pair::{self, Keep},
    proxy::Proxy,
    server::Server,
    wait,
};

/// Clusters `a` and `b` on disk, which forward all APIs, a witness `w`, and the namespace `shop`, active in `a`.
#[derive(Debug)]
pub struct Quorum {
    /// The first cluster.
    pub a: Server,
    /// The second cluster.
    pub b: Server,
    /// The witness.
    pub witness: Witness,
}

/// A process of `meridian witness`.
#[derive(Debug)]
pub struct Witness(Server);

/// The database of a witness, in the witness's folder.
const WITNESS_DATABASE: &str = "w.db";

impl Quorum {
    /// Starts the clusters and the witness, and forms a quorum.
    ///
    /// # Panics
    ///
    /// When one does not start, or refuses.
    #[must_use]
    pub fn start(name: &str) -> Self {
        Self::of(name, pair::start_forwarding_all(name, Keep::OnDisk))
    }

    /// Forms a quorum of clusters that are not joined yet.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn of(name: &str, [a, b]: [Server; 2]) -> Self {
        pair::join(&a, &b);
        Self::joined(name, [a, b])
    }

    /// Like [`Self::start`], through links that can be cut or delayed. Returns the links to `a` and to `b`.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn with_links(name: &str) -> (Self, [Proxy; 2]) {
        let [a, b] = pair::start_forwarding_all(name, Keep::OnDisk);
        let links = pair::join_by_links(&a, &b);
        (Self::joined(name, [a, b]), links)
    }

    fn joined(name: &str, [a, b]: [Server; 2]) -> Self {
        pair::register(&a, "shop");
        Self::found(a, b, Witness::start(&format!("{name}-witness")))
    }

    /// Make a quorum of clusters that share the namespace `shop`.
    ///
    /// # Panics
    ///
    /// When one refuses.
    #[must_use]
    pub fn found(a: Server, b: Server, witness: Witness) -> Self {
        let quorum = Self { a, b, witness };
        let _ = quorum.at_a(&["quorum", "add", "b"]).ok();
        wait::until("the witness to listen", || std::net::TcpStream::connect(quorum.witness.address()).map(drop));
        let _ = quorum.at_a(&["quorum", "add", "--witness", quorum.witness.address()]).ok();
        // The quorum does not fail a namespace over to a cluster that has not fully replicated it yet.
        wait::until("b to be ready for the namespace", || {
            let plan = quorum.at_a(&["failover", "shop", "--to", "b", "--plan"]);
            plan.success.then_some(()).ok_or(format!("{plan:?}"))
        });
        quorum
    }

    /// Runs `meridian` against cluster `a`.
    #[must_use]
    pub fn at_a(&self, arguments: &[&str]) -> cli::Outcome {
        cli::meridian(&[arguments, &["--address", self.a.address(0)]].concat())
    }

    /// Runs `meridian` against cluster `b`.
    #[must_use]
    pub fn at_b(&self, arguments: &[&str]) -> cli::Outcome {
        cli::meridian(&[arguments, &["--address", self.b.address(0)]].concat())
    }

    /// Kills cluster `a`, and removes its database.
    pub fn lose_disk_of_a(&mut self) {
        self.a.lose_database("cluster-a.db");
    }

    /// Waits until cluster `b` reports `cluster` as the namespace's active cluster.
    pub fn until_active(&self, cluster: &str) {
        let status = || self.at_b(&["status", "-o", "json"]).json();
        wait::until(&format!("{cluster} to have the namespace"), || {
            let is_active = status()["namespaces"][0]["active"] == cluster;
            // The quorum status shows the leader and the members' errors.
            is_active.then_some(()).ok_or_else(|| self.at_b(&["quorum", "status"]))
        });
    }
}

impl Witness {
    /// Start a witness `w`.
    ///
    /// # Panics
    ///
    /// When its file cannot be written.
    #[must_use]
    pub fn start(name: &str) -> Self {
        Self::start_with(name, "")
    }

    /// Like [`Self::start`], with `more` appended to the configuration.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn start_with(name: &str, more: &str) -> Self {
        Self(Server::start(name, Launch::witness(&Config::witness(WITNESS_DATABASE).append(more))))
    }

    /// Like [`Self::start`], for a further witness of a quorum.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn start_named(name: &str, member: &str) -> Self {
        let config = Config::witness(WITNESS_DATABASE).replace(r#""name":"w""#, &format!(r#""name":"{member}""#));
        Self(Server::start(name, Launch::witness(&config)))
    }

    /// The listen address.
    #[must_use]
    pub fn address(&self) -> &str {
        self.0.address(0)
    }

    /// Its process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.0.process().id()
    }

    /// The witness's log.
    #[must_use]
    pub fn log(&self) -> String {
        self.0.log()
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.0.kill();
    }

    /// Restarts the witness with its stored state.
    pub fn restart(&mut self) {
        self.0.restart();
    }

    /// Kills it, and removes its file.
    pub fn lose_disk(&mut self) {
        self.0.lose_database(WITNESS_DATABASE);
    }
}
