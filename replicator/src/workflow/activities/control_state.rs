//! The state that pausing, resetting and updating an activity leave behind. `activity_control.rs` changes it.

use alloc::{boxed::Box, string::String};

use proto::{meridian::replication::v1 as wire, temporal::api::activity::v1::ActivityOptions};

use crate::time::Timestamp;

/// What operators did to an activity.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Control {
    /// How often they changed it.
    pub changes: i32,
    /// Set while no attempt may start.
    pub pause: Option<Box<Pause>>,
    /// Attempts before those that count.
    pub passed: i32,
    /// Set when the attempts began anew while a worker had one.
    pub reset: Option<Reset>,
    /// The options that its scheduled event gave it, if it has others now.
    pub given: Option<Box<ActivityOptions>>,
}

/// Why an activity or a run is paused.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pause {
    /// Since when.
    pub time: Timestamp,
    /// Who did it.
    pub identity: String,
    /// Why.
    pub reason: String,
    /// The request, so that it counts once.
    pub request_id: String,
    /// The workflow rule that did it; empty: an operator.
    pub rule_id: String,
}

impl Pause {
    /// What other clusters and the store keep.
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

    /// The same, read back.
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

/// What becomes of the attempt that a worker has, when the attempts begin anew.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Reset {
    /// Whether its heartbeats are answered so.
    pub is_told: bool,
    /// Whether the next attempt does not get its progress.
    pub forgets_progress: bool,
    /// Whether it keeps its number, and the next attempt is the first: so it is in a standalone activity. Otherwise it
    /// counts as the first.
    pub is_deferred: bool,
}
