//! Identifies an input by where it was first written, and tells whether a run already has it.

use crate::{
    divergence::Origin, history::event::HistoryEvent, ids::EventId, version::FailoverVersion, workflow::MutableState,
};

impl MutableState {
    /// Where an event of this run's history was first written.
    #[must_use]
    pub fn origin(&self, event: &HistoryEvent) -> Origin {
        Origin::of(self.lineage.original_run(self.run.run, EventId(event.event_id)), event)
    }

    /// Whether the run has an input, either as an event on its current branch or through reapplication.
    #[must_use]
    pub fn has_input(&self, origin: Origin) -> bool {
        self.is_on_current_branch(origin) || self.reapplied.table.get(&origin).is_some()
    }

    /// Whether every non-current branch that ends with `version` contains the event. One of those branches started the
    /// next run, although it has since lost.
    #[must_use]
    pub fn had_input_on_losing_branch(&self, origin: Origin, version: FailoverVersion) -> bool {
        let histories = &self.histories;
        let others = histories.all().iter().enumerate().filter(|(index, _)| *index != histories.current_index());
        let mut ends =
            others.map(|(_, history)| &history.versions).filter(|end| end.last().version == version).peekable();
        let is_same_run = self.lineage.original_run(self.run.run, origin.event) == origin.run;
        is_same_run && ends.peek().is_some() && ends.all(|branch| branch.contains(origin.item()))
    }

    /// Whether the origin event itself is on the current branch.
    #[must_use]
    pub fn is_on_current_branch(&self, origin: Origin) -> bool {
        let is_same_run = self.lineage.original_run(self.run.run, origin.event) == origin.run;
        is_same_run && self.histories.current().versions.contains(origin.item())
    }
}
