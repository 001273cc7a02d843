//! The runs that led to the current run, and the inputs that have already taken effect in them.

use alloc::{collections::BTreeSet, vec::Vec};

use proto::temporal::api::enums::v1::WorkflowExecutionStatus as Status;

use crate::{
    defects::{Defect, planted},
    divergence::Origin,
    history::{
        event,
        event::{Attributes, HistoryEvent},
    },
    ids::{EventId, RunId},
    version::FailoverVersion,
    workflow::{
        MutableState,
        chains::record::InputId,
        transaction::{draft::Draft, postponed::Need},
    },
};

/// The runs that led to the current run. Their inputs have already taken effect.
pub(super) type Predecessors = Vec<(RunId, ClosingBranch)>;

/// The branch of a predecessor that started the next run.
pub(super) enum ClosingBranch {
    /// The current branch.
    Current,
    /// A non-current branch that ends with this version. If there are several, it is unknown which.
    Other(FailoverVersion),
}

/// The retained runs that the current run continues, plus the source run unless it lost to another run. If it lost, its
/// reset base runs may count instead.
pub(super) fn find(draft: &Draft<'_>, source: RunId, current: Option<RunId>) -> Result<Predecessors, Need> {
    let is_lost = draft.runs.get(&source).is_none_or(|run| run.state.has_lost());
    let mut predecessors =
        if is_lost { continued_base_runs(draft, source)? } else { [(source, ClosingBranch::Current)].into() };
    let mut later = current;
    for _ in 0..MAX_PREDECESSORS {
        let Some(run) = later.and_then(|run| draft.runs.get(&run)) else { break };
        let start = &run.state.execution.start;
        let Ok(before) = RunId::parse(&start.attributes.continued_execution_run_id) else { break };
        let Some(state) = draft.runs.get(&before).map(|run| &run.state) else {
            // The run was removed when its retention expired.
            if draft.absent.contains(&before) {
                break;
            }
            return Err(Need::Run(before));
        };
        // The earlier run names the run that it started. A reset of that run has a different id.
        let started_run = run.state.lineage.original_run(run.state.run.run, EventId::FIRST);
        let closed_on_current_branch = state.execution.close().and_then(|close| close.next_run) == Some(started_run);
        // A run closes in the transaction that starts the next run, so both events have the same version.
        predecessors.push((
            before,
            if closed_on_current_branch { ClosingBranch::Current } else { ClosingBranch::Other(start.version) },
        ));
        later = Some(before);
    }
    Ok(predecessors)
}

/// The base runs of a losing reset that another cluster continued under a higher version. That cluster knew their
/// inputs: it either consumed them or excluded them in a reset of its own. Likewise a base run that had processed them.
fn continued_base_runs(draft: &Draft<'_>, source: RunId) -> Result<Predecessors, Need> {
    let mut bases = Predecessors::new();
    let Some(run) = draft.runs.get(&source) else {
        return Ok(bases);
    };
    let (start_version, _) = run.state.start_clock();
    let ids = run.state.lineage.resets().iter().rev().take(MAX_PREDECESSORS).map(|reset| reset.base);
    for id in ids.filter(|id| !draft.absent.contains(id)) {
        let base = &draft.runs.get(&id).ok_or(Need::Run(id))?.state;
        if (start_version < base.last_write_version() || has_ended_earlier_chain(draft, base)) && !base.has_lost() {
            bases.push((id, ClosingBranch::Current));
        }
    }
    Ok(bases)
}

/// Whether a worker ended the run's chain, and the current run belongs to another.
fn has_ended_earlier_chain(draft: &Draft<'_>, state: &MutableState) -> bool {
    let current = draft.current_run();
    current.is_some_and(|current| !current.state.is_same_chain(state))
        && state.execution.close().is_some_and(|close| {
            close.next_run.is_none() && !matches!(close.status, Status::Terminated | Status::TimedOut)
        })
}

/// The inputs that already took effect in a predecessor of the current run. An input that was itself reapplied is also
/// looked up by the position of the event that it became.
pub(super) fn inputs_that_took_effect(
    draft: &Draft<'_>,
    source: RunId,
    inputs: &[HistoryEvent],
    predecessors: &[(RunId, ClosingBranch)],
) -> BTreeSet<Origin> {
    let Some(state) = draft.runs.get(&source).map(|run| &run.state) else { return BTreeSet::new() };
    let origins = |event: &HistoryEvent| {
        let writer = state.lineage.original_run(source, EventId(event.event_id));
        [Origin::of(writer, event), Origin::position(writer, event)]
    };
    let had_effect = inputs.iter().filter(|event| {
        origins(event).iter().any(|at| took_effect(draft, predecessors, *at, (state, event)))
            || was_consumed(draft, source, predecessors, event)
            || is_update_of_removed_predecessor(draft, event)
            || is_update_of_ancestor(draft, state, event)
    });
    had_effect.map(|event| origins(event)[0]).collect()
}

/// Whether the caller also sent the input to the winning side, and the surviving chain has consumed it. Each run answers
/// for itself and, from its chain record, for the runs before it.
fn was_consumed(
    draft: &Draft<'_>,
    source: RunId,
    predecessors: &[(RunId, ClosingBranch)],
    event: &HistoryEvent,
) -> bool {
    let earlier = predecessors.iter().filter(|(_, by)| matches!(by, ClosingBranch::Current)).map(|(run, _)| *run);
    let has_consumed = |run: RunId| {
        let Some(state) = draft.runs.get(&run).map(|run| &run.state) else { return false };
        match &event.attributes {
            Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) => {
                state.has_signal_request(&signal.request_id)
            }
            other => other.as_ref().and_then(event::delivered_update_id).is_some_and(|id| {
                let is_same_run = run == source || Some(run) == *draft.current;
                is_same_run && state.has_update(id) || state.has_update_after(id, FailoverVersion(event.version))
            }),
        }
    };
    earlier.chain(*draft.current).any(has_consumed) && !planted(Defect::InputIsReappliedTwice)
}

/// Whether the event is the copy of an update that the surviving chain executed in a run that is removed or not loaded.
/// The chain record identifies it only by its id and by the version of its origin.
fn is_update_of_removed_predecessor(draft: &Draft<'_>, event: &HistoryEvent) -> bool {
    let id = event.attributes.as_ref().and_then(event::delivered_update_id);
    let Some((id, origin)) = id.zip(Origin::from_links(event)) else { return false };
    let current = draft.current_run();
    !draft.runs.contains_key(&origin.run)
        && current.is_some_and(|run| run.state.chain.consumed_under(InputId::update(id)) == Some(origin.version))
}

/// Whether the event is an update that the run which wrote it passed on to the surviving chain. That run may have been
/// removed, while a backup's open copy or a losing reset still has the event. A version writes only one branch of a run, so
/// if the chain record gained the id under the event's version after that run began, the event took effect.
fn is_update_of_ancestor(draft: &Draft<'_>, source: &MutableState, event: &HistoryEvent) -> bool {
    let Some(id) = event.attributes.as_ref().and_then(event::delivered_update_id) else { return false };
    let has_id =
        |state: &MutableState| state.chain.consumed_under(InputId::update(id)) == Some(FailoverVersion(event.version));
    let current = draft.current_run().map(|run| &run.state);
    let current = current.filter(|current| has_id(current) && !has_id(source));
    current.and_then(|current| current.descends_from_writer(source, EventId(event.event_id))) == Some(true)
}

/// Whether one of the predecessors has the input, which then took effect there.
fn took_effect(
    draft: &Draft<'_>,
    predecessors: &[(RunId, ClosingBranch)],
    origin: Origin,
    (loser, event): (&MutableState, &HistoryEvent),
) -> bool {
    let mut runs = predecessors.iter().filter_map(|(run, by)| Some((&draft.runs.get(run)?.state, by)));
    let has_input = |(state, by): (&MutableState, &ClosingBranch)| match by {
        ClosingBranch::Current => state.has_input(origin, loser, event),
        ClosingBranch::Other(version) => state.had_input_on_losing_branch(origin, *version),
    };
    runs.any(has_input) && !planted(Defect::InputIsReappliedTwice)
}

/// Maximum number of predecessors that are loaded for one reapplication.
pub(super) const MAX_PREDECESSORS: usize = 16;
