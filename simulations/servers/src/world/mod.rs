//! The deployment of a scenario file, on simulated machines.

mod claims;
mod machines;
mod region_loss;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    future::ready,
    process::ExitCode,
    sync::{Arc, Mutex, OnceLock, Weak},
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{BoxFuture, LocalBoxFuture},
};
use replicator::ids::{RunKey, WorkflowKey};
use scenario::{Alteration, CommandLine, Faults, Scenario};
use scenario_runner::{Acknowledged, Endpoint, Failure, Health, Replacement, Testbed};
use simulations::{random::Random, store::Store};
use tokio::time::{Instant, sleep};
use tonic::transport::Channel;

pub(crate) use self::region_loss::Moments;
use self::{
    machines::{Backup, Member},
    region_loss::Disturbances,
};
use crate::{
    checks::Checks,
    configuration,
    host::{Background, Host},
    ledger::Ledger,
    lock,
    network::{Network, Site},
    shell::Shell,
};

/// A deployment, its network, and the checks that watch its databases.
pub(crate) struct World {
    this: Weak<Self>,
    scenario: Scenario,
    seed: u64,
    /// The clusters, and then the witnesses.
    members: Vec<Member>,
    pub(crate) network: Network,
    pub(crate) ledger: Ledger,
    checks: Arc<Mutex<Checks>>,
    /// Runs the tasks that belong to no member.
    background: Background,
    shell: Shell,
    /// By their numbers.
    backups: Mutex<BTreeMap<usize, Backup>>,
    faults: Mutex<Faults>,
    /// The cluster that is down for good, whatever the scenario repairs.
    lost_region: OnceLock<String>,
    disturbances: Disturbances,
    pub(crate) moments: Moments,
}

impl World {
    /// Starts all members.
    pub(crate) fn start(scenario: &Scenario, seed: u64) -> Arc<Self> {
        let (ledger, moments) = (Ledger::new(), Moments::new(seed));
        let world = Arc::new_cyclic(|this| {
            let mut world = Self {
                this: this.clone(),
                scenario: scenario.clone(),
                seed,
                members: Vec::new(),
                network: Network::new(Random::of(seed, "network", 0)),
                checks: Arc::new(Mutex::new(Checks::new(scenario, &ledger))),
                background: Background::new(&ledger, "the scenario"),
                shell: Shell::new(&ledger),
                backups: Mutex::default(),
                faults: Mutex::default(),
                lost_region: OnceLock::new(),
                disturbances: Disturbances::default(),
                moments,
                ledger,
            };
            world.members =
                scenario.deployment.members().enumerate().map(|(index, name)| world.new_member(index, name)).collect();
            world
        });
        world.supervise();
        world.set_faults(&Faults::default());
        world
    }

    /// Returns when an invariant is violated.
    pub(crate) async fn until_violation(&self) -> Failure {
        self.ledger.until_violation().await;
        self.violation().expect("one was reported")
    }

    pub(crate) fn violation(&self) -> Option<Failure> {
        let violation = self.ledger.violation()?;
        let workflow = violation.finding.subject.map(|id| format!("{id}: ")).unwrap_or_default();
        Some(Failure::invariant(violation.invariant, workflow + &violation.finding.text))
    }

    /// Runs the final checks of stores on these clusters, which have converged. Each may still have to erase some runs.
    pub(crate) async fn check_quiescent(&self, clusters: &[String]) {
        let deadline = Instant::now() + ERASURE_TIME;
        loop {
            let replicas = self.clusters().iter().filter(|it| clusters.contains(&it.name));
            let stores = Vec::from_iter(replicas.map(|it| lock(&self.checks).lasting(&it.storage.tables().rows)));
            if deadline <= Instant::now() || stores.iter().all(|store| store.runs().eq(stores[0].runs())) {
                return self.ledger.check_quiescent(&stores);
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    fn clusters(&self) -> &[Member] {
        &self.members[..self.scenario.deployment.clusters.len()]
    }

    fn index(&self, member: &str) -> usize {
        self.members.iter().position(|it| it.name == member).expect("a scenario names only its own members")
    }

    /// A new connection to a cluster, from its region.
    fn channel(&self, cluster: &str) -> Channel {
        self.network.channel(
            Site::Callers(self.index(cluster)),
            &configuration::address(cluster),
            self.background.clone(),
        )
    }

    fn spawn_with<F: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(Arc<Self>) -> F) {
        self.background.spawn(task(self.this.upgrade().expect("the world is running")));
    }
}

impl Testbed for World {
    fn endpoints(&self) -> Vec<Endpoint> {
        let mut endpoints = Vec::new();
        for (index, Member { name, hosts, .. }) in self.clusters().iter().enumerate() {
            let channel =
                |host: &Host| self.network.channel(Site::Callers(index), &host.own_address(), self.background.clone());
            endpoints.extend(hosts.iter().map(|host| Endpoint { cluster: name.clone(), channel: channel(host) }));
        }
        endpoints
    }

    fn health(&self, endpoint: usize) -> BoxFuture<'_, Health> {
        let host = self.members.iter().flat_map(|it| &it.hosts).nth(endpoint).expect("an index of an endpoint");
        host.is_routable()
            .map(|answer| answer.map_or(Health::Down, |it| if it { Health::Routable } else { Health::Answering }))
            .boxed()
    }

    fn apply<'a>(&'a self, faults: &'a Faults) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let takeover = self.takeover_promised_for(faults).await;
            if self.faults().0.iter().any(|fault| !faults.0.contains(fault)) {
                self.moments.add();
            }
            self.disturbances.add();
            self.set_faults(faults);
            if let Some(takeover) = takeover {
                self.spawn_with(|world| async move { world.check_takeover(&takeover).await });
            }
            Ok(())
        })
    }

    fn faults(&self) -> Faults {
        lock(&self.faults).clone()
    }

    fn back_up<'a>(&'a self, cluster: &'a str, number: usize) -> BoxFuture<'a, Result<(), String>> {
        lock(&self.backups).insert(number, self.members[self.index(cluster)].back_up());
        ready(Ok(())).boxed()
    }

    fn replace_database<'a>(&'a self, member: &'a str, by: Replacement) -> BoxFuture<'a, Result<(), String>> {
        self.replace_storage(self.index(member), by);
        ready(Ok(())).boxed()
    }

    fn damage<'a>(&'a self, damage: &'a scenario::Damage, backup: Option<usize>) -> BoxFuture<'a, Result<(), String>> {
        ready(self.damage_run(damage, backup)).boxed()
    }

    fn alter<'a>(&'a self, alteration: &'a Alteration, backup: Option<usize>) -> BoxFuture<'a, Result<(), String>> {
        let running = self.disturbances.during_procedure();
        Box::pin(self.carry_out(alteration, backup).inspect(|_| drop(running)))
    }

    fn on_acknowledged(&self, acknowledged: &Acknowledged) {
        let tables = Vec::from_iter(self.clusters().iter().map(|it| it.storage.tables()));
        lock(&self.checks).on_acknowledged(acknowledged, &Vec::from_iter(tables.iter().map(|it| &it.rows)));
    }

    fn on_forced_request(&self) {
        lock(&self.checks).on_forced_request();
    }

    fn has_lost_every_copy(&self, namespace: &str, workflow_id: &str, clusters: &[String]) -> Option<bool> {
        let checks = lock(&self.checks);
        let workflow = WorkflowKey { namespace: checks.namespace_id(namespace)?, workflow: workflow_id.into() };
        let tables = Vec::from_iter(clusters.iter().map(|cluster| self.members[self.index(cluster)].storage.tables()));
        let is_damaged = |rows: &Store, run: &RunKey| rows.damage.ever.contains_key(run);
        let is_intact =
            |rows: &Store, run: &RunKey| !is_damaged(rows, run) && rows.runs_of(&workflow).any(|it| it == run);
        let mut damaged = tables.iter().flat_map(|it| it.rows.damage.ever.keys()).filter(|it| it.workflow == workflow);
        let has_only_damaged_copies = damaged.any(|run| !tables.iter().any(|it| is_intact(&it.rows, run)));
        Some(has_only_damaged_copies || checks.has_lost_every_copy(&workflow, clusters))
    }

    fn has_lost_rows(&self, namespace: &str, workflow_id: &str) -> bool {
        let checks = lock(&self.checks);
        let workflow =
            checks.namespace_id(namespace).map(|namespace| WorkflowKey { namespace, workflow: workflow_id.into() });
        workflow.is_some_and(|it| checks.has_lost_rows(&it))
    }

    fn run_command<'a>(&'a self, via: &'a str, line: &'a CommandLine) -> LocalBoxFuture<'a, Result<String, String>> {
        let words = [
            line.words(configuration::address),
            vec!["--disable-config-file".into()],
            line.destination(configuration::address(via)),
        ]
        .concat();
        if let Some((namespace, workflow_id)) = line.sacrificed_workflow() {
            lock(&self.checks).on_sacrifice(namespace, workflow_id);
        }
        let started =
            self.shell.start(&self.network, self.index(via), &Vec::from_iter(words.iter().map(String::as_str)));
        Box::pin(async move {
            let _disturbance = self.disturbances.during(line);
            let (code, printed) = started?.await?;
            if code == ExitCode::SUCCESS { Ok(printed) } else { Err(printed) }
        })
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.background.spawn(task);
    }
}

/// How long clusters that agree may take to erase what is deleted.
const ERASURE_TIME: Duration = Duration::from_secs(120);
