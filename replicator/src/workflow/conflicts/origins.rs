//! Identifies an input by where it was first written or by the ID that its caller gave it, and
//! tells whether a run already has it.

use alloc::string::ToString;

use super::reapplied::Provenance;
use crate::{
    divergence::Origin,
    history::event::{self, Attributes, HistoryEvent},
    ids::EventId,
    version::FailoverVersion,
    workflow::{MutableState, chains::record::InputId},
};

impl MutableState {
    /// Where an event of this run's history was first written.
    #[must_use]
    pub fn origin(&self, event: &HistoryEvent) -> Origin {
        Origin::of(self.lineage.original_run(self.run.run, EventId(event.event_id)), event)
    }

    /// Whether the run has the input of a losing event, either on its current branch or through reapplication.
    ///
    /// That event may itself be a reapplied copy. An entry that was carried over then does not count if it may stand for this
    /// very copy: it names the event, or the run belongs to the loser's chain.
    #[must_use]
    pub fn has_input(&self, origin: Origin, loser: &Self, event: &HistoryEvent) -> bool {
        let position = Origin::position(loser.run.run, event).item();
        let is_of_loser = |entry: &Provenance| {
            Origin::from_links(event).is_some() && (entry.copy == Some(position) || self.is_same_chain(loser))
        };
        self.is_on_current_branch(origin)
            || self.reapplied.table.get(&origin).is_some_and(|entry| entry.is_on_branch || !is_of_loser(entry))
    }

    /// Whether a signal with this request id was already received, by this run or an earlier one of its chain, even if
    /// its event is only buffered. An empty id never matches.
    #[must_use]
    pub fn has_signal_request(&self, request_id: &str) -> bool {
        let buffered = |event: &HistoryEvent| match &event.attributes {
            Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => signal.request_id == request_id,
            _ => false,
        };
        let known = || self.signals.requests.get(&request_id.to_string()).is_some();
        let inherited = || self.chain.consumed_under(InputId::signal(request_id)).is_some();
        !request_id.is_empty() && (known() || inherited() || self.local.buffered.iter().any(buffered))
    }

    /// Whether an event records an update with this id, even if the event is only buffered.
    #[must_use]
    pub fn has_update(&self, id: &str) -> bool {
        let delivers_update =
            |event: &HistoryEvent| event.attributes.as_ref().and_then(event::delivered_update_id) == Some(id);
        self.updates.table.get(&id.to_string()).is_some() || self.local.buffered.iter().any(delivers_update)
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
