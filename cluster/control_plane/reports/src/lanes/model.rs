//! The contents of the lanes. All times are seconds since the epoch, by the clock of the cluster that wrote the event.

use serde::{Deserialize, Serialize};

use crate::text::Text;

/// One workflow in all clusters that have written to it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Lanes {
    /// The time from which the axis counts.
    pub origin: f64,
    /// In the order in which they became active.
    pub clusters: Vec<Text>,
    /// What happened.
    pub items: Vec<Item>,
    /// Oldest first.
    pub failovers: Vec<Failover>,
    /// The events of a long history that were not read.
    pub omitted_events: i64,
    /// The items and failovers for which there is no room.
    pub omitted_items: usize,
}

/// A bar, or a mark if it takes no time.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Item {
    /// What it is.
    pub kind: Kind,
    /// Its lane.
    pub cluster: Text,
    /// `charge`, `signal pay` or `40 signals`.
    pub label: Text,
    /// Its outcome, as `ran twice` or `reapplied`; empty for the usual outcome.
    pub remark: Text,
    /// Its start.
    pub from: f64,
    /// Its end.
    pub to: f64,
    /// Whether it is on a branch or in a run that has lost.
    pub is_lost: bool,
    /// Whether it is one of several executions of one activity.
    pub is_repeated: bool,
    /// A number that an input of a losing branch shares with its reapplied copy.
    pub reapplication: Option<usize>,
    /// Items with the same number come from consecutive events of one branch.
    #[serde(skip)]
    pub(super) stretch: usize,
}

/// What an item is.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// An execution of an activity.
    Activity,
    /// A signal.
    Signal,
    /// An update.
    Update,
    /// A timer that has fired, or that still runs.
    Timer,
    /// The start or the close of a run.
    Run,
    /// A fault of the cluster.
    Fault,
    /// Anything else, such as the start of a child.
    #[serde(other)]
    Other,
}

/// A change of the cluster that writes.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Failover {
    /// The cluster that wrote before.
    pub from: Text,
    /// The cluster that took over.
    pub to: Text,
    /// The new failover version.
    pub version: i64,
    /// The first write under that version, unless the time of the failover is known.
    pub time: f64,
}

impl Lanes {
    /// The first and the last time of the workflow and its failovers. A fault may begin earlier and end later.
    pub fn span(&self) -> (f64, f64) {
        let times = self.items.iter().filter(|item| item.kind != Kind::Fault).flat_map(|item| [item.from, item.to]);
        let times = times.chain(self.failovers.iter().map(|failover| failover.time));
        let first = times.clone().reduce(f64::min).unwrap_or(self.origin);
        (first, times.fold(first, f64::max))
    }
}

impl Item {
    pub(super) fn new(kind: Kind, cluster: Text, label: &str, time: f64) -> Self {
        Self {
            kind,
            cluster,
            label: label.into(),
            remark: Text::default(),
            from: time,
            to: time,
            is_lost: false,
            is_repeated: false,
            reapplication: None,
            stretch: 0,
        }
    }
}

/// A time as the lanes have it.
pub fn seconds(time: prost_types::Timestamp) -> f64 {
    time.seconds as f64 + f64::from(time.nanos / 1_000) / 1e6
}
