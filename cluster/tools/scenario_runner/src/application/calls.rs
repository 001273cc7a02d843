//! The calls that a client makes about one workflow.

use bytes::Bytes;
use proto::temporal::api::{
    enums::v1::{EventType, UpdateWorkflowExecutionLifecycleStage as Stage, WorkflowExecutionStatus},
    query::v1::WorkflowQuery,
    update::v1 as update,
    workflowservice::v1 as api,
};
use scenario::{Call, Deployment};
use tonic::Status;

use super::workflow::{self, NAME};
use crate::{client::Client, traffic::WorkflowKey};

/// Makes one attempt, and returns its result as a scenario file has it. A retry must have the same `request_id`.
pub(crate) async fn attempt(
    client: &Client,
    deployment: &Deployment,
    key: &WorkflowKey,
    call: &Call,
    request_id: &str,
) -> Result<String, Status> {
    let (namespace, workflow_execution, request_id) = (key.namespace.clone(), key.execution(""), request_id.to_owned());
    match call {
        Call::Start(steps) => {
            let request = api::StartWorkflowExecutionRequest {
                namespace,
                request_id,
                workflow_id: key.id.clone(),
                workflow_type: workflow::workflow_type(),
                task_queue: workflow::task_queue(),
                input: workflow::input(steps),
                ..Default::default()
            };
            client.execute(&request).await?;
        }
        Call::Signal => {
            let request = api::SignalWorkflowExecutionRequest {
                namespace,
                workflow_execution,
                request_id,
                signal_name: NAME.into(),
                ..Default::default()
            };
            client.execute(&request).await?;
        }
        Call::Update => send_update(client, key, request_id).await?,
        Call::Query => {
            let query = Some(WorkflowQuery { query_type: NAME.into(), ..Default::default() });
            let request =
                api::QueryWorkflowRequest { namespace, execution: workflow_execution, query, ..Default::default() };
            let response: api::QueryWorkflowResponse = client.call(&request).await?;
            return Ok(workflow::text(response.query_result.as_ref()));
        }
        Call::Cancel => {
            let request = api::RequestCancelWorkflowExecutionRequest {
                namespace,
                workflow_execution,
                request_id,
                ..Default::default()
            };
            client.execute(&request).await?;
        }
        Call::Terminate => {
            let request = api::TerminateWorkflowExecutionRequest {
                namespace,
                workflow_execution,
                identity: NAME.into(),
                ..Default::default()
            };
            client.execute(&request).await?;
        }
        Call::Reset => {
            let first = client
                .history(key, "", Bytes::new())
                .await?
                .into_iter()
                .find(|it| it.event_type() == EventType::WorkflowTaskCompleted);
            let workflow_task_finish_event_id =
                first.ok_or_else(|| Status::unavailable("it has completed no workflow task"))?.event_id;
            let request = api::ResetWorkflowExecutionRequest {
                namespace,
                workflow_execution,
                request_id,
                workflow_task_finish_event_id,
                reason: NAME.into(),
                ..Default::default()
            };
            client.execute(&request).await?;
        }
        Call::Delete => client.execute(&api::DeleteWorkflowExecutionRequest { namespace, workflow_execution }).await?,
        Call::Describe | Call::Await => {
            return match client.describe(key).await?.status() {
                WorkflowExecutionStatus::Running | WorkflowExecutionStatus::ContinuedAsNew if *call == Call::Await => {
                    Err(Status::deadline_exceeded("it is still running"))
                }
                status => Ok(format!("{status:?}")),
            };
        }
        Call::Versions => {
            let mut versions =
                Vec::from_iter(client.history(key, "", Bytes::new()).await?.iter().map(|event| event.version));
            versions.dedup();
            let writer = |version| {
                deployment.cluster_names().zip(1..).find(|(_, initial)| version % 10 == *initial).unwrap_or_default().0
            };
            return Ok(
                Vec::from_iter(versions.into_iter().map(|version| format!("{}@{version}", writer(version)))).join(" ")
            );
        }
    }
    Ok(String::new())
}

async fn send_update(client: &Client, key: &WorkflowKey, update_id: String) -> Result<(), Status> {
    let request = api::UpdateWorkflowExecutionRequest {
        namespace: key.namespace.clone(),
        workflow_execution: key.execution(""),
        wait_policy: Some(update::WaitPolicy { lifecycle_stage: Stage::Completed.into() }),
        request: Some(update::Request {
            meta: Some(update::Meta { update_id, identity: NAME.into() }),
            input: Some(update::Input { name: NAME.into(), ..Default::default() }),
            ..Default::default()
        }),
        ..Default::default()
    };
    let response: api::UpdateWorkflowExecutionResponse = client.call(&request).await?;
    match response.outcome.and_then(|it| it.value) {
        Some(update::outcome::Value::Success(_)) => Ok(()),
        Some(update::outcome::Value::Failure(failure)) => Err(Status::failed_precondition(failure.message)),
        None => Err(Status::deadline_exceeded("the update has not completed")),
    }
}
