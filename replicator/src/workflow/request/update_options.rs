//! Change options of an open run, or let it stand for another request to start the workflow.

use alloc::{boxed::Box, format, vec::Vec};

use prost_types::FieldMask;
use proto::temporal::api::{
    common::v1::Priority,
    history::v1::WorkflowExecutionOptionsUpdatedEventAttributes,
    workflow::v1::WorkflowExecutionOptions,
    workflowservice::v1::{StartWorkflowExecutionRequest, UpdateWorkflowExecutionOptionsRequest},
};

use super::find;
use crate::{
    defects::{Defect, planted},
    history::event::{Attributes, HistoryEvent},
    ids::RunId,
    io::{Failure, Request, Response},
    workflow::{EventMeta, MutableState, draft::Draft, options::change_priority},
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    wanted: &UpdateWorkflowExecutionOptionsRequest,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    let mask = wanted.update_mask.as_ref();
    let priority = change(draft, run, wanted.workflow_execution_options.as_ref(), mask, &wanted.identity)?;
    Ok(Response::Options(Box::new(WorkflowExecutionOptions { priority, ..WorkflowExecutionOptions::default() })))
}

/// Change options of an open run; answers the priority that it has then.
pub(super) fn change(
    draft: &mut Draft<'_>,
    run: RunId,
    given: Option<&WorkflowExecutionOptions>,
    mask: Option<&FieldMask>,
    identity: &str,
) -> Result<Option<Priority>, Failure> {
    let mut transition = draft.transition(run).expect("the run is loaded");
    let before = transition.run.state.priority().cloned();
    let priority = changed(before.clone(), given, mask)?;
    if priority.clone().unwrap_or_default() != before.unwrap_or_default() {
        let attributes = WorkflowExecutionOptionsUpdatedEventAttributes {
            unset_versioning_override: true,
            identity: identity.into(),
            priority: priority.clone(),
            ..WorkflowExecutionOptionsUpdatedEventAttributes::default()
        };
        transition
            .receive(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(attributes), EventMeta::default());
    }
    Ok(priority.filter(|priority| *priority != Priority::default()))
}

/// The priority after a change.
pub(super) fn changed(
    mut priority: Option<Priority>,
    given: Option<&WorkflowExecutionOptions>,
    mask: Option<&FieldMask>,
) -> Result<Option<Priority>, Failure> {
    let missing = |field: &str| Failure::InvalidArgument(format!("{field} is required"));
    let given = given.ok_or_else(|| missing("WorkflowExecutionOptions"))?.priority.clone().unwrap_or_default();
    for path in &mask.ok_or_else(|| missing("UpdateMask"))?.paths {
        if change_priority(&mut priority, Some(&given), path) {
            continue;
        }
        let field = path.split('.').next().unwrap_or_default();
        return Err(match field {
            "versioning_override" | "time_skipping_config" => {
                Failure::Unimplemented(format!("{field} is not supported"))
            }
            _ => {
                let text = format!("error parsing UpdateMask: workflow options have no field {path:?}");
                Failure::InvalidArgument(text)
            }
        });
    }
    Ok(priority)
}

/// A start found an open run and uses it. Note what the caller wants to be noted. Answers whether the run stands for the
/// request from now on.
pub(super) fn attach(
    draft: &mut Draft<'_>,
    run: RunId,
    start: &StartWorkflowExecutionRequest,
) -> Result<bool, Failure> {
    let Some(options) = &start.on_conflict_options else { return Ok(false) };
    if options.attach_completion_callbacks && !options.attach_request_id {
        let text = "attaching request ID is required for attaching completion callbacks";
        return Err(Failure::InvalidArgument(text.into()));
    }
    let links = if options.attach_links { start.links.clone() } else { Vec::new() };
    let callbacks = if options.attach_completion_callbacks { start.completion_callbacks.clone() } else { Vec::new() };
    draft.require_room_for_callbacks(draft.runs[&run].state.waiting_callbacks().len(), callbacks.len())?;
    if options.attach_request_id || !links.is_empty() {
        let attached_request_id = if options.attach_request_id { start.request_id.clone() } else { Default::default() };
        let attributes = WorkflowExecutionOptionsUpdatedEventAttributes {
            attached_request_id,
            attached_completion_callbacks: callbacks,
            ..Default::default()
        };
        let meta = EventMeta { links, ..EventMeta::default() };
        let mut transition = draft.transition(run).expect("the run is loaded");
        transition.receive(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(attributes), meta);
    }
    Ok(options.attach_request_id)
}

/// Whether a run stands for a request to start the workflow that got it instead of a run of its own.
pub(crate) fn is_attached(state: &MutableState, request_id: &str) -> bool {
    !planted(Defect::JoinIsForgotten)
        && !request_id.is_empty()
        && (state.execution.options.attached.contains_key(request_id)
            || buffered(state).any(|attached| attached == request_id))
}

/// The same requests, of which no event tells yet.
pub(in crate::workflow) fn buffered(state: &MutableState) -> impl Iterator<Item = &str> {
    state.local.buffered.iter().filter_map(attached).filter(|attached| !attached.is_empty())
}

fn attached(event: &HistoryEvent) -> Option<&str> {
    match &event.attributes {
        Some(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(a)) => Some(&a.attached_request_id),
        _ => None,
    }
}
