//! Finds the earlier run of a chain that has executed an update.
//!
//! A caller that has got no response sends its update again, and the workflow may have continued as new meanwhile. The repeat must get
//! the first result. Programs may also use an update ID again in each run, so only the same ID, name and arguments make a repeat.

use proto::temporal::api::{common::v1::Payloads, update::v1::Request as UpdateRequest};

use crate::{
    history::event::Attributes,
    ids::RunId,
    workflow::{
        chains::record::InputId,
        messages::{update::Progress, updates_in_memory::id_of},
        resets::{
            chain::MAX_RUNS,
            scan::{Cut, Purpose, Scan},
            selection::Selection,
        },
        transaction::{
            draft::{Draft, Run},
            postponed::{Need, Postponed},
        },
    },
};

/// The latest run before `run` that has an update of this id, if it has accepted the same request.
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
    for _ in 0..MAX_RUNS {
        let before = RunId::parse(&later.execution.start.attributes.continued_execution_run_id).ok();
        let before = before.filter(|_| later.chain.consumed_under(InputId::update(id)).is_some());
        let Some(before) = before.filter(|before| !draft.absent.contains(before)) else { break };
        let earlier = draft.runs.get(&before).ok_or(Need::Run(before))?;
        match earlier.state.updates.get(id).map(|update| &update.progress) {
            None => later = &earlier.state,
            Some(Progress::Admitted { .. }) => break,
            Some(Progress::Accepted | Progress::Completed { .. }) => {
                return Ok(has_received(draft, earlier, update)?.then_some(before));
            }
        }
    }
    Ok(None)
}

/// The name and the arguments of an update. Headers differ between retries.
fn call(update: &UpdateRequest) -> Option<(&str, Option<&Payloads>)> {
    update.input.as_ref().map(|input| (input.name.as_str(), input.args.as_ref()))
}

fn has_received(draft: &Draft<'_>, run: &Run, update: &UpdateRequest) -> Result<bool, Need> {
    if run.state.is_open() || !run.state.is_visible() {
        return Ok(false);
    }
    let selection = Selection { updates: true, ..Selection::NOTHING };
    let scan = Scan { range: run.stored_events(), cut: Cut::AtStart, selection, purpose: Purpose::Use };
    let mut requests = draft.scanned(scan)?.inputs().filter_map(|event| match event.attributes? {
        Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(admitted) => admitted.request,
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(accepted) => accepted.accepted_request,
        _ => None,
    });
    Ok(requests.any(|earlier| id_of(&earlier) == id_of(update) && call(&earlier) == call(update)))
}
