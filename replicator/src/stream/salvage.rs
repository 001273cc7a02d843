//! Keeps the history of a run that must be removed although it has events that the removing peer may never have had.

use super::incoming::Incoming;
use crate::{
    history::EventRange,
    ids::EventId,
    task::{ExpiredBranch, Removal},
    version::histories::BranchHistory,
    workflow::{
        MutableState,
        transaction::{draft::Draft, postponed::Postponed},
    },
};

/// The record for the conflict report. `None` if the removal loses nothing.
///
/// # Errors
///
/// The run's changes must be written first, or its events must be read.
pub fn before_removal(
    draft: &Draft<'_>,
    incoming: &Incoming,
    removal: &Removal,
) -> Result<Option<ExpiredBranch>, Postponed> {
    let Some(run) = draft.runs.get(&incoming.run.run) else { return Ok(None) };
    let Some(local) = branch_at_risk(draft, &run.state, incoming, removal) else { return Ok(None) };
    let record =
        ExpiredBranch { remote: removal.versions.clone(), local: local.versions.clone(), salvaged: Default::default() };
    if ExpiredBranch::MAX_SALVAGED_BYTES < run.state.local.history_size {
        return Ok(Some(record));
    }
    run.changes.require_untouched()?;
    let end = local.versions.last().event_id.next();
    let batches = draft.events(&EventRange { branch: local.branch.clone(), first: EventId::FIRST, end })?;
    Ok(Some(record.with_events(batches)))
}

/// The branch whose inputs would vanish with the run.
fn branch_at_risk<'a>(
    draft: &Draft<'_>,
    state: &'a MutableState,
    incoming: &Incoming,
    removal: &Removal,
) -> Option<&'a BranchHistory> {
    if state.is_deleted() {
        return None;
    }
    let current = state.histories.current();
    let peer_lacks_current = removal.is_expired && !removal.versions.contains(current.versions.last());
    if incoming.is_inferred || peer_lacks_current {
        return Some(current);
    }
    // Temporal does not say why it has removed a run.
    let may_be_expired = removal.is_expired || draft.topology.is_of_temporal(removal.last().version);
    if !may_be_expired {
        return None;
    }
    let unsettled = state.pending_ranges();
    unsettled.map(|(index, ..)| &state.histories.all()[index]).find(|it| it.branch != current.branch)
}
