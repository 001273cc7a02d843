//! Sets up and runs a world.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use config::Config;
use futures_util::future::select_all;
use replicator::ids::NamespaceId;
use simulations::random::Random;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use simulations::damage::Damage;

use crate::{
    callers::Callers,
    client, configuration, damage,
    host::{Background, Clock, Host},
    ledger::Ledger,
    machines::Machines,
    maintenance,
    network::Network,
    operator::{self, name},
    plan::{CLUSTERS, Plan},
    quiescence,
    store::{DiskProfile, Storage},
    undo::{self, Stops},
    worker::{Cache, Worker},
};

/// A simulated deployment, with its callers.
pub(crate) struct World {
    plan: Plan,
    pub(crate) ledger: Ledger,
    pub(crate) network: Network,
    /// By cluster.
    hosts: Arc<Vec<Vec<Host>>>,
    disks: Arc<Vec<Arc<Storage>>>,
    callers: Callers,
    background: Background,
    task_fault_rate: Arc<AtomicU32>,
    stops: Stops,
}

impl World {
    pub(crate) fn new(plan: Plan) -> Self {
        let ledger = Ledger::new(plan.may_conflict());
        let network = Network::new(Random::of(plan.seed, "network", 0), plan.near, plan.far);
        let stops = Stops::new(&ledger);
        let disks: Vec<_> = (0..CLUSTERS).map(|cluster| Arc::new(disk(&plan, cluster, &ledger, &stops))).collect();
        let of = |cluster: usize| {
            let numbers = 0..plan.hosts[cluster];
            numbers.map(|number| host(&plan, cluster, number, &disks[cluster], &network, &ledger)).collect()
        };
        let hosts: Vec<Vec<Host>> = (0..CLUSTERS).map(of).collect();
        let callers = Callers::new(&network, &ledger, &addresses(), !plan.undos.is_empty());
        let background = Background::new(&ledger);
        let task_fault_rate = Arc::new(AtomicU32::new(plan.task_fault_rate));
        let (hosts, disks) = (Arc::new(hosts), Arc::new(disks));
        Self { plan, ledger, network, hosts, disks, callers, background, task_fault_rate, stops }
    }

    /// Runs the world until it ends or violates an invariant.
    pub(crate) async fn run(&self) {
        let ledger = self.ledger.clone();
        tokio::select! {
            biased;
            () = ledger.until_violation() => {}
            _ = select_all(self.hosts.iter().flatten().map(|host| Box::pin(host.serve_restart()))) => {
                ledger.report_violation("only a store that went back in time is recovered", "a process restarts itself");
            }
            () = self.simulate() => {}
        }
    }

    async fn simulate(&self) {
        self.hosts.iter().flatten().for_each(Host::start);
        let addresses = addresses();
        let prepared = operator::prepare(&self.callers, &addresses);
        let Ok(namespace) = timeout(SETUP_TIMEOUT, prepared).await else {
            return self.ledger.report_violation("clusters can be connected", format!("not within {SETUP_TIMEOUT:?}"));
        };
        let begin = Instant::now();
        self.disks.iter().for_each(|disk| disk.set_profile(self.plan.disk_profile));
        self.start_workers(namespace);
        self.schedule_faults(begin);
        let clients: Vec<_> = self.start_clients(begin, namespace);
        let operator = maintenance::Operator { machines: self.machines(), callers: self.callers.clone() };
        tokio::join!(biased; operator.maintain(begin, &self.plan.maintenance), self.undo_mistakes(begin), async {
            sleep_until(begin + self.plan.duration).await;
            self.heal();
        });

        if !self.plan.damage.is_empty() {
            damage::until_repaired(&self.callers, &self.disks).await;
        }
        let healed = Instant::now();
        let mut stale_answer = None;
        for (number, client) in clients.into_iter().enumerate() {
            let Ok(stale) = timeout_at(healed + QUIESCENCE_TIMEOUT, client).await else {
                let text = format!("the client of {} is still waiting", client::workflow_id(number));
                return self.ledger.report_violation(
                    QUIESCENCE_INVARIANT,
                    format!("{text}, {QUIESCENCE_TIMEOUT:?} after the last fault"),
                );
            };
            stale_answer = stale_answer.or(stale.ok().flatten());
        }
        let pending = async || match operator::pending_evacuation(&self.callers).await {
            None => quiescence::pending_work(&self.callers, &self.disks).await,
            evacuation => evacuation,
        };
        while let Some(reason) = pending().await {
            if healed.elapsed() > QUIESCENCE_TIMEOUT {
                return self.ledger.report_violation(
                    QUIESCENCE_INVARIANT,
                    format!("{reason}, {QUIESCENCE_TIMEOUT:?} after the last fault"),
                );
            }
            sleep(POLL_INTERVAL).await;
        }
        self.ledger.note("the world is quiescent".into());
        self.roll_back_and_check().await;
        self.check_stores();
        if let Some(text) = stale_answer
            && self.had_only_graceful_failovers()
        {
            self.ledger.report_violation("a query reflects the inputs that were acknowledged before it", text);
        }
        quiescence::check_results(&self.callers, &self.plan).await;
        if let Some(retirement) = self.plan.retirement {
            operator.retire_standby(retirement, namespace, &self.plan).await;
        }
    }

    /// Carries out the plan's soft deletions, holds and rewinds. When the faults have ended, `status` must lead out of all that is left.
    async fn undo_mistakes(&self, begin: Instant) {
        if self.plan.undos.is_empty() {
            return;
        }
        self.background.spawn(self.stops.clone().watch(self.disks.clone()));
        let operator = undo::Operator::new(&self.network, &self.ledger);
        operator.carry_out(begin, &self.plan.undos).await;
        sleep_until(begin + self.plan.duration).await;
        let resumed = async {
            while !operator.resume().await {
                sleep(Duration::from_secs(1)).await;
            }
        };
        if timeout(QUIESCENCE_TIMEOUT, resumed).await.is_err() {
            self.ledger.report_violation(QUIESCENCE_INVARIANT, "the advice of `status` leaves the namespace stopped");
        }
    }

    /// A run that was rolled back cannot be told from an intact one when it is loaded, so that waits until nothing writes any more.
    async fn roll_back_and_check(&self) {
        let mut random = Random::of(self.plan.seed, "rollbacks", 0);
        for (_, cluster, kind) in self.plan.damage.iter().filter(|(.., kind)| *kind == Damage::RollBack) {
            damage::inflict(&self.disks, *cluster, *kind, &mut random, &self.ledger);
        }
        damage::until_repaired(&self.callers, &self.disks).await;
        damage::check_findings(&self.disks, &self.ledger);
    }

    /// Starts the workers.
    fn start_workers(&self, namespace: NamespaceId) {
        for region in (0..CLUSTERS).filter(|region| Some(*region) != self.plan.without_workers) {
            for number in 0..WORKERS {
                let random = |kind| Random::of(self.plan.seed, kind, (region * WORKERS + number) as u64);
                let cache = Cache::default();
                let worker = |kind| Worker {
                    callers: self.callers.clone(),
                    namespace,
                    region,
                    number,
                    random: random(kind),
                    task_fault_rate: self.task_fault_rate.clone(),
                    cache: cache.clone(),
                    on_activity: {
                        let (stops, disks) = (self.stops.clone(), self.disks.clone());
                        Arc::new(move |started| stops.check_activity(started, &disks))
                    },
                };
                self.background.spawn(worker("workflows").run_workflows(false));
                self.background.spawn(worker("sticky workflows").run_workflows(true));
                self.background.spawn(worker("activities").run_activities());
            }
        }
    }

    fn start_clients(
        &self,
        begin: Instant,
        namespace: NamespaceId,
    ) -> Vec<tokio::sync::oneshot::Receiver<Option<String>>> {
        let plans = self.plan.clients.iter().cloned().enumerate();
        let queries = self.plan.queries();
        let start_client = |(number, client_plan): (usize, crate::plan::ClientPlan)| {
            let (done, is_done) = tokio::sync::oneshot::channel();
            let callers = self.callers.clone();
            self.background.spawn(async move {
                sleep_until(begin + client_plan.at).await;
                let _ = done.send(client::run(callers, namespace, number, client_plan, queries).await);
            });
            is_done
        };
        plans.map(start_client).collect()
    }

    /// Schedules the failovers and faults.
    fn schedule_faults(&self, begin: Instant) {
        for failover in self.plan.failovers.iter().copied() {
            let callers = self.callers.clone();
            self.background.spawn(async move {
                sleep_until(begin + failover.at).await;
                operator::fail_over(callers, failover).await;
            });
        }
        for (number, (at, cluster, kind)) in (0..).zip(self.plan.damage.iter().copied()) {
            if kind == Damage::RollBack {
                self.disks[cluster].tables().rows.keep_earlier_rows();
                continue;
            }
            let (disks, ledger, mut random) =
                (self.disks.clone(), self.ledger.clone(), Random::of(self.plan.seed, "damage", number));
            self.background.spawn(async move {
                sleep_until(begin + at).await;
                damage::inflict(&disks, cluster, kind, &mut random, &ledger);
            });
        }
        let end = begin + self.plan.duration;
        for (at, fault) in self.plan.faults.iter().copied() {
            let machines = self.machines();
            self.background.spawn(async move {
                sleep_until(begin + at).await;
                machines.inject(fault, end).await;
            });
        }
    }

    /// Ends all faults.
    fn heal(&self) {
        self.ledger.note("all faults are repaired".into());
        self.network.heal();
        self.task_fault_rate.store(0, Ordering::Relaxed);
        for disk in self.disks.iter() {
            disk.set_profile(DiskProfile { refused: 0, unknown_outcome: 0, ..self.plan.disk_profile });
        }
        self.hosts.iter().flatten().for_each(Host::start);
    }

    fn machines(&self) -> Machines {
        Machines {
            hosts: self.hosts.clone(),
            disks: self.disks.clone(),
            network: self.network.clone(),
            ledger: self.ledger.clone(),
        }
    }

    fn had_only_graceful_failovers(&self) -> bool {
        !self.plan.may_conflict() && !self.ledger.counts().contains_key("operator: handover taken back")
    }

    fn check_stores(&self) {
        let tables: Vec<_> = self.disks.iter().map(|disk| disk.tables()).collect();
        let tables: Vec<&crate::store::Tables> = tables.iter().map(|tables| &**tables).collect();
        self.ledger.check_quiescent(&tables);
        if self.had_only_graceful_failovers()
            && let Some(run) = tables.iter().find_map(|tables| quiescence::has_conflict(tables))
        {
            let text = format!("{} has two branches (run {})", run.workflow.workflow, run.run);
            self.ledger.report_violation("a planned switchover makes no conflict", text);
        }
    }
}

fn disk(plan: &Plan, cluster: usize, ledger: &Ledger, stops: &Stops) -> Storage {
    let (ledger, stops) = (ledger.clone(), stops.clone());
    let observer = move |transaction: &_, tables: &_| {
        ledger.committed(cluster, transaction, tables);
        stops.check_commit(cluster, transaction, tables);
    };
    Storage::new(Random::of(plan.seed, "disk", cluster as u64), Box::new(observer))
}

fn host(plan: &Plan, cluster: usize, number: usize, disk: &Arc<Storage>, network: &Network, ledger: &Ledger) -> Host {
    let clock = Clock::new(plan.offsets[cluster][number]);
    let config = config(plan, cluster, number);
    Host::new((cluster, number), config, disk.clone(), network, ledger, clock, plan.seed)
}

/// The address at which callers and peers reach each cluster, whichever of its hosts serves them.
fn addresses() -> Vec<String> {
    (0..CLUSTERS).map(|cluster| configuration::address(name(cluster))).collect()
}

fn config(plan: &Plan, cluster: usize, number: usize) -> Config {
    configuration::process(name(cluster), cluster, plan.shards[cluster], (number, plan.hosts[cluster]))
}

const QUIESCENCE_INVARIANT: &str = "the world becomes quiescent after the faults end";

/// Timeout for the clusters to learn of each other and of the namespace. That normally takes moments.
const SETUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The world must be quiescent within this time after the last fault.
const QUIESCENCE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Workers of a region.
const WORKERS: usize = 2;
