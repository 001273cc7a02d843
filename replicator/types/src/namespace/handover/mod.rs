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
    placement::IdSet,
    time::Timestamp,
    version::{ClusterName, FailoverVersion},
};

/// The parameters and timeouts of a handover.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct HandoverParams {
    /// The target cluster.
    pub to: ClusterName,
    /// The workflows that move. A version of the namespace means the highest of theirs.
    pub ids: IdSet,
    /// Their version when the handover began.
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
    params: HandoverParams,
    phase: Phase,
    steps: VecDeque<Step>,
}

/// An action for the driver.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Step {
    /// Ask every shard to report when the target has nearly caught up.
    Watch,
    /// Poll the target until it is missing nothing that our own streams do not show. Pass each result to
    /// [`Handover::handle_target_readiness`].
    CheckTarget,
    /// Write the pause to the record ([`change::pause`]). Pass the result to [`Handover::handle_written`].
    PauseWrites {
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
    Completed {
        /// The new failover version.
        version: FailoverVersion,
        /// How long writes were paused.
        paused: Duration,
    },
    /// The active cluster and the failover version are unchanged.
    Abandoned {
        /// Why the handover was abandoned.
        reason: AbandonReason,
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
    Superseded {
        /// The namespace's current failover version.
        version: FailoverVersion,
    },
}

/// Why a handover was abandoned.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum AbandonReason {
    /// An operator aborted the handover.
    Aborted,
    /// The target did not catch up in time; these shards were behind.
    Behind(BTreeSet<ShardId>),
    /// The target was missing something that the source cannot send, or did not respond.
    NotReady(String),
    /// Draining timed out; these shards still had data to send.
    NotDrained(BTreeSet<ShardId>),
    /// A write of the record failed, or came too late.
    WriteFailed(String),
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
    Finished(Outcome),
}

#[derive(Debug)]
enum Phase {
    CatchingUp { behind: BTreeSet<ShardId>, missing: Option<String>, until: Timestamp },
    Pausing { pause: WritePause, give_up: Option<AbandonReason> },
    Draining { pause: WritePause },
    Switching { pause: WritePause },
    Confirming { since: Timestamp, version: FailoverVersion, until: Timestamp },
    Releasing { pause: WritePause, reason: AbandonReason, retry_at: Option<Timestamp> },
    TakingBack(TakingBack),
    Finished(Outcome),
}

/// The target does not respond, and the source is becoming active again.
#[derive(Clone, Debug)]
struct TakingBack {
    /// When the pause began.
    since: Timestamp,
    /// The version under which the target was to be active.
    version: FailoverVersion,
    /// When to retry the write; `None` while a write is in flight.
    retry_at: Option<Timestamp>,
    /// A higher version that the namespace was seen to have, possibly from the write in flight.
    higher_version: Option<FailoverVersion>,
}

/// Writes are paused, or are about to be.
#[derive(Clone, Debug)]
struct WritePause {
    /// When the pause began.
    since: Timestamp,
    /// When the shards resume writes on their own.
    until: Timestamp,
    /// Shards that still have data to send.
    undrained: BTreeSet<ShardId>,
}

impl Handover {
    /// Starts a handover.
    #[must_use]
    pub fn new(now: Timestamp, params: HandoverParams) -> Self {
        let missing = Some("the target cluster does not respond".into());
        let phase = Phase::CatchingUp { behind: all_shards(params.shards), missing, until: now + params.catch_up };
        Self { params, phase, steps: [Step::Watch, Step::CheckTarget].into() }
    }

    /// A shard reports that the target has nearly caught up.
    pub fn handle_nearly_caught_up(&mut self, now: Timestamp, shard: ShardId) {
        let Phase::CatchingUp { behind, .. } = &mut self.phase else { return };
        behind.remove(&shard);
        self.pause_if_caught_up(now);
    }

    /// The target reports that it is ready, or what it is missing that the source cannot send.
    pub fn handle_target_readiness(&mut self, now: Timestamp, ready: Result<(), String>) {
        let Phase::CatchingUp { missing, .. } = &mut self.phase else { return };
        *missing = ready.err();
        self.pause_if_caught_up(now);
    }

    fn pause_if_caught_up(&mut self, now: Timestamp) {
        let Phase::CatchingUp { behind, missing, .. } = &self.phase else { return };
        if behind.is_empty() && missing.is_none() {
            let until = now + self.params.max_pause + SWITCH_TIME;
            let pause = WritePause { since: now, until, undrained: all_shards(self.params.shards) };
            self.phase = Phase::Pausing { pause, give_up: None };
            self.steps.push_back(Step::PauseWrites { until });
        }
    }

    /// A shard reports that the target has everything that the shard wrote before the pause.
    pub fn handle_drained(&mut self, shard: ShardId) {
        // A shard may learn of the pause before the result of the record write arrives here.
        if let Phase::Pausing { pause, .. } | Phase::Draining { pause } = &mut self.phase {
            pause.undrained.remove(&shard);
        }
        self.switch_if_drained();
    }

    /// Handles the result of a record write: the namespace's failover version after a durable write, or an error.
    pub fn handle_written(&mut self, now: Timestamp, written: Result<FailoverVersion, String>) {
        match (&mut self.phase, written) {
            (Phase::Pausing { pause, give_up: None }, Ok(_)) => {
                self.phase = Phase::Draining { pause: pause.clone() };
                self.switch_if_drained();
            }
            (Phase::Pausing { pause, give_up: Some(why) }, _) => {
                let (pause, why) = (pause.clone(), why.clone());
                self.release(pause, why);
            }
            (Phase::Pausing { pause, .. } | Phase::Switching { pause }, Err(reason)) => {
                let pause = pause.clone();
                self.release(pause, AbandonReason::WriteFailed(reason));
            }
            (Phase::Switching { pause }, Ok(version)) => {
                self.phase = Phase::Confirming { since: pause.since, version, until: now + CONFIRM_TIMEOUT };
                self.steps.push_back(Step::Confirm { version });
            }
            (Phase::Releasing { pause, reason: why, .. }, Ok(_)) => {
                let outcome = Outcome::Abandoned { reason: why.clone(), paused: now.since(pause.since) };
                self.phase = Phase::Finished(outcome);
            }
            (Phase::Releasing { retry_at, .. }, Err(_)) => *retry_at = Some(now + RETRY_INTERVAL),
            (Phase::TakingBack(back), Err(_)) => match back.higher_version {
                Some(version) => self.phase = Phase::Finished(Outcome::Superseded { version }),
                None => back.retry_at = Some(now + RETRY_INTERVAL),
            },
            (Phase::TakingBack(back), Ok(version)) => {
                self.phase = Phase::Finished(Outcome::TakenBack { version, paused: now.since(back.since) });
            }
            (Phase::CatchingUp { .. } | Phase::Draining { .. } | Phase::Confirming { .. } | Phase::Finished(_), _) => {}
        }
    }

    /// The namespace cannot be taken back, because a quorum has recorded that the target serves it.
    pub fn handle_take_back_refused(&mut self, now: Timestamp) {
        if let Phase::TakingBack(TakingBack { since, version, .. }) = self.phase {
            self.phase = Phase::Finished(Outcome::Completed { version, paused: now.since(since) });
        }
    }

    /// The target has confirmed that it is active.
    pub fn handle_confirmed(&mut self, now: Timestamp) {
        if let Phase::Confirming { since, version, .. } = self.phase {
            self.phase = Phase::Finished(Outcome::Completed { version, paused: now.since(since) });
        }
    }

    /// Handles the namespace's current failover version, regardless of who changed it.
    pub fn handle_version(&mut self, version: FailoverVersion) {
        let known = match &mut self.phase {
            Phase::CatchingUp { .. } | Phase::Pausing { .. } | Phase::Draining { .. } | Phase::Releasing { .. } => {
                self.params.version
            }
            Phase::Confirming { version, .. } => *version,
            Phase::TakingBack(back) if back.retry_at.is_some() => back.version,
            // Only the result of the write shows which change came first.
            Phase::TakingBack(back) => {
                back.higher_version = Some(version).filter(|version| back.version < *version).max(back.higher_version);
                return;
            }
            Phase::Switching { .. } | Phase::Finished(_) => return,
        };
        if known < version {
            self.phase = Phase::Finished(Outcome::Superseded { version });
        }
    }

    /// Aborts the handover, leaving the active cluster unchanged. Returns whether that is still possible.
    pub fn abort(&mut self) -> bool {
        self.give_up(AbandonReason::Aborted)
    }

    /// Handles the expiry of the current timeout.
    pub fn handle_timeout(&mut self, now: Timestamp) {
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        match &mut self.phase {
            Phase::CatchingUp { behind, missing, .. } => {
                let reason = match missing {
                    Some(missing) if behind.is_empty() => AbandonReason::NotReady(missing.clone()),
                    _ => AbandonReason::Behind(behind.clone()),
                };
                self.give_up(reason);
            }
            Phase::Pausing { pause, .. } | Phase::Draining { pause } => {
                let reason = AbandonReason::NotDrained(pause.undrained.clone());
                self.give_up(reason);
            }
            Phase::Confirming { since, version, .. } => {
                let (since, version) = (*since, *version);
                self.phase = Phase::TakingBack(TakingBack { since, version, retry_at: None, higher_version: None });
                self.steps.push_back(Step::TakeBack { version });
            }
            Phase::Releasing { pause, reason, .. } if pause.until <= now => {
                // The shards resume writes on their own.
                let outcome = Outcome::Abandoned { reason: reason.clone(), paused: pause.until.since(pause.since) };
                self.phase = Phase::Finished(outcome);
            }
            Phase::Releasing { retry_at, .. } => {
                *retry_at = None;
                self.steps.push_back(Step::Release);
            }
            Phase::TakingBack(back) => {
                back.retry_at = None;
                self.steps.push_back(Step::TakeBack { version: back.version });
            }
            Phase::Switching { .. } | Phase::Finished(_) => {}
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
            Phase::Pausing { pause, give_up: None } | Phase::Draining { pause } => {
                Some(pause.since + self.params.max_pause)
            }
            Phase::Releasing { pause, retry_at, .. } => Some(retry_at.unwrap_or(pause.until).min(pause.until)),
            Phase::TakingBack(back) => back.retry_at,
            Phase::Pausing { give_up: Some(_), .. } | Phase::Switching { .. } | Phase::Finished(_) => None,
        }
    }

    /// Returns the current stage.
    #[must_use]
    pub fn stage(&self) -> Stage {
        match &self.phase {
            Phase::CatchingUp { behind, missing: Some(missing), .. } if behind.is_empty() => {
                Stage::Preparing(missing.clone())
            }
            Phase::CatchingUp { behind, .. } => Stage::CatchingUp(behind.clone()),
            Phase::Pausing { pause, give_up: None } | Phase::Draining { pause } => {
                Stage::Draining(pause.undrained.clone())
            }
            Phase::Switching { .. } | Phase::Confirming { .. } => Stage::Switching,
            Phase::Pausing { give_up: Some(_), .. } | Phase::Releasing { .. } | Phase::TakingBack(_) => {
                Stage::Releasing
            }
            Phase::Finished(outcome) => Stage::Finished(outcome.clone()),
        }
    }

    fn switch_if_drained(&mut self) {
        let Phase::Draining { pause } = &self.phase else { return };
        if pause.undrained.is_empty() {
            let pause = pause.clone();
            self.steps.push_back(Step::Switch { before: pause.until - WRITE_MARGIN });
            self.phase = Phase::Switching { pause };
        }
    }

    fn give_up(&mut self, reason: AbandonReason) -> bool {
        match &mut self.phase {
            Phase::CatchingUp { .. } => {
                self.phase = Phase::Finished(Outcome::Abandoned { reason, paused: Duration::ZERO });
            }
            // The record write in flight must complete first.
            Phase::Pausing { give_up, .. } => _ = give_up.get_or_insert(reason),
            Phase::Draining { pause } => {
                let pause = pause.clone();
                self.release(pause, reason);
            }
            Phase::Releasing { .. } => {}
            Phase::Switching { .. } | Phase::Confirming { .. } | Phase::TakingBack(_) | Phase::Finished(_) => {
                return false;
            }
        }
        true
    }

    fn release(&mut self, pause: WritePause, reason: AbandonReason) {
        self.phase = Phase::Releasing { pause, reason, retry_at: None };
        self.steps.push_back(Step::Release);
    }
}

fn all_shards(shards: u32) -> BTreeSet<ShardId> {
    (1..=shards).map(ShardId).collect()
}

/// How long writes stay paused after the drain timeout, so that the switch can be written.
const SWITCH_TIME: Duration = Duration::from_secs(5);
/// No switch starts in this last part of the pause, because it must be durable before the shards resume writes.
const WRITE_MARGIN: Duration = Duration::from_secs(3);
/// How long the target may take to confirm before the namespace is taken back. Long enough to restart a process.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay before a failed write is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests;
