//! Keeps the history of a run that must be removed although it has events that the removing peer may never have had.

use super::incoming::Incoming;
use crate::{
    task::{ExpiredBranch, Removal},
    workflow::{
        chains::reset,
        external::lost_children::Postponed,
        transaction::draft::{Draft, Need},
    },
};

/// The record for the conflict report, or what must happen first. `None` if the removal loses nothing.
pub fn before_removal(
    draft: &Draft<'_>,
    incoming: &Incoming,
    removal: &Removal,
) -> Option<Result<ExpiredBranch, Postponed>> {
    let run = draft.runs.get(&incoming.run.run).filter(|run| !run.state.is_deleted())?;
    let local = &run.state.histories.current().versions;
    let has_unmerged_events = incoming.is_inferred || removal.is_expired && !removal.versions.contains(local.last());
    has_unmerged_events.then(|| {
        let record =
            ExpiredBranch { remote: removal.versions.clone(), local: local.clone(), salvaged: Default::default() };
        if ExpiredBranch::MAX_SALVAGED_BYTES < run.state.local.history_size {
            return Ok(record);
        }
        if run.changes.is_touched() {
            return Err(Postponed::AfterWrite);
        }
        let range = reset::required_range(run);
        let batches = draft.loaded_ranges.get(&range).ok_or(Postponed::Needs(Need::Events(range)))?;
        Ok(record.with_events(batches))
    })
}
