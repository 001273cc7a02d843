//! The parameters and faults of a quorum's world.

use std::time::Duration;

use quorum::Durability;
use serde::{Deserialize, Serialize};

use crate::{
    random::{Random, Range},
    swarm::QUORUM_SPLITS,
    written::time,
};

/// The plan of one world.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct Plan {
    /// Seeds every random choice that the plan leaves open.
    pub(super) seed: u64,
    /// The number of members: clusters first, then witnesses.
    pub(super) members: usize,
    pub(super) clusters: usize,
    pub(super) namespaces: usize,
    pub(super) is_fast: bool,
    pub(super) returns: bool,
    #[serde(with = "DurabilityName")]
    pub(super) durability: Durability,
    /// A cluster that the operator takes out of the policies' order, and puts back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) drains: Option<usize>,
    /// A cluster that is evacuated throughout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) evacuated: Option<usize>,
    /// Whether the namespaces are a group.
    #[serde(default)]
    pub(super) is_grouped: bool,
    /// Whether the operator moves parts of namespaces.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) splits: bool,
    /// The clusters that a named placement prefers for each share.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) placement_order: Vec<usize>,
    pub(super) latency: Range,
    pub(super) disk: Range,
    /// Lost and duplicated packets, per million.
    pub(super) lost: u32,
    pub(super) doubled: u32,
    /// How fast each member's clock runs, in parts per million.
    pub(super) rates: Vec<i64>,
    #[serde(with = "timed_faults")]
    pub(super) faults: Vec<(Duration, Fault)>,
    /// Whether a member is restarted immediately after it votes.
    pub(super) restarts_voters: bool,
    /// If set, the last fault takes only a cluster's store, this long after the other members briefly sleep.
    #[serde(with = "time::optional")]
    pub(super) store_dies: Option<Duration>,
    /// The time until all faults are healed.
    #[serde(with = "time")]
    pub(super) duration: Duration,
}

/// A fault and its duration.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) enum Fault {
    /// A member crashes, and loses what it had not written.
    Crash(usize, #[serde(with = "time")] Duration),
    /// A process is suspended, while its clock keeps running.
    Sleep(usize, #[serde(with = "time")] Duration),
    /// All packets from one member to another are lost.
    Cut(usize, usize, #[serde(with = "time")] Duration),
    /// A member restarts from an old backup.
    Restore(usize, #[serde(with = "time")] Duration),
    /// Packets to a member are delayed.
    Congest(usize, #[serde(with = "time")] Duration),
    /// A cluster is unhealthy, and reports that.
    Unhealthy(usize, #[serde(with = "time")] Duration),
}

#[derive(Deserialize, Serialize)]
#[serde(remote = "Durability")]
enum DurabilityName {
    Local,
    Remote,
    RemoteOrWait,
}

/// Serializes faults like the steps of a world's plan.
mod timed_faults {
    use serde::{Deserializer, Serializer};

    use super::{Deserialize, Duration, Fault, Serialize, time};

    #[derive(Deserialize, Serialize)]
    struct Step {
        #[serde(with = "time")]
        at: Duration,
        what: Fault,
    }

    pub(super) fn serialize<S: Serializer>(faults: &[(Duration, Fault)], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(faults.iter().cloned().map(|(at, what)| Step { at, what }))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(Duration, Fault)>, D::Error> {
        Ok(Vec::<Step>::deserialize(from)?.into_iter().map(|step| (step.at, step.what)).collect())
    }
}

impl Plan {
    /// Validates a plan that was read from a file.
    pub(crate) fn check(&self) -> Result<(), String> {
        let Self { members, clusters, .. } = *self;
        if !(3..=5).contains(&members) || !(2..=members).contains(&clusters) {
            return Err("quorum.members: there must be 3 to 5, and at least 2 of them clusters".into());
        }
        if !(1..=2).contains(&self.namespaces) {
            return Err("quorum.namespaces: there must be 1 or 2".into());
        }
        if self.rates.len() != members {
            return Err(format!("quorum.rates: {} clocks, and there are {members} members", self.rates.len()));
        }
        if self.drains.is_some_and(|cluster| clusters < 3 || clusters <= cluster) {
            return Err("quorum.drains: it must be one of at least 3 clusters".into());
        }
        if self.evacuated.is_some_and(|cluster| clusters <= cluster) {
            return Err("quorum.evacuated: it must be a cluster".into());
        }
        if self.placement_order.iter().any(|cluster| clusters <= *cluster) {
            return Err("quorum.placement_order: each must be a cluster".into());
        }
        if self.splits && self.is_grouped {
            return Err("quorum.splits: the namespaces of a group cannot be split".into());
        }
        let is_valid = |fault: &Fault| match *fault {
            Fault::Crash(one, _) | Fault::Sleep(one, _) | Fault::Restore(one, _) | Fault::Congest(one, _) => {
                one < members
            }
            Fault::Cut(one, other, _) => one.max(other) < members,
            Fault::Unhealthy(one, _) => one < clusters,
        };
        match self.faults.iter().position(|(_, fault)| !is_valid(fault)) {
            Some(number) => Err(format!("quorum.faults: fault {number} names a member that does not exist")),
            None => Ok(()),
        }
    }

    pub(crate) fn generate(seed: u64) -> Self {
        let mut random = Random::of(seed, "quorum", 0);
        let (clusters, witnesses) = *random.pick(&[(2, 1), (2, 1), (3, 0), (3, 2), (2, 3)]);
        let members = clusters + witnesses;
        let duration = Duration::from_secs(40);
        // Any two clocks differ by less than 2%.
        let rates = (0..members).map(|_| i64::try_from(random.below(19_000)).unwrap_or(0) - 9_500).collect();
        let mut faults = Vec::new();
        let is_faultless = random.chance(100_000);
        for _ in 0..if is_faultless { 0 } else { 2 + random.below(10) } {
            let at = random.duration(Range(Duration::from_secs(3), duration));
            let lasts = random.duration(Range::millis(50, 12_000));
            let (one, other) = (random.index(members), random.index(members));
            match random.below(13) {
                0..3 => faults.push((at, Fault::Crash(one, lasts))),
                3..5 => faults.push((at, Fault::Sleep(one, lasts))),
                5..7 if one != other => {
                    faults.push((at, Fault::Cut(one, other, lasts)));
                    if random.chance(600_000) {
                        faults.push((at, Fault::Cut(other, one, lasts)));
                    }
                }
                7 => {
                    // Partitioned from all other members.
                    for other in (0..members).filter(|other| *other != one) {
                        faults.push((at, Fault::Cut(one, other, lasts)));
                        faults.push((at, Fault::Cut(other, one, lasts)));
                    }
                }
                8 => faults.push((at, Fault::Restore(one, lasts))),
                // The member's packets are lost, while old responses still reach it.
                9 => {
                    faults.push((at, Fault::Congest(one, lasts)));
                    let later = at + random.duration(Range::millis(500, 2_500));
                    faults.extend(
                        (0..members).filter(|other| *other != one).map(|to| (later, Fault::Cut(one, to, lasts))),
                    );
                }
                // Two members are partitioned from each other, and the member between them restarts instantly.
                10 if one != other => {
                    faults.extend([(at, Fault::Cut(one, other, 2 * lasts)), (at, Fault::Cut(other, one, 2 * lasts))]);
                    let between = (0..members).filter(|between| *between != one && *between != other);
                    let restarted = at + random.duration(Range::millis(1_500, 4_000));
                    faults.extend(between.map(|member| (restarted, Fault::Crash(member, Duration::from_millis(1)))));
                }
                // An election during which voters restart repeatedly.
                11 => {
                    faults.push((at, Fault::Crash(one, Duration::from_secs(6))));
                    for voter in (0..members).filter(|voter| *voter != one) {
                        for _ in 0..6 {
                            let moment = at + random.duration(Range::millis(800, 5_000));
                            faults.push((moment, Fault::Crash(voter, Duration::from_millis(1))));
                        }
                    }
                }
                _ if one < clusters => faults.push((at, Fault::Unhealthy(one, lasts))),
                _ => {}
            }
        }
        let mut voters = Random::of(seed, "quorum's voters", 0);
        let restarts_voters = !is_faultless && voters.chance(150_000);
        for _ in 0..if restarts_voters { 6 } else { 0 } {
            // A power failure of all members forces an election.
            let at = voters.duration(Range(Duration::from_secs(3), duration));
            faults.extend((0..members).map(|member| (at, Fault::Crash(member, Duration::from_millis(1)))));
        }
        let mut last = Random::of(seed, "quorum's last fault", 0);
        let store_dies = last.chance(400_000).then(|| last.duration(Range::millis(0, 5_000)));
        let mut drains = Random::of(seed, "quorum's drained cluster", 0);
        let mut regions = Random::of(seed, "quorum's regions", 0);
        let splits = QUORUM_SPLITS <= seed;
        let mut named = Random::of(seed, "quorum's named placement", 0);
        Self {
            seed,
            splits,
            placement_order: (0..if splits { named.below(3) } else { 0 }).map(|_| named.index(clusters)).collect(),
            evacuated: regions.chance(200_000).then(|| regions.index(clusters)),
            is_grouped: regions.chance(if is_faultless { 700_000 } else { 300_000 }) && !splits,
            drains: (2 < clusters && drains.chance(400_000)).then(|| drains.index(clusters)),
            store_dies,
            members,
            clusters,
            namespaces: 1 + random.index(2),
            is_fast: random.chance(500_000),
            returns: random.chance(300_000),
            durability: *Random::of(seed, "quorum's partners", 0).pick(&[
                Durability::Local,
                Durability::Local,
                Durability::Remote,
                Durability::Remote,
                Durability::RemoteOrWait,
            ]),
            latency: *random.pick(&[Range::millis(0, 3), Range::millis(10, 30), Range::millis(60, 120)]),
            disk: *random.pick(&[Range::millis(0, 2), Range::millis(1, 40)]),
            lost: if is_faultless { 0 } else { *random.pick(&[0, 10_000, 100_000]) },
            doubled: *random.pick(&[0, 20_000]),
            rates,
            faults,
            restarts_voters,
            duration,
        }
    }
}
