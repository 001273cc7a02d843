//! What a decision of a schedule adds to the metrics. It follows from the counters that a description shows, so the two agree.

use proto::{
    meridian::schedule::v1::State,
    temporal::api::schedule::v1::{ScheduleActionResult, ScheduleInfo},
};

use super::inputs::recent;
use crate::{io::ScheduleTally, time::Timestamp};

/// What has become of actions between two states of a schedule, if anything.
pub(super) fn between(before: &State, after: &State) -> Option<ScheduleTally> {
    let growth = |from: i64, to: i64| u64::try_from(to - from).unwrap_or(0);
    let counted = |counter: fn(&ScheduleInfo) -> i64| {
        growth(before.info.as_ref().map_or(0, counter), after.info.as_ref().map_or(0, counter))
    };
    // A backfill is late by design.
    let was_starting_automatically = |action: &&ScheduleActionResult| {
        let id = action.start_workflow_result.as_ref().map(|workflow| &workflow.workflow_id);
        before.starting.iter().any(|starting| !starting.is_manual && Some(&starting.workflow_id) == id)
    };
    let delay =
        |action: &ScheduleActionResult| Some(Timestamp::from(action.actual_time?).since(action.schedule_time?.into()));
    let is_new = |action: &&ScheduleActionResult| {
        recent(before).iter().all(|known| known.start_workflow_result != action.start_workflow_result)
    };
    let tally = ScheduleTally {
        started: counted(|info| info.action_count),
        refused: growth(before.refused, after.refused),
        missed: counted(|info| info.missed_catchup_window),
        skipped: counted(|info| info.overlap_skipped),
        dropped: counted(|info| info.buffer_dropped),
        delays: recent(after).iter().filter(was_starting_automatically).filter(is_new).filter_map(delay).collect(),
    };
    (tally != ScheduleTally::default()).then_some(tally)
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use proto::{meridian::schedule::v1::Action, temporal::api::common::v1::WorkflowExecution};

    use super::*;

    #[test]
    fn counters_give_their_growth_and_only_automatic_actions_a_delay() {
        let starting = |id: &str, is_manual| Action { workflow_id: id.into(), is_manual, ..Action::default() };
        let started = |id: &str| ScheduleActionResult {
            schedule_time: Some(Timestamp::from_millis(1_000).into()),
            actual_time: Some(Timestamp::from_millis(4_000).into()),
            start_workflow_result: Some(WorkflowExecution { workflow_id: id.into(), run_id: "run".into() }),
            ..ScheduleActionResult::default()
        };
        let before = State {
            starting: [starting("due", false), starting("backfilled", true)].into(),
            info: Some(ScheduleInfo { action_count: 5, missed_catchup_window: 1, ..ScheduleInfo::default() }),
            ..State::default()
        };
        let recent_actions = [started("due"), started("backfilled")].into();
        let info =
            ScheduleInfo { action_count: 7, missed_catchup_window: 4, recent_actions, ..ScheduleInfo::default() };
        let after = State { info: Some(info), refused: 1, ..State::default() };
        let delays = [Duration::from_secs(3)].into();
        let expected = ScheduleTally { started: 2, refused: 1, missed: 3, delays, ..ScheduleTally::default() };
        assert_eq!(between(&before, &after), Some(expected));
        assert_eq!(between(&after, &after), None);
    }
}
