//! Update the options of an open run, or attach another start request to it.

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
    history::event::Attributes,
    ids::RunId,
    io::{Failure, Request, Response},
    routing::Version,
    workflow::{
        EventMeta, MutableState, state::options::change_priority, transaction::draft::Draft, versions::overrides,
    },
};

pub(super) fn handle(
    draft: &mut Draft<'_>,
    request: &Request,
    params: &UpdateWorkflowExecutionOptionsRequest,
) -> Result<Response, Failure> {
    let run = find::open_run(draft, request)?;
    let mask = params.update_mask.as_ref();
    let options = change(draft, run, params.workflow_execution_options.as_ref(), mask, &params.identity)?;
    Ok(Response::Options(Box::new(options)))
}

/// Update the options of an open run. Returns the resulting options.
pub(super) fn change(
    draft: &mut Draft<'_>,
    run: RunId,
    given: Option<&WorkflowExecutionOptions>,
    mask: Option<&FieldMask>,
    identity: &str,
) -> Result<WorkflowExecutionOptions, Failure> {
    let state = &draft.runs[&run].state;
    let before = WorkflowExecutionOptions {
        priority: state.priority().cloned(),
        versioning_override: state.versioning_override().cloned(),
        ..WorkflowExecutionOptions::default()
    };
    let mut options = changed(before.clone(), state.execution.worker_version(), given, mask)?;
    let changes_override = options.versioning_override != before.versioning_override;
    if changes_override {
        draft.check_override(options.versioning_override.as_ref(), state.execution.start.task_queue())?;
    }
    // After a failover, the same value is recorded again: it must override a change that the old cluster has not sent.
    let (stamps, version) = (state.setting_versions(), draft.assignment.version);
    let has_failed_over = state.execution.start.version < version || state.chain.has_runs_before(version);
    let is_named = |field: &str| mask.iter().flat_map(|mask| &mask.paths).any(|path| path.starts_with(field));
    let confirms = |field, stamp| has_failed_over && stamp < version.0 && is_named(field) && draft.may_lack_writes();
    let sets_override = changes_override || confirms("versioning_override", stamps.versioning_override);
    let priority = options.priority.clone().unwrap_or_default();
    let sets_priority = priority != before.priority.unwrap_or_default() || confirms("priority", stamps.priority);
    if sets_override || sets_priority {
        // Temporal records all options. Where a branch can lose, the event must show which of them the caller set.
        let records_all = !draft.namespace.has_members_other_than(draft.topology.current());
        let sets_override = sets_override || records_all;
        let attributes = WorkflowExecutionOptionsUpdatedEventAttributes {
            unset_versioning_override: sets_override && options.versioning_override.is_none(),
            versioning_override: options.versioning_override.clone().filter(|_| sets_override),
            identity: identity.into(),
            priority: if sets_priority { Some(priority) } else { options.priority.clone().filter(|_| records_all) },
            ..WorkflowExecutionOptionsUpdatedEventAttributes::default()
        };
        let mut transition = draft.transition(run).expect("the run is loaded");
        transition.record_or_buffer(
            Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(attributes),
            EventMeta::default(),
        );
    }
    options.priority.take_if(|priority| *priority == Priority::default());
    Ok(options)
}

/// The options after applying a change. `version` is the run's worker version.
pub(super) fn changed(
    mut options: WorkflowExecutionOptions,
    version: Option<Version>,
    given: Option<&WorkflowExecutionOptions>,
    mask: Option<&FieldMask>,
) -> Result<WorkflowExecutionOptions, Failure> {
    let missing = |field: &str| Failure::InvalidArgument(format!("{field} is required"));
    let given = given.ok_or_else(|| missing("WorkflowExecutionOptions"))?;
    let priority = given.priority.clone().unwrap_or_default();
    for path in &mask.ok_or_else(|| missing("UpdateMask"))?.paths {
        match path.split('.').next().unwrap_or_default() {
            _ if change_priority(&mut options.priority, Some(&priority), path) => {}
            "versioning_override" => {
                let normal =
                    given.versioning_override.as_ref().map(|given| overrides::normalize(given, version.clone()));
                options.versioning_override = normal.transpose().map_err(Failure::InvalidArgument)?;
            }
            field @ "time_skipping_config" => return Err(Failure::Unimplemented(format!("{field} is not supported"))),
            _ => {
                let text = format!("error parsing UpdateMask: workflow options have no field {path:?}");
                return Err(Failure::InvalidArgument(text));
            }
        }
    }
    Ok(options)
}

/// Apply the on-conflict options of a start request that uses an existing open run. Returns whether its request id was
/// attached to the run.
pub(in crate::workflow) fn attach(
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
    draft.check_callback_limit(draft.runs[&run].callback_count(), callbacks.len())?;
    if options.attach_request_id || !links.is_empty() {
        let attached_request_id = if options.attach_request_id { start.request_id.clone() } else { Default::default() };
        let attributes = WorkflowExecutionOptionsUpdatedEventAttributes {
            attached_request_id,
            attached_completion_callbacks: callbacks,
            ..Default::default()
        };
        let meta = EventMeta { links, ..EventMeta::default() };
        let mut transition = draft.transition(run).expect("the run is loaded");
        transition.record_or_buffer(Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(attributes), meta);
    }
    Ok(options.attach_request_id)
}

/// Whether a start request with this id was attached to the run instead of starting its own.
pub(in crate::workflow) fn is_attached(state: &MutableState, request_id: &str) -> bool {
    !request_id.is_empty()
        && (state.execution.options.attached_requests.contains_key(request_id)
            || state.buffered_request_ids().any(|attached| attached == request_id))
}

/// Whether a start request with this id started the run, or was attached to it.
pub(crate) fn has_start_request(state: &MutableState, request_id: &str) -> bool {
    !request_id.is_empty() && state.execution.start.request_id == request_id || is_attached(state, request_id)
}
