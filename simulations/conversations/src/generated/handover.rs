//! Tests the graceful failover state machine with generated inputs. A model specifies the expected behaviour after
//! each.

use std::{collections::BTreeSet, time::Duration};

use replicator::{
    ids::ShardId,
    namespace::{
        Handover, HandoverParams, Step,
        handover::{AbandonReason, Outcome, Stage},
    },
    placement::IdSet,
    time::Timestamp,
    version::FailoverVersion,
};
use simulations::{
    checkers::verdict::{Verdict, same},
    plan::BEGIN,
    random::Random,
};

/// An input to the handover.
#[derive(Clone, Debug)]
enum Input {
    NearlyCaughtUp(ShardId),
    TargetReadiness(Result<(), String>),
    Drained(ShardId),
    Written(Result<FailoverVersion, String>),
    Confirmed,
    VersionSeen(FailoverVersion),
    Abort,
    /// The clock advances to this time.
    Time(Timestamp),
}

/// Runs one handover to completion, and a little beyond.
pub(super) fn run(random: &mut Random) -> Verdict {
    let params = HandoverParams {
        ids: IdSet::ALL,
        to: "b".into(),
        version: INITIAL_VERSION,
        shards: 2,
        catch_up: CATCH_UP,
        max_pause: MAX_PAUSE,
    };
    let (mut handover, mut model, mut inputs) = (Handover::new(BEGIN, params), Model::new(), Vec::new());
    same("its first steps", steps(&mut handover), vec![Step::Watch, Step::CheckTarget])?;
    for _ in 0..INPUTS {
        let input = model.generate(random);
        inputs.push(input.clone());
        check(&mut handover, &mut model, input).map_err(|text| format!("a handover: {text}\nafter {inputs:?}"))?;
    }
    Ok(())
}

fn steps(handover: &mut Handover) -> Vec<Step> {
    std::iter::from_fn(|| handover.poll_step()).collect()
}

fn check(handover: &mut Handover, model: &mut Model, input: Input) -> Verdict {
    let now = model.now;
    match input.clone() {
        Input::NearlyCaughtUp(shard) => handover.handle_nearly_caught_up(now, shard),
        Input::TargetReadiness(ready) => handover.handle_target_readiness(now, ready),
        Input::Drained(shard) => handover.handle_drained(shard),
        Input::Written(written) => handover.handle_written(now, written),
        Input::Confirmed => handover.handle_confirmed(now),
        Input::VersionSeen(version) => handover.handle_version(version),
        Input::Abort => {
            same("whether it can be aborted", handover.abort(), model.end.is_none() && !model.is_irreversible)?
        }
        Input::Time(time) => handover.handle_timeout(time),
    }
    let expected = model.apply(input);
    same("its steps", steps(handover), Vec::from_iter(expected))?;
    same("its stage", handover.stage(), model.stage())?;
    same("its next timeout", handover.poll_timeout(), model.due())
}

/// The expected state after the inputs so far.
struct Model {
    now: Timestamp,
    /// The shards that have not nearly caught up, and those that are not drained.
    behind: BTreeSet<ShardId>,
    undrained: BTreeSet<ShardId>,
    missing: Option<String>,
    /// When writes were paused.
    paused_at: Option<Timestamp>,
    /// The namespace record write in flight, and when a failed one is retried.
    writing: Option<Step>,
    retry_at: Option<Timestamp>,
    /// The first reason to abandon the handover.
    abandon_reason: Option<AbandonReason>,
    /// Whether the switch is written, or is being written.
    is_irreversible: bool,
    /// The version of the switch, and the deadline for the target cluster to confirm it.
    switched: Option<(FailoverVersion, Timestamp)>,
    /// The highest version that the namespace is known to have.
    highest_version: FailoverVersion,
    end: Option<Outcome>,
}

impl Model {
    fn new() -> Self {
        Self {
            now: BEGIN,
            behind: SHARDS.into(),
            undrained: SHARDS.into(),
            missing: Some("the target cluster does not respond".into()),
            paused_at: None,
            writing: None,
            retry_at: None,
            abandon_reason: None,
            is_irreversible: false,
            switched: None,
            highest_version: INITIAL_VERSION,
            end: None,
        }
    }

    /// Generates an input, mostly one that makes progress.
    fn generate(&self, random: &mut Random) -> Input {
        let (shard, fails) = (*random.pick(&SHARDS), random.chance(300_000));
        let soon = self.now + Duration::from_millis(*random.pick(&[1, 150, 1_000, 6_000]));
        match random.below(40) {
            0 => Input::Abort,
            1 | 2 => Input::VersionSeen(*random.pick(&[
                INITIAL_VERSION,
                SWITCHED_VERSION,
                TAKEN_BACK_VERSION,
                FailoverVersion(22),
            ])),
            3 | 4 => Input::Confirmed,
            5..8 => Input::Time(self.due().map_or(soon, |due| due.min(soon).max(self.now))),
            8..12 if self.paused_at.is_some() || fails => Input::Time(self.due().unwrap_or(soon).max(self.now)),
            12..24 if self.writing.is_some() => Input::Written(match self.writing {
                _ if fails => Err("no answer".into()),
                Some(Step::Switch { .. }) => Ok(SWITCHED_VERSION),
                Some(Step::TakeBack { .. }) => Ok(TAKEN_BACK_VERSION),
                _ => Ok(INITIAL_VERSION),
            }),
            8..24 => Input::NearlyCaughtUp(shard),
            24..28 => Input::TargetReadiness(if fails { Err("a resend".into()) } else { Ok(()) }),
            _ => Input::Drained(shard),
        }
    }

    /// Applies an input and returns the expected step.
    fn apply(&mut self, input: Input) -> Option<Step> {
        let is_due = matches!(input, Input::Time(time) if self.due().is_some_and(|due| due <= time));
        self.now = if let Input::Time(time) = input { time } else { self.now };
        if self.end.is_some() {
            return None;
        }
        match input {
            Input::NearlyCaughtUp(shard) if self.paused_at.is_none() => drop(self.behind.remove(&shard)),
            Input::TargetReadiness(ready) if self.paused_at.is_none() => self.missing = ready.err(),
            Input::Drained(shard) if self.paused_at.is_some() => drop(self.undrained.remove(&shard)),
            Input::Written(written) => {
                if let Some(version) = self.on_written(written) {
                    return Some(Step::Confirm { version });
                }
            }
            Input::Confirmed if !self.is_unconfirmed() => {
                self.end = self.switched.map(|(version, _)| Outcome::Completed { version, paused: self.paused() });
            }
            // While the switch is being written, only the store's response shows which change came first.
            Input::VersionSeen(version) if !matches!(self.writing, Some(Step::Switch { .. })) => {
                self.highest_version = self.highest_version.max(version);
            }
            Input::Abort if !self.is_irreversible => drop(self.abandon_reason.get_or_insert(AbandonReason::Aborted)),
            Input::Time(_) if is_due => self.on_due(),
            _ => {}
        }
        let known = self.switched.map_or(INITIAL_VERSION, |(version, _)| version);
        if known < self.highest_version && !matches!(self.writing, Some(Step::TakeBack { .. })) {
            self.end.get_or_insert(Outcome::Superseded { version: self.highest_version });
        }
        if let Some(abandon_reason) = self.abandon_reason.clone().filter(|_| self.paused_at.is_none()) {
            self.end = Some(Outcome::Abandoned { reason: abandon_reason, paused: Duration::ZERO });
        }
        let step =
            self.next_write().filter(|_| self.end.is_none() && self.writing.is_none() && self.retry_at.is_none())?;
        self.paused_at.get_or_insert(self.now);
        self.is_irreversible |= matches!(step, Step::Switch { .. });
        self.writing = Some(step.clone());
        Some(step)
    }

    /// Returns the version of a successful switch.
    fn on_written(&mut self, written: Result<FailoverVersion, String>) -> Option<FailoverVersion> {
        match (self.writing.take()?, written) {
            (Step::Switch { .. }, Ok(version)) => {
                self.switched = Some((version, self.now + CONFIRM_TIMEOUT));
                return Some(version);
            }
            (Step::Release, Ok(_)) => {
                self.end = self
                    .abandon_reason
                    .clone()
                    .map(|abandon_reason| Outcome::Abandoned { reason: abandon_reason, paused: self.paused() })
            }
            (Step::TakeBack { .. }, Ok(version)) => {
                self.end = Some(Outcome::TakenBack { version, paused: self.paused() })
            }
            (Step::Release | Step::TakeBack { .. }, Err(_)) => self.retry_at = Some(self.now + RETRY_INTERVAL),
            (_, Err(reason)) => {
                self.is_irreversible = false;
                self.abandon_reason.get_or_insert(AbandonReason::WriteFailed(reason));
            }
            (_, Ok(_)) => {}
        }
        None
    }

    fn on_due(&mut self) {
        self.retry_at = None;
        match (self.paused_at, self.abandon_reason.clone()) {
            (None, _) if self.behind.is_empty() => {
                self.abandon_reason = self.missing.clone().map(AbandonReason::NotReady)
            }
            (None, _) => self.abandon_reason = Some(AbandonReason::Behind(self.behind.clone())),
            (Some(since), Some(abandon_reason)) if since + PAUSE_EXPIRY <= self.now => {
                self.end = Some(Outcome::Abandoned { reason: abandon_reason, paused: PAUSE_EXPIRY });
            }
            (Some(_), None) if !self.is_irreversible => {
                self.abandon_reason = Some(AbandonReason::NotDrained(self.undrained.clone()))
            }
            _ => {}
        }
    }

    fn next_write(&self) -> Option<Step> {
        let Some(since) = self.paused_at else {
            let is_ready = self.behind.is_empty() && self.missing.is_none();
            return is_ready.then_some(Step::PauseWrites { until: self.now + PAUSE_EXPIRY });
        };
        match self.switched {
            Some((version, _)) => self.is_unconfirmed().then_some(Step::TakeBack { version }),
            None if self.abandon_reason.is_some() => Some(Step::Release),
            None => self.undrained.is_empty().then_some(Step::Switch { before: since + PAUSE_EXPIRY - WRITE_MARGIN }),
        }
    }

    fn is_unconfirmed(&self) -> bool {
        self.switched.is_some_and(|(_, until)| until <= self.now)
    }

    fn paused(&self) -> Duration {
        self.now.since(self.paused_at.unwrap_or(self.now))
    }

    fn due(&self) -> Option<Timestamp> {
        let Some(since) = self.paused_at else { return self.end.is_none().then_some(BEGIN + CATCH_UP) };
        match (&self.writing, &self.abandon_reason) {
            _ if self.end.is_some() => None,
            _ if self.is_unconfirmed() => self.retry_at,
            _ if self.is_irreversible => self.switched.map(|(_, until)| until),
            (_, None) => Some(since + MAX_PAUSE),
            (Some(Step::PauseWrites { .. }), Some(_)) => None,
            (_, Some(_)) => self.retry_at.into_iter().chain([since + PAUSE_EXPIRY]).min(),
        }
    }

    fn stage(&self) -> Stage {
        match (&self.end, self.paused_at, &self.missing) {
            (Some(end), ..) => Stage::Finished(end.clone()),
            (_, None, Some(missing)) if self.behind.is_empty() => Stage::Preparing(missing.clone()),
            (_, None, _) => Stage::CatchingUp(self.behind.clone()),
            _ if self.abandon_reason.is_some() || self.is_unconfirmed() => Stage::Releasing,
            _ if self.is_irreversible => Stage::Switching,
            _ => Stage::Draining(self.undrained.clone()),
        }
    }
}

const INPUTS: usize = 60;
const SHARDS: [ShardId; 2] = [ShardId(1), ShardId(2)];

/// The namespace's versions: initially, after the switch, and after it is taken back.
const INITIAL_VERSION: FailoverVersion = FailoverVersion(1);
const SWITCHED_VERSION: FailoverVersion = FailoverVersion(2);
const TAKEN_BACK_VERSION: FailoverVersion = FailoverVersion(11);

const CATCH_UP: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// After this long, shards resume writes on their own. No switch starts in the last `WRITE_MARGIN` of the pause.
const PAUSE_EXPIRY: Duration = Duration::from_secs(7);
const WRITE_MARGIN: Duration = Duration::from_secs(3);
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
