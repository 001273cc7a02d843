//! Lists the workflows of a job. Each checkpoint has those of one page, so the list is read from the job's history.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::rewind::v1::ListRewoundWorkflowsResponse,
    temporal::api::{
        history::v1::history_event::Attributes,
        workflowservice::v1::{GetWorkflowExecutionHistoryRequest, GetWorkflowExecutionHistoryResponse},
    },
};
use replicator::{ids::WorkflowKey, namespace::Namespace, workflow::kinds::BatchJobState};

use super::calls::execution;
use crate::{errors::Error, frontend::Frontend};

impl Frontend {
    pub(crate) async fn rewound_workflows(
        &self,
        namespace: &Arc<Namespace>,
        job: &WorkflowKey,
        next_page_token: Bytes,
    ) -> Result<ListRewoundWorkflowsResponse, Error> {
        let request = GetWorkflowExecutionHistoryRequest {
            namespace: namespace.name.clone(),
            execution: Some(execution(job.workflow.as_str(), "")),
            next_page_token,
            skip_archival: true,
            ..Default::default()
        };
        let response = self.call_as_client(namespace, "GetWorkflowExecutionHistory", request.encode_to_vec().into());
        let page = GetWorkflowExecutionHistoryResponse::decode(Box::pin(response).await?)
            .map_err(|error| Error::Internal(format!("cannot decode the history: {error}")))?;
        let checkpoints = page.history.unwrap_or_default().events.into_iter().filter_map(|event| {
            let Attributes::WorkflowPropertiesModifiedEventAttributes(it) = event.attributes? else { return None };
            BatchJobState::decode_or_default(&it.upserted_memo?.fields).progress.rewind
        });
        let workflows = checkpoints.flat_map(|checkpoint| checkpoint.workflows).collect();
        Ok(ListRewoundWorkflowsResponse { workflows, next_page_token: page.next_page_token })
    }
}
