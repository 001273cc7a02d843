//! What a quorum's world is like.

use std::time::Duration;

use quorum::Durability;

use crate::random::{Random, Range};

/// The plan of one world.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Members: clusters first, then witnesses.
    pub(super) members: usize,
    pub(super) clusters: usize,
    pub(super) namespaces: usize,
    pub(super) is_fast: bool,
    pub(super) returns: bool,
    pub(super) durability: Durability,
    pub(super) latency: Range,
    pub(super) disk: Range,
    /// Per million packets.
    pub(super) lost: u32,
    pub(super) doubled: u32,
    /// By how many millionths each member's clock is fast.
    pub(super) rates: Vec<i64>,
    pub(super) faults: Vec<(Duration, Fault)>,
    /// Whoever has voted is restarted at once.
    pub(super) restarts_voters: bool,
    /// In the end a cluster loses only its store. This is the time from a short sleep of the other members until then.
    pub(super) store_dies: Option<Duration>,
    /// Until everything is mended.
    pub(super) duration: Duration,
}

/// Something that breaks, and for how long.
#[derive(Clone, Debug)]
pub(super) enum Fault {
    /// A member is gone, with what it had not written.
    Crash(usize, Duration),
    /// A process does not run, while its clock does.
    Sleep(usize, Duration),
    /// Nothing comes from one member to another.
    Cut(usize, usize, Duration),
    /// A member comes back with an old backup.
    Restore(usize, Duration),
    /// What comes to a member comes late.
    Clog(usize, Duration),
    /// A cluster does not serve as it should, and says so.
    Sick(usize, Duration),
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        let mut random = Random::of(seed, "quorum", 0);
        let (clusters, witnesses) = *random.pick(&[(2, 1), (2, 1), (3, 0), (3, 2), (2, 3)]);
        let members = clusters + witnesses;
        let duration = Duration::from_secs(40);
        // Two clocks differ by less than a fiftieth.
        let rates = (0..members).map(|_| i64::try_from(random.below(19_000)).unwrap_or(0) - 9_500).collect();
        let mut faults = Vec::new();
        let is_calm = random.chance(100_000);
        for _ in 0..if is_calm { 0 } else { 2 + random.below(10) } {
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
                    // Cut off from everybody.
                    for other in (0..members).filter(|other| *other != one) {
                        faults.push((at, Fault::Cut(one, other, lasts)));
                        faults.push((at, Fault::Cut(other, one, lasts)));
                    }
                }
                8 => faults.push((at, Fault::Restore(one, lasts))),
                // Nobody hears it any more, while old answers still come.
                9 => {
                    faults.push((at, Fault::Clog(one, lasts)));
                    let later = at + random.duration(Range::millis(500, 2_500));
                    faults.extend(
                        (0..members).filter(|other| *other != one).map(|to| (later, Fault::Cut(one, to, lasts))),
                    );
                }
                // Two do not see each other, and the one between them is restarted in no time.
                10 if one != other => {
                    faults.extend([(at, Fault::Cut(one, other, 2 * lasts)), (at, Fault::Cut(other, one, 2 * lasts))]);
                    let between = (0..members).filter(|between| *between != one && *between != other);
                    let restarted = at + random.duration(Range::millis(1_500, 4_000));
                    faults.extend(between.map(|member| (restarted, Fault::Crash(member, Duration::from_millis(1)))));
                }
                // An election, while voters are restarted again and again.
                11 => {
                    faults.push((at, Fault::Crash(one, Duration::from_secs(6))));
                    for voter in (0..members).filter(|voter| *voter != one) {
                        for _ in 0..6 {
                            let moment = at + random.duration(Range::millis(800, 5_000));
                            faults.push((moment, Fault::Crash(voter, Duration::from_millis(1))));
                        }
                    }
                }
                _ if one < clusters => faults.push((at, Fault::Sick(one, lasts))),
                _ => {}
            }
        }
        let mut voters = Random::of(seed, "quorum's voters", 0);
        let restarts_voters = !is_calm && voters.chance(150_000);
        for _ in 0..if restarts_voters { 6 } else { 0 } {
            // The power fails everywhere, so there is an election.
            let at = voters.duration(Range(Duration::from_secs(3), duration));
            faults.extend((0..members).map(|member| (at, Fault::Crash(member, Duration::from_millis(1)))));
        }
        let mut last = Random::of(seed, "quorum's last fault", 0);
        let store_dies = last.chance(400_000).then(|| last.duration(Range::millis(0, 5_000)));
        Self {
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
            lost: if is_calm { 0 } else { *random.pick(&[0, 10_000, 100_000]) },
            doubled: *random.pick(&[0, 20_000]),
            rates,
            faults,
            restarts_voters,
            duration,
        }
    }
}
