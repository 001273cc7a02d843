//! Two `meridian server` processes that authenticate callers, from the example files that operators start from.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::{
    certificates::{Authority, Environment},
    cli,
    config::{Config, address},
    launch::{Launch, Readiness},
    pages::Metrics,
    pair, provision,
    server::Server,
    wait,
};

/// One of the two servers.
#[derive(Debug)]
pub struct Secured {
    server: Server,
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
    let [a, b] = Config::examples("tls");
    [("a", a), ("b", b)].map(|(cluster, config)| {
        let path = |file: &str| certificates.join(file).display().to_string();
        let (certificate, key) = (format!("{cluster}.pem"), format!("{cluster}.key"));
        let config = config
            .replace("refreshInterval: 10s", "refreshInterval: 200ms")
            .replace("[ca.pem", &format!("[{}", path("ca.pem")))
            .replace(&format!(" {certificate}"), &format!(" {}", path(&certificate)))
            .replace(&format!(" {key}"), &format!(" {}", path(&key)));
        Secured::start(&format!("{name}-{cluster}"), &config.global(more), certificates.clone())
    })
}

/// Like [`pair_with`], but without TLS and so without certificates.
///
/// # Panics
///
/// As [`pair`].
#[must_use]
pub fn pair_without_tls(name: &str, more: &str) -> [Secured; 2] {
    let [a, b] = Config::examples(".");
    [("a", a), ("b", b)]
        .map(|(cluster, config)| Secured::start(&format!("{name}-{cluster}"), &config.global(more), PathBuf::new()))
}

/// The cluster `a` alone, without TLS.
///
/// # Panics
///
/// As [`pair`].
#[must_use]
pub fn alone_without_tls(name: &str, more: &str) -> Secured {
    Secured::start(name, &Config::example("a").global(more), PathBuf::new())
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
    pair::introduce_as(operator, a.address(), b.address());
    pair::introduce_as(operator, b.address(), a.address());
}

/// Create the namespace `default`, active in `a`, and wait until `b` knows it.
///
/// # Panics
///
/// When one refuses.
pub fn register(a: &Secured, b: &Secured, operator: &Environment) {
    let create = ["operator", "namespace", "create", "--namespace=default", "--global", "--cluster=a", "--cluster=b"];
    let _ =
        cli::temporal_with(operator, &[&create[..], &["--active-cluster=a", "--address", a.address()]].concat()).ok();
    let describe = ["operator", "namespace", "describe", "--namespace=default", "--address", b.address()];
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
    fn start(name: &str, config: &Config, certificates: PathBuf) -> Self {
        let server = Server::start(name, Launch::server(config).ready_when(Readiness::LogsStart));
        Self { server, metrics: address(config.port() + 20), certificates }
    }

    /// The gRPC address.
    #[must_use]
    pub fn address(&self) -> &str {
        self.server.address(0)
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
        self.server.until_logged(needle);
    }

    /// The number of log lines that contain a text.
    #[must_use]
    pub fn count(&self, needle: &str) -> usize {
        self.server.count_logged(needle)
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
        self.server.restart();
    }
}
