//! Two `meridian server` processes that authenticate callers, from the example files that operators start from.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use scratch_ports::free_port;

use crate::{
    certificates::{Authority, Environment},
    cli,
    pages::Metrics,
    pair::{deployed, moved},
    provision,
    server::Server,
    wait,
};

/// One of the two servers.
#[derive(Debug)]
pub struct Secured {
    server: Server,
    address: String,
    metrics: String,
    certificates: PathBuf,
}

/// Starts the clusters `a` and `b`, with certificates of `authority` or with those of the example. They are not joined
/// yet.
///
/// # Panics
///
/// When an example cannot be read, or its cluster does not start.
#[must_use]
pub fn pair(name: &str, authority: Option<&Authority>) -> [Secured; 2] {
    pair_with(name, authority, "")
}

/// Like [`pair`], with `more` added to the `global` section of both configurations.
///
/// # Panics
///
/// As [`pair`].
#[must_use]
pub fn pair_with(name: &str, authority: Option<&Authority>, more: &str) -> [Secured; 2] {
    let certificates = match authority {
        Some(authority) => {
            ["a", "b"].iter().for_each(|cluster| authority.issue(cluster, cluster));
            authority.folder().to_owned()
        }
        None => made_by_the_example(name),
    };
    let base = free_port(4);
    [("a", 33), ("b", 133)].map(|(cluster, port)| {
        let text = moved(&deployed(&format!("tls/cluster-{cluster}.yaml")), base);
        let text = text.replace("refreshInterval: 10s", "refreshInterval: 200ms");
        let text = ["ca.pem", &format!("{cluster}.pem"), &format!("{cluster}.key")].iter().fold(text, |text, file| {
            let [list, value] = ["[", " "].map(|before| (format!("{before}{file}"), before));
            [list, value].iter().fold(text, |text, (from, before)| {
                text.replace(from, &format!("{before}{}", certificates.join(file).display()))
            })
        });
        Secured::start(&format!("{name}-{cluster}"), &text, more, base + port, certificates.clone())
    })
}

/// Like [`pair_with`], but without TLS and so without certificates.
///
/// # Panics
///
/// As [`pair`].
#[must_use]
pub fn pair_without_tls(name: &str, more: &str) -> [Secured; 2] {
    let base = free_port(4);
    [("a", 33), ("b", 133)].map(|(cluster, port)| {
        let text = moved(&deployed(&format!("cluster-{cluster}.yaml")), base);
        Secured::start(&format!("{name}-{cluster}"), &text, more, base + port, PathBuf::new())
    })
}

/// The cluster `a` alone, without TLS.
///
/// # Panics
///
/// As [`pair`].
#[must_use]
pub fn alone_without_tls(name: &str, more: &str) -> Secured {
    let base = free_port(4);
    Secured::start(name, &moved(&deployed("cluster-a.yaml"), base), more, base + 33, PathBuf::new())
}

/// Runs `deploy/tls/certificates.sh` and returns its output folder.
fn made_by_the_example(name: &str) -> PathBuf {
    let folder = provision::scratch(&format!("{name}-certificates"));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/tls/certificates.sh");
    let made = Command::new(script).arg(&folder).output().expect("run certificates.sh");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    folder
}

/// Adds each cluster to the other as a peer, as an operator does.
///
/// # Panics
///
/// When one refuses.
pub fn join(a: &Secured, b: &Secured, operator: &Environment) {
    for (here, there) in [(a, b), (b, a)] {
        let frontend = format!("--frontend-address={}", there.address);
        let command = ["operator", "cluster", "upsert", &frontend, "--enable-connection", "--enable-replication"];
        let _ = cli::temporal_with(operator, &[&command[..], &["--address", &here.address]].concat()).ok();
    }
}

/// Create the namespace `default`, active in `a`, and wait until `b` knows it.
///
/// # Panics
///
/// When one refuses.
pub fn register(a: &Secured, b: &Secured, operator: &Environment) {
    let create = ["operator", "namespace", "create", "--namespace=default", "--global", "--cluster=a", "--cluster=b"];
    let _ =
        cli::temporal_with(operator, &[&create[..], &["--active-cluster=a", "--address", &a.address]].concat()).ok();
    let describe = ["operator", "namespace", "describe", "--namespace=default", "--address", &b.address];
    wait::until("the namespace on b", || {
        let described = cli::temporal_with(operator, &describe);
        if described.success { Ok(()) } else { Err(described.err) }
    });
}

/// Changes certificates, and waits until both servers use the new ones: as servers, and as clients of each other.
///
/// # Panics
///
/// When one does not.
pub fn replace(servers: [&Secured; 2], change: impl FnOnce()) {
    const USED: &str = "new certificates are used";
    let before = servers.map(|server| server.count(USED));
    change();
    for (server, before) in servers.iter().zip(before) {
        wait::until_eq(&(before + 2), || server.count(USED));
    }
}

impl Secured {
    /// Starts a server with a configuration, with `more` added to its `global` section.
    fn start(name: &str, text: &str, more: &str, port: u16, certificates: PathBuf) -> Self {
        let text = text.replace("global:\n", &format!("global:\n  {more}\n"));
        let server = Server::meridian_without_probe(name, &text);
        let at = |port: u16| format!("127.0.0.1:{port}");
        let started = Self { server, address: at(port), metrics: at(port + 20), certificates };
        started.until_logged(r#""message":"started""#);
        started
    }

    /// The gRPC address.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The process id.
    #[must_use]
    pub fn process(&self) -> u32 {
        self.server.process().id()
    }

    /// The client environment for the example's certificates.
    #[must_use]
    pub fn environment(&self) -> Environment {
        let shown = self.certificates.join("client");
        Environment::new(&self.certificates.join("ca.pem"), Some(&shown), None)
    }

    /// Waits until the log contains a text.
    pub fn until_logged(&self, needle: &str) {
        wait::until(&format!("{needle} in the log"), || match self.count(needle) {
            0 => Err(self.server.process().log_tail()),
            _ => Ok(()),
        });
    }

    /// The number of log lines that contain a text.
    #[must_use]
    pub fn count(&self, needle: &str) -> usize {
        let text = fs::read_to_string(self.server.folder().join("log")).unwrap_or_default();
        text.lines().filter(|line| line.contains(needle)).count()
    }

    /// A metric from `/metrics`, summed over all labels.
    ///
    /// # Panics
    ///
    /// When the server does not respond.
    #[must_use]
    pub fn metric(&self, name: &str) -> f64 {
        Metrics::read(&self.metrics).sum(name, &[])
    }

    /// Restarts the server, which loads the current certificates.
    pub fn restart(&mut self) {
        assert!(self.server.stop().success(), "{}", self.server.process().log_tail());
        let before = self.count(r#""message":"started""#);
        self.server.restart();
        wait::until_eq(&(before + 1), || self.count(r#""message":"started""#));
    }
}
