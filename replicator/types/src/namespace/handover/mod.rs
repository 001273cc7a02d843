//! Graceful failover: no acknowledged write is lost, and writes are briefly paused instead of failing.
//!
//! The active cluster (the source) drives the handover through these states, from left to right:
//!
//! ```text
//!   catching up ──► pausing ───► draining ──► switching ──► confirming ──► completed
//!        │              │            │             │             │
//!        ▼              └────────────┴─────────────┤             ▼
//!    abandoned ◄───────────────────────────── releasing    taking back ──► taken back
//! ```
//!
//! - *Catching up*: all calls are served. Each shard reports when the target has nearly caught up. The target itself
//!   reports when it has everything that third clusters wrote, because the source cannot send it that.
//! - *Pausing*: the pause and its deadline are being written to the namespace record.
//! - *Draining*: writes are paused. Each shard reports when it has no write in flight and the target has everything.
//! - *Switching*: the new failover version is being written. Only the store's response shows which change came first.
//! - *Confirming*: the source asks the target whether it has received the switch. Without this step, no cluster would
//!   be active if the link broke at this moment.
//!
//! Every state terminates on its own. All but the last two of the upper row end with the active cluster unchanged. If
//! the process that drives the handover dies, the shards resume writes at the deadline in the record, see
//! [`super::Pause`]. If the target does not confirm in time, the source takes the namespace back as in a forced
//! failover: under a higher version, so that the clusters agree once they reconnect.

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

/// The parameters and timeouts of a handover.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Terms {
    /// The target cluster.
    pub to: ClusterName,
    /// The namespace's version when the handover began.
    pub version: FailoverVersion,
    /// The number of shards of the active cluster. Shard ids start at 1.
    pub shards: u32,
    /// How long the target may take to nearly catch up.
    pub catch_up: Duration,
    /// How long writes may be paused until the target has everything.
    pub max_pause: Duration,
}

/// The state machine of one graceful failover.
///
/// The `handle_*` methods take inputs, `abort` is for operators, `poll_step` returns the next action, and
/// `poll_timeout` returns when to call [`Handover::handle_timeout`]. At most one write is in flight.
#[derive(Debug)]
pub struct Handover {
    terms: Terms,
    phase: Phase,
    steps: VecDeque<Step>,
}

/// An action for the driver.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    /// Ask every shard to report when the target has nearly caught up.
    Watch,
    /// Poll the target until it is missing nothing that our own streams do not show. Pass each result to
    /// [`Handover::handle_new_side`].
    AskNewSide,
    /// Write the pause to the record ([`change::stop`]). Pass the result to [`Handover::handle_written`].
    Stop {
        /// When the shards resume writes on their own.
        until: Timestamp,
    },
    /// Make the target active in the record ([`change::switch`]). Pass the result to [`Handover::handle_written`].
    Switch {
        /// The deadline for the write: after it, the shards are about to resume writes.
        before: Timestamp,
    },
    /// Poll the target until it has received this version, then call [`Handover::handle_confirmed`].
    Confirm {
        /// The version under which the target is active.
        version: FailoverVersion,
    },
    /// Remove the pause from the record ([`change::release`]). Pass the result to [`Handover::handle_written`].
    Release,
    /// Make the source active again in the record ([`change::take_back`]). Pass the result to
    /// [`Handover::handle_written`].
    TakeBack {
        /// The version that was not confirmed.
        version: FailoverVersion,
    },
}

/// How a handover ended, and how long writes were paused.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The target is active and has confirmed it.
    Moved {
        /// The new failover version.
        version: FailoverVersion,
        /// How long writes were paused.
        paused: Duration,
    },
    /// The active cluster and the failover version are unchanged.
    Kept {
        /// Why the handover was abandoned.
        why: Kept,
        /// How long writes were paused.
        paused: Duration,
    },
    /// The target did not confirm, and the source is active again.
    TakenBack {
        /// The new failover version.
        version: FailoverVersion,
        /// How long writes were paused.
        paused: Duration,
    },
    /// Another failover happened in the meantime.
    Overtaken {
        /// The namespace's current failover version.
        version: FailoverVersion,
    },
}

/// Why a handover was abandoned.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Kept {
    /// An operator aborted the handover.
    Aborted,
    /// The target did not catch up in time; these shards were behind.
    Behind(BTreeSet<ShardId>),
    /// The target was missing something that the source cannot send, or did not respond.
    Unready(String),
    /// Draining timed out; these shards still had data to send.
    Undrained(BTreeSet<ShardId>),
    /// A write of the record failed, or came too late.
    Unwritten(String),
}

/// The progress of a handover, for operators.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Stage {
    /// The target is catching up; these shards are behind.
    CatchingUp(BTreeSet<ShardId>),
    /// The target is still missing something that the source cannot send.
    Preparing(String),
    /// Writes are paused; these shards still have data to send.
    Draining(BTreeSet<ShardId>),
    /// The active cluster is being switched.
    Switching,
    /// The namespace stays with the source, or returns to it.
    Releasing,
    /// The handover has ended.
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

/// The target does not respond, and the source is becoming active again.
#[derive(Clone, Debug)]
struct TakingBack {
    /// When the pause began.
    since: Timestamp,
    /// The version under which the target was to be active.
    version: FailoverVersion,
    /// When to retry the write; `None` while a write is in flight.
    again: Option<Timestamp>,
    /// A higher version that the namespace was seen to have, possibly from the write in flight.
    heard: Option<FailoverVersion>,
}

/// Writes are paused, or are about to be.
#[derive(Clone, Debug)]
struct Stop {
    /// When the pause began.
    since: Timestamp,
    /// When the shards resume writes on their own.
    until: Timestamp,
    /// Shards that still have data to send.
    left: BTreeSet<ShardId>,
}

impl Handover {
    /// Starts a handover.
    #[must_use]
    pub fn new(now: Timestamp, terms: Terms) -> Self {
        let lacks = Some("the target cluster does not respond".into());
        let phase = Phase::CatchingUp { behind: all(terms.shards), lacks, until: now + terms.catch_up };
        Self { terms, phase, steps: [Step::Watch, Step::AskNewSide].into() }
    }

    /// A shard reports that the target has nearly caught up.
    pub fn handle_near(&mut self, now: Timestamp, shard: ShardId) {
        let Phase::CatchingUp { behind, .. } = &mut self.phase else { return };
        behind.remove(&shard);
        self.stop_if_near(now);
    }

    /// The target reports that it is ready, or what it is missing that the source cannot send.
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

    /// A shard reports that the target has everything that the shard wrote before the pause.
    pub fn handle_drained(&mut self, shard: ShardId) {
        // A shard may learn of the pause before the result of the record write arrives here.
        if let Phase::Stopping { stop, .. } | Phase::Draining { stop } = &mut self.phase {
            stop.left.remove(&shard);
        }
        self.switch_if_drained();
    }

    /// Handles the result of a record write: the namespace's failover version after a durable write, or an error.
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

    /// The target has confirmed that it is active.
    pub fn handle_confirmed(&mut self, now: Timestamp) {
        if let Phase::Confirming { since, version, .. } = self.phase {
            self.phase = Phase::Over(Outcome::Moved { version, paused: now.since(since) });
        }
    }

    /// Handles the namespace's current failover version, regardless of who changed it.
    pub fn handle_version(&mut self, version: FailoverVersion) {
        let known = match &mut self.phase {
            Phase::CatchingUp { .. } | Phase::Stopping { .. } | Phase::Draining { .. } | Phase::Releasing { .. } => {
                self.terms.version
            }
            Phase::Confirming { version, .. } => *version,
            Phase::TakingBack(back) if back.again.is_some() => back.version,
            // Only the result of the write shows which change came first.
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

    /// Aborts the handover, leaving the active cluster unchanged. Returns whether that is still possible.
    pub fn abort(&mut self) -> bool {
        self.give_up(Kept::Aborted)
    }

    /// Handles the expiry of the current timeout.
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
                // The shards resume writes on their own.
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

    /// Returns the next step. The driver must drain all steps after every input.
    pub fn poll_step(&mut self) -> Option<Step> {
        self.steps.pop_front()
    }

    /// Returns when to call [`Handover::handle_timeout`].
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

    /// Returns the current stage.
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
            // The record write in flight must complete first.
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

/// How long writes stay paused after the drain timeout, so that the switch can be written.
const SWITCH_TIME: Duration = Duration::from_secs(5);
/// No switch starts in this last part of the pause, because it must be durable before the shards resume writes.
const WRITE_TIME: Duration = Duration::from_secs(3);
/// How long the target may take to confirm before the namespace is taken back. Long enough to restart a process.
const CONFIRM_TIME: Duration = Duration::from_secs(10);
/// The delay before a failed write is retried.
const RETRY: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
