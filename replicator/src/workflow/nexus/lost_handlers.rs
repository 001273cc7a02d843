//! Nexus handlers that a forced failover or a restore has lost: the caller's history shows the operation as started, but
//! no reachable cluster has the workflow that handles it, or that workflow's completion.
//!
//! A cluster that may lack writes asks for each handler that the started event links to (`request/ask_handler.rs`). If it
//! does not exist, the start request is sent again, with the same request id.

use alloc::{string::ToString, sync::Arc, vec::Vec};

use proto::{
    meridian::{
        errand::v1::{AskHandler, Errand as ExternalRequest, errand::What},
        nexus::v1::Outcome,
        persistence::v1::Compensation,
    },
    temporal::api::{
        common::v1::{Link, link, link::workflow_event::Reference},
        enums::v1::EventType,
        failure::v1::{ServerFailureInfo, failure::FailureInfo},
    },
};

use super::{Operation, events::failure};
use crate::{
    history::{event, event::Attributes},
    ids::{EventId, RunId},
    io::{CallOutcome, RefusalReason},
    namespace::{Namespace, NamespaceSnapshot},
    version::FailoverVersion,
    workflow::{
        MutableState,
        api_values::execution,
        conflicts::failover,
        external::{
            external_request::sender,
            pending::{ExternalKey, ExternalKind},
        },
        request,
        transaction::{draft::Draft, postponed::Postponed},
    },
};

/// Whether the run waits for an operation that a workflow handles.
#[must_use]
pub fn has_handlers(state: &MutableState) -> bool {
    state.operations.open().any(|(_, operation)| handler_of(operation).is_some())
}

pub(in crate::workflow) fn handler_of(operation: &Operation) -> Option<&link::WorkflowEvent> {
    linked_handler(&operation.start.as_ref()?.links)
}

fn handler_of_buffered_start(state: &MutableState, scheduled: EventId) -> Option<&link::WorkflowEvent> {
    state.local.buffered.iter().find_map(|event| match &event.attributes {
        Some(Attributes::NexusOperationStartedEventAttributes(it)) if it.scheduled_event_id == scheduled.0 => {
            linked_handler(&event.links)
        }
        _ => None,
    })
}

/// The workflow that the links of an operation's event name as its handler.
pub(in crate::workflow) fn linked_handler(links: &[Link]) -> Option<&link::WorkflowEvent> {
    links.iter().find_map(|link| match &link.variant {
        Some(link::Variant::WorkflowEvent(handler)) if RunId::parse(&handler.run_id).is_ok() => Some(handler),
        _ => None,
    })
}

/// Ask for the handlers of a run's operations, if a failover may have lost them or their completions. A rewound run always
/// asks, because its handlers may have reported while no run was waiting.
pub fn recheck(draft: &mut Draft<'_>, id: RunId) {
    let Some(state) = draft.runs.get(&id).map(|run| &run.state).filter(|state| state.execution.is_running()) else {
        return;
    };
    let is_in_doubt = |target: &Namespace, workflow: &str, since| {
        state.rewound_to().is_some() || draft.may_have_lost(target, workflow, since)
    };
    for question in questions(state, draft.namespace, draft.namespaces, is_in_doubt) {
        let run = draft.runs.get_mut(&id).expect("it was just read");
        question.put_into(&mut run.state);
        run.note_bookkeeping();
    }
}

/// Ask for the handlers of all operations of a run in `namespace`.
pub(in crate::workflow) fn recheck_all(state: &mut MutableState, namespace: &Namespace, all: &NamespaceSnapshot) {
    questions(state, namespace, all, |_, _, _| true).into_iter().for_each(|question| question.put_into(state));
}

/// The call that asks for the handler of one operation.
struct Question {
    scheduled: EventId,
    version: FailoverVersion,
    call: Compensation,
}

impl Question {
    fn put_into(self, state: &mut MutableState) {
        // Other compensations have the id of a task as their number, and no task has so low an id.
        state.put_compensation(ExternalKey::Compensation(self.scheduled.0).to_stored(), self.version, self.call);
    }
}

/// `is_in_doubt` gets a handler's namespace and workflow ID, and the version under which its operation was scheduled.
fn questions(
    state: &MutableState,
    namespace: &Namespace,
    all: &NamespaceSnapshot,
    is_in_doubt: impl Fn(&Namespace, &str, FailoverVersion) -> bool,
) -> Vec<Question> {
    let ask = |(scheduled, operation): (EventId, &Operation)| {
        if operation.is_restarting {
            return None;
        }
        let handler = handler_of(operation).or_else(|| handler_of_buffered_start(state, scheduled))?;
        let target = all.values().find(|other| other.name == handler.namespace)?;
        if !is_in_doubt(target, &handler.workflow_id, operation.version) {
            return None;
        }
        let attached_request_id = match &handler.reference {
            Some(Reference::RequestIdRef(attached))
                if attached.event_type() == EventType::WorkflowExecutionOptionsUpdated =>
            {
                attached.request_id.clone()
            }
            _ => Default::default(),
        };
        let what =
            What::AskHandler(AskHandler { request_id: operation.scheduled.request_id.clone(), attached_request_id });
        let from = Some(sender(state, namespace, scheduled, operation.version));
        let call = Compensation {
            namespace_id: target.id.to_string(),
            target: Some(execution(&handler.workflow_id, &handler.run_id)),
            request: Some(ExternalRequest { from, what: Some(what), wait_until: None }),
        };
        Some(Question { scheduled, version: operation.version, call })
    };
    state.operations.open().filter_map(ask).collect()
}

/// An operation that was scheduled under this version has just started. The old active cluster may have started it too, and have
/// taken its completion with it. The handler then answers the repeated request, and does not call back again by itself.
pub(super) fn recheck_after_start(draft: &mut Draft<'_>, id: RunId, scheduled_under: FailoverVersion) {
    if scheduled_under < draft.assignment.version && draft.may_lack_writes() {
        recheck(draft, id);
    }
}

/// Handle the response to the run's call with this key, if it asked for a handler.
///
/// # Errors
///
/// What must happen first. Nothing was changed.
pub fn handle_response(draft: &mut Draft<'_>, id: RunId, key: EventId, outcome: CallOutcome) -> Result<(), Postponed> {
    let is_lost = outcome == CallOutcome::Refused(RefusalReason::NotFound) && draft.require_active_for(id).is_ok();
    let Some(run) = draft.runs.get(&id).filter(|run| is_lost && run.state.execution.is_running()) else {
        return Ok(());
    };
    let Some(ExternalKind::Compensation(call)) = run.state.pending_externals.table.get(&key).map(|it| &it.kind) else {
        return Ok(());
    };
    let Some(What::AskHandler(asked)) = call.request.as_ref().and_then(|request| request.what.as_ref()) else {
        return Ok(());
    };
    let ExternalKey::Compensation(number) = ExternalKey::from_stored(key) else { return Ok(()) };
    let scheduled = EventId(number);
    let Some(operation) = run.state.operations.by_request_id(scheduled, &asked.request_id) else { return Ok(()) };
    if operation.cancellation.is_some() {
        cancel(draft, id, scheduled);
        return Ok(());
    }
    if !run.changes.batches.is_empty() || !run.changes.events.is_empty() {
        return Err(Postponed::AfterWrite);
    }
    let range = run.stored_events();
    let batches = draft.events(&range)?;
    let event = batches.iter().flat_map(|batch| batch.events()).find(|event| event::id(event) == scheduled);
    let run = draft.runs.get_mut(&id).expect("it was just read");
    let operation = run.state.operations.table.get_mut(&scheduled).expect("it was just read");
    if let Some(Attributes::NexusOperationScheduledEventAttributes(it)) = event.and_then(|it| it.attributes.as_ref()) {
        Arc::make_mut(&mut operation.scheduled).input.clone_from(&it.input);
    }
    operation.is_restarting = true;
    run.note_bookkeeping();
    Ok(())
}

fn cancel(draft: &mut Draft<'_>, id: RunId, scheduled: EventId) {
    let mut transition = draft.transition(id).expect("the run is loaded");
    failover::on_version_change(&mut transition);
    let info = FailureInfo::ServerFailureInfo(ServerFailureInfo { non_retryable: true });
    let failure = Some(failure(LOST_REASON, info));
    transition.end_operation(scheduled, Outcome { result: None, failure, is_canceled: true }, Vec::new());
    request::enforce_limit(draft, id);
    request::release_callers(draft, id);
}

/// The cause of a canceled operation whose handler is not started again.
pub const LOST_REASON: &str = "the workflow that handled the operation no longer exists after a failover";
