//! The deployment of a scenario file, on simulated machines. The checkers of stores watch every commit.

use std::{
    collections::BTreeMap,
    future::ready,
    process::ExitCode,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use cli::interpreter::Interpreter;
use futures_util::{
    FutureExt,
    future::{BoxFuture, LocalBoxFuture, select_all},
};
use scenario::{CommandLine, Deployment, Faults, Scenario};
use scenario_runner::{Endpoint, Failure, Health, Outcome, Replacement, Run, Testbed};
use simulations::random::{Random, Range};

use crate::{
    configuration,
    host::{Background, Clock, Host},
    ledger::Ledger,
    network::{Network, Site},
    shell::Shell,
    store::{DiskProfile, Storage, Tables},
};

struct Simulated {
    deployment: Deployment,
    /// The clusters, and then the witnesses.
    members: Vec<Member>,
    network: Network,
    ledger: Ledger,
    background: Background,
    shell: Shell,
    /// By their numbers.
    backups: Mutex<BTreeMap<usize, Tables>>,
    faults: Mutex<Faults>,
}

struct Member {
    name: String,
    hosts: Vec<Host>,
    storage: Arc<Storage>,
    /// Its own database, while its volume is missing.
    set_aside: Mutex<Option<Tables>>,
}

pub(crate) async fn simulate(scenario: &Scenario, seed: u64) -> Outcome {
    let world = Arc::new(Simulated::new(&scenario.deployment, seed));
    world.set_faults(&Faults::default());
    let mut outcome = match Run::begin(scenario, seed, world.clone()).await {
        Ok(run) => run.finish(None, world.until_violation().boxed_local()).await,
        Err(reason) => Outcome::of_failure(seed, world.violation().unwrap_or_else(|| Failure::aborted(reason))),
    };
    if outcome.is_quiescent() {
        let replicas = world.clusters().iter().filter(|it| outcome.full_replicas.contains(&it.name));
        let tables = Vec::from_iter(replicas.map(|it| it.storage.tables()));
        world.ledger.check_quiescent(&Vec::from_iter(tables.iter().map(|it| &**it)));
        outcome.failures.splice(..0, world.violation());
    }
    outcome.exemptions.extend(world.ledger.exemptions());
    outcome.trace = Some(format!("{:016x}", world.network.trace().hash));
    outcome
}

impl Simulated {
    fn new(deployment: &Deployment, seed: u64) -> Self {
        let (ledger, network) = (Ledger::new(true), Network::new(Random::of(seed, "network", 0), JITTER, JITTER));
        let member = |(index, name): (usize, &str)| {
            let checkers = ledger.clone();
            let observer = Box::new(move |transaction: &_, tables: &_| checkers.committed(index, transaction, tables));
            let (storage, processes) =
                (Arc::new(Storage::new(Random::of(seed, "disk", index as u64), observer)), deployment.processes(name));
            let host = |number| {
                let new = |config| {
                    Host::new((index, number), config, storage.clone(), &network, &ledger, Clock::new(0), seed)
                };
                let mut config = configuration::process(name, index, 1, (number, processes));
                if deployment.clusters.len() <= index {
                    return new(config).into_witness();
                }
                deployment.configure(&mut config, index, configuration::address);
                new(config)
            };
            Member {
                name: name.into(),
                hosts: (0..processes).map(host).collect(),
                storage,
                set_aside: Mutex::default(),
            }
        };
        let members = deployment.members().enumerate().map(member).collect();
        Self {
            deployment: deployment.clone(),
            members,
            shell: Shell::new(&network, &ledger),
            network,
            background: Background::new(&ledger),
            ledger,
            backups: Mutex::default(),
            faults: Mutex::default(),
        }
    }

    fn clusters(&self) -> &[Member] {
        &self.members[..self.deployment.clusters.len()]
    }

    fn index(&self, cluster: &str) -> usize {
        self.members.iter().position(|it| it.name == cluster).expect("a scenario names only its own members")
    }

    fn set_faults(&self, faults: &Faults) {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner).clone_from(faults);
        for Member { name, hosts, storage, .. } in &self.members {
            storage.set_profile(DiskProfile { write: WRITE_LATENCY, ..DiskProfile::IDEAL });
            storage.delay_writes(faults.write_delay(name));
            storage.fill(if faults.is_full(name) { FOREVER } else { Duration::ZERO });
            for (number, host) in hosts.iter().enumerate() {
                self.network.set_lacks_addresses(host.site, |lacked| faults.lacks_addresses(name, number, lacked));
                host.clock().set_wall_skew(faults.skew(name));
                if faults.is_killed(name, number) {
                    host.crash()
                } else {
                    host.start()
                }
                host.set_frozen(faults.is_frozen(name, number));
                for other in self.members.iter().filter(|it| it.name != *name) {
                    let latency = self.deployment.latency(name, &other.name) + faults.link_delay(name, &other.name);
                    for peer in &other.hosts {
                        self.network.slow(host.site, peer.site, FOREVER, latency);
                        self.network.gate(host.site, peer.site).set_closed(faults.is_cut(name, &other.name));
                    }
                }
            }
        }
    }

    /// A restore is marked as one, so no process has a reason to restart itself.
    async fn until_violation(&self) -> Failure {
        let restarts = self
            .members
            .iter()
            .flat_map(|it| it.hosts.iter().map(|host| host.serve_restart().map(|()| &it.name).boxed_local()));
        tokio::select! {
            biased;
            () = self.ledger.until_violation() => self.violation().expect("one was reported"),
            (name, ..) = select_all(restarts) => Failure::invariant("only a store that went back in time is recovered", name),
        }
    }

    fn violation(&self) -> Option<Failure> {
        let violation = self.ledger.violation()?;
        let workflow = violation.finding.subject.map(|id| format!("{id}: ")).unwrap_or_default();
        Some(Failure::invariant(violation.invariant, workflow + &violation.finding.text))
    }
}

impl Testbed for Simulated {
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
        self.set_faults(faults);
        ready(Ok(())).boxed()
    }

    fn faults(&self) -> Faults {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn back_up<'a>(&'a self, cluster: &'a str, number: usize) -> BoxFuture<'a, Result<(), String>> {
        let tables = self.members[self.index(cluster)].storage.tables().clone();
        self.backups.lock().unwrap_or_else(PoisonError::into_inner).insert(number, tables);
        ready(Ok(())).boxed()
    }

    fn replace_database<'a>(&'a self, member: &'a str, by: Replacement) -> BoxFuture<'a, Result<(), String>> {
        let index = self.index(member);
        let Member { storage, set_aside, .. } = &self.members[index];
        let mut set_aside = set_aside.lock().unwrap_or_else(PoisonError::into_inner);
        match by {
            Replacement::Backup(number) => {
                storage.restore(&self.backups.lock().unwrap_or_else(PoisonError::into_inner)[&number]);
            }
            Replacement::Empty => drop(storage.replace_with_empty()),
            Replacement::TemporaryEmpty => *set_aside = Some(storage.replace_with_empty()),
            Replacement::SetAside => *storage.tables() = set_aside.take().expect("the volume was missing"),
        }
        self.ledger.restored(index, &storage.tables());
        ready(Ok(())).boxed()
    }

    fn damage<'a>(&'a self, wanted: &'a scenario::Damage, backup: Option<usize>) -> BoxFuture<'a, Result<(), String>> {
        let (index, backups) =
            (self.index(&wanted.cluster), self.backups.lock().unwrap_or_else(PoisonError::into_inner));
        let mut tables = self.members[index].storage.tables();
        let damaged = crate::damage::inflict_wanted(&mut tables, wanted, backup.map(|number| &backups[&number]));
        if wanted.how == scenario::Harm::RollBack {
            self.ledger.restored(index, &tables);
        }
        ready(damaged).boxed()
    }

    fn run_command<'a>(&'a self, via: &'a str, line: &'a CommandLine) -> LocalBoxFuture<'a, Result<String, String>> {
        let words = [
            line.words(configuration::address),
            vec!["--disable-config-file".into(), "--address".into(), configuration::address(via)],
        ]
        .concat();
        let words = Vec::from_iter(words.iter().map(String::as_str));
        let started = self.shell.start(&mut Interpreter::default(), self.index(via), &words, None);
        Box::pin(async move {
            let (code, printed) = started?.await?;
            if code == ExitCode::SUCCESS { Ok(printed) } else { Err(printed) }
        })
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.background.spawn(task);
    }
}

/// Added to the latency of every message.
const JITTER: Range = Range::millis(0, 2);
const WRITE_LATENCY: Range = Range::millis(1, 5);
const FOREVER: Duration = Duration::from_secs(365 * 86_400);
