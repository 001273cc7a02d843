//! The machines and databases of the members, and what faults do to them.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use config::Config;
use scenario::{Alteration, Fault, Faults, Harm, Table, TableHarm, Target};
use scenario_runner::{Replacement, Testbed as _};
use simulations::{
    damage::Damage,
    random::{Random, Range},
};
use store::release::{Release, THIS};
use tokio::time::sleep;

use super::World;
use crate::{
    checks::{Loss, News},
    configuration,
    host::{Host, Limits, Role, Surroundings},
    lock,
    store::{Change, Disk, DiskProfile, Storage, Tables},
};

/// A cluster or a witness.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) hosts: Vec<Host>,
    pub(super) storage: Arc<Storage>,
    /// Its own database, while its volume is missing.
    set_aside: Mutex<Option<Backup>>,
    second_copy: Mutex<Option<Arc<Host>>>,
    /// Whether rows have gone back in time without the mark of a restore. Only then may a process restart itself.
    may_be_rolled_back: AtomicBool,
}

#[derive(Clone, Default)]
pub(super) struct Backup {
    tables: Tables,
    shards: u32,
}

impl Member {
    pub(super) fn back_up(&self) -> Backup {
        Backup { tables: self.storage.tables().clone(), shards: self.hosts[0].configured_shards() }
    }

    fn configure_shards(&self, shards: u32) {
        self.hosts.iter().for_each(|host| host.configure_shards(shards));
    }
}

impl World {
    pub(super) fn new_member(&self, index: usize, name: &str) -> Member {
        let (checks, moments) = (self.checks.clone(), self.moments.clone());
        let observer = move |change: Change<'_>, tables: &Tables| {
            if lock(&checks).on_change(index, change, tables) == News::Decision {
                moments.add();
            }
        };
        let storage = Arc::new(Storage::new(Random::of(self.seed, "disk", index as u64), Box::new(observer)));
        let deployment = &self.scenario.deployment;
        let role = if index < deployment.clusters.len() { Role::Cluster } else { Role::Witness };
        let processes = deployment.processes(name);
        let host = |number| {
            let config = self.configuration(index, name, (number, processes));
            Host::new((index, number), role, config, storage.clone(), &self.surroundings())
        };
        let hosts = (0..processes).map(host).collect();
        let (set_aside, second_copy, may_be_rolled_back) = Default::default();
        Member { name: name.into(), hosts, storage, set_aside, second_copy, may_be_rolled_back }
    }

    /// Starts the tasks that restart processes, and that break connections.
    pub(super) fn supervise(&self) {
        for (index, member) in self.members.iter().enumerate() {
            (0..member.hosts.len()).for_each(|number| self.spawn_with(|world| world.restart_on_request(index, number)));
        }
        let breaks_link =
            |step: &scenario::Step| matches!(step.action, scenario::Action::Fault(Fault::BreakLink(_), _));
        if self.scenario.steps.iter().any(breaks_link) {
            self.spawn_with(Self::break_links);
        }
    }

    /// Makes these the faults that are in effect.
    pub(super) fn set_faults(&self, faults: &Faults) {
        lock(&self.faults).clone_from(faults);
        for (index, member) in self.members.iter().enumerate() {
            let Member { name, storage, .. } = member;
            let rate = if faults.0.contains(&Fault::FlakyDatabase(name.clone())) { FLAKY_CALLS } else { 0 };
            storage.set_profile(DiskProfile {
                write: WRITE_LATENCY,
                refused: rate,
                unknown_outcome: rate,
                ..DiskProfile::IDEAL
            });
            storage.delay_writes(faults.write_delay(name));
            storage.set_full(faults.is_full(name));
            (0..member.hosts.len()).for_each(|number| self.set_process(index, number, faults));
            self.set_second_copy(index, faults.0.contains(&Fault::SecondCopy(name.clone())));
        }
        self.members.iter().for_each(|member| self.set_links(member, faults));
    }

    /// The member is down.
    pub(super) fn replace_storage(&self, index: usize, by: Replacement) {
        let member = &self.members[index];
        let (storage, mut set_aside) = (&member.storage, lock(&member.set_aside));
        let before = storage.tables();
        lock(&self.checks).before_replacement(index, &before.rows);
        drop(before);
        match by {
            Replacement::Backup(number) => {
                let backup = self.backup(Some(number));
                storage.restore(&backup.tables);
                member.configure_shards(backup.shards);
            }
            Replacement::Empty => drop(storage.replace_with_empty()),
            Replacement::TemporaryEmpty => {
                let shards = member.hosts[0].configured_shards();
                *set_aside = Some(Backup { tables: storage.replace_with_empty(), shards });
            }
            Replacement::SetAside => {
                let own = set_aside.take().expect("the volume was missing");
                *storage.tables() = own.tables;
                member.configure_shards(own.shards);
            }
        }
        lock(&self.checks).on_harm(index, &storage.tables(), Loss::Database);
    }

    /// The cluster is down.
    pub(super) fn damage_run(&self, damage: &scenario::Damage, backup: Option<usize>) -> Result<(), String> {
        let index = self.index(&damage.cluster);
        let mut tables = self.members[index].storage.tables();
        let damaged = tables.damage_run(damage, Some(&self.backup(backup).tables));
        let run = damaged.ok_or_else(|| format!("{} has no run that can be damaged that way", damage.cluster))?;
        self.ledger.note(format!("{} has damage in {} (run {})", damage.cluster, run.workflow.workflow, run.run));
        if damage.how == Harm::RollBack {
            let mut checks = lock(&self.checks);
            checks.taint([&run].into_iter());
            checks.on_harm(index, &tables, Loss::Rows);
        } else if damage.how != Harm::DropTask {
            lock(&self.checks).on_damage(index, &run);
        }
        Ok(())
    }

    /// For a change of tables, the cluster is down.
    pub(super) async fn carry_out(&self, alteration: &Alteration, backup: Option<usize>) -> Result<(), String> {
        match alteration {
            Alteration::Upgrade(target) => self.install(target, &NEXT).await,
            Alteration::Downgrade(target) => self.install(target, Release::current()).await,
            Alteration::Reshard(cluster, shards) => self.reshard(self.index(cluster), *shards).await?,
            Alteration::SwitchDatabase(cluster) => {
                let member = &self.members[self.index(cluster)];
                member.storage.tables().mark_switchover();
                // Without the word of every member, the cluster takes its database for restored.
                member.may_be_rolled_back.store(true, Ordering::Relaxed);
            }
            Alteration::DamageTable(cluster, table, harm) => {
                self.damage_table(self.index(cluster), *table, *harm, backup)?
            }
        }
        Ok(())
    }

    fn configuration(&self, index: usize, name: &str, process: (usize, usize)) -> Config {
        let (deployment, mut config) = (&self.scenario.deployment, configuration::process(name, index, process));
        if index < deployment.clusters.len() {
            deployment.configure(&mut config, index, configuration::address);
        }
        config
    }

    fn surroundings(&self) -> Surroundings<'_> {
        let deployment = &self.scenario.deployment;
        let limits = Limits { min_retention: deployment.retention, max_events: deployment.max_events };
        Surroundings { network: &self.network, ledger: &self.ledger, limits, seed: self.seed }
    }

    /// An empty one, if there is no number.
    fn backup(&self, number: Option<usize>) -> Backup {
        number.map(|number| lock(&self.backups)[&number].clone()).unwrap_or_default()
    }

    fn set_process(&self, index: usize, number: usize, faults: &Faults) {
        let (name, host) = (&self.members[index].name, &self.members[index].hosts[number]);
        self.network.set_lacks_addresses(host.site, |lacked| faults.lacks_addresses(name, number, lacked));
        host.clock().set_faults(faults.skew(name), faults.drift(name));
        if faults.is_killed(name, number) || self.lost_region.get() == Some(name) {
            host.crash();
        } else if !faults.is_stopped(name, number) {
            host.start();
        } else if host.is_running() {
            self.spawn_with(|world| async move { world.restart(index, number).await });
        }
        host.set_frozen(faults.is_frozen(name, number));
    }

    /// Shuts a process down, and starts it again unless a fault keeps it down.
    async fn restart(&self, index: usize, number: usize) {
        self.members[index].hosts[number].stop().await;
        self.set_process(index, number, &self.faults());
    }

    fn set_links(&self, member: &Member, faults: &Faults) {
        let Member { name, hosts, .. } = member;
        for other in self.members.iter().filter(|it| it.name != *name) {
            let latency = self.scenario.deployment.latency(name, &other.name) + faults.link_delay(name, &other.name);
            for (host, peer) in hosts.iter().flat_map(|host| other.hosts.iter().map(move |peer| (host, peer))) {
                self.network.set_latency(host.site, peer.site, latency);
                self.network.gate(host.site, peer.site).set_closed(faults.is_cut(name, &other.name));
            }
        }
        let is_isolated = |number: usize| faults.0.contains(&Fault::IsolateProcess(name.clone(), number));
        for (from, to) in (0..hosts.len()).flat_map(|from| (0..hosts.len()).map(move |to| (from, to))) {
            self.network
                .gate(hosts[from].site, hosts[to].site)
                .set_closed(from != to && (is_isolated(from) || is_isolated(to)));
        }
    }

    /// The copy is a backup of this moment, restored as the manual says. No check looks at its database.
    fn set_second_copy(&self, index: usize, is_running: bool) {
        let member = &self.members[index];
        let mut copy = lock(&member.second_copy);
        if !is_running {
            return copy.take().iter().for_each(|host| host.crash());
        }
        if copy.is_some() {
            return;
        }
        let (backup, storage) = (member.back_up(), unobserved(Random::of(self.seed, "second copy", index as u64)));
        storage.restore(&backup.tables);
        let (site, config) = ((index, member.hosts.len()), self.configuration(index, &member.name, (0, 1)));
        let host = Arc::new(Host::new(site, Role::SecondCopy, config, storage, &self.surroundings()));
        host.configure_shards(backup.shards);
        host.start();
        *copy = Some(host.clone());
        self.background.spawn(async move {
            loop {
                host.serve_restart().await;
            }
        });
    }

    async fn restart_on_request(self: Arc<Self>, index: usize, number: usize) {
        let member = &self.members[index];
        loop {
            member.hosts[number].serve_restart().await;
            self.disturbances.add();
            lock(&self.checks).on_recovery();
            if !member.may_be_rolled_back.load(Ordering::Relaxed) {
                self.ledger.report_violation(
                    "only a store that went back in time is recovered",
                    format!("{} restarts itself", member.name),
                );
            }
        }
    }

    async fn break_links(self: Arc<Self>) {
        loop {
            sleep(BREAK_INTERVAL).await;
            for fault in self.faults().0 {
                let Fault::BreakLink(ends) = fault else { continue };
                let [one, other] = ends.map(|name| &self.members[self.index(&name)].hosts);
                one.iter().for_each(|host| other.iter().for_each(|peer| self.network.reset(host.site, peer.site)));
            }
        }
    }

    async fn install(&self, target: &Target, release: &'static Release) {
        let index = self.index(&target.member);
        for (number, host) in self.members[index].hosts.iter().enumerate() {
            if target.includes(&target.member, number) {
                host.install(release);
                self.restart(index, number).await;
            }
        }
    }

    /// Runs the code of `meridian store copy --shards`. That takes no simulated time.
    async fn reshard(&self, index: usize, shards: u32) -> Result<(), String> {
        let (member, [from, to]) = (&self.members[index], [(); 2].map(|()| unobserved(Random::new(0))));
        *from.tables() = member.back_up().tables;
        cluster::copy_store(&Disk::open(from.clone()), &Disk::open(to.clone()), Some(shards), |_| {})
            .await
            .map_err(|refusal| refusal.0)?;
        // The copy has the damaged bytes.
        to.tables().rows.damage.ever.clone_from(&from.tables().rows.damage.ever);
        member.storage.tables().clone_from(&to.tables());
        member.configure_shards(shards);
        // Until now only readers have missed a lost task. The copy lacks it for the checkers too.
        let damaged = to.tables().rows.damage.ever.clone();
        lock(&self.checks).taint(damaged.iter().filter(|(_, how)| **how == Damage::DropTask).map(|(run, _)| run));
        self.ledger.resharded(index, &lock(&self.checks).untainted(&member.storage.tables().rows));
        Ok(())
    }

    fn damage_table(&self, index: usize, table: Table, harm: TableHarm, backup: Option<usize>) -> Result<(), String> {
        let (member, backup) = (&self.members[index], self.backup(backup));
        if harm == TableHarm::RollBack && backup.shards != member.hosts[0].configured_shards() {
            return Err(format!("the backup of {} has another number of shards", member.name));
        }
        let (mut tables, mut checks) = (member.storage.tables(), lock(&self.checks));
        if matches!(table, Table::Runs | Table::CurrentRuns | Table::Histories | Table::Tasks) {
            checks.taint(tables.rows.runs().chain(backup.tables.rows.runs()));
        }
        if table == Table::All {
            checks.before_replacement(index, &tables.rows);
        }
        tables.damage_table(table, harm, &backup.tables);
        member.may_be_rolled_back.store(true, Ordering::Relaxed);
        checks.on_harm(index, &tables, if table == Table::All { Loss::Database } else { Loss::Rows });
        Ok(())
    }
}

/// Empty storage without latency or faults.
fn unobserved(random: Random) -> Arc<Storage> {
    Arc::new(Storage::new(random, Box::new(|_, _| {})))
}

/// A release with a new format.
const NEXT: Release = Release { version: "99.0.0-simulated", format: THIS.format + 1, ..THIS };

const WRITE_LATENCY: Range = Range::millis(1, 5);

/// Per million calls of a flaky database: how many are refused, and how many commits have an unknown outcome.
const FLAKY_CALLS: u32 = 50_000;

const BREAK_INTERVAL: Duration = Duration::from_millis(500);
