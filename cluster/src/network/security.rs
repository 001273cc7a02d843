//! The certificates that a running cluster presents, and those that it accepts.

use std::{collections::BTreeMap, fs, io, net::SocketAddr, path::Path, sync::Arc, time::Duration};

use authorization::ClusterTokens;
use config::{Config, Problem, Tls, TlsChecks};
use futures_util::{Stream, StreamExt};
use membership::{GossipKeys, Sealed, Seals, Socket};
use replicator::entropy::Entropy;
use system::Failed;
use tls::{Client, Clients, Handshakes, Live, Names, Quiet, Reason, Refreshed, Refused, Secured, Server};
use tokio::{
    net::{TcpListener, UdpSocket},
    time::sleep,
};
use tonic::{Request, Status, service::Interceptor};
use tracing::{Span, error, info, warn};

use crate::{
    observability::metrics::Metrics,
    ports::{self, Clock, Connector, Ports, Spawner},
};

/// Certificates of one process. Clones share them.
#[derive(Clone)]
pub(crate) struct Security {
    /// The TLS server for the public port; `None` without TLS.
    pub(crate) frontend: Option<Server>,
    /// The TLS server for other processes of the cluster.
    pub(crate) inside: Option<Server>,
    caller_inside: Option<Client>,
    peers: Clients,
    checks: TlsChecks,
    gossip: Option<GossipKeys>,
}

impl Security {
    /// Loads the certificates and keys that a configuration specifies.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key.
    pub(crate) fn load(config: &Config) -> Result<Self, Vec<Problem>> {
        Self::of(&config.tls, config.gossip_keys.as_deref())
    }

    /// Loads the files of a TLS configuration, and the gossip keys.
    ///
    /// # Errors
    ///
    /// Every problem, with its configuration key.
    pub(crate) fn of(tls: &Tls, gossip: Option<&Path>) -> Result<Self, Vec<Problem>> {
        let mut problems = Vec::new();
        let frontend = noted(tls.frontend.as_ref().map(Server::load), &mut problems);
        let inside = noted(tls.internode.as_ref().map(|inside| Server::load(&inside.server)), &mut problems);
        let caller_inside = noted(tls.internode.as_ref().map(|inside| Client::load(&inside.client)), &mut problems);
        let peers = noted(Some(Clients::load(&tls.remote_clusters)), &mut problems).unwrap_or_default();
        let gossip = noted(gossip.map(gossip_keys), &mut problems);
        match problems.is_empty() {
            true => Ok(Self { frontend, inside, caller_inside, peers, checks: tls.checks, gossip }),
            false => Err(problems),
        }
    }

    /// Like `load`, for process startup: combines the problems into one error.
    pub(crate) fn begin(config: &Config) -> Result<Self, Failed> {
        Self::load(config).map_err(|problems| {
            let lines: Vec<_> = problems.iter().map(|problem| format!("\n  {problem}")).collect();
            Failed(format!("the certificates of cluster {} are invalid{}", config.cluster.name, lines.concat()))
        })
    }

    /// The connector to other clusters.
    pub(crate) fn to_peers(&self) -> Connector {
        ports::secured({
            let peers = self.peers.clone();
            move |address| peers.to(address).cloned()
        })
    }

    /// The connector to the other processes of the cluster.
    pub(crate) fn to_hosts(&self) -> Connector {
        let caller = self.caller_inside.clone();
        ports::secured(move |_| caller.clone())
    }

    /// The gossip socket of the process at `me`, authenticated if gossip keys are configured.
    pub(crate) fn gossip(&self, socket: UdpSocket, me: SocketAddr, seed: u64) -> Arc<dyn Socket> {
        let socket = Arc::new(socket);
        match &self.gossip {
            None => socket,
            Some(keys) => {
                let life = Entropy::new(seed ^ SEED).next_u64();
                Arc::new(Sealed::new(socket, Seals::new(keys.clone(), me, life)))
            }
        }
    }

    /// Starts reloading the files periodically, and warns about expiring certificates.
    pub(crate) fn watch(&self, ports: &Ports, metrics: &Metrics) {
        let (mut all, Self { frontend, inside, caller_inside, .. }) = (Vec::<Box<dyn Live>>::new(), self.clone());
        all.extend(frontend.into_iter().chain(inside).map(|server| Box::new(server) as Box<dyn Live>));
        all.extend(caller_inside.into_iter().map(|client| Box::new(client) as Box<dyn Live>));
        all.extend(self.peers.all().map(|client| Box::new(client.clone()) as Box<dyn Live>));
        if all.is_empty() {
            return;
        }
        let (clock, metrics, checks) = (ports.now.clone(), metrics.clone(), self.checks);
        (ports.spawn)(Box::pin(async move { Watch { all, clock, metrics, checks }.run().await }));
    }
}

fn gossip_keys(path: &Path) -> Result<GossipKeys, Vec<Problem>> {
    let problem = |text: String| vec![Problem::new("global.membership.gossipKeyFile", text)];
    let bytes = fs::read(path).map_err(|error| problem(format!("{}: {error}", path.display())))?;
    let text = config::text(bytes).map_err(|error| problem(format!("{} {error}", path.display())))?;
    GossipKeys::parse(&text).map_err(|error| problem(format!("{} {error}", path.display())))
}

fn noted<T>(loaded: Option<Result<T, Vec<Problem>>>, problems: &mut Vec<Problem>) -> Option<T> {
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
struct Watch {
    all: Vec<Box<dyn Live>>,
    clock: Clock,
    metrics: Metrics,
    checks: TlsChecks,
}

impl Watch {
    async fn run(self) {
        let mut failing = BTreeMap::<usize, Vec<Problem>>::new();
        let mut unsaid = Duration::ZERO;
        loop {
            self.look_at_ends(unsaid.is_zero());
            sleep(self.checks.refresh).await;
            unsaid += self.checks.refresh;
            if self.checks.interval <= unsaid {
                unsaid = Duration::ZERO;
            }
            for (at, live) in self.all.iter().enumerate() {
                match live.refresh() {
                    Refreshed::Same => _ = failing.remove(&at),
                    Refreshed::New => {
                        failing.remove(&at);
                        unsaid = Duration::ZERO;
                        info!(certificates = paths(live.as_ref()), "new certificates are used for new connections");
                    }
                    Refreshed::Kept(problems) => {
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

    /// Updates the expiry metrics and, if `is_said`, logs the certificates that are close to expiry.
    fn look_at_ends(&self, is_said: bool) {
        let families = self.metrics.families();
        let now = (self.clock)().seconds();
        let ends: BTreeMap<_, _> =
            self.all.iter().flat_map(|live| live.expiries()).map(|expiry| (expiry.path, expiry.end)).collect();
        let (mut ending, mut ended) = (0, 0);
        for (path, end) in &ends {
            let left = end - now;
            families.certificate_expires_seconds.with_label_values(&[path]).set(left);
            if left <= seconds(self.checks.error_window) {
                ended += 1;
                if is_said {
                    error!(certificate = path, seconds_left = left, "a certificate has expired, or is about to");
                }
            } else if left <= seconds(self.checks.warning_window) {
                ending += 1;
                if is_said {
                    warn!(certificate = path, seconds_left = left, "a certificate expires soon");
                }
            }
        }
        families.certificates_expiring.set(ending);
        families.certificates_expired.set(ended);
    }
}

fn paths(live: &dyn Live) -> String {
    live.expiries().into_iter().map(|expiry| expiry.path).collect::<Vec<_>>().join(", ")
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

/// Accepts callers that complete a TLS handshake. The others are logged and counted.
pub(crate) fn accept(
    listener: TcpListener,
    server: Server,
    port: &'static str,
    spawn: Spawner,
    metrics: &Metrics,
    span: Span,
) -> impl Stream<Item = io::Result<Secured>> + use<> {
    let connections = metrics.families().tls_connections.with_label_values(&[port]);
    let refused = refusals(port, metrics, span);
    Handshakes::accept(listener, server, spawn, refused).inspect(move |_| connections.inc())
}

/// Returns a callback that logs and counts the callers that are rejected at a port.
pub(crate) fn refusals(port: &'static str, metrics: &Metrics, span: Span) -> Refused {
    let (quiet, metrics) = (Quiet::default(), metrics.clone());
    Arc::new(move |from: SocketAddr, reason: Reason| {
        metrics.families().tls_handshakes_refused.with_label_values(&[port, reason.as_str()]).inc();
        if let Some(withheld) = quiet.may_say(reason.as_str()) {
            span.in_scope(|| warn!(port, %from, %reason, withheld, "TLS handshake failed"));
        }
    })
}

/// Passes the certificate or secret that a caller presented on to [`metadata::Guard`].
#[derive(Clone)]
pub(crate) struct Introduced<I> {
    pub(crate) check: I,
    pub(crate) clusters: ClusterTokens,
}

impl<I: Interceptor> Interceptor for Introduced<I> {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let shown = request.extensions().get::<tls::Caller>().and_then(|caller| caller.names.clone());
        if let Some(names) = shown {
            request.extensions_mut().insert(certificate(names));
        } else if let Some(shown) = request.metadata().get(ClusterTokens::HEADER).and_then(|shown| shown.to_str().ok())
            && let Some(cluster) = self.clusters.caller(shown)
        {
            let certificate = metadata::Certificate::secret_of(cluster);
            request.extensions_mut().insert(certificate);
        }
        self.check.call(request)
    }
}

fn certificate(names: Names) -> metadata::Certificate {
    metadata::Certificate::new(names.list(), move |cluster| names.is_of_cluster(cluster))
}

/// Mixed into the seed, so that this random sequence differs from all others.
const SEED: u64 = 0x676f_7373_6970_6b65;
