//! The losing side of conflicts: branches that lost to another branch, and runs that were suppressed by another run.
//!
//! Little of this is stored separately. A losing branch stays in its run's history tree for as long as the run is
//! retained, so its events can be read on every cluster that has the tree. The run itself stores only what no event
//! records: the run that suppressed it, and the inputs that the active cluster did not reapply to the winner. Clusters
//! may differ in these. A cluster that did not make the decision knows only what it sees in the winner.

mod origin;

use alloc::{string::String, vec::Vec};

pub use origin::Origin;

use crate::{
    ids::{EventId, RunId, RunKey},
    time::Timestamp,
    version::{FailoverVersion, VersionHistories, VersionHistoryItem},
};

/// What is known of a run's conflicts.
#[derive(Clone, Debug, PartialEq)]
pub struct View {
    /// The run.
    pub run: RunKey,
    /// Its branches.
    pub histories: VersionHistories,
    /// The run that suppressed this one, or that is current instead of it.
    pub suppressed_by: Option<Suppression>,
    /// When this cluster last switched the run's current branch.
    pub resolved: Option<Timestamp>,
}

/// What suppressed a run: another run, or its own close in another cluster, which has since removed it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Suppression {
    /// The winning run, or the suppressed run itself after a remote close. [`Self::cause`] tells which.
    pub run: RunId,
    /// The version under which the winner was started, or under which the run closed remotely.
    pub version: FailoverVersion,
    /// When this cluster detected the suppression.
    pub time: Timestamp,
    /// Last event that the run shares with the winner; `None` if the whole run lost.
    pub shared: Option<VersionHistoryItem>,
}

/// The two meanings of a [`Suppression`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SuppressionCause {
    /// This other run has won.
    Winner(RunId),
    /// Another cluster has closed the run on another branch, and has erased it.
    RemoteClose,
}

impl Suppression {
    /// What has suppressed the run `suppressed`.
    #[must_use]
    pub fn cause(&self, suppressed: RunId) -> SuppressionCause {
        if self.run == suppressed { SuppressionCause::RemoteClose } else { SuppressionCause::Winner(self.run) }
    }
}

/// A losing branch or run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Conflict {
    /// Index of the losing branch; the current branch if the whole run lost.
    pub branch: usize,
    /// Last event that the loser shares with the winner.
    pub shared: Option<VersionHistoryItem>,
    /// The version that won.
    pub winner: FailoverVersion,
    /// The run that won, when it is another one.
    pub winning_run: Option<RunId>,
    /// First event that only the loser has.
    pub first: EventId,
    /// Exclusive end of those events.
    pub end: EventId,
}

impl View {
    /// Returns the conflicts, ordered by winning version.
    #[must_use]
    pub fn conflicts(&self) -> Vec<Conflict> {
        let all = self.histories.all();
        let current = self.histories.current_index();
        let branches =
            (0..all.len()).filter(|index| *index != current).filter_map(|branch| self.branch_conflict(branch));
        let whole = self.suppressed_by.map(|winner| Conflict {
            branch: current,
            shared: winner.shared,
            winner: winner.version,
            winning_run: match winner.cause(self.run.run) {
                SuppressionCause::Winner(run) => Some(run),
                SuppressionCause::RemoteClose => None,
            },
            first: winner.shared.map_or(EventId::FIRST, |shared| shared.event_id.next()),
            end: all[current].versions.last().event_id.next(),
        });
        let mut conflicts: Vec<_> = branches.chain(whole).collect();
        conflicts.sort_by_key(|conflict| (conflict.winner, all[conflict.branch].versions.last().version));
        conflicts
    }

    fn branch_conflict(&self, branch: usize) -> Option<Conflict> {
        let lost = &self.histories.all()[branch].versions;
        let won = &self.histories.current().versions;
        let shared = won.lowest_common_ancestor(lost);
        let first = shared.map_or(EventId::FIRST, |item| item.event_id.next());
        let end = lost.last().event_id.next();
        let winner = won.version_of(first).unwrap_or_else(|| won.last().version);
        (first < end).then_some(Conflict { branch, shared, winner, winning_run: None, first, end })
    }
}

/// An input of a losing branch or run.
#[derive(Clone, Debug, PartialEq)]
pub struct Input {
    /// Where the input was first written.
    pub origin: Origin,
    /// The id of its request; may be empty.
    pub request_id: String,
}

/// The outcome of an input, and the run that it relates to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct InputResolution {
    /// The outcome.
    pub outcome: InputOutcome,
    /// The workflow's current run at that time.
    pub into: Option<RunId>,
}

/// The outcome of an input of a losing branch or run. The numbers are stored.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum InputOutcome {
    /// The input was reapplied to the winner.
    Reapplied = 1,
    /// The winner already had the input.
    Known = 2,
    /// The workflow is closed, and is not run again for this input.
    WorkflowClosed = 3,
    /// The input asked a run to stop and the winner was started later, or it changed a setting of another chain.
    NotApplicable = 4,
    /// The input changed a setting, and the winner has a newer value.
    Overridden = 5,
    /// The input stopped a run that was then replaced by another, which lost.
    Replaced = 6,
    /// The input is a termination, and its cluster was lost before it showed whether another run replaced this one.
    WriterLost = 7,
}

impl InputOutcome {
    /// Converts from the stored number.
    #[must_use]
    pub fn from_number(number: i32) -> Option<Self> {
        [
            Self::Reapplied,
            Self::Known,
            Self::WorkflowClosed,
            Self::NotApplicable,
            Self::Overridden,
            Self::Replaced,
            Self::WriterLost,
        ]
        .into_iter()
        .find(|outcome| *outcome as i32 == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        entropy::Entropy,
        history::Branch,
        ids::WorkflowKey,
        version::{histories::BranchHistory, history::notation::branch},
    };
    use std::format;

    #[test]
    fn conflicts_are_derived_from_the_branches() {
        check("*3@1", "");
        check("5@1 | *3@1 6@2", "4..5 to 2");
        check("*5@1 8@11 | 3@1 6@2", "4..6 to 1");
        // The result is the same whether or not the second branch came before the third.
        check("9@1 | 3@1 6@2 | *3@1 4@3", "4..9 to 3, 4..6 to 3");
        check("9@1 | 3@1 6@2 | *3@1 5@2 9@13", "4..9 to 2, 6..6 to 13");
        check("3@1 | *3@1 6@2", "");
    }

    #[test]
    fn a_suppressed_run_loses_all_its_events() {
        let time = Timestamp::ZERO;
        let winner = Suppression { run: RunId::from_bytes([7; 16]), version: FailoverVersion(2), time, shared: None };
        let view = View { suppressed_by: Some(winner), ..view("*5@1") };
        assert_eq!(picture(&view), "1..5 to 2 in another run");
        let shared = Some(VersionHistoryItem { event_id: EventId(3), version: FailoverVersion(1) });
        let itself = Suppression { run: view.run.run, shared, ..winner };
        assert_eq!(picture(&View { suppressed_by: Some(itself), ..view }), "4..5 to 2");
    }

    #[track_caller]
    fn check(branches: &str, expected: &str) {
        assert_eq!(picture(&view(branches)), expected, "{branches}");
    }

    /// Parses branches written as version histories, with `*` before the current one.
    fn view(branches: &str) -> View {
        let mut entropy = Entropy::new(3);
        let (run, root) = (entropy.run_id(), Branch::root(entropy.run_id(), &mut entropy));
        let parts: Vec<_> = branches.split(" | ").collect();
        let current = parts.iter().position(|part| part.starts_with('*')).unwrap();
        let histories = parts.iter().map(|part| {
            let versions = branch(part.trim_start_matches('*'));
            BranchHistory { branch: root.clone(), versions }
        });
        let histories = VersionHistories::from_parts(histories.collect(), current).unwrap();
        let workflow = WorkflowKey { namespace: crate::ids::NamespaceId(entropy.uuid()), workflow: "w".into() };
        View { run: RunKey { workflow, run }, histories, suppressed_by: None, resolved: None }
    }

    fn picture(view: &View) -> String {
        let conflicts = view.conflicts().into_iter().map(|conflict| {
            let elsewhere = if conflict.winning_run.is_some() { " in another run" } else { "" };
            format!("{}..{} to {}{elsewhere}", conflict.first, conflict.end.previous(), conflict.winner)
        });
        conflicts.collect::<Vec<_>>().join(", ")
    }
}
