//! What happened when.

use std::time::Duration;

use reports::lanes::Lanes;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::shared::Shared;

/// The clock and the log of a run. Clones share the log.
#[derive(Clone)]
pub(crate) struct Timeline {
    pub(crate) begin: Instant,
    entries: Shared<Vec<Entry>>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Entry {
    pub(crate) seconds: f64,
    pub(crate) kind: Kind,
    /// The members concerned.
    pub(crate) members: Vec<String>,
    pub(crate) text: String,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Kind {
    Fault,
    /// Has the text of its fault.
    Repair,
    /// The text is the name of the namespace.
    Active,
    Step,
    Note,
}

/// A workflow that the timeline page draws.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Picture {
    pub(crate) namespace: String,
    pub(crate) workflow_id: String,
    pub(crate) lanes: Lanes,
}

impl Timeline {
    pub(crate) fn start() -> Self {
        Self { begin: Instant::now(), entries: Shared::default() }
    }

    pub(crate) fn now(&self) -> Duration {
        self.begin.elapsed()
    }

    pub(crate) fn record(&self, kind: Kind, members: &[String], text: String) {
        self.entries.lock().push(Entry { seconds: seconds(self.now()), kind, members: members.into(), text });
    }

    pub(crate) fn note(&self, text: impl Into<String>) {
        self.record(Kind::Note, &[], text.into());
    }

    pub(crate) fn entries(&self) -> Vec<Entry> {
        self.entries.lock().clone()
    }
}

/// Rounded up to milliseconds, so that only zero becomes zero.
pub(crate) fn seconds(time: Duration) -> f64 {
    time.as_nanos().div_ceil(1_000_000) as f64 / 1e3
}
