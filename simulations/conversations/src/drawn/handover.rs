//! Tests the graceful failover state machine with generated inputs. A model specifies the expected behaviour after
//! each.

use std::{collections::BTreeSet, time::Duration};

use replicator::{
    ids::ShardId,
    namespace::{
        Handover, Step, Terms,
        handover::{Kept, Outcome, Stage},
    },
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
    Near(ShardId),
    NewSide(Result<(), String>),
    Drained(ShardId),
    Written(Result<FailoverVersion, String>),
    Confirmed,
    Hears(FailoverVersion),
    Abort,
    /// The clock advances to this time.
    Time(Timestamp),
}

/// Runs one handover to completion, and a little beyond.
pub(super) fn play(random: &mut Random) -> Verdict {
    let terms = Terms { to: "b".into(), version: FIRST, shards: 2, catch_up: CATCH_UP, max_pause: MAX_PAUSE };
    let (mut handover, mut model, mut inputs) = (Handover::new(BEGIN, terms), Model::new(), Vec::new());
    same("its first steps", steps(&mut handover), vec![Step::Watch, Step::AskNewSide])?;
    for _ in 0..INPUTS {
        let input = model.draw(random);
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
        Input::Near(shard) => handover.handle_near(now, shard),
        Input::NewSide(ready) => handover.handle_new_side(now, ready),
        Input::Drained(shard) => handover.handle_drained(shard),
        Input::Written(written) => handover.handle_written(now, written),
        Input::Confirmed => handover.handle_confirmed(now),
        Input::Hears(version) => handover.handle_version(version),
        Input::Abort => {
            same("whether it can be aborted", handover.abort(), model.end.is_none() && !model.is_past_return)?
        }
        Input::Time(time) => handover.handle_timeout(time),
    }
    let should = model.hear(input);
    same("its steps", steps(handover), Vec::from_iter(should))?;
    same("its stage", handover.stage(), model.stage())?;
    same("its next timeout", handover.poll_timeout(), model.due())
}

/// The expected state after the inputs so far.
struct Model {
    now: Timestamp,
    /// The shards that have not nearly caught up, and those that are not drained.
    behind: BTreeSet<ShardId>,
    left: BTreeSet<ShardId>,
    lacks: Option<String>,
    /// When writes were paused.
    stopped: Option<Timestamp>,
    /// The namespace record write in flight, and when a failed one is retried.
    writing: Option<Step>,
    again: Option<Timestamp>,
    /// The first reason to abandon the handover.
    why: Option<Kept>,
    /// Whether the switch is written, or is being written.
    is_past_return: bool,
    /// The version of the switch, and the deadline for the target cluster to confirm it.
    switched: Option<(FailoverVersion, Timestamp)>,
    /// The highest version that the namespace is known to have.
    heard: FailoverVersion,
    end: Option<Outcome>,
}

impl Model {
    fn new() -> Self {
        Self {
            now: BEGIN,
            behind: SHARDS.into(),
            left: SHARDS.into(),
            lacks: Some("the new side does not answer".into()),
            stopped: None,
            writing: None,
            again: None,
            why: None,
            is_past_return: false,
            switched: None,
            heard: FIRST,
            end: None,
        }
    }

    /// Generates an input, mostly one that makes progress.
    fn draw(&self, random: &mut Random) -> Input {
        let (shard, fails) = (*random.pick(&SHARDS), random.chance(300_000));
        let soon = self.now + Duration::from_millis(*random.pick(&[1, 150, 1_000, 6_000]));
        match random.below(40) {
            0 => Input::Abort,
            1 | 2 => Input::Hears(*random.pick(&[FIRST, SECOND, THIRD, FailoverVersion(22)])),
            3 | 4 => Input::Confirmed,
            5..8 => Input::Time(self.due().map_or(soon, |due| due.min(soon).max(self.now))),
            8..12 if self.stopped.is_some() || fails => Input::Time(self.due().unwrap_or(soon).max(self.now)),
            12..24 if self.writing.is_some() => Input::Written(match self.writing {
                _ if fails => Err("no answer".into()),
                Some(Step::Switch { .. }) => Ok(SECOND),
                Some(Step::TakeBack { .. }) => Ok(THIRD),
                _ => Ok(FIRST),
            }),
            8..24 => Input::Near(shard),
            24..28 => Input::NewSide(if fails { Err("a resend".into()) } else { Ok(()) }),
            _ => Input::Drained(shard),
        }
    }

    /// Applies an input and returns the expected step.
    fn hear(&mut self, input: Input) -> Option<Step> {
        let is_due = matches!(input, Input::Time(time) if self.due().is_some_and(|due| due <= time));
        self.now = if let Input::Time(time) = input { time } else { self.now };
        if self.end.is_some() {
            return None;
        }
        match input {
            Input::Near(shard) if self.stopped.is_none() => drop(self.behind.remove(&shard)),
            Input::NewSide(ready) if self.stopped.is_none() => self.lacks = ready.err(),
            Input::Drained(shard) if self.stopped.is_some() => drop(self.left.remove(&shard)),
            Input::Written(written) => {
                if let Some(version) = self.on_written(written) {
                    return Some(Step::Confirm { version });
                }
            }
            Input::Confirmed if !self.is_unconfirmed() => {
                self.end = self.switched.map(|(version, _)| Outcome::Moved { version, paused: self.paused() });
            }
            // While the switch is being written, only the store's response shows which change came first.
            Input::Hears(version) if !matches!(self.writing, Some(Step::Switch { .. })) => {
                self.heard = self.heard.max(version);
            }
            Input::Abort if !self.is_past_return => drop(self.why.get_or_insert(Kept::Aborted)),
            Input::Time(_) if is_due => self.on_due(),
            _ => {}
        }
        let known = self.switched.map_or(FIRST, |(version, _)| version);
        if known < self.heard && !matches!(self.writing, Some(Step::TakeBack { .. })) {
            self.end.get_or_insert(Outcome::Overtaken { version: self.heard });
        }
        if let Some(why) = self.why.clone().filter(|_| self.stopped.is_none()) {
            self.end = Some(Outcome::Kept { why, paused: Duration::ZERO });
        }
        let step =
            self.next_write().filter(|_| self.end.is_none() && self.writing.is_none() && self.again.is_none())?;
        self.stopped.get_or_insert(self.now);
        self.is_past_return |= matches!(step, Step::Switch { .. });
        self.writing = Some(step.clone());
        Some(step)
    }

    /// Returns the version of a successful switch.
    fn on_written(&mut self, written: Result<FailoverVersion, String>) -> Option<FailoverVersion> {
        match (self.writing.take()?, written) {
            (Step::Switch { .. }, Ok(version)) => {
                self.switched = Some((version, self.now + CONFIRM_TIME));
                return Some(version);
            }
            (Step::Release, Ok(_)) => {
                self.end = self.why.clone().map(|why| Outcome::Kept { why, paused: self.paused() })
            }
            (Step::TakeBack { .. }, Ok(version)) => {
                self.end = Some(Outcome::TakenBack { version, paused: self.paused() })
            }
            (Step::Release | Step::TakeBack { .. }, Err(_)) => self.again = Some(self.now + RETRY),
            (_, Err(reason)) => {
                self.is_past_return = false;
                self.why.get_or_insert(Kept::Unwritten(reason));
            }
            (_, Ok(_)) => {}
        }
        None
    }

    fn on_due(&mut self) {
        self.again = None;
        match (self.stopped, self.why.clone()) {
            (None, _) if self.behind.is_empty() => self.why = self.lacks.clone().map(Kept::Unready),
            (None, _) => self.why = Some(Kept::Behind(self.behind.clone())),
            (Some(since), Some(why)) if since + LONGEST_PAUSE <= self.now => {
                self.end = Some(Outcome::Kept { why, paused: LONGEST_PAUSE });
            }
            (Some(_), None) if !self.is_past_return => self.why = Some(Kept::Undrained(self.left.clone())),
            _ => {}
        }
    }

    fn next_write(&self) -> Option<Step> {
        let Some(since) = self.stopped else {
            let is_near = self.behind.is_empty() && self.lacks.is_none();
            return is_near.then_some(Step::Stop { until: self.now + LONGEST_PAUSE });
        };
        match self.switched {
            Some((version, _)) => self.is_unconfirmed().then_some(Step::TakeBack { version }),
            None if self.why.is_some() => Some(Step::Release),
            None => self.left.is_empty().then_some(Step::Switch { before: since + LONGEST_PAUSE - WRITE_TIME }),
        }
    }

    fn is_unconfirmed(&self) -> bool {
        self.switched.is_some_and(|(_, until)| until <= self.now)
    }

    fn paused(&self) -> Duration {
        self.now.since(self.stopped.unwrap_or(self.now))
    }

    fn due(&self) -> Option<Timestamp> {
        let Some(since) = self.stopped else { return self.end.is_none().then_some(BEGIN + CATCH_UP) };
        match (&self.writing, &self.why) {
            _ if self.end.is_some() => None,
            _ if self.is_unconfirmed() => self.again,
            _ if self.is_past_return => self.switched.map(|(_, until)| until),
            (_, None) => Some(since + MAX_PAUSE),
            (Some(Step::Stop { .. }), Some(_)) => None,
            (_, Some(_)) => self.again.into_iter().chain([since + LONGEST_PAUSE]).min(),
        }
    }

    fn stage(&self) -> Stage {
        match (&self.end, self.stopped, &self.lacks) {
            (Some(end), ..) => Stage::Over(end.clone()),
            (_, None, Some(lacks)) if self.behind.is_empty() => Stage::Preparing(lacks.clone()),
            (_, None, _) => Stage::CatchingUp(self.behind.clone()),
            _ if self.why.is_some() || self.is_unconfirmed() => Stage::Releasing,
            _ if self.is_past_return => Stage::Switching,
            _ => Stage::Draining(self.left.clone()),
        }
    }
}

const INPUTS: usize = 60;
const SHARDS: [ShardId; 2] = [ShardId(1), ShardId(2)];

/// The namespace's versions: initially, after the switch, and after it is taken back.
const FIRST: FailoverVersion = FailoverVersion(1);
const SECOND: FailoverVersion = FailoverVersion(2);
const THIRD: FailoverVersion = FailoverVersion(11);

const CATCH_UP: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// After this long, shards resume writes on their own. No switch starts in the last `WRITE_TIME` of the pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(7);
const WRITE_TIME: Duration = Duration::from_secs(3);
const CONFIRM_TIME: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(200);
