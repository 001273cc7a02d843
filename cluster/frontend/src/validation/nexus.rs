//! Callbacks and standalone Nexus operations.

use prost::Message;
use proto::temporal::api::{
    common::v1::{Callback, callback::Variant},
    enums::v1::{NexusOperationIdConflictPolicy, NexusOperationIdReusePolicy},
    workflowservice::v1::StartNexusOperationExecutionRequest,
};
use replicator::nexus::{LONGEST_TOKEN, PREFIX, SYSTEM_URL};

use super::{
    Check,
    limits::{Sizes, blob, links},
    order, refuse,
};
use crate::frontend::Allowed;

/// Validates callbacks for a namespace, and lowercases their header names.
pub(crate) fn callbacks(callbacks: &mut [Callback], allowed: &Allowed, namespace: &str) -> Check {
    for callback in callbacks {
        links(&callback.links)?;
        let Some(Variant::Nexus(to)) = &mut callback.variant else {
            return refuse("completion_callbacks: only the variant nexus is supported");
        };
        if LONGEST_URL < to.url.len() {
            return refuse(format!("invalid url: url length longer than max length allowed of {LONGEST_URL}"));
        }
        if to.url != SYSTEM_URL
            && let Err(why) = allowed().check_url(namespace, &to.url)
        {
            return refuse(format!("invalid url: {why}"));
        }
        if LARGEST_HEADER < to.header.iter().map(|(name, value)| name.len() + value.len()).sum() {
            return refuse(format!("invalid header: header size longer than max allowed size of {LARGEST_HEADER}"));
        }
        to.header =
            std::mem::take(&mut to.header).into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
    }
    Ok(())
}

/// The token by which a handler identifies an operation.
pub(crate) fn operation_token(token: &str) -> Check {
    if token.len() <= LONGEST_TOKEN {
        return Ok(());
    }
    refuse(format!("operation token length exceeds allowed limit ({}/{LONGEST_TOKEN})", token.len()))
}

/// The id of a standalone operation. It has to fit into a workflow id.
pub(crate) fn operation_id(id: &str, sizes: Sizes) -> Check {
    let most = sizes.id.saturating_sub(PREFIX.len());
    match id.len() {
        0 => refuse("operation_id is required"),
        length if most < length => refuse(format!("operation_id exceeds length limit. Length={length} Limit={most}")),
        _ => Ok(()),
    }
}

/// The start of a standalone operation.
pub(crate) fn standalone_operation(request: &StartNexusOperationExecutionRequest, sizes: Sizes) -> Check {
    for (field, name) in
        [("endpoint", &request.endpoint), ("service", &request.service), ("operation", &request.operation)]
    {
        if name.is_empty() {
            return refuse(format!("{field} is required"));
        }
    }
    order(&request.request_id, &request.identity, "", sizes)?;
    if NexusOperationIdReusePolicy::try_from(request.id_reuse_policy).is_err() {
        return refuse(format!("unsupported id_reuse_policy: {}", request.id_reuse_policy));
    }
    if NexusOperationIdConflictPolicy::try_from(request.id_conflict_policy).is_err() {
        return refuse(format!("unsupported id_conflict_policy: {}", request.id_conflict_policy));
    }
    if let Some(said) = &request.user_metadata {
        for (field, text, most) in [("summary", &said.summary, 400), ("details", &said.details, 20_000)] {
            if most < text.as_ref().map_or(0, Message::encoded_len) {
                return refuse(format!("user_metadata.{field} exceeds size limit of {most}"));
            }
        }
    }
    links(&request.links)?;
    blob(request.input.as_ref(), sizes)
}

/// Maximum size of a callback's URL, and of all its headers, in bytes.
const LONGEST_URL: usize = 1000;
const LARGEST_HEADER: usize = 8192;
