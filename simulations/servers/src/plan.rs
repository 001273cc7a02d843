//! The plan generated from a seed: the deployment, the workload and the faults.

use std::time::Duration;

use simulations::{
    damage::Damage,
    program::{Instruction, Program},
    random::{Random, Range},
    swarm::{DAMAGE, SPLITS, SWARM},
};

use crate::{store::DiskProfile, undo::Undo};

/// The plan of a world.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Seeds the random choices that the plan leaves open.
    pub seed: u64,
    /// Shards of each cluster.
    pub shards: [u32; CLUSTERS],
    /// Hosts of each cluster: a single process, or several that each run every service.
    pub hosts: [usize; CLUSTERS],
    /// The clock skew of each host, in nanoseconds.
    pub offsets: [[i64; MAX_HOSTS]; CLUSTERS],
    /// The latency within a region.
    pub near: Range,
    /// The latency between regions.
    pub far: Range,
    /// How disks behave while faults are injected.
    pub disk_profile: DiskProfile,
    /// Tasks per million that a worker drops or fails.
    pub task_fault_rate: u32,
    /// The region that has no workers, if any.
    pub without_workers: Option<usize>,
    /// Whether the clients start after the namespace was split, and nothing else happens. No task may then time out.
    pub is_calm: bool,
    /// The clients' workload.
    pub clients: Vec<ClientPlan>,
    /// Failovers.
    pub failovers: Vec<Failover>,
    /// The faults, and when each begins.
    pub faults: Vec<(Duration, Fault)>,
    /// Damage to rows: when, in which cluster, and which.
    pub damage: Vec<(Duration, usize, Damage)>,
    /// Upgrades and changes of the shard count, one after the other, each at its time or later.
    pub maintenance: Vec<(Duration, Maintenance)>,
    /// Soft deletions, holds and rewinds.
    pub undos: Vec<Undo>,
    /// Whether the standby is retired at the end, and how.
    pub retirement: Option<Retirement>,
    /// When faults end. Everything is then repaired, and must become quiescent.
    pub duration: Duration,
}

/// The calls that a client makes for one workflow.
#[derive(Clone, Debug)]
pub struct ClientPlan {
    /// When the workflow is started.
    pub at: Duration,
    /// The region that the client calls first.
    pub region: usize,
    /// What the workflow does.
    pub program: Program,
    /// How long after the start each signal is sent, and where.
    pub signals: Vec<(Duration, usize)>,
    /// How long after the start the workflow is queried.
    pub query: Option<Duration>,
}

/// A failover.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// When.
    pub at: Duration,
    /// The cluster that is to be active.
    pub to: usize,
    /// Whether it is forced, rather than a handover.
    pub is_forced: bool,
    /// The cluster that gets the request, if it is not forced.
    pub via: usize,
    /// Whether the servers carry it out, as an evacuation of the other cluster or a failback to this one.
    pub is_evacuation: bool,
    /// Which workflows move, unless it is an evacuation.
    pub scope: Scope,
}

/// The workflows of a failover.
#[derive(Clone, Copy, Debug)]
pub enum Scope {
    /// The whole namespace.
    All,
    /// This percentage of the IDs.
    Percent(u32),
    /// The IDs that begin with that of this workflow.
    Prefix(usize),
    /// A canary: this percentage, and then all. It is never forced.
    Canary(u32),
}

/// An injected fault.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The process of a host crashes, and restarts after this time.
    Crash(usize, usize, Duration),
    /// The process is asked to stop, and restarts this long after it has stopped.
    Restart(usize, usize, Duration),
    /// The hosts of a cluster are partitioned from each other for this time; all reach its database.
    Partition(usize, Duration),
    /// The link from one cluster to the other is cut for this time, in one direction or both.
    Cut(usize, bool, Duration),
    /// The link between the clusters has extra latency.
    Slow(Duration, Duration),
    /// The connections between the clusters break.
    Reset,
    /// Clients cannot reach a cluster.
    Unreachable(usize, Duration),
    /// A disk stalls for this time.
    Stall(usize, Duration),
    /// The clock of a host jumps by this many nanoseconds.
    Jump(usize, usize, i64),
}

/// An operator's change to a cluster.
#[derive(Clone, Copy, Debug)]
pub enum Maintenance {
    /// The cluster is stopped, copied to a store with another number of shards, and started.
    Reshard {
        /// The cluster.
        cluster: usize,
        /// The new number.
        shards: u32,
        /// Whether its processes are killed instead of asked to stop.
        is_killed: bool,
        /// How long it stays down.
        downtime: Duration,
    },
    /// The processes are replaced one by one, while the operator keeps trying to finalize the upgrade.
    Upgrade {
        /// The cluster.
        cluster: usize,
        /// Whether the first process goes back to the previous release once.
        rolls_back: bool,
        /// Whether the last process is suspended for so long that the upgrade is finalized without it.
        suspends: bool,
        /// The time between two steps.
        pause: Duration,
    },
}

/// How the standby is retired.
#[derive(Clone, Copy, Debug)]
pub struct Retirement {
    /// Whether it is lost before, so that a backlog remains.
    pub is_lost: bool,
    /// Whether the remaining cluster crashes right after it.
    pub is_interrupted: bool,
}

impl Plan {
    /// Generates the plan of a seed.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        let mut random = Random::of(seed, "plan of servers", 0);
        let duration = Duration::from_secs(20 + random.below(20));
        let far = *random.pick(&[Range::millis(1, 4), Range::millis(10, 30), Range::millis(40, 120)]);
        let hosts = *random.pick(&[[1, 1], [1, 1], [2, 2], [2, 2], [2, 1]]);
        let mut offset = || millis(random.below(1000)) - millis(500);
        let offsets = [[offset(), offset()], [offset(), offset()]];
        let mut plan = Self {
            seed,
            shards: *random.pick(&[[1, 1], [2, 2], [4, 4], [1, 2], [4, 2]]),
            hosts,
            offsets,
            near: Range::millis(0, 2),
            far,
            disk_profile: disk_profile(&mut random),
            task_fault_rate: *random.pick(&[0, 10_000, 60_000]),
            without_workers: None,
            is_calm: false,
            clients: clients(&mut random, duration),
            failovers: failovers(&mut random, duration),
            faults: faults(&mut random, duration, hosts),
            damage: Vec::new(),
            maintenance: maintenance(&mut random, duration),
            undos: Vec::new(),
            retirement: random
                .chance(250_000)
                .then(|| Retirement { is_lost: random.chance(500_000), is_interrupted: random.chance(500_000) }),
            duration,
        };
        let has_undos = (UNDO..DAMAGE).contains(&seed);
        if SPLITS <= seed || has_undos && seed.is_multiple_of(3) {
            plan.split(&mut random);
        }
        if has_undos {
            plan.undos = Undo::draw_all(&mut random, duration);
            // A worker's answer is refused during a soft deletion, so its task times out.
            plan.is_calm = false;
        }
        if (DAMAGE..SWARM).contains(&seed) && !seed.is_multiple_of(2) {
            let count = 1 + random.below(8);
            let draw = |_| {
                (
                    random.duration(Range(Duration::from_secs(2), duration)),
                    random.index(CLUSTERS),
                    *random.pick(&Damage::ALL),
                )
            };
            plan.damage = (0..count).map(draw).collect();
            // A copy to another number of shards refuses a run that it cannot read.
            plan.maintenance.retain(|(_, change)| !matches!(change, Maintenance::Reshard { .. }));
        }
        plan
    }

    /// Splits the namespace early, and turns most failovers into moves of some IDs.
    fn split(&mut self, random: &mut Random) {
        let at = Duration::from_millis(500);
        self.failovers
            .insert(0, Failover { at, to: 1, is_forced: false, via: 0, is_evacuation: false, scope: Scope::All });
        for (number, failover) in self.failovers.iter_mut().enumerate() {
            let percent = 1 + random.below(99) as u32;
            let scopes =
                [Scope::Percent(percent), Scope::Prefix(1 + random.index(2)), Scope::Canary(percent), Scope::All];
            failover.scope = *random.pick(&scopes[..if number == 0 { 3 } else { 4 }]);
        }
        self.without_workers = random.chance(300_000).then(|| random.index(CLUSTERS));
        // A cluster that has a share cannot be retired.
        self.retirement = None;
        if Random::of(self.seed, "calm servers", 0).chance(150_000) {
            (self.faults, self.maintenance, self.task_fault_rate) = Default::default();
            (self.disk_profile.refused, self.disk_profile.unknown_outcome) = (0, 0);
            self.failovers.truncate(1);
            self.failovers[0].scope = Scope::Percent(50);
            self.clients.iter_mut().for_each(|client| client.at = CALM_FROM + client.at / 10);
            self.is_calm = true;
        }
    }

    /// Further queries would change the worlds of the earlier seeds.
    pub(crate) fn queries(&self) -> crate::client::Queries {
        match DAMAGE <= self.seed {
            true => crate::client::Queries::AfterEachSignal,
            false => crate::client::Queries::AsPlanned,
        }
    }

    /// Whether both sides of a failover may write.
    #[must_use]
    pub fn may_conflict(&self) -> bool {
        self.failovers.iter().any(|failover| failover.is_forced)
    }
}

/// The seeds from here up to [`DAMAGE`] generate worlds with soft deletions, holds and rewinds. Every third has a split namespace.
pub const UNDO: u64 = 5_000_000_000_000_000;

/// The first move has ended by then.
const CALM_FROM: Duration = Duration::from_secs(6);

fn disk_profile(random: &mut Random) -> DiskProfile {
    DiskProfile {
        write: *random.pick(&[Range::millis(0, 1), Range::millis(1, 5), Range::millis(5, 40)]),
        response: Range::millis(0, 2),
        read: *random.pick(&[Range::millis(0, 1), Range::millis(0, 10)]),
        refused: *random.pick(&[0, 0, 2_000, 10_000]),
        unknown_outcome: *random.pick(&[0, 0, 1_000, 5_000]),
    }
}

fn clients(random: &mut Random, duration: Duration) -> Vec<ClientPlan> {
    let count = 10 + random.below(30);
    (0..count)
        .map(|_| {
            let signals = if random.chance(600_000) { 1 + random.below(4) as u32 } else { 0 };
            let after = |random: &mut Random| random.duration(Range::millis(0, 6_000));
            ClientPlan {
                at: random.duration(Range(Duration::ZERO, duration)),
                region: random.index(CLUSTERS),
                program: program(random, signals),
                signals: (0..signals).map(|_| (after(random), random.index(CLUSTERS))).collect(),
                query: random.chance(300_000).then(|| after(random)),
            }
        })
        .collect()
}

/// Some steps, and then the signals. Continue-as-new does not carry signals over, so it is used only in programs
/// without any.
fn program(random: &mut Random, signals: u32) -> Program {
    let mut steps: Vec<Instruction> = (0..random.below(4))
        .map(|_| match random.below(6) {
            0..3 => Instruction::Activities(1 + random.below(3) as u32),
            3 => Instruction::Mark,
            4 => Instruction::Timer(random.duration(Range::millis(50, 4_000))),
            _ if signals == 0 => Instruction::ContinueAsNew,
            _ => Instruction::Timer(random.duration(Range::millis(10, 300))),
        })
        .collect();
    if signals > 0 {
        steps.push(Instruction::Signals(signals));
    }
    Program(steps)
}

fn failovers(random: &mut Random, duration: Duration) -> Vec<Failover> {
    // All handovers, all forced, or a mix.
    let forced = *random.pick(&[0, 1_000_000, 500_000]);
    let count = *random.pick(&[1, 4, 8]);
    let mut failovers: Vec<Failover> = (0..random.below(count + 1))
        .map(|_| Failover {
            at: random.duration(Range(Duration::from_secs(1), duration)),
            to: random.index(CLUSTERS),
            is_forced: random.chance(forced),
            via: random.index(CLUSTERS),
            is_evacuation: false,
            scope: Scope::All,
        })
        .collect();
    let evacuations = *random.pick(&[0, 0, 700_000]);
    failovers.iter_mut().for_each(|failover| failover.is_evacuation = random.chance(evacuations));
    failovers.sort_by_key(|failover| failover.at);
    failovers
}

fn faults(random: &mut Random, duration: Duration, hosts: [usize; CLUSTERS]) -> Vec<(Duration, Fault)> {
    let max = *random.pick(&[2, 6, 14]);
    let count = random.below(max + 1);
    let time = |random: &mut Random| random.duration(Range::millis(200, 6_000));
    let mut faults: Vec<(Duration, Fault)> = (0..count)
        .map(|_| {
            let at = random.duration(Range(Duration::from_millis(500), duration));
            let cluster = random.index(CLUSTERS);
            let host = random.index(hosts[cluster]);
            let fault = match random.below(10) {
                0 | 1 => Fault::Crash(cluster, host, time(random)),
                8 => Fault::Restart(cluster, host, time(random)),
                9 if hosts[cluster] > 1 => Fault::Partition(cluster, time(random)),
                2 => Fault::Cut(cluster, random.chance(600_000), time(random)),
                3 => Fault::Slow(time(random), random.duration(Range::millis(50, 900))),
                4 => Fault::Reset,
                5 => Fault::Unreachable(cluster, time(random)),
                6 => Fault::Stall(cluster, random.duration(Range::millis(100, 2_500))),
                _ => Fault::Jump(cluster, host, millis(random.below(4_000)) - millis(2_000)),
            };
            (at, fault)
        })
        .collect();
    faults.sort_by_key(|(at, _)| *at);
    faults
}

fn maintenance(random: &mut Random, duration: Duration) -> Vec<(Duration, Maintenance)> {
    let count = *random.pick(&[0, 0, 1, 3]);
    let mut changes: Vec<(Duration, Maintenance)> = (0..count)
        .map(|_| {
            let at = random.duration(Range(Duration::from_secs(1), duration));
            let (cluster, time) = (random.index(CLUSTERS), random.duration(Range::millis(50, 4_000)));
            let change = if random.chance(600_000) {
                let shards = *random.pick(&[1, 2, 3, 4, 8]);
                Maintenance::Reshard { cluster, shards, is_killed: random.chance(500_000), downtime: time }
            } else {
                let (rolls_back, suspends) = (random.chance(400_000), random.chance(400_000));
                Maintenance::Upgrade { cluster, rolls_back, suspends, pause: time }
            };
            (at, change)
        })
        .collect();
    changes.sort_by_key(|(at, _)| *at);
    changes
}

fn millis(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(0) * 1_000_000
}

/// Clusters of a world.
pub const CLUSTERS: usize = 2;

/// The maximum number of hosts in a cluster.
pub const MAX_HOSTS: usize = 2;
