//! What becomes of one input of a losing branch or run.

use alloc::{collections::BTreeSet, vec::Vec};

use proto::temporal::api::common::v1::Link;

use crate::{
    defects::{Defect, planted},
    divergence::{InputOutcome, Origin},
    history::event::{self, Attributes, HistoryEvent, event_type},
    ids::{ClusterId, RunId, TaskId},
    schedule,
    version::FailoverVersion,
    workflow::{
        EventMeta, MutableState,
        conflicts::{failover, reapplied::reapplied_attributes, settings},
        kinds::schedules,
        request::{self, terminate},
        transaction::draft::Draft,
    },
};

/// The losing side of a conflict.
pub(super) struct Loser<'a> {
    /// The run whose branch lost, or that lost as a whole.
    pub(super) source: RunId,
    /// The run that was current before any reset for these inputs.
    pub(super) intended_run: Option<RunId>,
    /// The losing events, in the order in which they were written.
    pub(super) events: &'a [&'a HistoryEvent],
    /// The inputs among them that the surviving chain has consumed.
    pub(super) consumed: BTreeSet<Origin>,
}

/// Whether an input asks its run to stop.
pub(super) fn is_stop_request(event: &HistoryEvent) -> bool {
    matches!(
        event.attributes,
        Some(
            Attributes::WorkflowExecutionCancelRequestedEventAttributes(_)
                | Attributes::WorkflowExecutionTerminatedEventAttributes(_)
        )
    )
}

impl Loser<'_> {
    /// What to record in the current run for an input, or else the reason for recording nothing.
    pub(super) fn judge(&self, draft: &Draft<'_>, event: &HistoryEvent) -> Result<Attributes, InputOutcome> {
        let state = |run: Option<RunId>| run.and_then(|run| draft.runs.get(&run)).map(|run| &run.state);
        let source = &draft.runs[&self.source].state;
        let (Some(winner), Some(attributes)) = (state(*draft.current), event.attributes.clone()) else {
            return Err(InputOutcome::WorkflowClosed);
        };
        let origin = source.origin(event);
        if self.consumed.contains(&origin) || has_input(winner, source, event, &attributes) {
            return Err(InputOutcome::Known);
        }
        check_target(source, state(self.intended_run).unwrap_or(winner), event, &attributes)?;
        if !winner.execution.is_running() {
            return Err(InputOutcome::WorkflowClosed);
        }
        match attributes {
            Attributes::WorkflowExecutionSignaledEventAttributes(signal) if winner.is_schedule() => {
                let signal = schedules::conflicts::reconcile(winner, origin, signal, self.events)?;
                Ok(Attributes::WorkflowExecutionSignaledEventAttributes(signal))
            }
            change if settings::is_setting(&change) => {
                match winner.without_overridden(change, origin.version).ok_or(InputOutcome::Overridden)? {
                    Attributes::WorkflowExecutionPausedEventAttributes(_) if winner.pause().is_some() => {
                        Err(InputOutcome::Known)
                    }
                    Attributes::WorkflowExecutionUnpausedEventAttributes(_) if winner.pause().is_none() => {
                        Err(InputOutcome::Known)
                    }
                    change => Ok(change),
                }
            }
            other => Ok(reapplied_attributes(other)),
        }
    }

    /// Whether an input changes several settings, of which a newer change overrides only some.
    pub(super) fn is_partly_overridden(&self, draft: &Draft<'_>, event: &HistoryEvent) -> bool {
        let change = event.attributes.as_ref().filter(|attributes| settings::is_setting(attributes));
        change.is_some_and(|change| self.judge(draft, event).is_ok_and(|rest| rest != *change))
    }

    /// Reapply an input to the current run, if it is needed there.
    pub(super) fn reapply(&self, draft: &mut Draft<'_>, event: &HistoryEvent) -> InputOutcome {
        let attributes = match self.judge(draft, event) {
            Ok(Attributes::WorkflowExecutionTerminatedEventAttributes(_)) if may_have_replacement(draft, event) => {
                return InputOutcome::WriterLost;
            }
            Ok(attributes) => attributes,
            Err(outcome) => return outcome,
        };
        let mut links: Vec<Link> = event.links.clone();
        if Origin::from_links(event).is_none() {
            let kind = event.attributes.as_ref().and_then(event_type).unwrap_or_default();
            let origin = draft.runs[&self.source].state.origin(event);
            links.push(origin.link(&draft.namespace.name, draft.key.workflow.as_str(), kind));
        }
        let current = draft.current.expect("an input is accepted only for a running run");
        let mut transition = draft.transition(current).expect("the current run is loaded");
        failover::on_version_change(&mut transition);
        let meta = EventMeta { user_metadata: event.user_metadata.clone(), links };
        match attributes {
            Attributes::WorkflowExecutionTerminatedEventAttributes(it) => {
                let termination = terminate::Termination {
                    reason: it.reason,
                    details: it.details,
                    identity: it.identity,
                    links: meta.links,
                };
                terminate::terminate(&mut transition, termination);
            }
            Attributes::WorkflowExecutionCancelRequestedEventAttributes(_) => {
                transition.record_or_buffer(attributes, meta);
                if !transition.is_buffering() {
                    transition.schedule_workflow_task_ignoring_backoff();
                }
            }
            Attributes::WorkflowExecutionPausedEventAttributes(_)
            | Attributes::WorkflowExecutionUnpausedEventAttributes(_) => {
                request::record_pause(&mut transition, attributes, meta);
            }
            attributes => transition.record_or_buffer(attributes, meta),
        }
        InputOutcome::Reapplied
    }
}

/// The peers that wrote an event or may have been active since, and have not quiesced.
pub(super) fn unquiesced_since(draft: &Draft<'_>, event: &HistoryEvent) -> impl Iterator<Item = ClusterId> {
    let written = FailoverVersion(event.version);
    let writer =
        draft.topology.owner(written).filter(|peer| *peer != draft.topology.current_id() && !draft.is_quiesced(*peer));
    draft.unquiesced_after(written).chain(writer)
}

/// Whether a cluster that knew of a termination may have started another run that has not arrived. Reapplying the termination would
/// then leave no run open. Temporal never announces the end of its writes, so its open stream must suffice.
fn may_have_replacement(draft: &Draft<'_>, termination: &HistoryEvent) -> bool {
    unquiesced_since(draft, termination)
        .any(|peer| !draft.peers.is_connected(peer) || !draft.topology.is_temporal(peer))
}

/// Check that an input of `source` is meant for `winner`, too.
fn check_target(
    source: &MutableState,
    winner: &MutableState,
    event: &HistoryEvent,
    attributes: &Attributes,
) -> Result<(), InputOutcome> {
    let is_applicable = match attributes {
        // A request to stop is meant for the run of that time, not for one that started later.
        _ if is_stop_request(event) => winner.start_clock() <= source.start_clock(),
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) if source.is_schedule() => {
            winner.is_same_chain(source) || signal.signal_name == schedule::CLOSED
        }
        // A message is meant for the workflow id.
        _ if event::is_message(attributes) => true,
        _ if settings::is_setting(attributes) => winner.is_same_chain(source),
        // A caller that attached to a run waits for the end of that chain, or of the one to which it lost.
        _ => winner.is_same_chain(source) || source.has_lost(),
    };
    if !is_applicable {
        return Err(InputOutcome::NotApplicable);
    }
    // The caller went on to start another run. Stopping the winner as well would leave none. That holds for a closed winner
    // too, because it may be reset for the other inputs.
    let written = (FailoverVersion(event.version), TaskId(event.task_id));
    let is_replaced = is_stop_request(event) && winner.local.newest_loser.is_some_and(|started| written < started);
    if is_replaced { Err(InputOutcome::Replaced) } else { Ok(()) }
}

/// Whether the run already has the input: as an event on its own branch, through an earlier reapplication, or because
/// the caller repeated it.
fn has_input(state: &MutableState, loser: &MutableState, event: &HistoryEvent, attributes: &Attributes) -> bool {
    let origin = loser.origin(event);
    let mut buffered = state.local.buffered.iter();
    let is_repeated = match attributes {
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => state.has_signal_request(&signal.request_id),
        Attributes::WorkflowExecutionCancelRequestedEventAttributes(_) => {
            state.execution.cancel_requested.is_some() || buffered.clone().any(is_stop_request)
        }
        Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options) => {
            request::has_start_request(state, &options.attached_request_id)
        }
        other => event::delivered_update_id(other).is_some_and(|id| state.has_update(id)),
    };
    let is_known = is_repeated
        || state.has_input(origin, loser, event)
        || buffered.any(|event| Origin::from_links(event) == Some(origin));
    is_known && !planted(Defect::InputIsReappliedTwice)
}
