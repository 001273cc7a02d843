//! Worlds in which whole clusters and witnesses form a quorum, with a namespace in automatic mode. A few have many shards,
//! and idle namespaces too.
//!
//! Members crash, stall and are partitioned, and so do single processes of a multi-host cluster. An operator restores clusters from backups of any age, removes and adds
//! members, and fails the namespace or parts of it over. The operator never pauses automation or bypasses the quorum.

pub(crate) mod api;
mod application;
mod auditor;
pub(crate) mod calls;
mod faults;
#[cfg(test)]
mod idle_tests;
mod parts;
mod plan;
#[cfg(test)]
mod tests;
mod writers;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use config::Config;
use futures_util::future::{join, join_all, try_join_all};
use proto::meridian::quorum::v1::{Durability, GetQuorumResponse, Kind};
use quorum::Governed;
use replicator::placement::{IdSet, Placement};
use simulations::random::{Random, Range};
use tokio::time::{Instant, sleep};

use self::{
    api::{Api, TASK_TIMEOUT},
    application::Application,
    calls::{CallResult, Calls},
    parts::{ids_of, in_part},
    plan::{CLUSTERS, Move, NAMES, Plan, Stage, Step},
    writers::Writers,
};
use crate::{
    client::NAMESPACE,
    configuration,
    host::{Background, Clock, Host},
    ledger::Ledger,
    network::{Network, Site},
    store::{DiskProfile, Storage, Tables},
};

/// A simulated deployment with a quorum.
pub(crate) struct World {
    plan: Plan,
    pub(crate) ledger: Ledger,
    pub(crate) network: Network,
    /// By member.
    machines: BTreeMap<usize, (Vec<Host>, Arc<Storage>)>,
    /// The latest backup of each cluster.
    backups: Mutex<BTreeMap<usize, Tables>>,
    calls: Calls,
    writers: Writers,
    has_forced: AtomicBool,
    /// The tasks of clients and workers.
    load: Background,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self::of(Plan::from_seed(seed))
    }

    fn of(plan: Plan) -> Self {
        let (seed, ledger) = (plan.seed, Ledger::new(true));
        let network = Network::new(Random::of(seed, "network", 0), Range::millis(0, 2), plan.far);
        let (writers, background) = (Writers::new(&ledger), Background::new(&ledger));
        let machine = |member: usize| {
            let seen = writers.clone();
            let seen = Box::new(move |transaction: &_, tables: &_| seen.committed(transaction, tables));
            let disk = Arc::new(Storage::new(Random::of(seed, "disk", member as u64), seen));
            let host = |number| {
                let config = config(&plan, member, number);
                let clock = Clock::new(i64::try_from(plan.skews[member].as_nanos()).expect("minutes"));
                let host = Host::new((member, number), config, disk.clone(), &network, &ledger, clock, seed)
                    .with_callbacks(application::callbacks(member, writers.auditor.clone()));
                if member < CLUSTERS { host } else { host.into_witness() }
            };
            (member, ((0..plan.hosts_of(member)).map(host).collect(), disk))
        };
        let machines = plan.members.iter().copied().map(machine).collect();
        let channel =
            |at: usize| network.channel(Site::Callers(at), &configuration::address(NAMES[at]), background.clone());
        let calls = Calls((0..plan.clusters).map(channel).collect());
        Self {
            load: Background::new(&ledger),
            plan,
            ledger,
            network,
            machines,
            backups: Mutex::default(),
            calls,
            writers,
            has_forced: false.into(),
        }
    }

    /// Runs the world until it ends or violates an invariant.
    pub(crate) async fn run(&self) {
        self.ledger.note(format!("{:?}", self.plan));
        tokio::select! {
            biased;
            () = self.ledger.until_violation() => {}
            () = self.serve_restarts() => {}
            () = self.simulate() => {}
        }
        if self.ledger.violation().is_some() {
            join_all((0..self.plan.clusters).map(|cluster| self.note_quorum(cluster))).await;
        }
    }

    /// Adds a cluster's view of the quorum to the event log.
    async fn note_quorum(&self, cluster: usize) {
        let Ok(quorum) = self.calls.quorum_at(cluster).await else { return };
        let (name, GetQuorumResponse { leader, findings, unprotected, decisions, .. }) = (NAMES[cluster], quorum);
        self.ledger.note(format!("{name} sees the leader {leader:?}, {findings:?}, {unprotected:?}"));
        for entry in decisions.unwrap_or_default().journal.iter().filter(|entry| entry.kind() != Kind::Joined) {
            let at = entry.at.map(|at| at.to_string()).unwrap_or_default();
            self.ledger.note(format!("  {at} {:?} {} {}", entry.kind(), entry.to, entry.why));
        }
    }

    /// Restarts the processes that have detected a rollback.
    async fn serve_restarts(&self) {
        let hosts = self.machines.iter().flat_map(|(member, (hosts, _))| hosts.iter().map(|host| (*member, host)));
        let serve = async |(member, host): (usize, &Host)| loop {
            host.serve_restart().await;
            self.ledger.count("rollback detected");
            if !self.plan.rolls_back(member) {
                self.ledger.report_violation("only a store that went back in time is recovered", NAMES[member]);
            }
        };
        join_all(hosts.map(serve)).await;
    }

    async fn simulate(&self) {
        self.machines.values().flat_map(|(hosts, _)| hosts).for_each(Host::start);
        if let Err(reason) = self.prepare().await {
            return self.ledger.report_violation("a quorum can be set up", reason);
        }
        self.machines.values().for_each(|(_, disk)| disk.set_profile(self.plan.disk_profile));
        self.begin_writing();
        join(self.inject_all(&self.plan.faults), self.operate()).await;
        self.survive_outages().await;

        self.ledger.note("all faults are repaired".into());
        self.machines.values().for_each(|(_, disk)| {
            disk.set_profile(DiskProfile { refused: 0, unknown_outcome: 0, ..self.plan.disk_profile })
        });
        if let Err(reason) = retry(QUIESCENCE_TIMEOUT, async || self.check_quiescent().await).await {
            self.ledger.report_violation("one cluster serves and the quorum decides when faults end", reason);
        }
        if let Err(reason) = self.audit().await {
            self.ledger.report_violation("all that was seen can be read when faults end", reason);
        }
    }

    /// Ends the load, lets its tasks time out, and checks all that it has seen.
    async fn audit(&self) -> CallResult {
        let auditor = &self.writers.auditor;
        self.load.kill();
        if !auditor.is_waived() {
            sleep(TASK_TIMEOUT + RETRY_INTERVAL).await;
        }
        for part in 0..self.plan.parts() {
            let check = async || {
                auditor.check_all(&self.api(auditor.serving(part)), part).await.map_err(|it| it.message().to_owned())
            };
            retry(STEP_TIMEOUT, check).await?;
        }
        Ok(())
    }

    fn api(&self, cluster: usize) -> Api {
        Api { cluster, channel: self.calls.0[cluster].clone(), is_split: self.plan.split.is_some() }
    }

    async fn prepare(&self) -> CallResult {
        let (calls, plan, clusters) = (&self.calls, &self.plan, 0..self.plan.clusters);
        // A backup from before a cluster's first start would be that of another cluster.
        for cluster in clusters.clone() {
            retry(STEP_TIMEOUT, async || calls.quorum_at(cluster).await).await?;
        }
        if !plan.has_initial_members {
            retry(STEP_TIMEOUT, async || calls.register(NAMESPACE, 1).await).await?;
        }
        self.reached(Stage::Alone);
        for (here, there) in clusters.clone().flat_map(|here| clusters.clone().map(move |there| (here, there))) {
            if here != there {
                retry(STEP_TIMEOUT, async || calls.connect(here, there).await).await?;
            }
        }
        self.reached(Stage::Joined);
        if plan.has_initial_members {
            retry(STEP_TIMEOUT, async || calls.register(NAMESPACE, plan.clusters).await).await?;
        } else {
            retry(STEP_TIMEOUT, async || calls.share().await).await?;
        }
        for namespace in self.idle_namespaces() {
            retry(STEP_TIMEOUT, async || calls.register(&namespace, plan.clusters).await).await?;
        }
        for cluster in clusters {
            retry(STEP_TIMEOUT, async || calls.active_cluster(cluster).await).await?;
        }
        self.reached(Stage::Shared);
        for member in plan.members.iter().filter(|member| **member != plan.founder) {
            retry(STEP_TIMEOUT, async || calls.add(plan.founder, *member).await).await?;
        }
        retry(STEP_TIMEOUT, async || calls.healthy_quorum().await).await?;
        self.reached(Stage::Founded);
        if plan.split.is_some_and(|split| split.precedes_policy) {
            self.split().await?;
        }
        // Outages must be tolerated from the moment that the policy is said to be in force.
        let set_policy = async |name: &str| match calls.set_policy(name, plan, plan.durability, MINIMUM_STAY).await? {
            notice if notice.is_empty() || plan.outages.is_empty() => Ok(()),
            notice => Err(notice),
        };
        for some in Vec::from_iter(self.idle_namespaces()).chunks(POLICIES_AT_ONCE) {
            try_join_all(some.iter().map(|name| retry(STEP_TIMEOUT, async || set_policy(name).await))).await?;
        }
        retry(STEP_TIMEOUT, async || set_policy(NAMESPACE).await).await?;
        self.reached(Stage::Governed);
        if plan.split.is_some_and(|split| !split.precedes_policy) {
            self.split().await?;
        }
        Ok(())
    }

    fn idle_namespaces(&self) -> impl Iterator<Item = String> {
        (0..self.plan.idle_namespaces).map(|number| format!("idle-{number}"))
    }

    async fn split(&self) -> CallResult {
        let split = async || {
            let result = self.calls.hand_over(&ids_of(1), 1).await;
            let is_split = self.calls.placement(0).await?.is_split();
            if is_split { Ok(()) } else { Err(format!("it is not split: {result:?}")) }
        };
        retry(STEP_TIMEOUT, split).await
    }

    fn reached(&self, stage: Stage) {
        (0..self.plan.clusters)
            .filter(|cluster| self.plan.backups[*cluster] == stage)
            .for_each(|cluster| self.back_up(cluster));
    }

    fn back_up(&self, cluster: usize) {
        let tables = self.machines[&cluster].1.tables().clone();
        self.backups.lock().unwrap_or_else(PoisonError::into_inner).insert(cluster, tables);
    }

    /// Checks that writes are served again within a bound after each outage.
    async fn survive_outages(&self) {
        let count = self.plan.outages.len() as u32;
        let outages = (0..).zip(&self.plan.outages).map(async |(turn, faults)| {
            sleep(turn * OUTAGE).await;
            let served = async {
                sleep(RECOVERY_BOUND).await;
                let before = self.writers.acknowledged();
                sleep(OUTAGE - RECOVERY_BOUND).await;
                self.ledger.count("audit: outage checked");
                if let Some(part) = (0..self.plan.parts()).find(|it| self.writers.acknowledged()[*it] == before[*it]) {
                    let text = format!("no write to part {part} is acknowledged {RECOVERY_BOUND:?} after {faults:?}");
                    self.ledger.report_violation("a majority with a cluster that is in sync serves writes", text);
                }
            };
            join(served, join_all(faults.iter().map(|it| self.inject(Duration::ZERO, *it, (count - turn) * OUTAGE))))
                .await;
        });
        join_all(outages).await;
    }

    async fn move_part(&self, Move { part, to, is_forced }: Move) -> CallResult {
        if is_forced { self.force(&ids_of(part), to).await } else { self.calls.hand_over(&ids_of(part), to).await }
    }

    async fn force(&self, ids: &IdSet, to: usize) -> CallResult {
        self.writers.auditor.waive();
        self.has_forced.store(true, Ordering::Relaxed);
        if ids.is_all() { self.calls.force(NAMESPACE, to).await } else { self.calls.force_ids(ids, to).await }
    }

    /// If a restore has erased the only current copy, does what the quorum advises.
    async fn accept_loss(&self, quorum: &GetQuorumResponse) -> CallResult {
        let has_restored =
            self.plan.steps.iter().any(|(_, step)| matches!(step, Step::Restore(..) | Step::RollBack(..)));
        let all = quorum.decisions.iter().flat_map(|it| &it.namespaces).filter_map(|it| Governed::try_from(it).ok());
        for governed in Vec::from_iter(all.filter(|_| has_restored)) {
            let is_advised = |name: &&str| {
                quorum.unprotected.iter().any(|it| it.namespace == governed.name && it.force_target == *name)
            };
            let Some(to) = NAMES.iter().position(is_advised) else { continue };
            let parts = governed.shares.values().flat_map(|it| it.parts());
            let erased = parts.filter(|it| it.in_sync.is_empty() || !it.lost.is_empty());
            for erased in Vec::from_iter(erased.filter(|it| it.cluster.as_str() != NAMES[to])) {
                self.ledger.count("operator: accepted a loss");
                if governed.name == NAMESPACE {
                    self.force(&erased.ids, to).await?;
                } else {
                    self.has_forced.store(true, Ordering::Relaxed);
                    self.calls.force(&governed.name, to).await?;
                }
            }
        }
        Ok(())
    }

    fn begin_writing(&self) {
        let (auditor, texts) = (&self.writers.auditor, Arc::default());
        if self.plan.durability == Durability::Unspecified || self.plan.allows_data_loss {
            auditor.waive();
        }
        // Connections are spread over a cluster's hosts.
        let clusters =
            (0..self.plan.clusters).flat_map(|cluster| std::iter::repeat_n(cluster, self.plan.hosts[cluster]));
        let application = |cluster| {
            let address = configuration::address(NAMES[cluster]);
            let channel = self.network.channel(Site::Callers(cluster), &address, self.load.clone());
            Application {
                api: Api { channel, ..self.api(cluster) },
                auditor: auditor.clone(),
                texts: Arc::clone(&texts),
            }
        };
        let applications = Arc::new(Vec::from_iter(clusters.map(application)));
        for (writer, application) in applications.iter().enumerate() {
            if !auditor.is_waived() {
                self.load.spawn(application.clone().work(self.load.clone()));
            }
            let (writers, load, applications) = (self.writers.clone(), self.load.clone(), applications.clone());
            let (hosts, parts) = (self.plan.hosts[application.api.cluster], self.plan.parts());
            let mut random = Random::of(self.plan.seed, "writer", writer as u64);
            self.load.spawn(async move {
                for turn in 0..=usize::MAX {
                    let (writers, applications, choice) =
                        (writers.clone(), applications.clone(), random.index(10 * hosts));
                    load.spawn(async move {
                        let written = writers.write(&applications[writer].api, turn % parts).await;
                        let Some(id) = written.filter(|_| !writers.auditor.is_waived()) else { return };
                        match choice {
                            0 => applications[writer].configure(&id).await,
                            1..=3 => order(&applications, writer, &id, choice % parts).await,
                            _ => {}
                        }
                    });
                    sleep(random.duration(BETWEEN_WRITES)).await;
                }
            });
        }
    }

    /// Runs the operator's steps. Each waits for a healthy quorum: two members that lose their votes at the same time
    /// may leave no majority.
    async fn operate(&self) {
        for (number, (pause, step)) in (1..).zip(&self.plan.steps) {
            sleep(*pause).await;
            let Ok(quorum) = retry(STEP_TIMEOUT, async || self.calls.healthy_quorum().await).await else { continue };
            let strikes = if number == self.plan.steps.len() { &self.plan.strikes[..] } else { &[] };
            join(self.take_step(*step, &quorum), self.inject_all(strikes)).await;
        }
    }

    async fn take_step(&self, step: Step, quorum: &GetQuorumResponse) {
        self.ledger.note(format!("{step:?}"));
        let (what, result) = match step {
            Step::BackUp(cluster) => return self.back_up(cluster),
            Step::Restore(cluster, time) => {
                let (hosts, disk) = &self.machines[&cluster];
                hosts.iter().for_each(Host::crash);
                disk.restore(&self.backups.lock().unwrap_or_else(PoisonError::into_inner)[&cluster]);
                sleep(time).await;
                hosts.iter().for_each(Host::start);
                ("operator: restored", Ok(()))
            }
            Step::RollBack(member, age) => {
                let (hosts, disk) = &self.machines[&member];
                let snapshot = disk.tables().clone();
                sleep(age).await;
                hosts.iter().for_each(Host::crash);
                *disk.tables() = snapshot;
                sleep(REBOOT).await;
                hosts.iter().for_each(Host::start);
                ("fault: store rolled back", Ok(()))
            }
            Step::Toggle(member) if quorum.members.iter().all(|known| known.name != NAMES[member]) => {
                ("operator: member added", self.calls.add(0, member).await)
            }
            Step::Toggle(member) if quorum.leader == NAMES[member] => {
                ("operator: leader removed", self.calls.remove(member).await)
            }
            Step::Toggle(member) => ("operator: member removed", self.calls.remove(member).await),
            Step::FailOver(to, true) => ("operator: forced", self.force(&IdSet::ALL, to).await),
            Step::FailOver(to, false) => ("operator: handed over", self.calls.hand_over(&IdSet::ALL, to).await),
            Step::Move(only, None) => ("operator: moved a share", self.move_part(only).await),
            Step::Move(one, Some(other)) => {
                let (first, second) = join(self.move_part(one), self.move_part(other)).await;
                ("operator: raced two moves", first.or(second))
            }
            Step::SetDurability(durability) => (
                "operator: policy set",
                self.calls.set_policy(NAMESPACE, &self.plan, durability, MINIMUM_STAY).await.map(drop),
            ),
        };
        self.ledger.count(if result.is_ok() { what } else { "operator: refused" });
        self.ledger.note(format!("{what}: {result:?}"));
    }

    async fn check_placement(&self, Governed { name: namespace, placement: decided, .. }: &Governed) -> CallResult {
        for (channel, name) in self.calls.0.iter().zip(NAMES) {
            let known = calls::placement_of(channel.clone(), namespace).await.map_err(|it| format!("{name}: {it}"))?;
            if known != *decided {
                return Err(format!("{name} says {known:?} of {namespace}, and the quorum {decided:?}"));
            }
        }
        Ok(())
    }

    /// Checks that the quorum is healthy and can decide, the clusters agree with it, and the active one accepts a
    /// write.
    async fn check_quiescent(&self) -> CallResult {
        self.accept_loss(&self.calls.healthy_quorum().await?).await?;
        self.calls.set_policy(NAMESPACE, &self.plan, self.plan.durability, 2 * MINIMUM_STAY).await?;
        let decisions = self.calls.healthy_quorum().await?.decisions.unwrap_or_default();
        let mut placements = BTreeMap::new();
        for governed in &decisions.namespaces {
            let governed = Governed::try_from(governed).map_err(|malformed| malformed.to_string())?;
            self.check_placement(&governed).await?;
            placements.insert(governed.name, governed.placement);
        }
        let decided = placements.remove(NAMESPACE).ok_or("the quorum lacks the namespace")?;
        if placements.len() != self.plan.idle_namespaces {
            return Err(format!("the quorum has {} of the idle namespaces", placements.len()));
        }
        for part in 0..self.plan.parts() {
            let active = active_cluster(&decided, part);
            if self.writers.write(&self.api(active), part).await.is_none() {
                return Err(format!("{} accepts no write to part {part}", NAMES[active]));
            }
        }
        for failover in decisions.journal.iter().filter(|entry| entry.kind() == Kind::Moved) {
            self.ledger.count("quorum: moved");
            if self.plan.must_stay && (failover.who == "the quorum" || self.plan.split.is_none()) {
                let text = format!("it failed over to {}: {}", failover.to, failover.why);
                self.ledger.report_violation("the loss of one process moves no namespace", text);
            }
            if failover.who != "the quorum" && !self.plan.has_failovers() && !self.has_forced.load(Ordering::Relaxed) {
                let text = format!("{} failed it over to {}: {}", failover.who, failover.to, failover.why);
                self.ledger.report_violation("only the quorum and operators fail a namespace over", text);
            }
        }
        Ok(())
    }
}

/// Has a workflow in a part cancel `target`. It runs beside the writer, unless another cluster has that part.
async fn order(applications: &[Application], writer: usize, target: &str, part: usize) {
    let here = &applications[writer];
    let placement = if here.api.is_split { calls::placement(here.api.channel.clone()).await.ok() } else { None };
    let active = placement.map(|it| active_cluster(&it, part)).filter(|cluster| *cluster != here.api.cluster);
    applications.iter().find(|it| Some(it.api.cluster) == active).unwrap_or(here).order(target, part).await;
}

fn active_cluster(placement: &Placement, part: usize) -> usize {
    let active = &placement.get(&in_part(part, "order").as_str().into()).cluster;
    NAMES.iter().position(|name| *name == active.as_str()).expect("a cluster of the world")
}

/// Every cluster's configuration names the others, so that one whose backup has no peers consults them.
fn config(plan: &Plan, member: usize, number: usize) -> Config {
    let mut config = configuration::process(NAMES[member], member, plan.shards, (number, plan.hosts_of(member)));
    let others = NAMES[..plan.clusters].iter().filter(|name| **name != NAMES[member]);
    config.cluster.peers = others.map(|name| ((*name).to_owned(), configuration::address(name))).collect();
    Config { redirection: plan.redirection, ..config }
}

/// Retries until the attempt succeeds or the time is up.
async fn retry<T>(within: Duration, attempt: impl AsyncFn() -> CallResult<T>) -> CallResult<T> {
    let end = Instant::now() + within;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < end => sleep(RETRY_INTERVAL).await,
            result => return result,
        }
    }
}

/// Writes must be served from this time after an outage began: it takes a takeover, a resync and a new replica.
const RECOVERY_BOUND: Duration = Duration::from_secs(17);
const OUTAGE: Duration = Duration::from_secs(20);
/// How long it takes to start a machine from a snapshot.
const REBOOT: Duration = Duration::from_millis(1_500);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const BETWEEN_WRITES: Range = Range::millis(50, 450);
const POLICIES_AT_ONCE: usize = 50;
const MINIMUM_STAY: Duration = Duration::from_secs(10);

/// Timeout for one step of the operator.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The world must be quiescent within this time after the last fault.
const QUIESCENCE_TIMEOUT: Duration = Duration::from_secs(120);
