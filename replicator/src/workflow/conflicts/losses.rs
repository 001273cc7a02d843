//! Records that a run has lost, and lists the events whose inputs must be reapplied.

use super::verdict::Verdict;
use crate::{divergence::Suppression, ids::EventId, workflow::MutableState};

/// What a loss extends to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Reach {
    /// This run.
    Run,
    /// Also the runs that led to this run or follow it (`ndc/chains.rs`).
    Chain,
}

impl MutableState {
    /// Whether the inputs of the run's current branch must be reapplied to another run.
    #[must_use]
    pub fn has_lost(&self) -> bool {
        self.local.verdict.is_lost()
    }

    /// Records that the run has lost to `winner`. All inputs on its current branch become pending reapplication, including
    /// those shared with other branches. The winner skips the ones that it already has.
    pub(crate) fn lose_to(&mut self, winner: Suppression) {
        self.local.verdict = match self.local.verdict {
            Verdict::LostWithChain(_) => Verdict::LostWithChain(winner),
            Verdict::NotLost | Verdict::Superseded(_) | Verdict::Lost(_) => Verdict::Lost(winner),
        };
        self.local.pending_reapplications.set_reapplied_through(self.histories.current_index(), EventId::NONE);
    }

    /// Like [`Self::lose_to`], but a run that has lost before keeps its first winner, and what has been reapplied stays reapplied.
    pub(crate) fn record_loss(&mut self, winner: Suppression, reach: Reach) {
        let first_winner = match self.local.verdict {
            Verdict::Lost(earlier) | Verdict::LostWithChain(earlier) => earlier,
            Verdict::NotLost | Verdict::Superseded(_) => {
                self.lose_to(winner);
                winner
            }
        };
        self.local.verdict = match reach {
            Reach::Run => Verdict::Lost(first_winner),
            Reach::Chain => Verdict::LostWithChain(first_winner),
        };
    }

    /// Whether any branch has inputs that must still be reapplied.
    #[must_use]
    pub fn has_pending_reapplications(&self) -> bool {
        self.pending_ranges().next().is_some()
    }

    /// The events whose inputs must still be reapplied, as branch index, first event and exclusive end.
    pub fn pending_ranges(&self) -> impl Iterator<Item = (usize, EventId, EventId)> {
        let is_losing = |index: usize| index != self.histories.current_index() || self.has_lost();
        let branches = self.histories.all().iter().enumerate();
        branches.filter(move |(index, _)| is_losing(*index)).filter_map(|(index, history)| {
            let reapplied_through = self.local.pending_reapplications.reapplied_through();
            let reapplied_through = reapplied_through.get(index).copied().unwrap_or_default();
            let last = history.versions.last().event_id;
            (reapplied_through < last).then(|| (index, reapplied_through.next(), last.next()))
        })
    }
}
