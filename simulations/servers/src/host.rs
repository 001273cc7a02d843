//! A process of a cluster: it starts, crashes or is stopped, and restarts from what is on the disk. It is the whole
//! cluster, or one of several hosts.

use std::{
    any::Any,
    future::{Future, pending, poll_fn},
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::ready,
    time::Duration,
};

use cluster::{
    Cluster, Ports,
    adapters::{CONNECTION_WINDOW_BYTES, Connector, MAX_HEADER_BYTES, Restart, STREAM_WINDOW_BYTES},
    witness,
};
use config::{Config, Setting};
use futures_util::FutureExt;
use hyper::{body::Incoming, server::conn::http2};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use membership::Socket;
use simulations::random::Random;
use store::release::Release;
use tokio::{
    sync::Notify,
    task::AbortHandle,
    time::{sleep, timeout},
};
use tonic::service::Routes;
use tower::ServiceExt;

use crate::{
    callbacks::Callbacks,
    clock::Clock,
    datagrams::Datagrams,
    gate::Gate,
    ledger::Ledger,
    network::{Network, Site},
    store::{Disk, Storage, Tables},
    trace,
    wire::Stream,
};

/// Runs the tasks of one process incarnation, and can abort them all together. Clones share state.
#[derive(Clone)]
pub(crate) struct Background {
    tasks: Arc<Mutex<Vec<AbortHandle>>>,
    ledger: Ledger,
    /// Who runs the tasks.
    name: String,
    /// No task runs while this is closed.
    gate: Gate,
}

impl Background {
    pub(crate) fn new(ledger: &Ledger, name: &str) -> Self {
        Self { tasks: Arc::default(), ledger: ledger.clone(), name: name.into(), gate: Gate::default() }
    }

    /// Spawns a task. A panic in it violates an invariant.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (ledger, gate) = (self.ledger.clone(), self.gate.clone());
        let task = trace::PROCESS.scope(self.name.clone(), task);
        let task = tokio::spawn(async move {
            let mut task = pin!(task);
            let task = poll_fn(|context| {
                ready!(gate.poll_open(context));
                ledger.count_wake_up();
                task.as_mut().poll(context)
            });
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                ledger.report_violation("nothing panics", panic_message(&*panic));
            }
        });
        let mut tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(task.abort_handle());
    }

    /// Aborts all tasks.
    pub(crate) fn kill(&self) {
        let tasks = std::mem::take(&mut *self.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        tasks.iter().for_each(AbortHandle::abort);
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Background {
    fn execute(&self, task: F) {
        self.spawn(task);
    }
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

/// A machine of a cluster.
pub(crate) struct Host {
    pub(crate) site: Site,
    /// The host's name for operators.
    name: String,
    /// The storage that the hosts of a cluster share.
    storage: Arc<Storage>,
    /// What the next process starts with.
    installed: Mutex<(Config, &'static Release)>,
    role: Role,
    network: Network,
    ledger: Ledger,
    clock: Arc<Clock>,
    limits: Limits,
    seed: u64,
    /// The running process, if any.
    process: Mutex<Option<Process>>,
    starts: AtomicU64,
    /// Notified by a process that asks to be restarted.
    restart: Arc<Notify>,
}

/// What a host runs.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Role {
    Cluster,
    /// A witness, with the name and the address of the configuration's cluster.
    Witness,
    /// A cluster on a spare machine. It calls the other members, but its address leads to the real cluster.
    SecondCopy,
}

/// What all hosts of a world have in common.
pub(crate) struct Surroundings<'a> {
    pub(crate) network: &'a Network,
    pub(crate) ledger: &'a Ledger,
    pub(crate) limits: Limits,
    pub(crate) seed: u64,
}

/// What a scenario sets of the dynamic configuration.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) min_retention: Option<Duration>,
    pub(crate) max_events: Option<u64>,
}

/// A process.
#[derive(Clone)]
struct Process {
    background: Background,
    /// Set when it has started.
    cluster: Arc<OnceLock<Arc<Cluster>>>,
    /// Signals connections to close once their requests in flight are complete.
    closing: Arc<Closing>,
    /// Set when it is asked to shut down.
    is_stopping: Arc<AtomicBool>,
    /// Set when it has ended by itself.
    has_exited: Arc<AtomicBool>,
}

/// Signals connections to close, in the order in which they were opened. A `watch` would wake them in random order.
#[derive(Default)]
struct Closing {
    is_closing: AtomicBool,
    notify: Notify,
}

impl Closing {
    fn signal(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
        self.notify.notify_waiters();
    }

    async fn wait(&self) {
        let notify = self.notify.notified();
        if !self.is_closing.load(Ordering::Relaxed) {
            notify.await;
        }
    }
}

impl Host {
    /// `site`: the index of the member, and the host's number in it.
    pub(crate) fn new(
        site: (usize, usize),
        role: Role,
        config: Config,
        storage: Arc<Storage>,
        world: &Surroundings<'_>,
    ) -> Self {
        Self {
            site: Site::Host(site.0, site.1),
            name: format!("{}-{}", config.cluster.name, site.1),
            storage,
            installed: Mutex::new((config, Release::current())),
            role,
            network: world.network.clone(),
            ledger: world.ledger.clone(),
            clock: Arc::new(Clock::new()),
            limits: world.limits,
            seed: world.seed,
            process: Mutex::default(),
            starts: AtomicU64::new(0),
            restart: Arc::default(),
        }
    }

    /// Waits until a process asks to be restarted, and restarts it.
    pub(crate) async fn serve_restart(&self) {
        self.restart.notified().await;
        self.ledger.note(format!("{} restarts itself", self.name));
        self.crash();
        self.start();
    }

    pub(crate) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Whether a process runs, and has not been asked to shut down.
    pub(crate) fn is_running(&self) -> bool {
        self.process().as_ref().is_some_and(|process| !process.is_stopping.load(Ordering::Relaxed))
    }

    /// Sets the release of the next process.
    pub(crate) fn install(&self, release: &'static Release) {
        self.installed().1 = release;
    }

    /// Sets the number of shards in the configuration of the next process.
    pub(crate) fn configure_shards(&self, shards: u32) {
        self.installed().0.persistence.num_history_shards = shards;
    }

    pub(crate) fn configured_shards(&self) -> u32 {
        self.installed().0.persistence.num_history_shards
    }

    fn installed(&self) -> MutexGuard<'_, (Config, &'static Release)> {
        self.installed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the process, unless it is running.
    pub(crate) fn start(&self) {
        let mut process = self.process();
        if process.is_some() {
            return;
        }
        let background = Background::new(&self.ledger, &self.name);
        let number = self.starts.fetch_add(1, Ordering::Relaxed);
        let started = Process {
            background: background.clone(),
            cluster: Arc::default(),
            closing: Arc::default(),
            is_stopping: Arc::default(),
            has_exited: Arc::default(),
        };
        background.spawn(self.run(started.clone(), Random::of(self.seed, &self.name, number)));
        *process = Some(started);
    }

    /// Kills the process. Everything that was not on the disk is lost.
    pub(crate) fn crash(&self) {
        let process = self.process().take();
        if let Some(process) = process {
            self.network.remove_site(self.site);
            process.background.kill();
        }
    }

    /// Suspends the process as SIGSTOP does, or resumes it. Its clocks go on, and its connections stay open.
    pub(crate) fn set_frozen(&self, is_frozen: bool) {
        self.process().iter().for_each(|process| process.background.gate.set_closed(is_frozen));
    }

    /// The address of the public API of this process alone.
    pub(crate) fn own_address(&self) -> String {
        format!("{}.host:7233", self.name)
    }

    /// What `/routable` answers; `None` if no process does.
    pub(crate) async fn is_routable(&self) -> Option<bool> {
        let (process, (sender, answer)) = (self.process().clone()?, tokio::sync::oneshot::channel());
        let cluster = process.cluster.get()?.clone();
        process.background.spawn(async move { _ = sender.send(cluster.check_routable(None).await.is_ok()) });
        answer.await.ok()
    }

    /// Asks the process to shut down, and kills it if that takes too long, as a supervisor does.
    pub(crate) async fn stop(&self) {
        let process = self.process().clone();
        let Some(process) = process.filter(|it| !it.is_stopping.swap(true, Ordering::Relaxed)) else { return };
        if let Some(cluster) = process.cluster.get().cloned() {
            let (closing, (done, is_done)) = (process.closing.clone(), tokio::sync::oneshot::channel());
            process.background.spawn(async move {
                cluster.drain().await;
                closing.signal();
                sleep(GRACE).await;
                cluster.stop().await;
                _ = done.send(());
            });
            _ = timeout(SHUTDOWN_TIMEOUT, is_done).await;
        }
        // The process may have crashed and restarted meanwhile.
        let is_same = self.process().as_ref().is_some_and(|now| Arc::ptr_eq(&now.cluster, &process.cluster));
        if is_same {
            self.crash();
        }
    }

    fn process(&self) -> MutexGuard<'_, Option<Process>> {
        let mut process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        process.take_if(|process| process.has_exited.load(Ordering::Relaxed));
        process
    }

    /// The main task of the process.
    fn run(&self, process: Process, mut random: Random) -> impl Future<Output = ()> + Send + use<> {
        let (network, site, name) = (self.network.clone(), self.site, self.name.clone());
        let ((config, release), own_address) = (self.installed().clone(), self.own_address());
        let (storage, clock, ledger) = (self.storage.clone(), self.clock.clone(), self.ledger.clone());
        let (role, limits, requested) = (self.role, self.limits, self.restart.clone());
        let restart: Restart = Arc::new(move || requested.notify_one());
        async move {
            let (cluster, address) = (&config.cluster, config.cluster.rpc_address.clone());
            let mut last_failure = String::new();
            let mut note_failure = |error: &_| {
                let failure = format!("{name} cannot start: {error}");
                if std::mem::replace(&mut last_failure, failure.clone()) != failure {
                    ledger.note(failure);
                }
            };
            let sockets = loop {
                let gossip = config.host.map(|host| host.gossip_address());
                let ports = Ports {
                    host: name.clone(),
                    release,
                    restart: restart.clone(),
                    gossip: gossip.map(|address| -> Arc<dyn Socket> {
                        Arc::new(Datagrams::open(&network, site, address, &process.background))
                    }),
                    ..ports(&network, site, &clock, &process.background, limits, random.number())
                };
                let disk = Arc::new(Disk::open(storage.clone()).observed(check_format(release, &name, &ledger)));
                if role == Role::Witness {
                    if let Ok(routes) =
                        witness::start_on(disk, &cluster.name, &address, Default::default(), Vec::new(), &ports).await
                    {
                        break [Some((address, routes)), None, None];
                    }
                } else if let Ok(cluster) = Cluster::start_on(disk, &config, ports).await.inspect_err(&mut note_failure)
                {
                    let inside = config.host.map(|host| (host.address(), cluster.internal_routes()));
                    let sockets = [Some((address, cluster.routes())), Some((own_address, cluster.routes())), inside];
                    let _ = process.cluster.set(Arc::new(cluster));
                    break sockets;
                }
                // A supervisor would restart it.
                sleep(RESTART_DELAY).await;
            };
            let is_reachable = role != Role::SecondCopy;
            for (address, routes) in sockets.into_iter().flatten().filter(|_| is_reachable) {
                let for_connections = process.clone();
                let accept = move |stream| {
                    let Process { background, closing, .. } = for_connections.clone();
                    background.spawn(serve(stream, routes.clone(), background.clone(), closing));
                };
                network.listen(site, &address, Arc::new(accept));
            }
            let Some(cluster) = process.cluster.get() else { return pending().await };
            ledger.note(format!("{name} exits: {}", cluster.superseded().await));
            ledger.count("upgrade: superseded process exits");
            process.has_exited.store(true, Ordering::Relaxed);
            network.remove_site(site);
            process.background.kill();
        }
    }
}

/// Checks after a commit that the process supports the format of the store.
fn check_format(release: &'static Release, name: &str, ledger: &Ledger) -> impl Fn(&Tables) + use<> {
    let (name, ledger) = (name.to_owned(), ledger.clone());
    move |tables| {
        if release.format < tables.format() {
            ledger.report_violation("the previous release writes nothing after an upgrade is finalized", &name);
        }
    }
}

fn ports(
    network: &Network,
    site: Site,
    clock: &Arc<Clock>,
    background: &Background,
    limits: Limits,
    seed: u64,
) -> Ports {
    let (clock, spawner, network, background) =
        (clock.clone(), background.clone(), network.clone(), background.clone());
    let connect: Connector = Arc::new(move |address| network.channel(site, address, background.clone()));
    let steady = clock.clone();
    let min_retention = limits.min_retention.and_then(|it| u32::try_from(it.as_millis()).ok());
    let mut run_limits = replicator::workflow::transaction::limits::Limits::default();
    if let Some(max_events) = limits.max_events {
        run_limits.defaults.history_count.max = max_events.cast_signed();
    }
    Ports {
        now: Arc::new(move || clock.now()),
        monotonic: Arc::new(move || steady.monotonic()),
        seed,
        spawn: Arc::new(move |task: Pin<Box<dyn Future<Output = ()> + Send>>| spawner.spawn(task)),
        connect_internal: connect.clone(),
        connect,
        limits: Arc::new(move |setting, _| min_retention.filter(|_| setting == Setting::MinGlobalRetention)),
        run_limits,
        allowed: Arc::new(Callbacks::allowed),
        is_protected: Arc::new(|_| false),
        http: Arc::new(Callbacks),
        restart: Arc::new(|| {}),
        settings: Arc::new(Default::default),
        certificates: Arc::new(Default::default),
        host: "simulated".to_owned(),
        memory: 1 << 30,
        access_control: Default::default(),
        api_keys: Default::default(),
        gossip: None,
        release: Release::current(),
    }
}

/// Serves gRPC on a connection, as the real server does on its sockets.
async fn serve(stream: Stream, routes: Routes, background: Background, closing: Arc<Closing>) {
    let ledger = background.ledger.clone();
    let routes = routes.map_request(move |request: http::Request<Incoming>| {
        ledger.called(request.uri().path());
        request
    });
    let mut server = http2::Builder::new(background);
    server.timer(TokioTimer::new()).keep_alive_interval(Some(KEEP_ALIVE));
    server.initial_connection_window_size(CONNECTION_WINDOW_BYTES).initial_stream_window_size(STREAM_WINDOW_BYTES);
    server.max_header_list_size(MAX_HEADER_BYTES).max_concurrent_streams(None);
    // The date header would be the only use of the wall clock.
    server.auto_date_header(false);
    let mut connection = pin!(server.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes)));
    // Errors from a caller that disconnects are ignored.
    tokio::select! {
        biased;
        _broken = connection.as_mut() => return,
        () = closing.wait() => {}
    }
    connection.as_mut().graceful_shutdown();
    let _broken = connection.await;
}

const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// The grace period for requests in flight when a process is asked to stop.
const GRACE: Duration = Duration::from_millis(500);

/// A supervisor kills a process that takes longer to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay after a failed start.
const RESTART_DELAY: Duration = Duration::from_secs(1);
