//! A process of a cluster: it starts, crashes or is stopped, and restarts from what is on the disk. It is the whole
//! cluster, or one of several hosts.

use std::{
    any::Any,
    future::{Future, pending, poll_fn},
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
    },
    task::ready,
    time::Duration,
};

use cluster::{
    Cluster, Ports,
    adapters::{CONNECTION_WINDOW_BYTES, Connector, MAX_HEADER_BYTES, Restart, STREAM_WINDOW_BYTES},
    witness,
};
use config::Config;
use futures_util::FutureExt;
use hyper::{body::Incoming, server::conn::http2};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use membership::Socket;
use replicator::time::Timestamp;
use simulations::random::Random;
use store::release::Release;
use tokio::{
    sync::Notify,
    task::AbortHandle,
    time::{Instant, sleep, sleep_until},
};
use tonic::service::Routes;
use tower::ServiceExt;

use crate::{
    callbacks::Callbacks,
    datagrams::Datagrams,
    gate::Gate,
    ledger::Ledger,
    network::{Network, Site},
    store::{Disk, Storage, Tables},
    wire::Stream,
};

/// Runs the tasks of one process incarnation, and can abort them all together. Clones share state.
#[derive(Clone)]
pub(crate) struct Background {
    tasks: Arc<Mutex<Vec<AbortHandle>>>,
    ledger: Ledger,
    /// Until when no task runs.
    frozen_until: Arc<Mutex<Option<Instant>>>,
    /// Nor does any while this is closed.
    gate: Gate,
}

impl Background {
    pub(crate) fn new(ledger: &Ledger) -> Self {
        Self { tasks: Arc::default(), ledger: ledger.clone(), frozen_until: Arc::default(), gate: Gate::default() }
    }

    /// Spawns a task. A panic in it violates an invariant.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (ledger, frozen_until, gate) = (self.ledger.clone(), self.frozen_until.clone(), self.gate.clone());
        let task = tokio::spawn(async move {
            let (mut task, mut thaw) = (pin!(task), None);
            let task = poll_fn(|context| {
                let until = *frozen_until.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(until) = until.filter(|until| Instant::now() < *until) {
                    ready!(thaw.insert(Box::pin(sleep_until(until))).as_mut().poll(context));
                }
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
    /// Whether the host runs a witness, with the name and the address of the configuration's cluster.
    is_witness: bool,
    network: Network,
    ledger: Ledger,
    clock: Arc<Clock>,
    seed: u64,
    /// The running process, if any.
    process: Mutex<Option<Process>>,
    starts: AtomicU64,
    /// Notified by a process that asks to be restarted.
    restart: Arc<Notify>,
    callbacks: Callbacks,
}

/// A process.
#[derive(Clone)]
struct Process {
    background: Background,
    /// Set when it has started.
    cluster: Arc<OnceLock<Arc<Cluster>>>,
    /// Signals connections to close once their requests in flight are complete.
    closing: Arc<Closing>,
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

/// A skewed clock.
pub(crate) struct Clock {
    begin: Instant,
    /// The skew, in nanoseconds.
    offset: AtomicI64,
    /// A further skew that the monotonic clock does not have.
    wall_skew: AtomicI64,
}

impl Clock {
    pub(crate) fn new(offset: i64) -> Self {
        Self { begin: Instant::now(), offset: AtomicI64::new(offset), wall_skew: AtomicI64::new(0) }
    }

    pub(crate) fn now(&self) -> Timestamp {
        let passed = i64::try_from(self.begin.elapsed().as_nanos()).unwrap_or(i64::MAX);
        Timestamp(BEGIN + passed + self.offset.load(Ordering::Relaxed))
    }

    pub(crate) fn set_wall_skew(&self, skew: i64) {
        self.wall_skew.store(skew, Ordering::Relaxed);
    }

    /// Adds to the skew.
    pub(crate) fn jump(&self, by: i64) {
        self.offset.fetch_add(by, Ordering::Relaxed);
    }
}

/// The initial time of all clocks: a day in 2026.
const BEGIN: i64 = 1_780_000_000 * 1_000_000_000;

impl Host {
    pub(crate) fn new(
        site: (usize, usize),
        config: Config,
        storage: Arc<Storage>,
        network: &Network,
        ledger: &Ledger,
        clock: Clock,
        seed: u64,
    ) -> Self {
        Self {
            site: Site::Host(site.0, site.1),
            name: format!("{}-{}", config.cluster.name, site.1),
            storage,
            installed: Mutex::new((config, Release::current())),
            is_witness: false,
            network: network.clone(),
            ledger: ledger.clone(),
            clock: Arc::new(clock),
            seed,
            process: Mutex::default(),
            starts: AtomicU64::new(0),
            restart: Arc::default(),
            callbacks: Callbacks::new(|_| {}),
        }
    }

    /// The same machine with a witness on it.
    pub(crate) fn into_witness(self) -> Self {
        Self { is_witness: true, ..self }
    }

    /// The same machine, whose callbacks reach this receiver.
    pub(crate) fn with_callbacks(self, callbacks: Callbacks) -> Self {
        Self { callbacks, ..self }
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

    pub(crate) fn is_up(&self) -> bool {
        self.process().is_some()
    }

    /// Whether a process has started successfully, and has not ended.
    pub(crate) fn is_serving(&self) -> bool {
        self.process().as_ref().is_some_and(|process| process.cluster.get().is_some())
    }

    /// Sets the release of the next process.
    pub(crate) fn install(&self, release: &'static Release) {
        self.installed().1 = release;
    }

    /// Changes the configuration of the next process.
    pub(crate) fn configure(&self, change: impl FnOnce(&mut Config)) {
        change(&mut self.installed().0);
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
        let background = Background::new(&self.ledger);
        let number = self.starts.fetch_add(1, Ordering::Relaxed);
        let started = Process {
            background: background.clone(),
            cluster: Arc::default(),
            closing: Arc::default(),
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

    /// Suspends the process, as SIGSTOP does. Its clocks go on, and its connections stay open.
    pub(crate) fn freeze(&self, time: Duration) {
        if let Some(process) = &*self.process() {
            *process.background.frozen_until.lock().unwrap_or_else(PoisonError::into_inner) =
                Some(Instant::now() + time);
        }
    }

    /// Suspends the process until further notice, or resumes it.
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

    /// Shuts the process down gracefully, as the real server does.
    pub(crate) async fn stop(&self) {
        let process = self.process().clone();
        let Some(process) = process else { return };
        if let Some(cluster) = process.cluster.get() {
            cluster.drain().await;
            process.closing.signal();
            sleep(GRACE).await;
            cluster.stop().await;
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
        let (is_witness, callbacks, requested) = (self.is_witness, self.callbacks.clone(), self.restart.clone());
        let restart: Restart = Arc::new(move || requested.notify_one());
        async move {
            let (cluster, address) = (&config.cluster, config.cluster.rpc_address.clone());
            let sockets = loop {
                let gossip = config.host.map(|host| host.gossip_address());
                let ports = Ports {
                    host: name.clone(),
                    release,
                    http: Arc::new(callbacks.clone()),
                    restart: restart.clone(),
                    gossip: gossip.map(|address| -> Arc<dyn Socket> {
                        Arc::new(Datagrams::open(&network, site, address, &process.background))
                    }),
                    ..ports(&network, site, &clock, &process.background, random.number())
                };
                let disk = Arc::new(Disk::open(storage.clone()).observed(check_format(release, &name, &ledger)));
                if is_witness {
                    if let Ok(routes) =
                        witness::start_on(disk, &cluster.name, &address, Default::default(), Vec::new(), &ports).await
                    {
                        break [Some((address, routes)), None, None];
                    }
                } else if let Ok(cluster) = Cluster::start_on(disk, &config, ports).await {
                    let inside = config.host.map(|host| (host.address(), cluster.internal_routes()));
                    let sockets = [Some((address, cluster.routes())), Some((own_address, cluster.routes())), inside];
                    let _ = process.cluster.set(Arc::new(cluster));
                    break sockets;
                }
                // A supervisor would restart it.
                sleep(RESTART_DELAY).await;
            };
            for (address, routes) in sockets.into_iter().flatten() {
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

fn ports(network: &Network, site: Site, clock: &Arc<Clock>, background: &Background, seed: u64) -> Ports {
    let (clock, spawner, network, background) =
        (clock.clone(), background.clone(), network.clone(), background.clone());
    let connect: Connector = Arc::new(move |address| network.channel(site, address, background.clone()));
    let steady = clock.clone();
    Ports {
        now: Arc::new(move || Timestamp(clock.now().0 + clock.wall_skew.load(Ordering::Relaxed))),
        monotonic: Arc::new(move || steady.now().since(Timestamp::ZERO)),
        seed,
        spawn: Arc::new(move |task: Pin<Box<dyn Future<Output = ()> + Send>>| spawner.spawn(task)),
        connect_internal: connect.clone(),
        connect,
        limits: Arc::new(|_, _| None),
        run_limits: Default::default(),
        allowed: Arc::new(Callbacks::allowed),
        is_protected: Arc::new(|_| false),
        http: Arc::new(Callbacks::new(|_| {})),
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

/// The delay after a failed start.
const RESTART_DELAY: Duration = Duration::from_secs(1);
