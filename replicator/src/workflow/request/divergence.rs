//! Reports for operators on the parts of a run that lost a conflict.

use alloc::boxed::Box;

use super::find;
use crate::{
    divergence::{Input, InputOutcome, InputResolution, Origin, Suppression, SuppressionCause, View},
    io::{Failure, Request, Response},
    workflow::{MutableState, conflicts::verdict::Verdict, transaction::draft::Draft},
};

pub(super) fn handle(draft: &Draft<'_>, request: &Request) -> Result<Response, Failure> {
    let id = find::stored_run(draft, request)?;
    let state = &draft.runs[&id].state;
    // A zombie has not necessarily lost, but it is not the current run.
    let current = draft.current.filter(|_| state.execution.is_zombie());
    let current = current.and_then(|current| Some((current, draft.runs.get(&current)?)));
    let suppression = current.map(|(run, current)| {
        let version = current.state.start_clock().0;
        Suppression { run, version, time: draft.now, shared: None }
    });
    Ok(Response::Divergence(Box::new(View {
        run: state.run.clone(),
        histories: state.histories.clone(),
        suppressed_by: state.local.verdict.suppression().or(suppression),
        resolved: state.local.conflict_resolved_at,
    })))
}

/// The outcome of each input: as this cluster decided it, or as the workflow's current run shows it.
pub(super) fn input_outcomes(draft: &Draft<'_>, request: &Request, inputs: &[Input]) -> Result<Response, Failure> {
    let id = find::stored_run(draft, request)?;
    let state = &draft.runs[&id].state;
    let MutableState { local, lineage, .. } = state;
    // The caller does not know which events a reset run shares with its base run.
    let with_writer = |Input { origin, request_id }: &Input| {
        let run = if origin.run == id { lineage.original_run(id, origin.event) } else { origin.run };
        Input { origin: Origin { run, ..*origin }, request_id: request_id.clone() }
    };
    let decided = &local.input_outcomes;
    // Events that only this cluster had when the run turned out to be closed remotely are not reapplied to any run.
    let is_closed_remotely =
        local.verdict.suppression().is_some_and(|it| it.cause(id) == SuppressionCause::RemoteClose);
    let discarded = is_closed_remotely.then_some(InputResolution { outcome: InputOutcome::WorkflowClosed, into: None });
    let current = draft.current.and_then(|current| Some((current, &draft.runs.get(&current)?.state)));
    let seen = |input: &Input| {
        let (run, state) = current?;
        let outcome = match state.reapplied.table.get(&input.origin) {
            Some(_) => InputOutcome::Reapplied,
            None if state.has_signal_request(&input.request_id) => InputOutcome::Known,
            None => return None,
        };
        Some(InputResolution { outcome, into: Some(run) })
    };
    // A run whose chain ran to its end beside the current one has processed its inputs itself.
    let has_ended = matches!(local.verdict, Verdict::Superseded(_));
    let processed = (has_ended && !state.has_pending_reapplications())
        .then_some(InputResolution { outcome: InputOutcome::NotApplicable, into: None });
    let outcomes = inputs
        .iter()
        .map(with_writer)
        .map(|input| decided.get(&input.origin).copied().or(discarded).or_else(|| seen(&input)).or(processed));
    Ok(Response::InputOutcomes(outcomes.collect()))
}
