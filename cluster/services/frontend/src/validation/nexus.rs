//! Callbacks and standalone Nexus operations.

use prost::Message;
use proto::temporal::api::{
    common::v1::{Callback, callback::Variant},
    enums::v1::{NexusOperationIdConflictPolicy, NexusOperationIdReusePolicy},
    workflowservice::v1::StartNexusOperationExecutionRequest,
};
use replicator::nexus::{MAX_TOKEN_LENGTH, PREFIX, SYSTEM_URL};

use super::{
    Check, command_fields,
    limits::{SizeLimits, blob, links},
    refuse,
};
use crate::frontend::AllowedDestinations;

/// Validates callbacks for a namespace, and lowercases their header names.
pub(crate) fn callbacks(
    callbacks: &mut [Callback],
    allowed: &AllowedDestinations,
    namespace: &str,
    sizes: SizeLimits,
) -> Check {
    let (max_url, max_headers) = (sizes.callback_url, sizes.callback_headers);
    for callback in callbacks {
        links(&callback.links, sizes)?;
        let Some(Variant::Nexus(to)) = &mut callback.variant else {
            return refuse("completion_callbacks: only the variant nexus is supported, not internal or nexus_handler");
        };
        if max_url < to.url.len() {
            return refuse(format!("invalid url: url length longer than max length allowed of {max_url}"));
        }
        if to.url != SYSTEM_URL
            && let Err(reason) = allowed().check_url(namespace, &to.url)
        {
            return refuse(format!("invalid url: {reason}"));
        }
        if max_headers < to.header.iter().map(|(name, value)| name.len() + value.len()).sum() {
            return refuse(format!("invalid header: header size longer than max allowed size of {max_headers}"));
        }
        to.header =
            std::mem::take(&mut to.header).into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
    }
    Ok(())
}

/// The token by which a handler identifies an operation.
pub(crate) fn operation_token(token: &str) -> Check {
    if token.len() <= MAX_TOKEN_LENGTH {
        return Ok(());
    }
    refuse(format!("operation token length exceeds allowed limit ({}/{MAX_TOKEN_LENGTH})", token.len()))
}

/// The id of a standalone operation. It has to fit into a workflow id.
pub(crate) fn operation_id(id: &str, sizes: SizeLimits) -> Check {
    let max = sizes.id.saturating_sub(PREFIX.len());
    match id.len() {
        0 => refuse("operation_id is required"),
        length if max < length => refuse(format!("operation_id exceeds length limit. Length={length} Limit={max}")),
        _ => Ok(()),
    }
}

/// The start of a standalone operation.
pub(crate) fn standalone_operation(request: &StartNexusOperationExecutionRequest, sizes: SizeLimits) -> Check {
    for (field, name) in
        [("endpoint", &request.endpoint), ("service", &request.service), ("operation", &request.operation)]
    {
        if name.is_empty() {
            return refuse(format!("{field} is required"));
        }
    }
    command_fields(&request.request_id, &request.identity, "", sizes)?;
    if NexusOperationIdReusePolicy::try_from(request.id_reuse_policy).is_err() {
        return refuse(format!("unsupported id_reuse_policy: {}", request.id_reuse_policy));
    }
    if NexusOperationIdConflictPolicy::try_from(request.id_conflict_policy).is_err() {
        return refuse(format!("unsupported id_conflict_policy: {}", request.id_conflict_policy));
    }
    if let Some(metadata) = &request.user_metadata {
        for (field, text, max) in [("summary", &metadata.summary, 400), ("details", &metadata.details, 20_000)] {
            if max < text.as_ref().map_or(0, Message::encoded_len) {
                return refuse(format!("user_metadata.{field} exceeds size limit of {max}"));
            }
        }
    }
    links(&request.links, sizes)?;
    blob(request.input.as_ref(), sizes)
}
