//! Generates faults.

use std::time::Duration;

use super::{pick, scaled};
use crate::{
    plan::{Plan, Step, StepKind},
    random::{Random, Range},
};

/// The kinds of fault in a world are random, too: if everything fails all the time, few paths are ever reached.
pub(super) fn add_faults(plan: &mut Plan, random: &mut Random) {
    let clusters = plan.shards.len();
    let kinds: Vec<u64> = (0..12).filter(|_| random.chance(500_000)).collect();
    if kinds.is_empty() {
        return;
    }
    let max_faults = scaled(plan, pick(random, [4, 12, 40])).max(3);
    let count = 2 + random.below(max_faults);
    for _ in 0..count {
        let at = random.duration(Range(Duration::from_millis(500), plan.duration));
        let times = pick(random, [Range::millis(1, 100), Range::millis(100, 2_000), Range::millis(1_000, 12_000)]);
        let time = random.duration(times);
        let (one, other) = (random.index(clusters), 1 + random.index(clusters - 1));
        let other = (one + other) % clusters;
        let what = match *random.pick(&kinds) {
            0 => StepKind::Crash(one, time),
            1 => StepKind::Pause(one, time),
            2 => StepKind::Move(one, 1 + random.below(u64::from(plan.shards[one])) as u32, time.min(MAX_LINGER)),
            3 => StepKind::Cut(one, other, time),
            4 => StepKind::Congest(one, other, time),
            5 => StepKind::Slow(one, other, 2 + random.below(20) as u32, time),
            6 => StepKind::Break(one, other),
            7 => StepKind::Skew(one, random.below(4_000) as i64 - 2_000),
            8 => StepKind::Stall(one, time),
            9 => StepKind::Drift(one, random.below(200_000) as i64 - 100_000, time),
            10 => StepKind::Disconnect(one, other, time),
            _ => StepKind::Full(one, time),
        };
        // A partition is as often bidirectional as unidirectional.
        if let (StepKind::Cut(..), true) = (&what, random.chance(500_000)) {
            plan.steps.push(Step { at, what: StepKind::Cut(other, one, time) });
        }
        plan.steps.push(Step { at, what });
    }
}

/// The maximum time for which two hosts both believe that they own a shard.
const MAX_LINGER: Duration = Duration::from_secs(3);
