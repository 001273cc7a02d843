//! Reapplies the inputs of a chain to the run that its reset has created.

use alloc::{collections::BTreeSet, vec::Vec};

use super::{chain::Chain, selection::time_of};
use crate::{
    divergence::Origin,
    history::event::{self, Attributes, ExternalEvent, HistoryEvent, event_type},
    ids::{EventId, RunId},
    workflow::{
        EventMeta,
        conflicts::reapplied::reapplied_attributes,
        external::pending::ExternalKind,
        request,
        transaction::draft::{Draft, Transition},
    },
};

/// Covers the events that were scanned, and those that the termination of the current run has just flushed.
pub(in crate::workflow) fn reapply(draft: &mut Draft<'_>, id: RunId, chain: &Chain<'_>) {
    // An input of a losing branch or run appears twice: at its origin, and where it was reapplied.
    let mut seen = BTreeSet::new();
    for (index, (source, scanned)) in chain.links().iter().enumerate() {
        let changes = &draft.runs[source].changes;
        let (_, flushed) = scanned.continued(changes.batches.iter().flat_map(|it| it.events()).chain(&changes.events));
        for event in scanned.inputs().chain(flushed) {
            let origin = draft.runs[source].state.origin(&event);
            let Some(attributes) = event.attributes.as_ref().filter(|_| seen.insert(origin)) else { continue };
            let is_of_activity = event::starts_activity(attributes).or(event::closes_activity(attributes)).is_some();
            let is_message = event::external_event(attributes).is_none() && !is_of_activity;
            if is_message && !is_shared(draft, id, chain, origin) {
                reapply_message(draft, id, origin, event);
            } else if !is_message && index == 0 {
                reapply_outcome(&mut draft.transition(id).expect("the reset created the run"), event);
            }
        }
    }
}

/// Whether the new run has the input before the cut. After a conflict, it may also have been reapplied to a later run.
///
/// A reset writes the events of a workflow task in place of whatever its base run had at those IDs, so the ID alone does not tell.
fn is_shared(draft: &Draft<'_>, id: RunId, chain: &Chain<'_>, origin: Origin) -> bool {
    let state = &draft.runs[&id].state;
    chain.prefix().inputs.contains(&origin.event) && state.is_on_current_branch(origin)
        || state.reapplied.table.get(&origin).is_some_and(|it| it.is_on_branch)
}

/// Reapplies the response to what the base run began before the cut: to an activity, or to a call of another workflow.
fn reapply_outcome(transition: &mut Transition<'_>, event: HistoryEvent) {
    let time = time_of(&event);
    let Some(mut attributes) = event.attributes else { return };
    let Some((initiated, kind)) = event::external_event(&attributes) else {
        let scheduled = event::starts_activity(&attributes).or(event::closes_activity(&attributes));
        if scheduled.is_some_and(|scheduled| transition.activity(scheduled).is_some()) {
            // The time says when the attempt began. A later rewind needs that too.
            transition.record_or_buffer_at(time, attributes, EventMeta::default());
        }
        return;
    };
    // The rewind may have reopened the child. Otherwise the child reports its close again when the run asks.
    if kind == ExternalEvent::ChildClosed && transition.run.state.rewound_to().is_some() {
        return;
    }
    let Some(external) = transition.run.state.pending_externals.table.get(&initiated) else { return };
    let started = match &external.kind {
        ExternalKind::Child(child) => child.started,
        _ => None,
    };
    if (kind == ExternalEvent::ChildClosed) == started.is_some() {
        // The child's started event may have a different id in the new run.
        event::set_child_started(&mut attributes, started.map_or(EventId::NONE, |(event, _)| event));
        transition.record_or_buffer(attributes, EventMeta::default());
    }
}

fn reapply_message(draft: &mut Draft<'_>, id: RunId, origin: Origin, event: HistoryEvent) {
    if event.attributes.as_ref().and_then(event::operation_event).is_some() {
        draft.transition(id).expect("the reset created the run").reapply_operation_event(&event);
        return;
    }
    // Another cluster may reapply the same input, so its origin must be recorded.
    let needs_origin =
        draft.namespace.has_members_other_than(draft.topology.current()) && Origin::from_links(&event).is_none();
    let HistoryEvent { attributes: Some(attributes), user_metadata, links, .. } = event else { return };
    let kind = event_type(&attributes).unwrap_or_default();
    let origin = needs_origin.then(|| origin.link(&draft.namespace.name, draft.key.workflow.as_str(), kind));
    let meta = EventMeta { user_metadata, links: Vec::from_iter(links.into_iter().chain(origin)) };
    let mut transition = draft.transition(id).expect("the reset created the run");
    match attributes {
        _ if has_effect_already(&transition, &attributes) => {}
        Attributes::WorkflowExecutionPausedEventAttributes(_)
        | Attributes::WorkflowExecutionUnpausedEventAttributes(_) => {
            request::record_pause(&mut transition, attributes, meta);
        }
        _ => transition.record_or_buffer(reapplied_attributes(attributes), meta),
    }
}

/// The input may have been accepted before the cut, or delivered to two runs of the chain.
fn has_effect_already(transition: &Transition<'_>, attributes: &Attributes) -> bool {
    let state = &transition.run.state;
    match attributes {
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => state.has_signal_request(&signal.request_id),
        Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options) => {
            request::has_start_request(state, &options.attached_request_id)
        }
        Attributes::WorkflowExecutionCancelRequestedEventAttributes(_) => transition.cancel_requested(),
        Attributes::WorkflowExecutionPausedEventAttributes(_) => state.pause().is_some(),
        Attributes::WorkflowExecutionUnpausedEventAttributes(_) => state.pause().is_none(),
        other => event::delivered_update_id(other).is_some_and(|id| state.has_update(id)),
    }
}
