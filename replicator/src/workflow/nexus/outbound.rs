//! The requests that a run has to send to Nexus handlers and callback receivers, and how it handles the responses.

use alloc::{
    string::{String, ToString},
    sync::Arc,
    vec::Vec,
};

use proto::{
    meridian::nexus::v1::{Callback, Completion, Outcome, Reference},
    temporal::api::{
        common::v1::{Link, callback, link, link::workflow_event},
        enums::v1::{CallbackState, EventType},
    },
};

use super::{attempts, lost_handlers};
use crate::{
    ids::EventId,
    io::{Delivery, Outbound, OutboundId, Purpose},
    namespace::Namespace,
    nexus,
    time::{Timestamp, duration},
    version::FailoverVersion,
    workflow::{
        ExecutionKind, MutableState,
        conflicts::failover,
        request,
        transaction::{
            changes::CloseStep,
            draft::{Draft, Transition},
        },
    },
};

/// An outbound request that a run needs to have sent.
#[derive(Clone, Copy, Debug)]
pub struct PendingOutbound<'a> {
    /// What the request is for.
    pub purpose: Purpose,
    /// The version of the event that caused the request.
    pub version: FailoverVersion,
    /// The earliest time at which to send it.
    pub due: Timestamp,
    /// The name of the endpoint, or the origin of the URL.
    pub destination: &'a str,
}

/// All pending outbound requests of a run.
pub fn pending_outbound(state: &MutableState) -> impl Iterator<Item = PendingOutbound<'_>> {
    let operations = state.operations.open().filter_map(|(scheduled, operation)| {
        let (purpose, attempts) = match operation.token().filter(|_| !operation.is_restarting) {
            None => (Purpose::Start(scheduled), Some(&*operation.attempts)),
            Some(_) => (Purpose::Cancel(scheduled), operation.cancelling()?.attempts.as_ref()),
        };
        let destination = &operation.scheduled.endpoint;
        Some(PendingOutbound { purpose, version: operation.version, due: attempts::due(attempts), destination })
    });
    let callbacks = state.callbacks.due().map(|(number, callback)| PendingOutbound {
        purpose: Purpose::Callback(number),
        version: state.last_write_version(),
        due: attempts::due(callback.progress.as_ref().and_then(|progress| progress.attempts.as_ref())),
        destination: receiver(callback).map_or("", |receiver| nexus::origin(&receiver.url)),
    });
    operations.chain(callbacks)
}

fn receiver(callback: &Callback) -> Option<&callback::Nexus> {
    match callback.callback.as_ref()?.variant.as_ref()? {
        callback::Variant::Nexus(receiver) => Some(receiver),
        _ => None,
    }
}

/// Build a request that [`pending_outbound`] lists.
#[must_use]
pub fn request(state: &MutableState, namespace: &Namespace, purpose: Purpose, now: Timestamp) -> Outbound {
    let pending = |scheduled| state.operations.get(scheduled).expect("the request is pending");
    match purpose {
        Purpose::Start(scheduled) => {
            let pending = pending(scheduled);
            let mut operation = pending.scheduled.clone();
            if state.is_operation() {
                Arc::make_mut(&mut operation).input = state.only_input();
            }
            let reference = Reference {
                namespace_id: namespace.id.to_string(),
                workflow_id: state.run.workflow.workflow.to_string(),
                // Unchanged by a reset, so that the handler sees the same request.
                run_id: state.lineage.original_run(state.run.run, scheduled).to_string(),
                event_id: scheduled.0,
                version: pending.version.0,
                request_id: operation.request_id.clone(),
            };
            let once_started = Some(duration(operation.start_to_close_timeout.as_ref())).filter(|time| !time.is_zero());
            let timeout = pending.expiration().map(|end| end.since(now)).into_iter().chain(once_started).min();
            let link = link(state, namespace, event(scheduled, EventType::NexusOperationScheduled));
            Outbound::Start { operation, reference, link: link.into(), timeout }
        }
        Purpose::Cancel(scheduled) => {
            let pending = pending(scheduled);
            Outbound::Cancel { operation: pending.scheduled.clone(), token: pending.token().unwrap_or_default().into() }
        }
        Purpose::Callback(number) => {
            let callback = state.callbacks.table.get(&number).expect("the request is pending");
            let to = receiver(callback).cloned().unwrap_or_default();
            let began = match callback.request_id.as_str() {
                "" => event(EventId::FIRST, EventType::WorkflowExecutionStarted),
                request => workflow_event::Reference::RequestIdRef(workflow_event::RequestIdReference {
                    request_id: request.into(),
                    event_type: match &callback.update {
                        Some(update) if !update.is_attached => EventType::WorkflowExecutionUpdateAccepted.into(),
                        _ => EventType::WorkflowExecutionOptionsUpdated.into(),
                    },
                }),
            };
            let (start_time, close_time) = match &callback.update {
                Some(update) => (callback.registered, update.end),
                None => {
                    (Some(state.execution.start.time.into()), state.execution.close().map(|close| close.time.into()))
                }
            };
            let completion = Completion {
                outcome: state.callbacks.outcome(callback).cloned(),
                close_time,
                operation_token: to.header.get("nexus-operation-token").cloned().unwrap_or_default(),
                start_time,
                links: [link(state, namespace, began)].into(),
            };
            Outbound::Callback { to, completion: Arc::new(completion) }
        }
    }
}

fn event(event: EventId, kind: EventType) -> workflow_event::Reference {
    workflow_event::Reference::EventRef(workflow_event::EventReference { event_id: event.0, event_type: kind.into() })
}

/// A link to an event of a workflow, or to a standalone activity or operation.
fn link(state: &MutableState, namespace: &Namespace, reference: workflow_event::Reference) -> Link {
    let (namespace, run_id) = (namespace.name.clone(), state.run.run.to_string());
    let id = String::from(state.public_id());
    let variant = match state.kind() {
        ExecutionKind::StandaloneOperation => {
            link::Variant::NexusOperation(link::NexusOperation { namespace, operation_id: id, run_id })
        }
        ExecutionKind::StandaloneActivity => {
            link::Variant::Activity(link::Activity { namespace, activity_id: id, run_id })
        }
        ExecutionKind::Workflow | ExecutionKind::Schedule | ExecutionKind::BatchJob => {
            let workflow_id = state.run.workflow.workflow.to_string();
            link::Variant::WorkflowEvent(link::WorkflowEvent {
                namespace,
                workflow_id,
                run_id,
                reference: Some(reference),
            })
        }
    };
    Link { variant: Some(variant) }
}

/// Handle the result of a request.
pub fn conclude(draft: &mut Draft<'_>, id: &OutboundId, delivery: Delivery) {
    let run = id.run.run;
    if draft.require_active_for(run).is_err() {
        return;
    }
    let Some(mut transition) = draft.transition(run) else { return };
    let state = &transition.run.state;
    if state.execution.is_zombie()
        || !pending_outbound(state).any(|pending| (pending.purpose, pending.version) == (id.purpose, id.version))
    {
        return;
    }
    transition.run.changes.note_update();
    match id.purpose {
        Purpose::Start(scheduled) => {
            let is_first_start = transition.run.state.operations.get(scheduled).is_some_and(|it| it.token().is_none());
            transition.conclude_start(scheduled, delivery);
            if is_first_start {
                lost_handlers::recheck_after_start(draft, run, id.version);
            }
        }
        Purpose::Cancel(scheduled) => transition.conclude_cancel(scheduled, delivery),
        Purpose::Callback(number) => return transition.conclude_callback(number, &delivery),
    }
    request::enforce_limit(draft, run);
    request::release_callers(draft, run);
}

impl Transition<'_> {
    fn conclude_start(&mut self, scheduled: EventId, delivery: Delivery) {
        failover::on_version_change(self);
        let Some(operation) = self.run.state.operations.table.get_mut(&scheduled) else { return };
        attempts::record(&mut operation.attempts, &delivery, self.now, self.entropy);
        if matches!(delivery, Delivery::Started(..)) && core::mem::take(&mut operation.is_restarting) {
            Arc::make_mut(&mut operation.scheduled).input = None;
        }
        match delivery {
            Delivery::Started(token, links) => self.start_operation(scheduled, token, links, self.now),
            Delivery::Ended(outcome, links) => self.end_operation(scheduled, outcome, links),
            Delivery::Accepted => self.end_operation(scheduled, Outcome::default(), Vec::new()),
            Delivery::Refused(failure) => {
                self.end_operation(scheduled, Outcome { failure: Some(failure), ..Outcome::default() }, Vec::new())
            }
            Delivery::Failed(_) | Delivery::Blocked(..) => {}
        }
    }

    fn conclude_cancel(&mut self, scheduled: EventId, delivery: Delivery) {
        failover::on_version_change(self);
        let operation = self.run.state.operations.table.get_mut(&scheduled);
        let Some(cancellation) = operation.and_then(|operation| operation.cancellation.as_mut()) else { return };
        attempts::record(cancellation.attempts.get_or_insert_default(), &delivery, self.now, self.entropy);
        match delivery {
            Delivery::Started(..) | Delivery::Ended(..) | Delivery::Accepted => self.resolve_cancel(scheduled, None),
            Delivery::Refused(failure) => self.resolve_cancel(scheduled, Some(failure)),
            Delivery::Failed(_) | Delivery::Blocked(..) => {}
        }
    }

    fn conclude_callback(&mut self, number: u32, delivery: &Delivery) {
        let callbacks = &mut self.run.state.callbacks;
        let mut progress =
            callbacks.table.get(&number).and_then(|callback| callback.progress.clone()).unwrap_or_default();
        attempts::record(progress.attempts.get_or_insert_default(), delivery, self.now, self.entropy);
        progress.set_state(match delivery {
            Delivery::Started(..) | Delivery::Ended(..) | Delivery::Accepted => CallbackState::Succeeded,
            Delivery::Refused(_) => CallbackState::Failed,
            Delivery::Failed(_) | Delivery::Blocked(..) => CallbackState::Scheduled,
        });
        if progress.state() != CallbackState::Scheduled {
            self.run.changes.request(CloseStep::ReplicateCallbacks);
        }
        callbacks.advance(number, progress);
    }
}
