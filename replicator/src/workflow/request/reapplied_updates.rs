//! Finds the earlier run of a chain to which an update was reapplied.
//!
//! An update's id belongs to one run. But a caller whose request was accepted by the losing side of a failover, and who got
//! no response, retries at the winner. If the update was reapplied there and the run has continued as new since, the retry
//! must get that result.

use proto::temporal::api::{common::v1::Payloads, update::v1::Request as UpdateRequest};

use crate::{
    divergence::Origin,
    history::event::{Attributes, HistoryEvent},
    ids::RunId,
    workflow::{
        chains::{record::InputId, reset},
        messages::{update::Progress, updates_in_memory::id_of},
        transaction::{
            draft::{Draft, Run},
            postponed::{Need, Postponed},
        },
    },
};

/// The latest run before `run` that has an update of this id, if it executed the same request as a reapplied one.
///
/// # Errors
///
/// What must happen first.
pub(super) fn find(draft: &Draft<'_>, run: RunId, update: &UpdateRequest) -> Result<Option<RunId>, Postponed> {
    // The events of a run that this draft has closed cannot be read yet. An open run may change without a write.
    let is_touched = || draft.runs.values().any(|run| !run.state.is_open() && run.changes.is_touched());
    search(draft, run, update).map_err(|need| if is_touched() { Postponed::AfterWrite } else { need.into() })
}

fn search(draft: &Draft<'_>, run: RunId, update: &UpdateRequest) -> Result<Option<RunId>, Need> {
    let (mut later, id) = (&draft.runs[&run].state, id_of(update));
    if !draft.namespace.is_global {
        return Ok(None);
    }
    for _ in 0..MAX_PREDECESSORS {
        let before = RunId::parse(&later.execution.start.attributes.continued_execution_run_id).ok();
        let before = before.filter(|_| later.chain.consumed_under(InputId::update(id)).is_some());
        let Some(before) = before.filter(|before| !draft.absent.contains(before)) else { break };
        let earlier = draft.runs.get(&before).ok_or(Need::Run(before))?;
        match earlier.state.updates.get(id).map(|update| &update.progress) {
            None => later = &earlier.state,
            Some(Progress::Admitted { .. }) => break,
            Some(Progress::Accepted | Progress::Completed { .. }) => {
                return Ok(was_reapplied(draft, earlier, update)?.then_some(before));
            }
        }
    }
    Ok(None)
}

/// The name and the arguments of an update. Headers differ between retries.
fn call(update: &UpdateRequest) -> Option<(&str, Option<&Payloads>)> {
    update.input.as_ref().map(|input| (input.name.as_str(), input.args.as_ref()))
}

fn was_reapplied(draft: &Draft<'_>, run: &Run, update: &UpdateRequest) -> Result<bool, Need> {
    if run.state.reapplied.table.is_empty() || run.state.is_open() || !run.state.is_visible() {
        return Ok(false);
    }
    let range = reset::required_range(run);
    let Some(batches) = draft.loaded_ranges.get(&range) else { return Err(Need::Events(range)) };
    let is_copy = |event: &HistoryEvent| match &event.attributes {
        Some(Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(admitted)) => {
            let is_same = |copy: &UpdateRequest| id_of(copy) == id_of(update) && call(copy) == call(update);
            Origin::from_links(event).is_some() && admitted.request.as_ref().is_some_and(is_same)
        }
        _ => false,
    };
    Ok(batches.iter().flat_map(|batch| batch.events()).any(is_copy))
}

/// The number of earlier runs that are searched.
const MAX_PREDECESSORS: usize = 16;
