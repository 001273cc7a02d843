//! The durable state of one cluster.

use std::collections::BTreeSet;

use replicator::{
    ids::{FailoverVersion, TaskId},
    ndc::{
        RunClock,
        policy::{self, CurrentRun, Placement, RunUpdate},
    },
    stability::{Gaps, VersionVector},
};

/// The version and task id of an event.
pub(crate) type Dot = (u8, u8);

/// Events are ordered by their dots, so the last one of a run ends its current branch.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Event {
    pub(crate) dot: Dot,
    /// A run is named by the dot of its first event.
    pub(crate) run: Dot,
    pub(crate) id: u8,
    pub(crate) is_close: bool,
}

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct Store {
    pub(crate) events: BTreeSet<Event>,
    pub(crate) current: Option<Dot>,
    /// What the store would have if no cluster ever erased a run.
    pub(crate) twin: BTreeSet<Event>,
    pub(crate) vector: VersionVector,
    /// The version of its last failover to itself; zero if it has had none.
    pub(crate) version: u8,
    pub(crate) floor: u8,
    /// The number of restores that its cluster has had.
    pub(crate) incarnation: u8,
    /// The last task that it has written, and the ids that its restores have skipped.
    pub(crate) last_task: u8,
    pub(crate) gaps: Gaps,
    /// The runs whose first task it has acknowledged to the first cluster since that cluster's first backup.
    pub(crate) acknowledged_starts: BTreeSet<Dot>,
}

impl Store {
    /// Adds events of one run. Returns the last event of the open run that they suppress, if any.
    pub(crate) fn apply(&mut self, run: Dot, events: impl Iterator<Item = Event> + Clone) -> Option<Event> {
        let before = last(&self.events, run);
        self.twin.extend(events.clone());
        self.events.extend(events);
        let after = last(&self.events, run).filter(|after| Some(*after) != before)?;
        let change = match before {
            None => RunUpdate::Created { has_successor: false },
            Some(_) => RunUpdate::Updated { survives_deletion: false },
        };
        let end = self.current.and_then(|current| last(&self.events, current));
        let current = end.map(|end| CurrentRun {
            clock: clock(end.dot),
            is_target: end.run == run,
            is_open: !end.is_close,
            is_closed_remotely: false,
        });
        let placement = policy::place(change, clock(after.dot), current);
        if matches!(placement, Placement::BecomesCurrent | Placement::SuppressesCurrent) {
            self.current = Some(run);
        }
        end.filter(|_| placement == Placement::SuppressesCurrent)
    }

    pub(crate) fn erase(&mut self, run: Dot) {
        self.events.retain(|event| event.run != run);
        self.current.take_if(|current| *current == run);
    }

    /// The last event of the run that workers would get.
    pub(crate) fn running(&self) -> Option<Event> {
        last(&self.events, self.current?).filter(|end| !end.is_close)
    }
}

pub(crate) fn last(events: &BTreeSet<Event>, run: Dot) -> Option<Event> {
    events.iter().rfind(|event| event.run == run).copied()
}

/// The last event of each run.
pub(crate) fn ends(events: &BTreeSet<Event>) -> impl Iterator<Item = Event> + '_ {
    events.iter().copied().filter(|event| last(events, event.run) == Some(*event))
}

pub(crate) fn clock((version, task): Dot) -> RunClock {
    RunClock { version: FailoverVersion(version.into()), task: TaskId(task.into()) }
}
