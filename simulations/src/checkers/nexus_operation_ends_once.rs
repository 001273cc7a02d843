//! A Nexus operation ends once, with the outcome that its handler determines. That it ends at all is checked as part of
//! quiescence.

use std::collections::BTreeMap;

use replicator::{
    history::event::{self, Attributes, HistoryEvent, OperationEvent},
    time::Timestamp,
    workflow::nexus::lost_handlers::LOST_REASON,
};

use super::{Checker, Finding, Observation, QuiescentWorld, state_of, workflows::Workflows};
use crate::{
    exemption::{Exemption, Exemptions},
    program::{CANCELLED, NEVER, OPERATION_TIMEOUT, SYNCHRONOUS},
    trace::name,
};

/// Reads the callers' histories once the world is quiescent.
pub(super) struct NexusOperationEndsOnce {
    /// Whether any run has had an operation.
    is_used: bool,
    has_steady_clocks: bool,
}

impl NexusOperationEndsOnce {
    pub(super) fn new(has_steady_clocks: bool) -> Self {
        Self { is_used: false, has_steady_clocks }
    }
}

impl Checker for NexusOperationEndsOnce {
    fn invariant(&self) -> &'static str {
        "a Nexus operation ends once, with its handler's outcome"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        let Observation::Committed { runs, .. } = seen else { return Ok(()) };
        self.is_used |= runs.iter().any(|run| !run.operations.table.is_empty());
        let mut standalone = runs.iter().filter(|run| run.is_operation());
        match standalone.find(|run| run.is_open() == run.describe_operation(Timestamp::ZERO).outcome.is_some()) {
            Some(run) => Err(Finding::of(&run.run, "the run and its operation do not end together".into())),
            None => Ok(()),
        }
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        for (cluster, store) in world.stores.iter().enumerate().filter(|_| self.is_used) {
            for run in store.runs() {
                let state = state_of(store, run)?;
                if state.callbacks.due().next().is_some() {
                    return Err(Finding::of(run, format!("{} would deliver its callback again", name(cluster))));
                }
            }
        }
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let mut runs = workflows.values().filter(|_| self.is_used).flat_map(|workflow| workflow.runs.values());
        runs.try_for_each(|run| {
            check(self, run.current().events(), exemptions).map_err(|text| Finding::of(run.key(), text))
        })
    }
}

fn check<'a>(
    world: &NexusOperationEndsOnce,
    events: impl Iterator<Item = &'a HistoryEvent>,
    exemptions: &mut Exemptions,
) -> Result<(), String> {
    let mut pending = BTreeMap::new();
    for event in events {
        let (Some(attributes), Some(time)) = (&event.attributes, event.event_time.map(Timestamp::from)) else {
            continue;
        };
        if let Attributes::NexusOperationScheduledEventAttributes(scheduled) = attributes {
            pending.insert(scheduled.request_id.as_str(), (scheduled.operation.as_str(), time, event.version));
        }
        let Some((_, OperationEvent::Closed(request))) = event::operation_event(attributes) else { continue };
        let (handler, began, version) =
            pending.remove(request).ok_or_else(|| format!("{request} ends and is not pending"))?;
        let is_right = match attributes {
            Attributes::NexusOperationCompletedEventAttributes(done) => done.result.as_ref().is_some_and(|result| {
                (result.data == request) == (handler == SYNCHRONOUS) && handler != NEVER && !handler.ends_with("fail")
            }),
            Attributes::NexusOperationFailedEventAttributes(_) => handler.ends_with("fail"),
            Attributes::NexusOperationCanceledEventAttributes(canceled) => {
                let cause = canceled.failure.as_ref().and_then(|failure| failure.cause.as_ref());
                handler == CANCELLED || cause.is_some_and(|cause| cause.message == LOST_REASON)
            }
            // The winner writes a losing branch's timeout again, and its clock may be behind.
            _ if handler == NEVER && version != event.version && !world.has_steady_clocks => {
                exemptions.hit_if(time < began + OPERATION_TIMEOUT, Exemption::EarlyOperationTimeout);
                true
            }
            _ => handler == NEVER && began + OPERATION_TIMEOUT <= time,
        };
        if !is_right {
            return Err(format!("the operation {handler:?} ends with {:?}", event.event_type()));
        }
    }
    Ok(())
}
