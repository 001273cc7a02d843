//! The inputs of a losing side, including cancellation requests, are reapplied to the winner in order.

use std::collections::BTreeMap;

use proto::temporal::api::enums::v1::EventType;
use replicator::divergence::Origin;

use super::{
    Checker, Finding, Observation, is_ordinary,
    workflows::{History, Workflow, Workflows},
};
use crate::exemption::{Exemption, Exemptions};

/// Stateless.
pub(super) struct InputsReappliedInOrder;

impl Checker for InputsReappliedInOrder {
    fn invariant(&self) -> &'static str {
        "the inputs of a losing side are reapplied to the winner, in order"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Decided { before: Some(before), after, replay } = seen else { return Ok(()) };
        let new = replay.events.iter().filter(|event| before.next_event_id().0 <= event.event_id);
        let mut last = BTreeMap::new();
        // Each decision is checked when it is made. A run may be found to have lost only after one of its branches has.
        let earlier = Vec::from_iter(before.local.buffered.iter().filter_map(Origin::from_links));
        let buffered = after.local.buffered.iter().filter_map(Origin::from_links);
        for origin in
            new.filter_map(|event| Origin::from_links(event)).chain(buffered).filter(|it| !earlier.contains(it))
        {
            if last.insert((origin.run, origin.version), origin.event).is_some_and(|last| origin.event < last) {
                return Err(Finding::of(&after.run, format!("{origin:?} comes after a later input")));
            }
        }
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        workflows.values().try_for_each(|workflow| check_cancels(workflow, exemptions))
    }
}

/// A cancellation request reaches the surviving history, or the report says why not.
fn check_cancels(workflow: &Workflow<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
    let find = |history: History<'_>, kind| {
        history.events().find(|event| event.event_type() == kind).map(|event| history.origin(event))
    };
    let has_survived = |kind| workflow.surviving().any(|history| find(history, kind).is_some());
    for history in workflow.histories().filter(|history| is_ordinary(history.run.state())) {
        let Some(origin) = find(history, EventType::WorkflowExecutionCancelRequested) else { continue };
        if has_survived(EventType::WorkflowExecutionCancelRequested) {
            break;
        }
        let exemption = workflow.is_reported_as_discarded(origin).then_some(Exemption::CancelRecordedAsInapplicable);
        let exemption =
            exemption.or(workflow.is_lost_with_store(history.run, origin.item()).then_some(Exemption::OnlyCopyLost));
        let finding = || workflow.finding(format!("no surviving run has the cancellation request of {origin:?}"));
        exemptions.hit(exemption.or_else(|| workflow.excuse_for_loss(&[history])).ok_or_else(finding)?);
    }
    Ok(())
}
