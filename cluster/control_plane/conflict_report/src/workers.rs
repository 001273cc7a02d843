//! Finds the workers that served both sides of a conflict while both were active.
//!
//! The new active cluster makes a worker evict a run once. If the worker takes a task from the old cluster afterwards, its
//! cache mixes the two branches, and no cluster can notice. The two histories show it later, by their clusters' clocks.

use std::collections::BTreeMap;

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes};
use replicator::{divergence::Conflict, ids::EventId, io::RunView, time::Timestamp};
use tonic::Status;

use super::{lookups::MAX_SEARCHED_EVENTS, pages::Pages};
use crate::report::ConflictReport;

/// The workers of a losing branch by identity, each with the start of its last workflow task there.
#[derive(Default)]
pub(super) struct Workers(BTreeMap<String, HistoryEvent>);

impl Workers {
    /// Takes the next losing event.
    pub(super) fn add(&mut self, event: &HistoryEvent) {
        if let Some(identity) = worker_of(event) {
            self.0.insert(identity.to_owned(), event.clone());
        }
    }

    /// Removes and returns the worker that started this task of the winner, if it had a losing task afterwards.
    fn take_if_earlier(&mut self, winning: &HistoryEvent) -> Option<(String, HistoryEvent)> {
        let (identity, time) = (worker_of(winning)?, |event: &HistoryEvent| event.event_time.map(Timestamp::from));
        self.0.get(identity).filter(|losing| time(winning) < time(losing))?;
        self.0.remove_entry(identity)
    }
}

fn worker_of(event: &HistoryEvent) -> Option<&str> {
    match &event.attributes {
        Some(Attributes::WorkflowTaskStartedEventAttributes(started)) => Some(&started.identity),
        _ => None,
    }
}

impl ConflictReport {
    /// Those of a losing branch's workers that had a task of the winning branch before their last losing one.
    pub(super) async fn workers_of_both_sides(
        &self,
        mut workers: Workers,
        winner: &RunView,
        conflict: &Conflict,
    ) -> Result<Vec<(String, HistoryEvent)>, Status> {
        let mut found = Vec::new();
        let last = winner.histories.current().versions.last().event_id;
        if workers.0.is_empty() || conflict.branch == winner.histories.current_index() || last < conflict.first {
            return Ok(found);
        }
        let end = last.next().min(EventId(conflict.first.0 + MAX_SEARCHED_EVENTS));
        let mut pages = Pages::new(&self.history, winner, conflict.first..end);
        while let Some(events) = pages.next().await? {
            found.extend(events.iter().filter_map(|event| workers.take_if_earlier(event)));
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use proto::temporal::api::history::v1::WorkflowTaskStartedEventAttributes;

    use super::*;

    fn started(identity: &str, time: i64) -> HistoryEvent {
        let started = WorkflowTaskStartedEventAttributes { identity: identity.into(), ..Default::default() };
        let attributes = Some(Attributes::WorkflowTaskStartedEventAttributes(started));
        HistoryEvent { event_time: Some(Timestamp(time).into()), attributes, ..HistoryEvent::default() }
    }

    #[test]
    fn only_a_worker_that_returned_to_the_losing_side_is_found() {
        let mut workers = Workers::default();
        [started("returned", 1), started("moved", 2), started("returned", 6)].iter().for_each(|it| workers.add(it));
        let winner = [started("moved", 3), started("other", 4), started("returned", 5), started("returned", 5)];
        let found: Vec<_> = winner.iter().filter_map(|event| workers.take_if_earlier(event)).collect();
        assert_eq!(found, [("returned".to_owned(), started("returned", 6))]);
    }
}
