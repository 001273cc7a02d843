//! Records coverage from a transaction's externally visible effect on branches and runs: which rare paths of conflict
//! resolution a world has taken.

use proto::temporal::api::{enums::v1::EventType, failure::v1::failure::FailureInfo, history::v1::HistoryEvent};
use replicator::{
    io::Transaction,
    task::Category,
    workflow::{MutableState, activities::activity::Activity, state::execution::Phase},
};

use super::{RunPhase, RunSummary};
use crate::{checkers::LOST_ATTEMPT, coverage::Coverage, store::Events};

/// Counts timeouts and lost attempts. An event records those of a workflow task, only the state those of an activity.
pub(super) fn count_timeouts(
    coverage: &mut Coverage,
    transaction: &Transaction,
    written: impl Iterator<Item = Events>,
    state: &MutableState,
) {
    let is_lost = |activity: &Activity| activity.last_failure.as_ref().is_some_and(|it| it.message == LOST_ATTEMPT);
    if state.activities.table.iter().any(|(_, activity)| is_lost(activity)) {
        coverage.hit("path: activity attempt lost");
    }
    // Only the cluster whose timer fired counts; the others merely replicate the timeout.
    if !transaction.completed.iter().any(|(category, _)| *category == Category::Timer) {
        return;
    }
    let has_timed_out = |event: &HistoryEvent| event.event_type() == EventType::WorkflowTaskTimedOut;
    if written.into_iter().any(|batch| batch.iter().any(has_timed_out)) {
        coverage.hit("path: workflow task timed out");
    }
    let has_timed_out = |activity: &Activity| {
        let why = activity.last_failure.as_ref().and_then(|failure| failure.failure_info.as_ref());
        matches!(why, Some(FailureInfo::TimeoutFailureInfo(_)))
    };
    if state.activities.table.iter().any(|(_, activity)| has_timed_out(activity)) {
        coverage.hit("path: activity timed out");
    }
}

/// Counts the paths taken by comparing a run before and after a transaction.
pub(super) fn count(
    coverage: &mut Coverage,
    transaction: &Transaction,
    before: Option<&RunSummary>,
    state: &MutableState,
    now: &RunSummary,
) {
    let is_written = |branch| transaction.history.iter().any(|batch| batch.branch == branch);
    let histories = state.histories.all();
    let beside = histories.iter().enumerate().filter(|(index, _)| *index != state.histories.current_index());
    if beside.map(|(_, history)| history.branch.id).any(is_written) {
        coverage.hit("path: events kept on a branch that lost");
    }
    if before.is_some_and(|before| before.branches < now.branches) {
        coverage.hit("path: branch forked");
    }
    if now.branches > 2 {
        coverage.hit("path: run with three branches");
    }
    if before.is_some_and(|before| before.reapplied < now.reapplied) {
        coverage.hit("path: input reapplied");
    }
    let is_switched = before.is_some_and(|before| before.current_branch != now.current_branch);
    let phase = |summary: &RunSummary| summary.phase;
    match (before.map(phase), now.phase) {
        (None, RunPhase::Zombie) => coverage.hit("path: run created as zombie"),
        (None, _) => coverage.hit("path: run created as current"),
        (Some(RunPhase::Running), RunPhase::Zombie) => coverage.hit("path: run became a zombie"),
        (Some(RunPhase::Zombie), RunPhase::Running) => coverage.hit("path: zombie revived"),
        (Some(RunPhase::Zombie), RunPhase::Closed) => coverage.hit("path: zombie closed"),
        (Some(RunPhase::Zombie), RunPhase::Zombie) => coverage.hit("path: zombie updated"),
        (Some(RunPhase::Closed), RunPhase::Running) => coverage.hit("path: closed run opened by its other branch"),
        _ => {}
    }
    if matches!(&state.execution.phase, Phase::Closed(close) if close.lost)
        && before.is_none_or(|b| b.phase != RunPhase::Closed)
    {
        coverage.hit("path: losing run terminated");
    }
    if is_switched {
        coverage.hit(if now.phase == RunPhase::Zombie {
            "path: other branch of a zombie became current"
        } else {
            "path: other branch became current"
        });
    }
}
