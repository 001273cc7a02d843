//! Two clusters and a witness that decide together where a namespace is.

use std::{fs, path::PathBuf, process::Command};

use scratch_ports::free_port;

use crate::{
    cli,
    pair::{self, Keep},
    process::Process,
    provision,
    proxy::Proxy,
    server::Server,
    wait,
};

/// Clusters `a` and `b` on disk, which pass on all calls, a witness `w`, and the namespace `shop`, active in `a`.
#[derive(Debug)]
pub struct Quorum {
    /// The first cluster.
    pub a: Server,
    /// The second one.
    pub b: Server,
    /// The witness.
    pub witness: Witness,
}

/// A process of `meridian witness`.
#[derive(Debug)]
pub struct Witness {
    folder: PathBuf,
    address: String,
    process: Process,
}

impl Quorum {
    /// Start them, and make them a quorum.
    ///
    /// # Panics
    ///
    /// When one does not start, or refuses.
    #[must_use]
    pub fn start(name: &str) -> Self {
        Self::of(name, pair::start_forwarding_all(name, Keep::OnDisk))
    }

    /// Make a quorum of clusters that do not know each other yet.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn of(name: &str, [a, b]: [Server; 2]) -> Self {
        pair::join(&a, &b);
        Self::joined(name, [a, b])
    }

    /// The same through links that can be cut or lengthened: to `a`, and to `b`.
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
        let _ = quorum.at_a(&["quorum", "add", "--witness", quorum.witness.address()]).ok();
        // The quorum gives a namespace to no cluster that has not got all of it yet.
        wait::until("b to be ready for the namespace", || {
            let plan = quorum.at_a(&["failover", "shop", "--to", "b", "--plan"]);
            plan.success.then_some(()).ok_or(format!("{plan:?}"))
        });
        quorum
    }

    /// Run `meridian` with cluster `a`.
    #[must_use]
    pub fn at_a(&self, arguments: &[&str]) -> cli::Outcome {
        cli::meridian(&[arguments, &["--address", self.a.address(0)]].concat())
    }

    /// Run `meridian` with cluster `b`.
    #[must_use]
    pub fn at_b(&self, arguments: &[&str]) -> cli::Outcome {
        cli::meridian(&[arguments, &["--address", self.b.address(0)]].concat())
    }

    /// Wait until cluster `b` says that a cluster has the namespace.
    pub fn until_active(&self, cluster: &str) {
        let status = || self.at_b(&["status", "-o", "json"]).json();
        wait::until(&format!("{cluster} to have the namespace"), || {
            let is_active = status()["namespaces"][0]["active"] == cluster;
            // The quorum's status shows who leads, and what the members complain of.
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

    /// The same with more in its configuration.
    ///
    /// # Panics
    ///
    /// As [`Self::start`].
    #[must_use]
    pub fn start_with(name: &str, more: &str) -> Self {
        let (folder, port) = (provision::scratch(name), free_port(1));
        let address = format!("127.0.0.1:{port}");
        let place = format!("name: w, rpcAddress: '{address}', grpcPort: {port}, bindOnLocalHost: true, file: w.db");
        fs::write(folder.join("witness.yaml"), format!("witness: {{{place}}}\n{more}\n"))
            .expect("write the configuration");
        let process = launch(&folder);
        Self { folder, address, process }
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Its process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// What it has logged.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap_or_default()
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Start it again with what it remembers.
    pub fn restart(&mut self) {
        self.process = launch(&self.folder);
    }
}

fn launch(folder: &PathBuf) -> Process {
    let mut command = Command::new(provision::meridian());
    command.args(["witness", "--config", "witness.yaml"]).current_dir(folder);
    Process::start(command, &folder.join("log"), false)
}
