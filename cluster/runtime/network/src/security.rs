//! The certificates that a running cluster presents, and those that it accepts.

use std::{
    collections::BTreeMap,
    fs, io,
    net::SocketAddr,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use adapters::{Connector, Ports};
use authorization::ClusterTokens;
use config::{Config, Origin, Problem, Tls, TlsChecks};
use environment::{Clock, Spawner};
use futures_util::{Stream, StreamExt};
use membership::{AuthenticatedSocket, GossipAuthenticator, GossipKeys, Socket};
use observability::metrics::Metrics;
use os::Failed;
use replicator::{entropy::Entropy, time::Timestamp};
use tls::{
    Client, Clients, Handshakes, LogLimiter, Names, OnRefused, Reason, RefreshOutcome, Reloadable, Server,
    TlsConnection,
};
use tokio::{
    net::{TcpListener, UdpSocket},
    time::sleep,
};
use tonic::{Request, Status, service::Interceptor};
use tracing::{Span, error, info, warn};

/// Certificates of one process. Clones share them.
#[derive(Clone)]
pub struct Security {
    /// The TLS server for the public port; `None` without TLS.
    pub frontend: Option<Server>,
    /// The TLS server for other processes of the cluster.
    pub internode: Option<Server>,
    internode_client: Option<Client>,
    peers: Clients,
    checks: TlsChecks,
    gossip: Option<GossipKeys>,
    origin: Option<Origin>,
    /// `witness.members`, as it was last read again.
    admitted: Arc<Mutex<Vec<String>>>,
}

impl Security {
    /// Loads the certificates and keys that a configuration specifies.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key.
    pub fn load(config: &Config) -> Result<Self, Vec<Problem>> {
        Self::of(&config.tls, config.gossip_keys.as_deref())
    }

    /// Loads the files of a TLS configuration, and the gossip keys.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key.
    pub fn of(tls: &Tls, gossip: Option<&Path>) -> Result<Self, Vec<Problem>> {
        let mut problems = Vec::new();
        let frontend = collect_problems(tls.frontend.as_ref().map(Server::load), &mut problems);
        let internode =
            collect_problems(tls.internode.as_ref().map(|internode| Server::load(&internode.server)), &mut problems);
        let internode_client =
            collect_problems(tls.internode.as_ref().map(|internode| Client::load(&internode.client)), &mut problems);
        let peers = collect_problems(Some(Clients::load(&tls.remote_clusters)), &mut problems).unwrap_or_default();
        let gossip = collect_problems(gossip.map(gossip_keys), &mut problems);
        match problems.is_empty() {
            true => Ok(Self {
                frontend,
                internode,
                internode_client,
                peers,
                checks: tls.checks,
                gossip,
                origin: tls.origin.clone(),
                admitted: Arc::default(),
            }),
            false => Err(problems),
        }
    }

    /// Like `load`, for process startup: combines the problems into one error.
    pub fn load_at_startup(config: &Config) -> Result<Self, Failed> {
        Self::load(config).map_err(|problems| {
            let lines: Vec<_> = problems.iter().map(|problem| format!("\n  {problem}")).collect();
            Failed(format!("the certificates of cluster {} are invalid{}", config.cluster.name, lines.concat()))
        })
    }

    /// The connector to other clusters.
    pub fn to_peers(&self) -> Connector {
        os::dial::peer_connector(self.peers.clone())
    }

    /// Whether a certificate names a member that the witness's file has listed since the start.
    pub fn admits(&self, names: &Names) -> bool {
        self.admitted.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|member| names.has(member))
    }

    /// Reads the configuration file again, and takes over its entries for other members.
    fn learn_members(&self) -> Result<(), String> {
        let Some(origin) = &self.origin else { return Ok(()) };
        let members = config::load_members(origin).map_err(|error| error.to_string())?;
        let updated = self.peers.update(&members.remote_clusters);
        for pattern in updated.map_err(|all| Vec::from_iter(all.iter().map(Problem::to_string)).join("; "))? {
            info!(pattern, "a new entry of global.tls.remoteClusters is used for new connections");
        }
        *self.admitted.lock().unwrap_or_else(PoisonError::into_inner) = members.admitted;
        Ok(())
    }

    /// The connector to the other processes of the cluster.
    pub fn to_hosts(&self) -> Connector {
        let caller = self.internode_client.clone();
        adapters::tls_connector(move |_| caller.clone())
    }

    /// The gossip socket of the process at `me`, authenticated if gossip keys are configured.
    pub fn gossip(&self, socket: UdpSocket, me: SocketAddr, seed: u64) -> Arc<dyn Socket> {
        let socket = Arc::new(socket);
        match &self.gossip {
            None => socket,
            Some(keys) => {
                let incarnation = Entropy::new(seed ^ SEED).next_u64();
                Arc::new(AuthenticatedSocket::new(socket, GossipAuthenticator::new(keys.clone(), me, incarnation)))
            }
        }
    }

    fn reloadable(&self) -> Vec<Box<dyn Reloadable>> {
        let (mut all, Self { frontend, internode, internode_client, .. }) =
            (Vec::<Box<dyn Reloadable>>::new(), self.clone());
        all.extend(frontend.into_iter().chain(internode).map(|server| Box::new(server) as Box<dyn Reloadable>));
        all.extend(internode_client.into_iter().map(|client| Box::new(client) as Box<dyn Reloadable>));
        all.extend(self.peers.all().into_iter().map(|client| Box::new(client) as Box<dyn Reloadable>));
        all
    }

    /// When each certificate that this process presents or trusts expires, by its configuration key.
    pub fn expiries(&self) -> BTreeMap<String, Timestamp> {
        let all = self.reloadable().into_iter().flat_map(|live| live.expiries());
        all.map(|expiry| (expiry.path, prost_types::Timestamp { seconds: expiry.not_after, nanos: 0 }.into())).collect()
    }

    /// Starts reloading the certificates and the entries for other members periodically, and warns about expiring certificates.
    pub fn watch(&self, ports: &Ports, metrics: &Metrics) {
        if self.reloadable().is_empty() {
            return;
        }
        let (security, clock, metrics, checks) = (self.clone(), ports.now.clone(), metrics.clone(), self.checks);
        (ports.spawn)(Box::pin(async move { CertificateWatcher { security, clock, metrics, checks }.run().await }));
    }
}

fn gossip_keys(path: &Path) -> Result<GossipKeys, Vec<Problem>> {
    let problem = |text: String| vec![Problem::new("global.membership.gossipKeyFile", text)];
    let bytes = fs::read(path).map_err(|error| problem(format!("{}: {error}", path.display())))?;
    let text = config::decode_text(bytes).map_err(|error| problem(format!("{} {error}", path.display())))?;
    GossipKeys::parse(&text).map_err(|error| problem(format!("{} {error}", path.display())))
}

fn collect_problems<T>(loaded: Option<Result<T, Vec<Problem>>>, problems: &mut Vec<Problem>) -> Option<T> {
    match loaded? {
        Ok(loaded) => Some(loaded),
        Err(more) => {
            // The server and the client of one section may use the same files.
            problems.extend(more);
            problems.dedup();
            None
        }
    }
}

/// Reloads the certificate files periodically.
struct CertificateWatcher {
    security: Security,
    clock: Clock,
    metrics: Metrics,
    checks: TlsChecks,
}

impl CertificateWatcher {
    async fn run(self) {
        let mut failing = BTreeMap::<usize, Vec<Problem>>::new();
        let (mut since_warning, mut logged) = (Duration::ZERO, None);
        loop {
            self.check_expiry(since_warning.is_zero());
            sleep(self.checks.refresh).await;
            since_warning += self.checks.refresh;
            if self.checks.interval <= since_warning {
                since_warning = Duration::ZERO;
            }
            let problem = self.security.learn_members().err();
            if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
                warn!(problem, "cannot read the configuration again; keeping the entries for other members");
            }
            logged = problem;
            for (at, live) in self.security.reloadable().iter().enumerate() {
                match live.refresh() {
                    RefreshOutcome::Unchanged => _ = failing.remove(&at),
                    RefreshOutcome::Reloaded => {
                        failing.remove(&at);
                        since_warning = Duration::ZERO;
                        info!(certificates = paths(live.as_ref()), "new certificates are used for new connections");
                    }
                    RefreshOutcome::Failed(problems) => {
                        self.metrics.families().certificate_refresh_failures.inc();
                        // Log the same problems only once.
                        if failing.get(&at) != Some(&problems) {
                            for problem in &problems {
                                error!(%problem, "cannot reload certificates; keeping the old ones");
                            }
                            failing.insert(at, problems);
                        }
                    }
                }
            }
        }
    }

    /// Updates the expiry metrics and, if `should_log`, logs the certificates that are close to expiry.
    fn check_expiry(&self, should_log: bool) {
        let families = self.metrics.families();
        let now = (self.clock)().seconds();
        let (mut expiring, mut expired) = (0, 0);
        for (path, end) in &self.security.expiries() {
            let left = end.seconds() - now;
            families.certificate_expires_seconds.with_label_values(&[path]).set(left);
            if left <= seconds(self.checks.error_window) {
                expired += 1;
                if should_log {
                    error!(certificate = path, seconds_left = left, "a certificate has expired, or is about to");
                }
            } else if left <= seconds(self.checks.warning_window) {
                expiring += 1;
                if should_log {
                    warn!(certificate = path, seconds_left = left, "a certificate expires soon");
                }
            }
        }
        families.certificates_expiring.set(expiring);
        families.certificates_expired.set(expired);
    }
}

fn paths(live: &dyn Reloadable) -> String {
    live.expiries().into_iter().map(|expiry| expiry.path).collect::<Vec<_>>().join(", ")
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Accepts callers that complete a TLS handshake. The others are logged and counted.
pub fn accept(
    listener: TcpListener,
    server: Server,
    port: &'static str,
    spawn: Spawner,
    metrics: &Metrics,
    span: Span,
) -> impl Stream<Item = io::Result<TlsConnection>> + use<> {
    let connections = metrics.families().tls_connections.with_label_values(&[port]);
    let refused = refusals(port, metrics, span);
    Handshakes::accept(listener, server, spawn, refused).inspect(move |_| connections.inc())
}

/// Returns a callback that logs and counts the callers that are rejected at a port.
pub fn refusals(port: &'static str, metrics: &Metrics, span: Span) -> OnRefused {
    let (log_limiter, metrics) = (LogLimiter::default(), metrics.clone());
    Arc::new(move |from: SocketAddr, reason: Reason| {
        metrics.families().tls_handshakes_refused.with_label_values(&[port, reason.as_str()]).inc();
        if let Some(withheld) = log_limiter.admit(reason.as_str()) {
            span.in_scope(|| warn!(port, %from, %reason, withheld, "TLS handshake failed"));
        }
    })
}

/// Passes the certificate or secret that a caller presented on to [`metadata::Guard`].
#[derive(Clone)]
pub struct PeerCredentials<I> {
    /// Checks each call.
    pub check: I,
    /// The tokens by which clusters are recognized.
    pub clusters: ClusterTokens,
}

impl<I: Interceptor> Interceptor for PeerCredentials<I> {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let presented = request.extensions().get::<tls::Caller>().and_then(|caller| caller.names.clone());
        if let Some(names) = presented {
            request.extensions_mut().insert(certificate(names));
        } else if let Some(presented) =
            request.metadata().get(ClusterTokens::HEADER).and_then(|presented| presented.to_str().ok())
            && let Some(cluster) = self.clusters.caller(presented)
        {
            let certificate = metadata::Certificate::secret_of(cluster);
            request.extensions_mut().insert(certificate);
        }
        self.check.call(request)
    }
}

fn certificate(names: Names) -> metadata::Certificate {
    metadata::Certificate::new(names.list(), move |name, address| names.are_of_member(name, address))
}

/// Mixed into the seed, so that this random sequence differs from all others.
const SEED: u64 = 0x676f_7373_6970_6b65;
