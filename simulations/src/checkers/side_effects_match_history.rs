//! Every side effect that a history records did happen: the bank issued each receipt in it, for exactly that
//! transaction. A completed workflow has deposited as much as it withdrew.

use std::collections::BTreeMap;

use proto::temporal::api::{common::v1::Payloads, enums::v1::EventType, history::v1::history_event::Attributes};
use replicator::ids::WorkflowKey;

use super::{
    Checker, Finding, Observation,
    workflows::{Run, Workflows},
};
use crate::{bank, exemption::Exemptions, program::ActivityKind};

/// The bank's transactions, by receipt.
#[derive(Default)]
pub(super) struct SideEffectsMatchHistory {
    bookings: BTreeMap<u64, (WorkflowKey, ActivityKind)>,
}

impl Checker for SideEffectsMatchHistory {
    fn invariant(&self) -> &'static str {
        "every side effect that a history records did happen"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        if let Observation::Booked { receipt, workflow, activity } = seen {
            self.bookings.insert(*receipt, ((*workflow).clone(), *activity));
        }
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        if self.bookings.is_empty() {
            return Ok(());
        }
        workflows.values().flat_map(|workflow| workflow.runs.values()).try_for_each(|run| self.check(run))
    }
}

impl SideEffectsMatchHistory {
    fn check(&self, stored: &Run<'_>) -> Result<(), Finding> {
        let run = stored.key();
        for history in stored.histories() {
            let (mut scheduled, mut balance, mut ends) = (BTreeMap::new(), 0, false);
            for event in history.events() {
                ends |= [EventType::WorkflowExecutionCompleted, EventType::WorkflowExecutionContinuedAsNew]
                    .contains(&event.event_type());
                match &event.attributes {
                    Some(Attributes::ActivityTaskScheduledEventAttributes(a)) => {
                        let kind = a.activity_type.as_ref().map_or("", |kind| &kind.name);
                        scheduled.insert(event.event_id, ActivityKind::of(kind, a.input.as_ref()));
                    }
                    Some(Attributes::ActivityTaskCompletedEventAttributes(a)) => {
                        let activity = scheduled.get(&a.scheduled_event_id).copied().unwrap_or(ActivityKind::Plain);
                        balance += match activity {
                            ActivityKind::Deposit(amount) => i64::from(amount),
                            ActivityKind::Withdraw(amount) => -i64::from(amount),
                            ActivityKind::Plain | ActivityKind::Signal(_) => 0,
                        };
                        let booking = receipt(a.result.as_ref()).and_then(|receipt| self.bookings.get(&receipt));
                        let is_match = booking.is_some_and(|booking| *booking == (run.workflow.clone(), activity));
                        if bank::is_booked(activity) && !is_match {
                            let text = format!("{activity:?} of event {} was booked as {booking:?}", event.event_id);
                            return Err(Finding::of(run, text));
                        }
                    }
                    _ => {}
                }
            }
            if ends && balance != 0 {
                return Err(Finding::of(run, format!("it is closed, and {balance} is not accounted for")));
            }
        }
        Ok(())
    }
}

/// The receipt in an activity's result.
fn receipt(result: Option<&Payloads>) -> Option<u64> {
    std::str::from_utf8(&result?.payloads.first()?.data).ok()?.parse().ok()
}
