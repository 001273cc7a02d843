//! Which runs of a workflow have lost, as a function of all its runs.
//!
//! A transaction sees a few runs, which arrive in any order, so `losers` and `chains` reach this answer in steps.
//! `shard/tests/verdicts.rs` compares the two for every order of delivery.

use alloc::collections::BTreeSet;

use super::{RunClock, losers};
use crate::{
    ids::{EventId, RunId},
    workflow::MutableState,
};

/// The runs whose current branch has inputs for the current run. `runs` are all runs of a workflow, with all their events.
pub(crate) fn lost_runs(runs: &[MutableState]) -> BTreeSet<RunId> {
    let current = runs.iter().max_by_key(|run| RunClock::from_state(run)).expect("a workflow has a run");
    let others = runs.iter().filter(|run| run.run != current.run);
    others.filter(|run| has_lost(run, current, runs)).map(|run| run.run.run).collect()
}

fn has_lost(run: &MutableState, current: &MutableState, runs: &[MutableState]) -> bool {
    if losers::was_terminated_as_loser(run) {
        return true;
    }
    // What a run has passed on to a loser is lost, even if the current run descends from another branch of the run.
    let successor = run.execution.close().and_then(|close| close.next_run);
    let successor = runs.iter().find(|other| Some(other.run.run) == successor && other.run != current.run);
    if successor.is_some_and(|successor| has_lost(successor, current, runs)) {
        return true;
    }
    // A run that the current run does not descend from may be an earlier execution of the workflow ID, unless they were rivals.
    let has_started_beside_current = RunClock::at_start(current) < RunClock::at_start(run);
    let were_rivals = has_started_beside_current
        || is_started_by_losing_branch(run, runs)
        || current.has_missed(run)
        || losers::is_repeated_start(run, current);
    were_rivals && current.descends_from(run) == Some(false)
}

/// Whether the run continues another one, whose current branch has ended differently.
fn is_started_by_losing_branch(run: &MutableState, runs: &[MutableState]) -> bool {
    let predecessor = RunId::parse(&run.execution.start.attributes.continued_execution_run_id).ok();
    let Some(predecessor) = runs.iter().find(|other| Some(other.run.run) == predecessor) else { return false };
    let started = run.lineage.original_run(run.run.run, EventId::FIRST);
    predecessor.execution.close().and_then(|close| close.next_run) != Some(started)
}
