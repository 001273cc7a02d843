//! Applies a batch job's operation to one workflow, by making the call that a client would make. The request id is
//! derived from the job, so the calls of a repeated page are deduplicated.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use proto::temporal::api::{
    common::v1::{ResetOptions, WorkflowExecution, reset_options::Target},
    enums::v1::EventType,
    history::v1::HistoryEvent,
    workflowservice::v1::{
        self as api, reset_activity_request, start_batch_operation_request::Operation, unpause_activity_request,
        update_activity_options_request,
    },
};
use replicator::{namespace::Namespace, workflow::comparison::digest};
use tonic::metadata::{MetadataMap, MetadataValue};

use super::Job;
use crate::{
    access_control::Origin, batch_calls::BATCH_HEADER, batch_request::reset_options, caller::Caller, errors::Error,
    frontend::Frontend, rpcs::handled, validation::SizeLimits,
};

impl Job {
    /// A request ID that does not grow with any other ID. The start time tells apart two jobs that have had the same job ID.
    fn fixed_request_id(&self) -> String {
        format!("{:016x}-{:016x}", digest::of_message(&self.request.job_id), self.start_time.0)
    }

    /// The request ID of the call for one run. It is the same in every process that may repeat the call.
    fn request_id(&self, target: &WorkflowExecution, max_length: usize) -> String {
        let joined = format!("{} {} {}", self.request.job_id, target.workflow_id, target.run_id);
        if self.progress.has_fixed_request_ids || max_length < joined.len() { self.fixed_request_id() } else { joined }
    }
}

impl Frontend {
    pub(super) async fn apply_batch_operation(
        &self,
        namespace: &Arc<Namespace>,
        job: &Job,
        target: &WorkflowExecution,
    ) -> Result<(), Error> {
        let max_id_length = SizeLimits::for_namespace(&self.limits, &namespace.name).id;
        let (request_id, fixed_request_id) = (job.request_id(target, max_id_length), job.fixed_request_id());
        let job = &job.request;
        let name = || namespace.name.clone();
        let execution = Some(target.clone());
        let reason = job.reason.clone();
        let (method, request) =
            match job.operation.as_ref().ok_or_else(|| Error::invalid("the batch job has no operation"))? {
                Operation::TerminationOperation(operation) => {
                    let request = api::TerminateWorkflowExecutionRequest {
                        namespace: name(),
                        workflow_execution: execution,
                        reason,
                        details: operation.details.clone(),
                        identity: operation.identity.clone(),
                        ..Default::default()
                    };
                    ("TerminateWorkflowExecution", request.encode_to_vec())
                }
                Operation::SignalOperation(operation) => {
                    let request = api::SignalWorkflowExecutionRequest {
                        namespace: name(),
                        workflow_execution: execution,
                        signal_name: operation.signal.clone(),
                        input: operation.input.clone(),
                        header: operation.header.clone(),
                        identity: operation.identity.clone(),
                        request_id,
                        ..Default::default()
                    };
                    ("SignalWorkflowExecution", request.encode_to_vec())
                }
                Operation::CancellationOperation(operation) => {
                    let request = api::RequestCancelWorkflowExecutionRequest {
                        namespace: name(),
                        workflow_execution: execution,
                        identity: operation.identity.clone(),
                        request_id,
                        reason,
                        ..Default::default()
                    };
                    ("RequestCancelWorkflowExecution", request.encode_to_vec())
                }
                Operation::DeletionOperation(_) => {
                    let request =
                        api::DeleteWorkflowExecutionRequest { namespace: name(), workflow_execution: execution };
                    ("DeleteWorkflowExecution", request.encode_to_vec())
                }
                Operation::ResetOperation(operation) => {
                    let event = self.reset_point(namespace, target, &reset_options(operation)).await?;
                    let options = reset_options(operation);
                    #[allow(deprecated, reason = "clients still send it")]
                    let request = api::ResetWorkflowExecutionRequest {
                        namespace: name(),
                        workflow_execution: execution,
                        reason,
                        workflow_task_finish_event_id: event,
                        // The query may find several runs of a workflow. The newest comes first, and the others are then repeats.
                        request_id: fixed_request_id,
                        reset_reapply_type: options.reset_reapply_type,
                        reset_reapply_exclude_types: options.reset_reapply_exclude_types,
                        post_reset_operations: operation.post_reset_operations.clone(),
                        identity: operation.identity.clone(),
                    };
                    ("ResetWorkflowExecution", request.encode_to_vec())
                }
                Operation::UpdateWorkflowOptionsOperation(operation) => {
                    let request = api::UpdateWorkflowExecutionOptionsRequest {
                        namespace: name(),
                        workflow_execution: execution,
                        workflow_execution_options: operation.workflow_execution_options.clone(),
                        update_mask: operation.update_mask.clone(),
                        identity: operation.identity.clone(),
                    };
                    ("UpdateWorkflowExecutionOptions", request.encode_to_vec())
                }
                Operation::UnpauseActivitiesOperation(operation) => {
                    use proto::temporal::api::batch::v1::batch_operation_unpause_activities::Activity;
                    let activity = operation.activity.as_ref().map(|activity| match activity {
                        Activity::Type(kind) => unpause_activity_request::Activity::Type(kind.clone()),
                        Activity::MatchAll(all) => unpause_activity_request::Activity::UnpauseAll(*all),
                    });
                    let request = api::UnpauseActivityRequest {
                        namespace: name(),
                        execution,
                        identity: operation.identity.clone(),
                        activity,
                        reset_attempts: operation.reset_attempts,
                        reset_heartbeat: operation.reset_heartbeat,
                        jitter: operation.jitter,
                    };
                    ("UnpauseActivity", request.encode_to_vec())
                }
                Operation::ResetActivitiesOperation(operation) => {
                    use proto::temporal::api::batch::v1::batch_operation_reset_activities::Activity;
                    let activity = operation.activity.as_ref().map(|activity| match activity {
                        Activity::Type(kind) => reset_activity_request::Activity::Type(kind.clone()),
                        Activity::MatchAll(all) => reset_activity_request::Activity::MatchAll(*all),
                    });
                    let request = api::ResetActivityRequest {
                        namespace: name(),
                        execution,
                        identity: operation.identity.clone(),
                        activity,
                        reset_heartbeat: operation.reset_heartbeat,
                        keep_paused: operation.keep_paused,
                        jitter: operation.jitter,
                        restore_original_options: operation.restore_original_options,
                    };
                    ("ResetActivity", request.encode_to_vec())
                }
                Operation::UpdateActivityOptionsOperation(operation) => {
                    use proto::temporal::api::batch::v1::batch_operation_update_activity_options::Activity;
                    let activity = operation.activity.as_ref().map(|activity| match activity {
                        Activity::Type(kind) => update_activity_options_request::Activity::Type(kind.clone()),
                        Activity::MatchAll(all) => update_activity_options_request::Activity::MatchAll(*all),
                    });
                    let request = api::UpdateActivityOptionsRequest {
                        namespace: name(),
                        execution,
                        identity: operation.identity.clone(),
                        activity,
                        activity_options: operation.activity_options.clone(),
                        update_mask: operation.update_mask.clone(),
                        restore_original: operation.restore_original,
                    };
                    ("UpdateActivityOptions", request.encode_to_vec())
                }
                Operation::CancelActivitiesOperation(operation) => {
                    let request = api::RequestCancelActivityExecutionRequest {
                        namespace: name(),
                        activity_id: target.workflow_id.clone(),
                        run_id: target.run_id.clone(),
                        identity: operation.identity.clone(),
                        request_id,
                        reason: operation.reason.clone(),
                    };
                    ("RequestCancelActivityExecution", request.encode_to_vec())
                }
                Operation::TerminateActivitiesOperation(operation) => {
                    let request = api::TerminateActivityExecutionRequest {
                        namespace: name(),
                        activity_id: target.workflow_id.clone(),
                        run_id: target.run_id.clone(),
                        identity: operation.identity.clone(),
                        request_id,
                        reason: operation.reason.clone(),
                    };
                    ("TerminateActivityExecution", request.encode_to_vec())
                }
                Operation::CancelNexusOperationsOperation(_)
                | Operation::TerminateNexusOperationsOperation(_)
                | Operation::DeleteNexusOperationsOperation(_) => {
                    return Err(Error::unsupported("a batch job on Nexus operations"));
                }
                Operation::DeleteActivitiesOperation(_) => {
                    let (activity_id, run_id) = (target.workflow_id.clone(), target.run_id.clone());
                    let request = api::DeleteActivityExecutionRequest { namespace: name(), activity_id, run_id };
                    ("DeleteActivityExecution", request.encode_to_vec())
                }
            };
        self.call_as_client(namespace, method, request.into()).await.map(drop)
    }

    /// Calls a method as a client of this cluster would, but without authorization.
    pub(crate) async fn call_as_client(
        &self,
        namespace: &Arc<Namespace>,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, Error> {
        let rpc = handled(method).ok_or_else(|| Error::Internal(format!("{method} is not implemented")))?;
        let (mut headers, origin) = (MetadataMap::new(), Origin { is_peer: true, ..Origin::default() });
        headers.insert(BATCH_HEADER, MetadataValue::from_static("true"));
        let deadline = Some(self.now() + CALL_TIMEOUT);
        let caller = Caller { rpc, request, headers, origin, deadline, is_internal: false };
        match namespace.placement.is_split() {
            true => self.route_to_cluster(&caller, namespace).await,
            false => self.serve_locally(&caller, namespace).await,
        }
    }

    /// Returns the id of the event to which a run is reset.
    async fn reset_point(
        &self,
        namespace: &Arc<Namespace>,
        target: &WorkflowExecution,
        options: &ResetOptions,
    ) -> Result<i64, Error> {
        if let Some(Target::WorkflowTaskId(event)) = options.target {
            return Ok(event);
        }
        let (mut found, mut token) = (None, Bytes::new());
        // Without a completed task, the reset point is where the first one would have ended.
        let mut after_first_scheduled = None;
        loop {
            let request = api::GetWorkflowExecutionHistoryRequest {
                namespace: namespace.name.clone(),
                execution: Some(target.clone()),
                next_page_token: token,
                ..Default::default()
            };
            let response =
                self.call_as_client(namespace, "GetWorkflowExecutionHistory", request.encode_to_vec().into()).await?;
            let page = api::GetWorkflowExecutionHistoryResponse::decode(response)
                .map_err(|error| Error::Internal(format!("cannot decode the history: {error}")))?;
            let events = page.history.unwrap_or_default().events;
            let scheduled = events.iter().find(|event| event.event_type() == EventType::WorkflowTaskScheduled);
            after_first_scheduled = after_first_scheduled.or(scheduled.map(|event| event.event_id + 1));
            let completed = events.iter().filter(|event| event.event_type() == EventType::WorkflowTaskCompleted);
            let completed = completed.map(|event: &HistoryEvent| event.event_id);
            match options.target {
                Some(Target::FirstWorkflowTask(())) => found = found.or(completed.min()),
                _ => found = completed.max().or(found),
            }
            token = page.next_page_token;
            let is_found = found.is_some() && matches!(options.target, Some(Target::FirstWorkflowTask(())));
            if token.is_empty() || is_found {
                let no_task = || Error::invalid("the run has had no workflow task, so there is no reset point");
                return found.or(after_first_scheduled).ok_or_else(no_task);
            }
        }
    }
}

/// Timeout of a single call.
const CALL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use proto::meridian::batch::v1::Progress;
    use replicator::time::Timestamp;

    use super::*;

    #[test]
    fn a_request_id_fits_the_limit_and_stays_the_same_during_an_upgrade() {
        let job = |started, has_fixed_request_ids| Job {
            request: api::StartBatchOperationRequest { job_id: "job".into(), ..Default::default() },
            progress: Progress { has_fixed_request_ids, ..Progress::default() },
            start_time: Timestamp::from_millis(started),
        };
        let target = |length| WorkflowExecution { workflow_id: "w".repeat(length), run_id: "run".into() };
        assert_eq!(job(1, false).request_id(&target(1), 255), "job w run", "as the previous release sends it");
        assert_eq!(job(1, false).request_id(&target(250), 255).len(), 33);
        assert_eq!(job(1, true).request_id(&target(1), 255).len(), 33);
        assert_ne!(job(1, true).request_id(&target(1), 255), job(2, true).request_id(&target(1), 255));
    }
}
