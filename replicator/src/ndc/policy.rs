//! The policy that chooses a workflow's current run after replicated events were applied to one of its runs.

use super::RunClock;

/// Decides whether a run becomes the workflow's current run. `clock` is the clock of its last event.
///
/// The run with the highest clock is current. If there is no current run, the decision depends on what happened to the
/// last one.
#[must_use]
pub fn place(change: RunUpdate, clock: RunClock, current: Option<CurrentRun>) -> Placement {
    let Some(current) = current else {
        return match change {
            RunUpdate::Created { has_successor: true } => Placement::Predecessor,
            RunUpdate::Updated { survives_deletion: false } => Placement::Zombie,
            RunUpdate::Created { .. } | RunUpdate::Updated { .. } | RunUpdate::Successor => Placement::BecomesCurrent,
        };
    };
    match change {
        _ if current.is_target => Placement::StaysCurrent,
        RunUpdate::Successor if current.is_closed_remotely => Placement::BecomesCurrent,
        RunUpdate::Successor => Placement::Zombie,
        RunUpdate::Created { .. } | RunUpdate::Updated { .. } if clock <= current.clock => Placement::Zombie,
        RunUpdate::Created { .. } | RunUpdate::Updated { .. } if current.is_open => Placement::SuppressesCurrent,
        RunUpdate::Created { .. } | RunUpdate::Updated { .. } => Placement::BecomesCurrent,
    }
}

/// What happened to the run that is being placed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RunUpdate {
    /// The run is new to this cluster.
    Created {
        /// Whether the run is closed and names a next run. If the workflow has no current run, that next run was
        /// deleted or has yet to arrive, and an earlier run must not take its place.
        has_successor: bool,
    },
    /// The run's history was extended or rebuilt.
    Updated {
        /// Whether the run is ahead of the workflow's newest deleted run: its writer knew of the deletion and treats it
        /// as current. Otherwise it lost to a run that has since been removed. In that case Temporal fails the task
        /// unless the run is closed; here the run stays a zombie.
        survives_deletion: bool,
    },
    /// A peer reports that the run follows, directly or indirectly, a run that the peer has removed.
    Successor,
}

/// The workflow's current run.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CurrentRun {
    /// The clock used for comparison.
    pub clock: RunClock,
    /// Whether it is the run that is being placed.
    pub is_target: bool,
    /// Whether it is running.
    pub is_open: bool,
    /// Whether it is closed here, and closed differently in a cluster that has removed it.
    pub is_closed_remotely: bool,
}

/// The decision for the run that is being placed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Placement {
    /// It already is the current run.
    StaysCurrent,
    /// It becomes the current run. The previous one, if any, is closed.
    BecomesCurrent,
    /// It becomes the current run, and the previous one, which is open, is suppressed.
    SuppressesCurrent,
    /// It is not current. If it is open, it is a zombie.
    Zombie,
    /// It is an earlier run of a chain whose last run does not exist here.
    Predecessor,
}

#[cfg(test)]
mod tests {
    use super::{Placement::*, *};
    use crate::{ids::TaskId, version::FailoverVersion};

    const NEW: RunUpdate = RunUpdate::Created { has_successor: false };
    const CONTINUED: RunUpdate = RunUpdate::Created { has_successor: true };
    const UPDATED: RunUpdate = RunUpdate::Updated { survives_deletion: false };
    const SURVIVOR: RunUpdate = RunUpdate::Updated { survives_deletion: true };

    #[test]
    fn the_run_with_the_highest_clock_is_current() {
        let table = [
            ("6@1", "itself 5@1", StaysCurrent),
            ("6@2", "itself 5@1", StaysCurrent),
            ("5@1", "open 5@1", Zombie),
            ("5@1", "open 6@1", Zombie),
            ("5@1", "closed 6@1", Zombie),
            ("5@1", "closed 5@2", Zombie),
            // Task ids of different versions are not comparable.
            ("900@1", "open 5@2", Zombie),
            ("6@1", "closed 5@1", BecomesCurrent),
            ("1@2", "closed 5@1", BecomesCurrent),
            ("6@1", "open 5@1", SuppressesCurrent),
            ("1@2", "open 5@1", SuppressesCurrent),
        ];
        for (run, current, expected) in table {
            for change in [NEW, CONTINUED, UPDATED, SURVIVOR] {
                check(change, run, current, expected);
            }
        }
    }

    #[test]
    fn without_a_current_run_only_the_last_run_of_a_chain_becomes_current() {
        check(NEW, "5@1", "none", BecomesCurrent);
        check(CONTINUED, "5@1", "none", Predecessor);
        check(UPDATED, "5@1", "none", Zombie);
        check(SURVIVOR, "5@1", "none", BecomesCurrent);
    }

    #[test]
    fn a_successor_replaces_only_a_run_that_closed_remotely() {
        check(RunUpdate::Successor, "5@1", "none", BecomesCurrent);
        check(RunUpdate::Successor, "5@1", "closed-remotely 9@2", BecomesCurrent);
        check(RunUpdate::Successor, "9@2", "closed 5@1", Zombie);
        check(RunUpdate::Successor, "9@2", "open 5@1", Zombie);
    }

    #[track_caller]
    fn check(change: RunUpdate, run: &str, current: &str, expected: Placement) {
        let parsed = current.split_once(' ').map(|(state, at)| CurrentRun {
            clock: clock(at),
            is_target: state == "itself",
            is_open: matches!(state, "itself" | "open"),
            is_closed_remotely: state == "closed-remotely",
        });
        assert_eq!(place(change, clock(run), parsed), expected, "{change:?} at {run}, current: {current}");
    }

    /// `task@version`.
    fn clock(text: &str) -> RunClock {
        let (task, version) = text.split_once('@').unwrap();
        RunClock { version: FailoverVersion(version.parse().unwrap()), task: TaskId(task.parse().unwrap()) }
    }
}
