//! The state of a schedule, and its encoding in the memo.

use proto::{meridian::schedule::v1::State, temporal::api::schedule::v1::Schedule};

use crate::{
    history::event::{Attributes, HistoryEvent},
    schedule,
    workflow::{
        kinds::{
            definition::{Definition, KindState, Marker},
            memo::Entry,
        },
        state::execution::Payloads,
    },
};

/// The state of a schedule.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SchedulerState {
    /// Specification, action and policies, as callers last set them.
    pub schedule: Schedule,
    /// Whether the schedule is paused, and its past and running actions.
    pub state: State,
}

const SCHEDULE: Entry<Schedule> = Entry::new("meridian-schedule");
const STATE: Entry<State> = Entry::new("meridian-schedule-state");

impl KindState for SchedulerState {
    const DEFINITION: Definition =
        Definition { prefix: schedule::PREFIX, plural: "schedules", marker: Marker::WorkflowType(schedule::TYPE) };

    fn decode(memo: &Payloads) -> Option<Self> {
        Some(Self { schedule: SCHEDULE.decode(memo)?, state: STATE.decode(memo)? })
    }

    fn encode(&self) -> Payloads {
        [SCHEDULE.encode(&self.schedule), STATE.encode(&self.state)].into()
    }
}

impl SchedulerState {
    /// Remove the state from a memo, leaving the entries that callers set.
    pub fn remove_from(memo: &mut Payloads) {
        memo.remove(SCHEDULE.key);
        memo.remove(STATE.key);
    }

    /// Whether an update of the schedule may neither set nor remove a field of this name.
    pub(super) fn reserves(name: &str) -> bool {
        name.starts_with(SCHEDULE.key)
    }

    /// The state that an event wrote, if it records a decision.
    pub(super) fn written_by(event: &HistoryEvent) -> Option<State> {
        let Some(Attributes::WorkflowPropertiesModifiedEventAttributes(modified)) = &event.attributes else {
            return None;
        };
        STATE.decode(&modified.upserted_memo.as_ref()?.fields)
    }

    /// The memo entries that differ from those of an earlier state.
    pub(super) fn encode_changes(&self, before: &Self) -> Payloads {
        let schedule = (self.schedule != before.schedule).then(|| SCHEDULE.encode(&self.schedule));
        let state = (self.state != before.state).then(|| STATE.encode(&self.state));
        schedule.into_iter().chain(state).collect()
    }

    pub(super) fn is_paused(&self) -> bool {
        self.state.state.as_ref().is_some_and(|state| state.paused)
    }
}

#[cfg(test)]
mod tests {
    use std::vec::Vec;

    use super::*;

    #[test]
    fn a_schedule_writes_only_the_entries_that_changed() {
        let (before, mut after) = (SchedulerState::default(), SchedulerState::default());
        assert!(after.encode_changes(&before).is_empty());
        after.state.conflict_token = 1;
        assert_eq!(after.encode_changes(&before).keys().collect::<Vec<_>>(), ["meridian-schedule-state"]);
    }
}
