//! Tests of a single graceful failover: its inputs, and the steps that it takes.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};

use super::*;

/// Inputs are `near 1`, `drained 1`, `written 2`, `unwritten`, `confirmed`, `version 5`, `abort`, or elapsed
/// milliseconds: `+3`.
struct World {
    handover: Handover,
    now: Timestamp,
}

impl World {
    /// A handover from version 1 to `b`, with two shards, 60 seconds to catch up and 10 to drain. Starts at second 0.
    fn new() -> Self {
        let terms = HandoverParams {
            ids: IdSet::ALL,
            to: "b".into(),
            version: FailoverVersion(1),
            shards: 2,
            catch_up: Duration::from_secs(60),
            max_pause: Duration::from_secs(10),
        };
        Self { handover: Handover::new(Timestamp::ZERO, terms), now: Timestamp::ZERO }
    }

    /// The same, after the target has reported that it is ready.
    fn ready() -> Self {
        let mut world = Self::new();
        world.handover.handle_target_readiness(world.now, Ok(()));
        world
    }

    /// Applies one input and returns the resulting steps.
    fn step(&mut self, word: &str) -> Vec<String> {
        let (what, number) = word.split_once(' ').unwrap_or((word, "0"));
        let (number, handover) = (number.parse::<i64>().unwrap(), &mut self.handover);
        let shard = ShardId(u32::try_from(number).unwrap());
        match what {
            "near" => handover.handle_nearly_caught_up(self.now, shard),
            "drained" => handover.handle_drained(shard),
            "written" => handover.handle_written(self.now, Ok(FailoverVersion(number))),
            "unwritten" => handover.handle_written(self.now, Err("the disk is full".to_string())),
            "ready" => handover.handle_target_readiness(self.now, Ok(())),
            "lacking" => handover.handle_target_readiness(self.now, Err("c was not heard".to_string())),
            "confirmed" => handover.handle_confirmed(self.now),
            "version" => handover.handle_version(FailoverVersion(number)),
            "abort" => drop(handover.abort()),
            wait => {
                self.now = self.now + Duration::from_millis(wait.trim_start_matches('+').parse().unwrap());
                handover.handle_timeout(self.now);
            }
        }
        core::iter::from_fn(|| self.handover.poll_step()).map(|step| show(&step)).collect()
    }
}

fn show(step: &Step) -> String {
    let seconds = |time: &Timestamp| time.0 / 1_000_000_000;
    match step {
        Step::Watch => "watch".to_string(),
        Step::CheckTarget => "ask".to_string(),
        Step::PauseWrites { until } => format!("stop until {}", seconds(until)),
        Step::Switch { before } => format!("switch before {}", seconds(before)),
        Step::Confirm { version } => format!("confirm {version}"),
        Step::Release => "release".to_string(),
        Step::TakeBack { version } => format!("take back {version}"),
    }
}

/// `script` lists inputs, separated by `,`, each with its expected steps after `>`. `expected` is the outcome.
#[track_caller]
fn check(script: &str, expected: Option<Outcome>) {
    run_script(World::ready(), script, expected);
}

#[track_caller]
fn run_script(mut world: World, script: &str, expected: Option<Outcome>) {
    for line in script.split(',').map(str::trim).filter(|line| !line.is_empty()) {
        let (word, steps) = line.split_once(" > ").unwrap_or((line, ""));
        let found = world.step(word).join(" and ");
        let found = found.trim_start_matches("watch and ask").trim_start_matches(" and ");
        assert_eq!(found, steps, "after {word}");
    }
    let found = match world.handover.stage() {
        Stage::Finished(outcome) => Some(outcome),
        _ => None,
    };
    assert_eq!(found, expected, "{script}");
}

const PAUSED: &str = "near 1, near 2 > stop until 15, written 1";
const DRAINED: &str = "near 1, near 2 > stop until 15, written 1, +30, drained 1, drained 2 > switch before 12";

fn abandoned(reason: AbandonReason, paused: u64) -> Option<Outcome> {
    Some(Outcome::Abandoned { reason, paused: Duration::from_millis(paused) })
}

fn shards<const N: usize>(shards: [u32; N]) -> BTreeSet<ShardId> {
    shards.map(ShardId).into()
}

#[test]
fn a_handover_completes_when_the_target_has_everything() {
    let completed = Outcome::Completed { version: FailoverVersion(2), paused: Duration::from_millis(40) };
    check(&format!("{DRAINED}, written 2 > confirm 2, +10, confirmed"), Some(completed));
    assert_eq!(World::new().step("+0"), ["watch", "ask"]);
}

/// The third of three clusters was active before. Only it can send what it wrote.
#[test]
fn waits_until_the_target_has_received_the_writes_of_third_clusters() {
    run_script(World::new(), "near 1, near 2, +5, ready > stop until 15", None);
    run_script(World::new(), "lacking, near 1, near 2, +5, lacking, +5, ready > stop until 15", None);
    run_script(
        World::new(),
        "near 1, near 2, lacking, +60000",
        abandoned(AbandonReason::NotReady("c was not heard".to_string()), 0),
    );
    run_script(World::new(), "ready, lacking, near 2, +60000", abandoned(AbandonReason::Behind(shards([1])), 0));
}

#[test]
fn shards_may_drain_before_the_pause_write_completes() {
    check("near 1, near 2 > stop until 15, drained 2, drained 1, written 1 > switch before 12", None);
}

#[test]
fn every_state_times_out_and_the_source_stays_active() {
    check("near 2, +60000", abandoned(AbandonReason::Behind(shards([1])), 0));
    let undrained = AbandonReason::NotDrained(shards([2]));
    check(&format!("{PAUSED}, drained 1, +10000 > release, +5, written 1"), abandoned(undrained, 10_005));
    let slow = "near 1, near 2 > stop until 15, +10000, +500, written 1 > release, written 1";
    check(slow, abandoned(AbandonReason::NotDrained(shards([1, 2])), 10_500));
}

#[test]
fn a_handover_can_be_aborted_until_the_switch() {
    check("near 1, abort", abandoned(AbandonReason::Aborted, 0));
    check(
        "near 1, near 2 > stop until 15, abort, +20, written 1 > release, written 1",
        abandoned(AbandonReason::Aborted, 20),
    );
    check(&format!("{PAUSED}, +30, abort > release, abort, +1, written 1"), abandoned(AbandonReason::Aborted, 31));
    let completed = Outcome::Completed { version: FailoverVersion(2), paused: Duration::from_millis(30) };
    check(&format!("{DRAINED}, abort, written 2 > confirm 2, abort, confirmed"), Some(completed));
}

#[test]
fn a_failed_write_releases_the_pause() {
    let reason = || AbandonReason::WriteFailed("the disk is full".to_string());
    check("near 1, near 2 > stop until 15, unwritten > release, written 1", abandoned(reason(), 0));
    check(&format!("{DRAINED}, unwritten > release, written 1"), abandoned(reason(), 30));
    // The shards resume writes at second 15, regardless of the record.
    let script = "unwritten > release, unwritten, +200 > release, unwritten, +14770";
    check(&format!("{DRAINED}, {script}"), abandoned(reason(), 15_000));
}

#[test]
fn the_namespace_is_taken_back_from_an_unresponsive_target() {
    let back = Outcome::TakenBack { version: FailoverVersion(11), paused: Duration::from_millis(10_230) };
    let script = "written 2 > confirm 2, +10000 > take back 2, unwritten, +200 > take back 2, written 11";
    check(&format!("{DRAINED}, {script}"), Some(back));
}

/// The source was paused, and starts to take the namespace back before it learns of another failover. The write is
/// rejected, and is not retried.
#[test]
fn a_concurrent_failover_supersedes_the_handover() {
    let superseded = |version| Some(Outcome::Superseded { version: FailoverVersion(version) });
    check("near 1, version 1, version 12", superseded(12));
    check(&format!("{PAUSED}, version 1, version 12"), superseded(12));
    check(&format!("{PAUSED}, abort > release, version 12"), superseded(12));
    check(&format!("{DRAINED}, version 2, written 2 > confirm 2, version 2, version 12"), superseded(12));
    check(&format!("{DRAINED}, version 12, unwritten > release, version 12"), superseded(12));
    // A namespace that was taken back cannot be handed over any more, whether the source learns that before or after
    // the write fails.
    let silent = format!("{DRAINED}, written 2 > confirm 2, +10000 > take back 2");
    check(&format!("{silent}, version 12, unwritten"), superseded(12));
    check(
        &format!("{silent}, version 2, unwritten, version 2, +200 > take back 2, version 12, unwritten"),
        superseded(12),
    );
    check(&format!("{silent}, unwritten, version 12"), superseded(12));
    let back = Outcome::TakenBack { version: FailoverVersion(11), paused: Duration::from_millis(10_030) };
    check(&format!("{silent}, version 11, written 11"), Some(back));
}

/// For any sequence of inputs, the handover ends in time and takes one step at a time.
#[test]
fn a_handover_ends_for_any_sequence_of_inputs() {
    let words = [
        "near 1",
        "near 2",
        "drained 1",
        "drained 2",
        "written 1",
        "written 2",
        "unwritten",
        "confirmed",
        "abort",
        "+7000",
    ];
    let mut entropy = crate::entropy::Entropy::new(7);
    for _ in 0..2_000 {
        let mut world = World::ready();
        world.step("+0");
        let mut writing = 0;
        for _ in 0..200 {
            let word = words[usize::try_from(entropy.next_u64() % 10).unwrap()];
            // The store responds only to writes that are in flight.
            if word.contains("written") {
                if writing == 0 {
                    continue;
                }
                writing -= 1;
            }
            let steps = world.step(word);
            writing += steps.iter().filter(|step| !step.starts_with("confirm")).count();
            assert!(writing <= 1, "one write at a time");
        }
        while !matches!(world.handover.stage(), Stage::Finished(_)) {
            let steps = if writing > 0 { world.step("written 11") } else { world.step("+60000") };
            writing = steps.iter().filter(|step| !step.starts_with("confirm")).count();
        }
        assert_eq!(world.handover.poll_timeout(), None);
    }
}
