//! The clusters of one process: sockets, startup and shutdown.
//!
//! When the system asks the process to stop, health checks fail, and shards and task queues move to the other processes
//! of the cluster. Polls return empty, and streams to peers end. No new connections are accepted. Then in-flight calls
//! and writes complete.

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use adapters::{CONNECTION_WINDOW_BYTES, MAX_HEADER_BYTES, Ports, STREAM_WINDOW_BYTES};
use channel::Transport;
use config::{Config, Setting};
use console::Console;
use frontend::{Limits, SERVER_VERSION};
use futures_util::{
    FutureExt, Stream, StreamExt as _, TryStreamExt as _,
    future::{join, join_all},
    stream,
    stream::FuturesUnordered,
};
use http_api::{HttpApi, Policy};
use metadata::service::Operator;
use network::{
    access_control, coalescing::Coalescing, deadlines, deadlines::TimedPreface, lingering::Lingering,
    listen::Listeners, security, security::Security,
};
use nexus_calls::NexusService;
use os::{Failed, Signals};
use proto::temporal::api::operatorservice::v1::{
    AddSearchAttributesRequest, operator_service_server::OperatorService as _,
};
use store_manager::promotion;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    select,
    sync::Notify,
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{
    Request,
    service::Routes,
    transport::server::{Connected, Server, TcpIncoming},
};
use tower::util::MapRequestLayer;
use tracing::{Instrument, Span, info, info_span, warn};

use crate::{
    cluster::Cluster,
    dev,
    dev::{Contents, Overrides},
    dynamic::DynamicConfig,
    http_server::{Api, Site},
    pages::{health_pages, metrics_pages},
};

/// Run one cluster until the system asks the process to stop.
///
/// # Errors
///
/// [`Failed`] when it cannot start, or an upgrade was finalized that this release does not support.
pub async fn run(config: Config, listeners: Listeners, overrides: &Overrides) -> Result<(), Failed> {
    let mut signals = Signals::listen();
    let member = select! {
        member = Member::start(config, listeners, overrides, None, 1) => member?,
        () = signals.stop_requested() => return Ok(()),
    };
    member.span.in_scope(|| info!("started"));
    #[cfg(unix)]
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        warn!(%error, "cannot notify systemd that the server is ready");
    }
    let ended = select! {
        () = signals.stop_requested() => Ok(()),
        refusal = member.cluster.superseded() => Err(Failed(refusal.0)),
    };
    stop(vec![member]).await;
    observability::telemetry::shutdown().await;
    ended
}

/// Runs interconnected clusters until the system asks the process to stop. Once they are connected and have their
/// contents, calls `started` with the active cluster of [`dev::NAMESPACE`].
///
/// # Errors
///
/// [`Failed`] if a cluster cannot start, the clusters cannot be connected, or `started` fails.
pub async fn run_connected(
    members: Vec<(Config, Listeners)>,
    overrides: &Overrides,
    contents: &Contents,
    started: impl FnOnce(String) -> Result<(), Failed>,
) -> Result<(), Failed> {
    // The reader of the report may ask the process to stop immediately.
    let mut signals = Signals::listen();
    let (running, active) = select! {
        running = start_connected(members, overrides, contents) => running?,
        () = signals.stop_requested() => return Ok(()),
    };
    let reported = started(active);
    if reported.is_ok() {
        signals.stop_requested().await;
    }
    stop(running).await;
    observability::telemetry::shutdown().await;
    reported
}

/// Starts clusters and connects them. Also returns the namespace's active cluster.
async fn start_connected(
    members: Vec<(Config, Listeners)>,
    overrides: &Overrides,
    contents: &Contents,
) -> Result<(Vec<Member>, String), Failed> {
    // An SDK's test environment uses its namespace as soon as any call succeeds.
    let (mut running, initial) = (Vec::new(), (members.len() == 1).then_some(contents));
    let clusters = members.len();
    for (config, listeners) in members {
        running.push(Member::start(config, listeners, overrides, initial, clusters).await?);
    }
    connect(&running).await?;
    let active = create(&Vec::from_iter(running.iter().map(|member| &*member.cluster)), contents).await?;
    Ok((running, active))
}

/// Stops all clusters concurrently. None stops serving while another may still call it.
async fn stop(members: Vec<Member>) {
    join_all(members.iter().map(Member::drain)).await;
    join_all(members.iter().map(Member::finish)).await;
}

/// Connect every cluster to every other.
async fn connect(members: &[Member]) -> Result<(), Failed> {
    for here in members {
        for there in members {
            let (name, peer) = (here.cluster.name(), there.cluster.name());
            if name != peer {
                let joined = here.cluster.join(&there.address).await;
                joined.map_err(|status| Failed(format!("cannot connect {name} to {peer}: {}", status.message())))?;
            }
        }
    }
    Ok(())
}

/// Creates the namespaces in every cluster if necessary, and returns the active cluster of [`dev::NAMESPACE`]. An existing
/// namespace keeps its settings, because the database may be from an earlier run.
async fn create(clusters: &[&Cluster], contents: &Contents) -> Result<String, Failed> {
    let (names, mut active) = (Vec::from_iter(clusters.iter().map(|cluster| cluster.name().to_owned())), String::new());
    for namespace in contents.namespaces.iter().map(String::as_str).chain([dev::NAMESPACE]) {
        let failed = |why: &str| Failed(format!("cannot create namespace {namespace}: {why}"));
        active =
            clusters[0].ensure_namespace(namespace, names.clone()).await.map_err(|status| failed(status.message()))?;
        if !contents.search_attributes.is_empty() {
            let search_attributes =
                contents.search_attributes.iter().map(|(name, kind)| (name.clone(), (*kind).into())).collect();
            let request = Request::new(AddSearchAttributesRequest { namespace: namespace.into(), search_attributes });
            let added = Operator::new(clusters[0].metadata.clone()).add_search_attributes(request).await;
            added.map_err(|status| Failed(format!("--search-attribute: {}", status.message())))?;
        }
        for cluster in clusters {
            if timeout(CONNECT_TIMEOUT, cluster.wait_for_namespace(namespace)).await.is_err() {
                return Err(failed(&format!("it was not replicated to cluster {} in time", cluster.name())));
            }
        }
    }
    Ok(active)
}

/// A cluster and the servers on its sockets.
struct Member {
    cluster: Arc<Cluster>,
    /// The cluster's gRPC address.
    address: String,
    /// Cancelled to stop accepting connections.
    closing: CancellationToken,
    /// Cancelled once every accepted call has completed.
    closed: CancellationToken,
    /// The dynamic settings, if the process runs a frontend.
    frontend: Option<Limits>,
    span: Span,
}

/// Reads a duration setting; 0 counts as unset.
fn duration_setting(limits: &Limits, setting: Setting) -> Option<Duration> {
    limits(setting, "").filter(|millis| *millis > 0).map(|millis| Duration::from_millis(millis.into()))
}

impl Member {
    /// `initial`: what the cluster must have before it accepts a call. `clusters`: how many share the memory of this process.
    async fn start(
        config: Config,
        listeners: Listeners,
        overrides: &Overrides,
        initial: Option<&Contents>,
        clusters: usize,
    ) -> Result<Self, Failed> {
        let span = info_span!("cluster", cluster = config.cluster.name);
        let address = config.cluster.rpc_address.clone();
        let security = Security::load_at_startup(&config)?;
        let dynamic = span.in_scope(|| DynamicConfig::load_at_startup(&config))?.or(&overrides.dynamic);
        let mut ports = Ports::real(span.clone());
        (ports.limits, ports.run_limits) = (dynamic.limits(), dynamic.run_limits());
        ports.allowed = dynamic.allowed();
        ports.is_protected = dynamic.protection();
        ports.memory = config.memory_limit.unwrap_or(ports.memory / clusters);
        let (settings, certificates) = (dynamic.clone(), security.clone());
        ports.settings = Arc::new(move || settings.portable_settings());
        ports.certificates = Arc::new(move || certificates.expiries());
        (ports.connect, ports.connect_internal) = (security.to_peers(), security.to_hosts());
        overrides.apply_to(&mut ports);
        let gossip = listeners.gossip.zip(config.host);
        ports.gossip = gossip.map(|(socket, host)| security.gossip(socket, host.gossip_address(), ports.seed));
        ports.access_control = access_control::build(&config, &ports).instrument(span.clone()).await?;
        ports.api_keys = access_control::secrets::load_and_watch(&config.temporal_api_keys, &ports)
            .map_err(|problem| Failed(problem.to_string()))?;
        let start = async {
            Cluster::start_on(overrides.store(promotion::open(&config, &ports.spawn).await?), &config, ports.clone())
                .await
        };
        let cluster = start.instrument(span.clone()).await;
        let cluster = Arc::new(
            cluster.map_err(|error| Failed(format!("cannot start cluster {}: {error}", config.cluster.name)))?,
        );
        if let Some(contents) = initial {
            create(&[&cluster], contents).await?;
        }
        let (closing, closed) = (CancellationToken::new(), CancellationToken::new());
        let calls = TaskTracker::new();
        let api = listeners.grpc.is_some().then(|| {
            let (metrics, marked) = (cluster.counters(), span.clone());
            let tls = security.frontend.clone().map(|server| (server, security::refusals("http", metrics, marked)));
            let (headers, origins) = (config.frontend.http_headers.clone(), config.frontend.http_origins.clone());
            let policy =
                Policy { version: SERVER_VERSION, headers, origins, allows_host: dynamic.host_filter(&config) };
            let console = Console::new(
                Transport::new(cluster.routes()),
                Arc::from(dynamic.host_filter(&config)),
                tls.is_some(),
                ports.spawn.clone(),
                ports.now.clone(),
            )
            .with_web_ui(config.frontend.web_ui.clone());
            let nexus = NexusService { frontend: cluster.frontend.clone(), metadata: cluster.metadata.clone() };
            Api { nexus, methods: HttpApi::new(cluster.routes(), policy), tls, calls: calls.clone(), console }
        });
        observability::process::register(cluster.counters());
        let sites = [
            (listeners.http, Site { pages: health_pages(&cluster, config.authorization.is_some()), api }),
            (listeners.metrics, Site { pages: metrics_pages(&cluster), api: None }),
        ];
        for (listener, site) in sites {
            if let Some(listener) = listener {
                let stop = closed.clone().cancelled_owned();
                (ports.spawn)(Box::pin(crate::http_server::serve(listener, site, ports.spawn.clone(), stop)));
            }
        }
        (ports.spawn)(Box::pin(cluster.timeline.clone().sample(cluster.workflow_metrics.clone())));
        (ports.spawn)(Box::pin(cluster.timeline.clone().persist()));
        span.in_scope(|| security.watch(&ports, cluster.counters()));
        dynamic.watch(&ports.spawn, cluster.counters(), cluster.history(), cluster.matching());
        let frontend = listeners.grpc.is_some().then(|| ports.limits.clone());
        let (max_age, signal) =
            (duration_setting(&ports.limits, Setting::ConnectionAge), cluster.doctor.monitor.go_away.clone());
        let sockets = [
            (listeners.grpc, cluster.routes(), security.frontend, "frontend", GoAway { max_age, signal }),
            (listeners.internal, cluster.internal_routes(), security.internode, "internode", GoAway::default()),
        ];
        let servers = sockets.into_iter().filter_map(|(listener, routes, server, port, go_away)| {
            let (listener, closing, marked) = (listener?, closing.clone(), span.clone());
            Some(match server {
                None => {
                    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
                    serve_grpc(routes, incoming, go_away, closing, marked).left_future()
                }
                Some(server) => {
                    let spawn = ports.spawn.clone();
                    let incoming = security::accept(listener, server, port, spawn, cluster.counters(), span.clone());
                    serve_grpc(routes, incoming, go_away, closing, marked).right_future()
                }
            })
        });
        let (all, done, ending) = (join_all(servers.collect::<Vec<_>>()), closed.clone(), closing.clone());
        (ports.spawn)(Box::pin(async move {
            let over_http = async {
                ending.cancelled().await;
                calls.close();
                calls.wait().await;
            };
            join(all, over_http).await;
            done.cancel();
        }));
        Ok(Self { cluster, address, closing, closed, frontend, span })
    }

    async fn drain(&self) {
        self.span.in_scope(|| info!("stopping"));
        if let Some(time) = self.frontend.as_ref().and_then(|limits| duration_setting(limits, Setting::DrainTime)) {
            self.cluster.fail_health_checks().await;
            tokio::time::sleep(time).await;
        }
        join(self.cluster.timeline.save(), self.cluster.drain()).await;
    }

    async fn finish(&self) {
        self.closing.cancel();
        if timeout(SHUTDOWN_GRACE, self.closed.cancelled()).await.is_err() {
            self.span.in_scope(|| warn!("timed out waiting for in-flight calls"));
        }
        self.cluster.stop().await;
    }
}

/// When a connection gets a GOAWAY. Its calls go on, and the client opens another for new ones.
#[derive(Default)]
pub(crate) struct GoAway {
    max_age: Option<Duration>,
    /// For all connections that are open then.
    signal: Arc<Notify>,
}

/// Serves gRPC until `closing`, then completes the in-flight calls. Calls log within `span`.
pub(crate) async fn serve_grpc<S>(
    routes: Routes,
    incoming: impl Stream<Item = io::Result<S>>,
    go_away: GoAway,
    closing: CancellationToken,
    span: Span,
) where
    S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let incoming =
        Mutex::new(Box::pin(incoming.map_ok(Lingering::new).map_ok(Coalescing::new).map_ok(TimedPreface::new)));
    // Only the shutdown of a server sends GOAWAY to all its connections, so a new one takes the socket over.
    let mut servers = FuturesUnordered::new();
    while !closing.is_cancelled() {
        let (shutdown, span) = (closing.child_token(), span.clone());
        let server = go_away
            .max_age
            .map_or_else(Server::builder, |age| Server::builder().max_connection_age(age))
            .trace_fn(move |_| span.clone())
            .tcp_nodelay(true)
            .http2_keepalive_interval(Some(KEEP_ALIVE))
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .http2_max_header_list_size(MAX_HEADER_BYTES)
            .layer(MapRequestLayer::new(deadlines::limit_body))
            .add_routes(routes.clone());
        let accepted =
            stream::poll_fn(|context| incoming.lock().unwrap_or_else(PoisonError::into_inner).poll_next_unpin(context));
        // A server that is shutting down must not take the wakeup of its successor.
        let accepted = accepted.take_until(shutdown.clone().cancelled_owned());
        let served = server.serve_with_incoming_shutdown(accepted, shutdown.clone().cancelled_owned());
        servers.push(served.map(|result| result.unwrap_or_else(|error| warn!(%error, "the gRPC server has stopped"))));
        select! {
            () = go_away.signal.notified() => shutdown.cancel(),
            () = servers.by_ref().collect() => return,
        }
    }
    servers.collect::<()>().await;
}

/// How long in-flight calls may take once the process is stopping.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
const _: () =
    assert!(frontend::POLL_DRAIN_TIMEOUT.as_millis() < SHUTDOWN_GRACE.as_millis(), "polls are cut off before they end");

/// How long the clusters of one process may take to connect. This normally takes milliseconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// A client that disappears is detected after twice this time.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
