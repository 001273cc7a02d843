//! Callers and handlers of Nexus operations that echo their input.

use anyhow::{Context, ensure};
use proto::temporal::api::{
    nexus::v1::{Response, StartOperationResponse, request, response, start_operation_response as started},
    workflowservice::v1::{self as api, poll_nexus_operation_execution_response::Outcome},
};
use serde_json::json;
use tests::raw::Client as Raw;
use tokio::task::JoinSet;
use tonic::Status;

use crate::{
    load::input_of,
    worker::{Client, Target, back_off_if_retryable, queue_named, with_deadline},
};

/// Create an endpoint named after the queue, and start its workers. A worker ends only on a non-retryable error.
pub(crate) async fn start_handlers(
    address: &str,
    client: &Client,
    place: &Target,
    pollers: usize,
) -> anyhow::Result<JoinSet<Status>> {
    let target = json!({"worker": {"namespace": place.namespace, "taskQueue": place.queue}});
    let spec = json!({"spec": {"name": place.queue, "target": target}});
    Raw::connect(address)
        .await?
        .call("CreateNexusEndpoint", spec)
        .await
        .map_err(|refusal| anyhow::anyhow!("{refusal}"))?;
    let worker = |(mut client, place): (Client, Target)| async move {
        loop {
            if let Err(status) = back_off_if_retryable(answer(&mut client, &place).await).await {
                return status;
            }
        }
    };
    Ok(std::iter::repeat_n((client.clone(), place.clone()), pollers).map(worker).collect())
}

async fn answer(client: &mut Client, place: &Target) -> Result<(), Status> {
    let (namespace, task_queue) = (place.namespace.clone(), Some(queue_named(&place.queue)));
    let poll = api::PollNexusTaskQueueRequest { namespace: namespace.clone(), task_queue, ..Default::default() };
    let task = client.poll_nexus_task_queue(with_deadline(poll)).await?.into_inner();
    let Some(request::Variant::StartOperation(start)) = task.request.and_then(|request| request.variant) else {
        return Ok(());
    };
    let done = started::Variant::SyncSuccess(started::Sync { payload: start.payload, links: Vec::new() });
    let response = Some(Response {
        variant: Some(response::Variant::StartOperation(StartOperationResponse { variant: Some(done) })),
    });
    let answer = api::RespondNexusTaskCompletedRequest {
        namespace,
        task_token: task.task_token,
        response,
        ..Default::default()
    };
    client.respond_nexus_task_completed(answer).await.map(drop)
}

/// Run one operation, and check its result.
pub(crate) async fn execute(client: &mut Client, place: &Target, operation_id: String) -> anyhow::Result<()> {
    let (namespace, input) = (place.namespace.clone(), input_of(&operation_id).payloads.pop());
    let start = api::StartNexusOperationExecutionRequest {
        namespace: namespace.clone(),
        request_id: operation_id.clone(),
        operation_id: operation_id.clone(),
        endpoint: place.queue.clone(),
        service: "bench".to_owned(),
        operation: "echo".to_owned(),
        input: input.clone(),
        ..Default::default()
    };
    let run_id =
        client.start_nexus_operation_execution(with_deadline(start)).await.context("start")?.into_inner().run_id;
    let poll = api::PollNexusOperationExecutionRequest { namespace, operation_id, run_id, ..Default::default() };
    loop {
        let outcome = client
            .poll_nexus_operation_execution(with_deadline(poll.clone()))
            .await
            .context("wait")?
            .into_inner()
            .outcome;
        if outcome.is_some() {
            ensure!(outcome == input.map(Outcome::Result), "wrong result of {}: {outcome:?}", poll.operation_id);
            return Ok(());
        }
    }
}
