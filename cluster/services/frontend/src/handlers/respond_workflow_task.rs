//! Outcomes of workflow tasks.

use proto::temporal::api::{
    command::v1::command::Attributes,
    workflowservice::v1::{
        RespondWorkflowTaskCompletedRequest, RespondWorkflowTaskFailedRequest, RespondWorkflowTaskFailedResponse,
    },
};
use replicator::{
    defects::{Defect, planted},
    ids::{RunId, RunKey, WorkflowKey},
    io::{self, Response, TaskClaim},
};

use super::{
    Call,
    poll_activity::activity_task,
    poll_workflow_task::workflow_task,
    worker_selection::{Asker, is_admitted},
};
use crate::{
    commands::target_namespace,
    errors::Error,
    frontend::{Frontend, unexpected},
    response::WorkflowTaskCompleted,
    tokens::{Malformed, TaskRef, TaskToken},
    validation, versions,
};

pub(crate) async fn completed(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: RespondWorkflowTaskCompletedRequest,
) -> Result<WorkflowTaskCompleted, Error> {
    let (workflow, run, claim) = decode_token(&request.task_token)?;
    validation::identity(&request.identity, call.sizes)?;
    validation::deployment(request.deployment_options.as_ref())?;
    let mut names = request.commands.iter().filter_map(target_namespace).map(|(_, namespace)| namespace);
    if let Some(unknown) = names.find(|name| frontend.namespaces.by_name(name).is_none()) {
        return Err(Error::NamespaceNotFound(unknown.to_owned()));
    }
    if planted(Defect::CompletionIsDropped) {
        request
            .commands
            .retain(|it| !matches!(it.attributes, Some(Attributes::CompleteWorkflowExecutionCommandAttributes(_))));
    }
    drop_refused_requests_for_tasks(frontend, call, &mut request);
    let call = io::Call::CompleteWorkflowTask(claim, Box::new(request));
    let key = RunKey { workflow: workflow.clone(), run };
    match frontend.call_shard(workflow, Some(run), call).await? {
        Response::WorkflowTaskCompleted { reset_to, next, activities } => {
            let activities = activities.into_iter().map(|started| activity_task(frontend, &key, started)).collect();
            let next = match next {
                Some(next) => {
                    let is_partial = next.sticky;
                    Some(workflow_task(frontend, *next, is_partial).await?)
                }
                None => None,
            };
            Ok(WorkflowTaskCompleted { next, reset_to: reset_to.unwrap_or_default(), activities })
        }
        other => Err(unexpected(&other)),
    }
}

/// A completion may ask for further tasks without a poll. The worker gets only those that a poll would get it.
fn drop_refused_requests_for_tasks(
    frontend: &Frontend,
    call: Call<'_>,
    request: &mut RespondWorkflowTaskCompletedRequest,
) {
    let may_get =
        |task_queue: Option<&str>| is_admitted(frontend, call, Asker { identity: &request.identity, task_queue });
    let sticky = request.sticky_attributes.as_ref().and_then(|it| it.worker_task_queue.as_ref());
    let workflow_queue = sticky.map(|it| it.normal_name.as_str()).filter(|name| !name.is_empty());
    for command in &mut request.commands {
        if let Some(Attributes::ScheduleActivityTaskCommandAttributes(activity)) = &mut command.attributes
            && activity.request_eager_execution
        {
            let own_queue = activity.task_queue.as_ref().map(|it| it.name.as_str()).filter(|name| !name.is_empty());
            activity.request_eager_execution =
                may_get(own_queue.or(workflow_queue)) && !versions::mishandles_eager_activities(call.caller);
        }
    }
    if !may_get(workflow_queue) {
        (request.sticky_attributes, request.return_new_workflow_task) = (None, false);
    }
}

pub(crate) async fn failed(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: RespondWorkflowTaskFailedRequest,
) -> Result<RespondWorkflowTaskFailedResponse, Error> {
    let (workflow, run, claim) = decode_token(&request.task_token)?;
    validation::identity(&request.identity, call.sizes)?;
    if let Some(failure) = validation::shrink(request.failure.as_ref(), call.sizes) {
        request.failure = Some(failure);
    }
    frontend.execute(workflow, Some(run), io::Call::FailWorkflowTask(claim, Box::new(request))).await?;
    Ok(RespondWorkflowTaskFailedResponse::default())
}

fn decode_token(token: &[u8]) -> Result<(WorkflowKey, RunId, TaskClaim), Error> {
    let token = TaskToken::decode(token).map_err(|Malformed| Error::invalid("Error deserializing task token."))?;
    match token.task {
        TaskRef::Workflow(claim) => Ok((token.workflow, token.run, claim)),
        TaskRef::Activity { .. } => Err(Error::not_found("Workflow task not found.")),
    }
}
