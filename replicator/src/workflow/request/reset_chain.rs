//! The histories whose signals and updates a reset reapplies: those of the base run and of the runs that followed it.

use alloc::{format, vec::Vec};

use crate::{
    history::EventRange,
    ids::{EventId, RunId},
    io::Failure,
    version::FailoverVersion,
    workflow::{
        MutableState,
        chains::reset,
        transaction::{
            draft::{Draft, Run},
            postponed::{Need, Postponed},
        },
    },
};

/// Event ranges of runs, all of them loaded. The first is the base run's current branch.
pub(super) type Chain = Vec<(RunId, EventRange)>;

/// Why the chain cannot be built.
pub(super) enum Obstacle {
    /// A read or a write must come first.
    Postponed(Postponed),
    /// The reset is rejected.
    Refused(Failure),
}

/// The base run and, if their inputs are to be reapplied, the runs that followed it.
pub(super) fn chain(draft: &Draft<'_>, base: RunId, follows: bool) -> Result<Chain, Obstacle> {
    let mut chain = Chain::new();
    let mut next = Some(base);
    while let Some(id) = next {
        let Some(run) = retained_run(draft, id)? else { break };
        add(draft, &mut chain, id, reset::required_range(run))?;
        next = run.state.execution.close().and_then(|close| close.next_run).filter(|_| follows);
    }
    if follows {
        for (id, range) in path_via_losing_branch(draft, &chain)? {
            add(draft, &mut chain, id, range)?;
        }
    }
    Ok(chain)
}

/// The path to the current run, if the workflow continued from a losing branch of a run in the chain: that branch from
/// its fork on, then the runs that followed it.
fn path_via_losing_branch(draft: &Draft<'_>, chain: &Chain) -> Result<Chain, Obstacle> {
    let states = || chain.iter().map(|(id, _)| &draft.runs[id].state);
    let Some(forked) = states().find(|state| state.histories.all().len() > 1) else { return Ok(Chain::new()) };
    let first_run = |state: &MutableState| state.execution.start.attributes.first_execution_run_id.clone();
    let in_chain = |id: RunId| states().find(|state| state.run.run == id);
    let mut path = Chain::new();
    let mut later = draft.current.filter(|current| in_chain(*current).is_none());
    while let Some(id) = later {
        let Some(run) = retained_run(draft, id)?.filter(|run| first_run(&run.state) == first_run(forked)) else {
            break;
        };
        check_length(&path)?;
        path.push((id, reset::required_range(run)));
        let start = &run.state.execution.start;
        later = RunId::parse(&start.attributes.continued_execution_run_id).ok();
        if let Some(before) = later.and_then(in_chain) {
            // A run closes in the transaction that starts the next one, so both have the same version.
            let Some(branch) = lost_branch(before, start.version) else { break };
            path.push((before.run.run, branch));
            path.reverse();
            return Ok(path);
        }
    }
    Ok(Chain::new())
}

/// The events that a losing branch ending at `version` has and the current branch does not.
fn lost_branch(state: &MutableState, version: FailoverVersion) -> Option<EventRange> {
    let current = &state.histories.current().versions;
    let candidates = state.histories.all().iter().filter(|history| history.versions.last().version == version);
    let lost = candidates.max_by_key(|history| history.versions.last().event_id)?;
    let shared = lost.versions.lowest_common_ancestor(current).map_or(EventId::NONE, |item| item.event_id);
    let (first, end) = (shared.next(), lost.versions.last().event_id.next());
    (first < end).then(|| EventRange { branch: lost.branch.clone(), first, end })
}

/// A run, unless it was removed after its retention. A deleted run also counts as gone, though it may still be stored.
fn retained_run<'a>(draft: &'a Draft<'_>, id: RunId) -> Result<Option<&'a Run>, Obstacle> {
    match draft.runs.get(&id) {
        Some(run) => Ok(run.state.is_visible().then_some(run)),
        None if draft.absent.contains(&id) => Ok(None),
        None => Err(Obstacle::Postponed(Need::Run(id).into())),
    }
}

fn add(draft: &Draft<'_>, chain: &mut Chain, id: RunId, range: EventRange) -> Result<(), Obstacle> {
    check_length(chain)?;
    if draft.runs[&id].changes.has_new_events() {
        return Err(Obstacle::Postponed(Postponed::AfterWrite));
    }
    draft.events(&range).map_err(|need| Obstacle::Postponed(need.into()))?;
    chain.push((id, range));
    Ok(())
}

/// Reject a chain that is already at its maximum length.
fn check_length(chain: &Chain) -> Result<(), Obstacle> {
    if chain.len() < MAX_CHAIN_LENGTH {
        return Ok(());
    }
    Err(Obstacle::Refused(Failure::FailedPrecondition(format!(
        "more than {MAX_CHAIN_LENGTH} runs followed the one to be reset: exclude signals and updates, or reset a later run"
    ))))
}

/// Maximum number of runs whose histories are loaded and held for one reset.
const MAX_CHAIN_LENGTH: usize = 200;
