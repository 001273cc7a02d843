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
    let too_long = ["reason", "identity", "request id"].into_iter().zip(texts).find(|(_, text)| sizes.id < text.len());
    if let Some((what, _)) = too_long {
        return Err(Error::invalid(format!("{what} is too long.")));
    }
    super::execution(namespace, Some(named))
}
