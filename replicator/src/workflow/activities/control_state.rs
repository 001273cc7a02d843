//! The state that results from pausing, resetting and updating an activity. `activity_control.rs` changes it.

use alloc::{boxed::Box, string::String};

use proto::{meridian::replication::v1 as wire, temporal::api::activity::v1::ActivityOptions};

use crate::time::Timestamp;

/// Operator changes to an activity.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Control {
    /// Number of changes so far.
    pub changes: i32,
    /// Set while no attempt may start.
    pub pause: Option<Box<Pause>>,
    /// Attempts made before the last reset, which do not count.
    pub attempt_offset: i32,
    /// Set when the activity was reset while an attempt was running.
    pub reset: Option<Reset>,
    /// The options of the scheduled event, if they have been updated since.
    pub original_options: Option<Box<ActivityOptions>>,
}

/// Details of the pause of an activity or a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pause {
    /// When the pause began.
    pub time: Timestamp,
    /// Identity of the caller that paused.
    pub identity: String,
    /// The reason given.
    pub reason: String,
    /// Id of the pause request, for deduplication.
    pub request_id: String,
    /// The workflow rule that caused the pause; empty if an operator did.
    pub rule_id: String,
}

impl Pause {
    /// The replicated and stored form.
    #[must_use]
    pub fn to_wire(&self) -> wire::ActivityPause {
        wire::ActivityPause {
            time: Some(self.time.into()),
            identity: self.identity.clone(),
            reason: self.reason.clone(),
            request_id: self.request_id.clone(),
            rule_id: self.rule_id.clone(),
        }
    }

    /// The inverse of `to_wire`.
    #[must_use]
    pub fn from_wire(pause: wire::ActivityPause) -> Self {
        Self {
            time: pause.time.as_ref().map_or(Timestamp::ZERO, Timestamp::from),
            identity: pause.identity,
            reason: pause.reason,
            request_id: pause.request_id,
            rule_id: pause.rule_id,
        }
    }
}

/// How a reset affects the running attempt.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Reset {
    /// Whether heartbeat responses report the reset to the worker.
    pub notifies_worker: bool,
    /// Whether its heartbeat details are cleared for the next attempt.
    pub resets_heartbeat: bool,
    /// Whether the running attempt keeps its number and the next one is the first, as in a standalone activity.
    /// Otherwise the running attempt counts as the first.
    pub is_deferred: bool,
    /// Whether the next attempt gets the original options. The running attempt of a deferred reset keeps its own.
    pub restores_options: bool,
}
