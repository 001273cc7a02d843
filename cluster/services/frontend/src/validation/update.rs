//! Updates.

use proto::temporal::api::{
    enums::v1::UpdateWorkflowExecutionLifecycleStage as Stage, update::v1::UpdateRef,
    workflowservice::v1::UpdateWorkflowExecutionRequest,
};

use super::{
    Check,
    limits::{SizeLimits, blob, links, serialization_context},
    refuse,
};
use crate::errors::Error;

/// The contents of an update request. Its workflow is checked with the execution. A caller that names no stage waits
/// for the outcome.
pub(crate) fn update(request: &mut UpdateWorkflowExecutionRequest, sizes: SizeLimits) -> Check {
    let Some(inner) = &request.request else { return refuse("Update request is not set on request.") };
    let Some(meta) = &inner.meta else { return refuse("Update meta is not set on request.") };
    if sizes.id < meta.update_id.len() {
        return refuse("UpdateId length exceeds limit.");
    }
    let Some(input) = &inner.input else { return refuse("Update input is not set on request.") };
    if input.name.is_empty() {
        return refuse("Update name is not set on request.");
    }
    if !inner.completion_callbacks.is_empty() && inner.request_id.is_empty() {
        return refuse("invalid *update.Request: request_id is required when completion_callbacks are set");
    }
    links(&inner.links, sizes)?;
    serialization_context(inner.propagated_nexus_serialization_context.as_ref(), sizes)?;
    blob(input.args.as_ref(), sizes)?;
    let policy = request.wait_policy.get_or_insert_default();
    match policy.lifecycle_stage() {
        Stage::Unspecified => policy.set_lifecycle_stage(Stage::Completed),
        Stage::Admitted => {
            let text = "UpdateWorkflowExecution issued asynchronously and waiting on update admitted is not supported.";
            return Err(Error::NotAllowed(text));
        }
        Stage::Accepted | Stage::Completed => {}
    }
    Ok(())
}

/// The reference to an update that a caller polls.
pub(crate) fn update_ref(named: Option<&UpdateRef>, sizes: SizeLimits) -> Result<&UpdateRef, Error> {
    let named = named.ok_or_else(|| Error::invalid("UpdateRef is not set on request."))?;
    if sizes.id < named.update_id.len() {
        return Err(Error::invalid("UpdateId length exceeds limit."));
    }
    Ok(named)
}
