//! The plan generated from a seed for a world with a quorum.

use std::time::Duration;

use config::Redirection;
use proto::meridian::quorum::v1::Durability;
use simulations::{
    random::{Random, Range},
    swarm::SPLITS,
};

use super::parts::PARTS;
use crate::store::DiskProfile;

/// The plan of a world. Members are numbered as in [`NAMES`].
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    /// The number of clusters. They are the first members, and have the namespace.
    pub(super) clusters: usize,
    /// Clusters and witnesses. All are members at first.
    pub(super) members: Vec<usize>,
    /// The number of processes of each cluster.
    pub(super) hosts: [usize; CLUSTERS],
    /// The cluster that founds the quorum, and so leads it at first.
    pub(super) founder: usize,
    /// How many of the first clusters are in the policy's order. The others may leave the quorum.
    pub(super) ordered: usize,
    pub(super) is_fast: bool,
    /// Generated worlds forward nothing, so that clients know which cluster has answered. A split needs forwarding, so
    /// there the clients turn it off.
    pub(super) redirection: Redirection,
    pub(super) durability: Durability,
    pub(super) allows_data_loss: bool,
    /// Longer than any fault.
    pub(super) max_lag: Option<Duration>,
    /// How far each member's wall clock is ahead.
    pub(super) skews: [Duration; NAMES.len()],
    pub(super) shards: u32,
    /// Further namespaces under the same policy. They are registered in all clusters, and have no workflows.
    pub(super) idle_namespaces: usize,
    /// Whether the namespace is registered in all clusters, and not in the first one before it has peers.
    pub(super) has_initial_members: bool,
    /// The latency between members.
    pub(super) far: Range,
    pub(super) disk_profile: DiskProfile,
    /// When the first backup of each cluster is made.
    pub(super) backups: [Stage; CLUSTERS],
    /// The operator's steps in order, each after a pause.
    pub(super) steps: Vec<(Duration, Step)>,
    /// The concurrent faults, each with its start and duration.
    pub(super) faults: Vec<(Duration, Fault, Duration)>,
    /// Faults that strike in a state: each begins this long after the operator's last step has begun.
    pub(super) strikes: Vec<(Duration, Fault, Duration)>,
    /// Whether the faults are only losses of single processes, which must not move the namespace.
    pub(super) must_stay: bool,
    /// Faults that the deployment must tolerate. The first strikes the moment that the operator is done. Each other one
    /// follows when writes must be served again, and none is repaired before that.
    pub(super) outages: Vec<Vec<Fault>>,
    /// Set if the operator splits the namespace.
    pub(super) split: Option<Split>,
}

/// How the namespace is split at first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Split {
    /// Whether part 1 moves to the second cluster before the policy is set, or after.
    pub(super) precedes_policy: bool,
    pub(super) fails_back: bool,
}

/// The move of a part of the namespace.
#[derive(Clone, Copy, Debug)]
pub(super) struct Move {
    pub(super) part: usize,
    pub(super) to: usize,
    pub(super) is_forced: bool,
}

/// The stages of the operator's setup.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stage {
    /// The first cluster has no peers. It has the namespace, unless that is to have initial members.
    Alone,
    /// The clusters are connected.
    Joined,
    /// All have the namespace.
    Shared,
    /// There is a quorum.
    Founded,
    /// The namespace is in automatic mode.
    Governed,
}

/// A step of the operator.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    BackUp(usize),
    /// Kill a cluster, restore its latest backup, and start it after this time.
    Restore(usize, Duration),
    /// Remove a member, which keeps running, or add it again.
    Toggle(usize),
    /// Fail over to a cluster, by force or gracefully.
    FailOver(usize, bool),
    /// Move a part, and perhaps another or the same at the same time.
    Move(Move, Option<Move>),
    /// Change the policy's durability.
    SetDurability(Durability),
    /// Take a snapshot of a member's disk, kill the member after this time, and start it from the snapshot. Nobody marks
    /// the store as restored.
    RollBack(usize, Duration),
}

/// An injected fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Crash(usize),
    /// Every process of a member is suspended.
    Freeze(usize),
    /// A member reaches no other one, and none reaches it.
    Isolate(usize),
    /// The link from one member to another is cut.
    Cut(usize, usize),
    /// A disk stalls.
    Stall(usize),
    /// A disk refuses every write.
    FillDisk(usize),
    /// Something happens to one process of a cluster.
    Host(usize, usize, HostFault),
}

/// A fault of one process of a multi-host cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum HostFault {
    Crash,
    Restart,
    Freeze,
    /// It reaches none of its neighbours, but the database, its clients and the other members.
    Partition,
}

impl Plan {
    pub(super) fn from_seed(seed: u64) -> Self {
        let (mut plan, mut random) = (Self::of_whole_namespace(seed), Random::of(seed, "width of a quorum", 0));
        plan.has_initial_members = random.chance(500_000);
        if random.chance(30_000) {
            (plan.shards, plan.idle_namespaces) = (64, 20);
        }
        if SPLITS <= seed { plan.with_split(&mut Random::of(seed, "shares of a quorum", 0)) } else { plan }
    }

    /// Splits the namespace, and turns the operator's failovers into moves of parts.
    fn with_split(mut self, random: &mut Random) -> Self {
        self.redirection = Redirection::AllApis;
        self.split = Some(Split { precedes_policy: random.chance(400_000), fails_back: random.chance(250_000) });
        if random.chance(100_000) {
            return self.with_late_replica(random);
        }
        let has_steps = !self.must_stay && self.outages.is_empty() && self.strikes.is_empty();
        for _ in 0..if has_steps { 1 + random.below(3) } else { 0 } {
            let step = Step::FailOver(random.index(self.clusters), random.chance(150_000));
            self.steps.insert(random.index(self.steps.len() + 1), (random.duration(Range::millis(0, 3_000)), step));
        }
        for (_, step) in &mut self.steps {
            if let Step::FailOver(to, is_forced) = *step
                && (!is_forced || random.chance(700_000))
            {
                let racing = Move { part: random.index(PARTS), to: random.index(self.ordered), is_forced };
                let racing = (self.outages.is_empty() && random.chance(400_000)).then_some(racing);
                *step = Step::Move(Move { part: random.index(PARTS), to, is_forced }, racing);
            }
        }
        self
    }

    /// `b` has `c` as its replica when it gets a part from `a`, whose last writes do not reach `c`. Then `b` is lost.
    fn with_late_replica(mut self, random: &mut Random) -> Self {
        (self.clusters, self.ordered, self.members) = (CLUSTERS, CLUSTERS, (0..NAMES.len()).collect());
        (self.durability, self.allows_data_loss, self.max_lag) = (Durability::Remote, false, None);
        (self.must_stay, self.outages) = (false, Vec::new());
        let seconds = Duration::from_secs;
        let hand_over = |pause, part, to| (seconds(pause), Step::Move(Move { part, to, is_forced: false }, None));
        self.steps = vec![hand_over(1, 1, 2), hand_over(2, 1, 1), hand_over(8, 2, 1)];
        self.faults = vec![(seconds(8), Fault::Cut(0, 2), seconds(22))];
        let loss = *random.pick(&[Fault::Crash, Fault::Isolate, Fault::Freeze]);
        self.strikes = vec![(random.duration(Range::millis(200, 3_000)), loss(1), seconds(12))];
        self
    }

    /// How many parts of the namespace have workflows.
    pub(super) fn parts(&self) -> usize {
        if self.split.is_some() { PARTS } else { 1 }
    }

    fn of_whole_namespace(seed: u64) -> Self {
        let mut random = Random::of(seed, "plan of a quorum", 0);
        let choices: [&[usize]; 5] = [&[0, 1, 3], &[0, 1, 3], &[0, 1, 3, 4], &[0, 1, 2], &[0, 1, 2, 3]];
        let members = *random.pick(&choices);
        let clusters = members.iter().filter(|member| **member < CLUSTERS).count();
        let stages = [Stage::Alone, Stage::Joined, Stage::Shared, Stage::Founded, Stage::Governed];
        let ordered = 2 + random.index(clusters - 1);
        let plan = Self {
            seed,
            clusters,
            hosts: [1; CLUSTERS],
            must_stay: false,
            split: None,
            idle_namespaces: 0,
            has_initial_members: false,
            redirection: Redirection::Noop,
            allows_data_loss: false,
            max_lag: None,
            skews: Default::default(),
            strikes: Vec::new(),
            outages: Vec::new(),
            members: members.to_vec(),
            founder: random.index(clusters),
            ordered,
            is_fast: random.chance(500_000),
            durability: *random.pick(&[Durability::Unspecified, Durability::Unspecified, Durability::Remote]),
            shards: *random.pick(&[1, 1, 2]),
            far: *random.pick(&[Range::millis(1, 4), Range::millis(10, 30), Range::millis(40, 120)]),
            disk_profile: DiskProfile {
                write: Range::millis(1, 8),
                refused: *random.pick(&[0, 0, 5_000]),
                unknown_outcome: *random.pick(&[0, 0, 5_000]),
                ..DiskProfile::IDEAL
            },
            backups: [(); CLUSTERS].map(|()| *random.pick(&stages)),
            steps: (0..=random.below(3)).map(|_| step(&mut random, clusters, &members[ordered..])).collect(),
            faults: (0..random.below(4)).map(|_| fault(&mut random, members)).collect(),
        };
        let mut random = Random::of(seed, "hosts of a quorum", 0);
        let mut plan = if random.chance(600_000) { plan.with_hosts(&mut random) } else { plan };
        let mut random = Random::of(seed, "outages of a quorum", 0);
        if random.chance(500_000) {
            plan.durability = *random.pick(&[Durability::Remote, Durability::RemoteOrWait]);
        }
        let mut more = Random::of(seed, "states of a quorum", 0);
        if more.chance(300_000) {
            plan.skews = plan.skews.map(|_| more.duration(Range::millis(0, 600_000)));
        }
        if random.chance(300_000) {
            return plan.with_outages(&mut random);
        }
        if more.chance(400_000) {
            return plan.with_strikes(&mut more);
        }
        match plan.durability {
            Durability::Remote => plan.allows_data_loss = more.chance(100_000),
            Durability::Unspecified => plan.max_lag = more.chance(200_000).then_some(Duration::from_secs(60)),
            _ => {}
        }
        plan
    }

    /// Replaces the steps and faults by the loss of the active cluster during or just after a change of a synchronous
    /// namespace. No fault precedes a rollback, so a member that can know of it is reachable.
    fn with_strikes(mut self, random: &mut Random) -> Self {
        let durabilities = [Durability::Remote, Durability::RemoteOrWait];
        (self.durability, self.faults, self.must_stay) = (*random.pick(&durabilities), Vec::new(), false);
        let (seconds, mut time) = (Duration::from_secs, |from, to| random.duration(Range::millis(from, to)));
        let (warm_up, soon, later, age) = (time(2_000, 5_000), time(0, 1_500), time(0, 9_000), time(0, 600));
        let (keep, restore) = (Step::SetDurability(self.durability), |cluster| Step::Restore(cluster, seconds(1)));
        let (last, victim, delay) = match random.below(8) {
            0 | 1 => (Step::FailOver(1, false), random.index(2), soon),
            2 => (Step::SetDurability(*random.pick(&durabilities)), 0, soon),
            // The replica is dropped or replaced, and may be entering again.
            3 | 4 => {
                let cut = *random.pick(&[Fault::Cut(0, 1), Fault::Cut(1, 0), Fault::Isolate(1), Fault::Stall(1)]);
                self.strikes.push((Duration::ZERO, cut, random.duration(Range::millis(3_000, 12_000))));
                (keep, 0, later)
            }
            5 => (restore(random.index(2)), random.index(2), later),
            6 => {
                let (member, age) = (*random.pick(&self.members), age * *random.pick(&[1, 10]));
                let is_visible = member < 2 || seconds(3) < age;
                (
                    Step::RollBack(if is_visible { member } else { 1 }, age),
                    usize::from(member == 0),
                    age + seconds(4) + later,
                )
            }
            _ => (keep, 0, soon),
        };
        self.steps = vec![(warm_up, last)];
        if self.strikes.is_empty() && matches!(last, Step::SetDurability(_)) && random.chance(400_000) {
            // One backup is restored twice, and its cluster serves after each time.
            let life = [(seconds(6), restore(0)), (seconds(12), Step::FailOver(0, false))];
            self.steps =
                [(seconds(1), Step::BackUp(0))].into_iter().chain(life).chain(life).chain(self.steps).collect();
        }
        let loss =
            *random.pick(&[Fault::Crash, Fault::Crash, Fault::Isolate, Fault::Isolate, Fault::Freeze, Fault::FillDisk]);
        self.strikes.push((delay, loss(victim), random.duration(Range::millis(5_000, 12_000))));
        self
    }

    /// Whether a member's store goes back in time.
    pub(super) fn rolls_back(&self, member: usize) -> bool {
        self.steps.iter().any(|(_, step)| matches!(step, Step::RollBack(it, _) if *it == member))
    }

    /// Replaces the faults by outages that leave a majority, and a cluster that is in sync.
    fn with_outages(mut self, random: &mut Random) -> Self {
        (self.disk_profile.refused, self.disk_profile.unknown_outcome, self.must_stay) = (0, 0, false);
        (self.faults, self.steps) = Default::default();
        if self.durability == Durability::RemoteOrWait || random.chance(250_000) {
            (self.clusters, self.ordered, self.members) = (CLUSTERS, CLUSTERS, (0..NAMES.len()).collect());
        }
        let active = random.index(2);
        self.steps.extend((active != 0).then_some((Duration::ZERO, Step::FailOver(active, false))));
        let others = Vec::from_iter(self.members.iter().copied().filter(|member| *member != active));
        let (other, loss) = (*random.pick(&others), *random.pick(&[Fault::Crash, Fault::Isolate, Fault::Freeze]));
        self.outages = match random.below(6) {
            // `c` misses the last writes of one cluster, and must have them when it takes over from the next.
            0..=2 if self.members.len() == NAMES.len() && self.durability == Durability::Remote => {
                vec![vec![Fault::Cut(active, 2)], vec![loss(active)], vec![loss(1 - active)]]
            }
            0 => vec![vec![Fault::Cut(active, other), Fault::Cut(other, active)]],
            1 => vec![vec![*random.pick(&[Fault::Cut(active, other), Fault::Cut(other, active)])]],
            2 => vec![vec![loss(other)]],
            _ => vec![vec![loss(active)]],
        };
        self
    }

    /// Gives the clusters several processes, and adds faults of those.
    fn with_hosts(mut self, random: &mut Random) -> Self {
        self.hosts = [2 + random.index(2), 1 + random.index(3), 1 + random.index(2)];
        self.shards = *random.pick(&[1, 2, 4]);
        let several = Vec::from_iter((0..self.clusters).filter(|cluster| 1 < self.hosts[*cluster]));
        let host_fault = |random: &mut Random, hosts: [usize; CLUSTERS], kinds: &[HostFault]| {
            let cluster = *random.pick(&several);
            Fault::Host(cluster, random.index(hosts[cluster]), *random.pick(kinds))
        };
        let kinds = [HostFault::Crash, HostFault::Restart, HostFault::Freeze, HostFault::Partition];
        if random.chance(250_000) {
            // One process after the other is lost, and nothing else happens.
            (self.steps, self.disk_profile.refused, self.disk_profile.unknown_outcome) = (Vec::new(), 0, 0);
            let turn = |turn: u32| {
                let fault = host_fault(random, self.hosts, &kinds[..3]);
                (
                    Duration::from_secs(6) + turn * Duration::from_secs(20),
                    fault,
                    random.duration(Range::millis(500, 9_000)),
                )
            };
            self.faults = (0..2).map(turn).collect();
            self.must_stay = true;
            return self;
        }
        for _ in 0..=random.below(3) {
            let fault = host_fault(random, self.hosts, &kinds);
            self.faults.push((
                random.duration(Range::millis(0, 15_000)),
                fault,
                random.duration(Range::millis(500, 9_000)),
            ));
        }
        self
    }

    /// The number of processes of a member.
    pub(super) fn hosts_of(&self, member: usize) -> usize {
        self.hosts.get(member).copied().unwrap_or(1)
    }

    /// Whether the operator fails the namespace over.
    pub(super) fn has_failovers(&self) -> bool {
        self.split.is_some() || self.steps.iter().any(|(_, step)| matches!(step, Step::FailOver(..)))
    }
}

fn step(random: &mut Random, clusters: usize, may_leave: &[usize]) -> (Duration, Step) {
    let step = match random.below(10) {
        // The quorum decides after 1.5 or 5 seconds, and a lease runs for three.
        0..=4 => {
            let cluster = if random.chance(500_000) { 0 } else { random.index(clusters) };
            Step::Restore(cluster, random.duration(Range::millis(0, 8_000)))
        }
        5 => Step::BackUp(random.index(clusters)),
        6 | 7 if !may_leave.is_empty() => Step::Toggle(*random.pick(may_leave)),
        _ => Step::FailOver(random.index(2), random.chance(500_000)),
    };
    (random.duration(Range::millis(0, 3_000)), step)
}

fn fault(random: &mut Random, members: &[usize]) -> (Duration, Fault, Duration) {
    let (one, other) = (*random.pick(members), *random.pick(members));
    let fault = match random.below(4) {
        0 => Fault::Crash(one),
        1 => Fault::Stall(one),
        2 if one != other => Fault::Cut(one, other),
        _ => Fault::Isolate(one),
    };
    (random.duration(Range::millis(0, 15_000)), fault, random.duration(Range::millis(500, 9_000)))
}

/// Three clusters and two witnesses.
pub(super) const NAMES: [&str; 5] = ["a", "b", "c", "w", "x"];
pub(super) const CLUSTERS: usize = 3;
