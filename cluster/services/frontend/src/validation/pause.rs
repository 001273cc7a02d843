//! Requests to pause and unpause a workflow.

use proto::temporal::api::common::v1::WorkflowExecution;
use replicator::ids::{NamespaceId, RunId, WorkflowKey};

use super::SizeLimits;
use crate::errors::Error;

/// The workflow and, if one is named, the run. `texts`: reason, identity and request id.
pub(crate) fn pause(
    namespace: NamespaceId,
    named: &WorkflowExecution,
    texts: [&String; 3],
    sizes: SizeLimits,
) -> Result<(WorkflowKey, Option<RunId>), Error> {
    if named.workflow_id.is_empty() {
        return Err(Error::invalid("Can't load workflow execution.  WorkflowId not set."));
    }
    if !named.run_id.is_empty() && RunId::parse(&named.run_id).is_err() {
        return Err(Error::invalid("RunId is not valid UUID."));
    }
    pause_texts(texts, sizes)?;
    super::execution(namespace, Some(named))
}

/// The reason, the identity and the request id of a pause. The run's state keeps them.
pub(crate) fn pause_texts(texts: [&String; 3], sizes: SizeLimits) -> Result<(), Error> {
    let too_long = ["reason", "identity", "request id"].into_iter().zip(texts).find(|(_, text)| sizes.id < text.len());
    too_long.map_or(Ok(()), |(what, _)| Err(Error::invalid(format!("{what} is too long."))))
}
