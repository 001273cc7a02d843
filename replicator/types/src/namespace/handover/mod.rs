//! A graceful failover: nothing that was acknowledged is lost, and writes wait a moment instead of failing.
//!
//! It is decided in the cluster that is active, and goes through these states, from left to right:
//!
//! ```text
//!   catching up ──► stopping ──► draining ──► switching ──► confirming ──► moved
//!        │              │            │             │             │
//!        ▼              └────────────┴─────────────┤             ▼
//!       kept ◄──────────────────────────────── releasing    taking back ──► taken back
//! ```
//!
//! - *Catching up*: all calls are served. Every shard reports when the new side is near. The new side itself says when
//!   it lacks nothing that third clusters wrote, because this side cannot send it that.
//! - *Stopping*: the record is being written which says that writes are held back, and until when at most.
//! - *Draining*: writes wait. Every shard reports when none of its writes is under way and the new side has everything.
//! - *Switching*: the new failover version is being written. Only the store's answer says which change came first.
//! - *Confirming*: the new side is asked whether it has heard of the switch. Otherwise no cluster would be active if
//!   the link broke at this moment.
//!
//! Every state ends by itself. All but the last two of the upper row end with the namespace active where it was. The
//! process that drives the handover may die: then the shards take writes again when the time in the record is over, see
//! [`super::Pause`]. If the new side does not confirm in time, the old side takes the namespace back, as in a forced
//! failover: under a higher version, so that the clusters agree when they are connected again.

pub mod change;

use alloc::{
    collections::{BTreeSet, VecDeque},
    string::String,
};
use core::time::Duration;

use crate::{
    ids::ShardId,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

/// What a handover has to do, and how long it may take.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Terms {
    /// The cluster that is to take over.
    pub to: ClusterName,
    /// The namespace's version when the handover began.
    pub version: FailoverVersion,
    /// Shards of the active cluster, from 1.
    pub shards: u32,
    /// How long the new side may take until it is near.
    pub catch_up: Duration,
    /// How long writes may wait for it to have everything.
    pub max_pause: Duration,
}

/// One graceful failover.
///
/// `handle_*` take what happened, `abort` is for operators, `poll_step` returns what has to be done next, and
/// `poll_timeout` when to call [`Handover::handle_timeout`]. At most one write is under way.
#[derive(Debug)]
pub struct Handover {
    terms: Terms,
    phase: Phase,
    steps: VecDeque<Step>,
}

/// Something to be done.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    /// Have every shard report when the new side is near.
    Watch,
    /// Ask the new side whether it lacks anything that our own streams do not show, until it lacks nothing. Answered by
    /// [`Handover::handle_new_side`].
    AskNewSide,
    /// Write to the record that writes are held back ([`change::stop`]). Answered by [`Handover::handle_written`].
    Stop {
        /// When the shards take writes again by themselves.
        until: Timestamp,
    },
    /// Write to the record that the new side is active ([`change::switch`]). Answered by [`Handover::handle_written`].
    Switch {
        /// The last moment for that: afterwards the shards are about to take writes again.
        before: Timestamp,
    },
    /// Ask the new side whether it has heard of this version, until it has. Answered by [`Handover::handle_confirmed`].
    Confirm {
        /// The version under which it is active.
        version: FailoverVersion,
    },
    /// Write to the record that writes are taken again ([`change::release`]). Answered by [`Handover::handle_written`].
    Release,
    /// Write to the record that this side is active again ([`change::take_back`]). Answered by
    /// [`Handover::handle_written`].
    TakeBack {
        /// The version that was not confirmed.
        version: FailoverVersion,
    },
}

/// How it ended, and for how long writes were held back.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The new side is active and knows it.
    Moved {
        /// Its version.
        version: FailoverVersion,
        /// How long.
        paused: Duration,
    },
    /// The namespace is active where it was, under the version that it had.
    Kept {
        /// Why.
        why: Kept,
        /// How long.
        paused: Duration,
    },
    /// The new side did not confirm, and the old one is active again.
    TakenBack {
        /// Its version.
        version: FailoverVersion,
        /// How long.
        paused: Duration,
    },
    /// There was another failover meanwhile.
    Overtaken {
        /// The version that it has now.
        version: FailoverVersion,
    },
}

/// Why a namespace was not moved.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Kept {
    /// An operator aborted it.
    Aborted,
    /// The new side was not near in time; these shards were behind.
    Behind(BTreeSet<ShardId>),
    /// The new side lacked something that this side cannot send, or did not answer.
    Unready(String),
    /// The new side did not have everything in time; these shards still had something to send.
    Undrained(BTreeSet<ShardId>),
    /// A change of the record failed, or came too late.
    Unwritten(String),
}

/// Where a handover stands, for people.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Stage {
    /// The new side is not near yet; these shards are behind.
    CatchingUp(BTreeSet<ShardId>),
    /// The new side still lacks something that this side cannot send.
    Preparing(String),
    /// Writes wait; these shards still have something to send.
    Draining(BTreeSet<ShardId>),
    /// The namespace is moving.
    Switching,
    /// The namespace stays with the old side, or goes back to it.
    Releasing,
    /// It is over.
    Over(Outcome),
}

#[derive(Debug)]
enum Phase {
    CatchingUp { behind: BTreeSet<ShardId>, lacks: Option<String>, until: Timestamp },
    Stopping { stop: Stop, give_up: Option<Kept> },
    Draining { stop: Stop },
    Switching { stop: Stop },
    Confirming { since: Timestamp, version: FailoverVersion, until: Timestamp },
    Releasing { stop: Stop, why: Kept, again: Option<Timestamp> },
    TakingBack(TakingBack),
    Over(Outcome),
}

/// The new side does not answer, and this side is to be active again.
#[derive(Clone, Debug)]
struct TakingBack {
    /// Since when writes wait.
    since: Timestamp,
    /// The version under which the new side was to be active.
    version: FailoverVersion,
    /// When to write again; `None` while a write is under way.
    again: Option<Timestamp>,
    /// A higher version that the namespace has, perhaps by the write that is under way.
    heard: Option<FailoverVersion>,
}

/// Writes wait, or are about to.
#[derive(Clone, Debug)]
struct Stop {
    /// Since when.
    since: Timestamp,
    /// When the shards go on by themselves.
    until: Timestamp,
    /// Shards that still have something to send.
    left: BTreeSet<ShardId>,
}

impl Handover {
    /// Begin.
    #[must_use]
    pub fn new(now: Timestamp, terms: Terms) -> Self {
        let lacks = Some("the new side does not answer".into());
        let phase = Phase::CatchingUp { behind: all(terms.shards), lacks, until: now + terms.catch_up };
        Self { terms, phase, steps: [Step::Watch, Step::AskNewSide].into() }
    }

    /// A shard reports that the new side is near.
    pub fn handle_near(&mut self, now: Timestamp, shard: ShardId) {
        let Phase::CatchingUp { behind, .. } = &mut self.phase else { return };
        behind.remove(&shard);
        self.stop_if_near(now);
    }

    /// The new side says what it lacks that this side cannot send, or that it lacks nothing.
    pub fn handle_new_side(&mut self, now: Timestamp, ready: Result<(), String>) {
        let Phase::CatchingUp { lacks, .. } = &mut self.phase else { return };
        *lacks = ready.err();
        self.stop_if_near(now);
    }

    fn stop_if_near(&mut self, now: Timestamp) {
        let Phase::CatchingUp { behind, lacks, .. } = &self.phase else { return };
        if behind.is_empty() && lacks.is_none() {
            let until = now + self.terms.max_pause + SWITCH_TIME;
            let stop = Stop { since: now, until, left: all(self.terms.shards) };
            self.phase = Phase::Stopping { stop, give_up: None };
            self.steps.push_back(Step::Stop { until });
        }
    }

    /// A shard reports that the new side has everything that it wrote before the pause.
    pub fn handle_drained(&mut self, shard: ShardId) {
        // A shard may learn of the pause before the write of the record is answered here.
        if let Phase::Stopping { stop, .. } | Phase::Draining { stop } = &mut self.phase {
            stop.left.remove(&shard);
        }
        self.switch_if_drained();
    }

    /// A change of the record is durable, with the failover version that the namespace has now; or it failed.
    pub fn handle_written(&mut self, now: Timestamp, written: Result<FailoverVersion, String>) {
        match (&mut self.phase, written) {
            (Phase::Stopping { stop, give_up: None }, Ok(_)) => {
                self.phase = Phase::Draining { stop: stop.clone() };
                self.switch_if_drained();
            }
            (Phase::Stopping { stop, give_up: Some(why) }, _) => {
                let (stop, why) = (stop.clone(), why.clone());
                self.release(stop, why);
            }
            (Phase::Stopping { stop, .. } | Phase::Switching { stop }, Err(reason)) => {
                let stop = stop.clone();
                self.release(stop, Kept::Unwritten(reason));
            }
            (Phase::Switching { stop }, Ok(version)) => {
                self.phase = Phase::Confirming { since: stop.since, version, until: now + CONFIRM_TIME };
                self.steps.push_back(Step::Confirm { version });
            }
            (Phase::Releasing { stop, why, .. }, Ok(_)) => {
                let outcome = Outcome::Kept { why: why.clone(), paused: now.since(stop.since) };
                self.phase = Phase::Over(outcome);
            }
            (Phase::Releasing { again, .. }, Err(_)) => *again = Some(now + RETRY),
            (Phase::TakingBack(back), Err(_)) => match back.heard {
                Some(version) => self.phase = Phase::Over(Outcome::Overtaken { version }),
                None => back.again = Some(now + RETRY),
            },
            (Phase::TakingBack(back), Ok(version)) => {
                self.phase = Phase::Over(Outcome::TakenBack { version, paused: now.since(back.since) });
            }
            (Phase::CatchingUp { .. } | Phase::Draining { .. } | Phase::Confirming { .. } | Phase::Over(_), _) => {}
        }
    }

    /// The new side knows that it is active.
    pub fn handle_confirmed(&mut self, now: Timestamp) {
        if let Phase::Confirming { since, version, .. } = self.phase {
            self.phase = Phase::Over(Outcome::Moved { version, paused: now.since(since) });
        }
    }

    /// The namespace has this failover version now, whoever changed it.
    pub fn handle_version(&mut self, version: FailoverVersion) {
        let known = match &mut self.phase {
            Phase::CatchingUp { .. } | Phase::Stopping { .. } | Phase::Draining { .. } | Phase::Releasing { .. } => {
                self.terms.version
            }
            Phase::Confirming { version, .. } => *version,
            Phase::TakingBack(back) if back.again.is_some() => back.version,
            // Only the answer to the write says which change came first.
            Phase::TakingBack(back) => {
                back.heard = Some(version).filter(|version| back.version < *version).max(back.heard);
                return;
            }
            Phase::Switching { .. } | Phase::Over(_) => return,
        };
        if known < version {
            self.phase = Phase::Over(Outcome::Overtaken { version });
        }
    }

    /// Leave the namespace where it is. Answers whether that is still possible.
    pub fn abort(&mut self) -> bool {
        self.give_up(Kept::Aborted)
    }

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        match &mut self.phase {
            Phase::CatchingUp { behind, lacks, .. } => {
                let why = match lacks {
                    Some(lacks) if behind.is_empty() => Kept::Unready(lacks.clone()),
                    _ => Kept::Behind(behind.clone()),
                };
                self.give_up(why);
            }
            Phase::Stopping { stop, .. } | Phase::Draining { stop } => {
                let why = Kept::Undrained(stop.left.clone());
                self.give_up(why);
            }
            Phase::Confirming { since, version, .. } => {
                let (since, version) = (*since, *version);
                self.phase = Phase::TakingBack(TakingBack { since, version, again: None, heard: None });
                self.steps.push_back(Step::TakeBack { version });
            }
            Phase::Releasing { stop, why, .. } if stop.until <= now => {
                // The shards take writes again by themselves.
                let outcome = Outcome::Kept { why: why.clone(), paused: stop.until.since(stop.since) };
                self.phase = Phase::Over(outcome);
            }
            Phase::Releasing { again, .. } => {
                *again = None;
                self.steps.push_back(Step::Release);
            }
            Phase::TakingBack(back) => {
                back.again = None;
                self.steps.push_back(Step::TakeBack { version: back.version });
            }
            Phase::Switching { .. } | Phase::Over(_) => {}
        }
    }

    /// The next step. All steps are taken after every input.
    pub fn poll_step(&mut self) -> Option<Step> {
        self.steps.pop_front()
    }

    /// When [`Handover::handle_timeout`] wants to be called.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        match &self.phase {
            Phase::CatchingUp { until, .. } | Phase::Confirming { until, .. } => Some(*until),
            Phase::Stopping { stop, give_up: None } | Phase::Draining { stop } => {
                Some(stop.since + self.terms.max_pause)
            }
            Phase::Releasing { stop, again, .. } => Some(again.unwrap_or(stop.until).min(stop.until)),
            Phase::TakingBack(back) => back.again,
            Phase::Stopping { give_up: Some(_), .. } | Phase::Switching { .. } | Phase::Over(_) => None,
        }
    }

    /// Where it stands.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match &self.phase {
            Phase::CatchingUp { behind, lacks: Some(lacks), .. } if behind.is_empty() => {
                Stage::Preparing(lacks.clone())
            }
            Phase::CatchingUp { behind, .. } => Stage::CatchingUp(behind.clone()),
            Phase::Stopping { stop, give_up: None } | Phase::Draining { stop } => Stage::Draining(stop.left.clone()),
            Phase::Switching { .. } | Phase::Confirming { .. } => Stage::Switching,
            Phase::Stopping { give_up: Some(_), .. } | Phase::Releasing { .. } | Phase::TakingBack(_) => {
                Stage::Releasing
            }
            Phase::Over(outcome) => Stage::Over(outcome.clone()),
        }
    }

    fn switch_if_drained(&mut self) {
        let Phase::Draining { stop } = &self.phase else { return };
        if stop.left.is_empty() {
            let stop = stop.clone();
            self.steps.push_back(Step::Switch { before: stop.until - WRITE_TIME });
            self.phase = Phase::Switching { stop };
        }
    }

    fn give_up(&mut self, why: Kept) -> bool {
        match &mut self.phase {
            Phase::CatchingUp { .. } => {
                self.phase = Phase::Over(Outcome::Kept { why, paused: Duration::ZERO });
            }
            // The write of the record has to be answered first.
            Phase::Stopping { give_up, .. } => _ = give_up.get_or_insert(why),
            Phase::Draining { stop } => {
                let stop = stop.clone();
                self.release(stop, why);
            }
            Phase::Releasing { .. } => {}
            Phase::Switching { .. } | Phase::Confirming { .. } | Phase::TakingBack(_) | Phase::Over(_) => {
                return false;
            }
        }
        true
    }

    fn release(&mut self, stop: Stop, why: Kept) {
        self.phase = Phase::Releasing { stop, why, again: None };
        self.steps.push_back(Step::Release);
    }
}

fn all(shards: u32) -> BTreeSet<ShardId> {
    (1..=shards).map(ShardId).collect()
}

/// For so long after the time for draining, writes are still held back, so that the switch can be written.
const SWITCH_TIME: Duration = Duration::from_secs(5);
/// In the last part of the pause no switch begins, because it must be durable before the shards take writes again.
const WRITE_TIME: Duration = Duration::from_secs(3);
/// How long the new side may take to confirm before the namespace is taken back. That is enough to restart a process.
const CONFIRM_TIME: Duration = Duration::from_secs(10);
/// How long to wait before a failed write is tried again.
const RETRY: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
