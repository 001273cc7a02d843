//! Keeps the history of a run that must be removed although it has events that the removing peer may never have had.

use super::incoming::Incoming;
use crate::{
    history::EventRange,
    ids::EventId,
    task::{ExpiredBranch, Removal},
    workflow::{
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
    let (histories, current) = (&run.state.histories, run.state.histories.current());
    // Temporal does not say why it has removed a run.
    let may_be_expired = removal.is_expired || draft.topology.is_of_temporal(removal.last().version);
    let is_unmerged = incoming.is_inferred || removal.is_expired && !removal.versions.contains(current.versions.last());
    let mut unsettled =
        run.state.local.pending_reapplications.ranges(histories).map(|(index, ..)| &histories.all()[index]);
    let losing = unsettled.find(|it| may_be_expired && it.branch != current.branch);
    is_unmerged.then_some(current).or(losing).map(|local| {
        let record = ExpiredBranch {
            remote: removal.versions.clone(),
            local: local.versions.clone(),
            salvaged: Default::default(),
        };
        if ExpiredBranch::MAX_SALVAGED_BYTES < run.state.local.history_size {
            return Ok(record);
        }
        if run.changes.is_touched() {
            return Err(Postponed::AfterWrite);
        }
        let range = EventRange {
            branch: local.branch.clone(),
            first: EventId::FIRST,
            end: local.versions.last().event_id.next(),
        };
        let batches = draft.loaded_ranges.get(&range).ok_or(Postponed::Needs(Need::Events(range)))?;
        Ok(record.with_events(batches))
    })
}
