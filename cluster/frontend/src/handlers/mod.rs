//! A handler for each method, in a file for each family: check, ask, answer.

mod archived;
mod batch;
mod build_ids;
mod cancel;
mod delete;
mod deployment;
mod describe;
mod describe_deployment;
mod history;
mod multi_operation;
mod namespace;
mod nexus;
mod operate_activity;
mod pause;
mod poll;
pub(crate) mod poll_activity;
pub(crate) mod poll_workflow_task;
mod query;
mod reachability;
mod reset;
mod respond_activity;
mod respond_workflow_task;
mod schedule;
mod signal;
mod standalone;
mod standalone_operation;
mod start;
mod system;
mod task_queue;
mod task_queue_config;
mod task_queue_parts;
mod terminate;
mod update;
mod update_options;
mod visibility;
mod worker;
mod workflow_rule;

use std::{pin::Pin, sync::Arc};

use bytes::Bytes;
use prost::Message;
use replicator::{ids::NamespaceId, namespace::Namespace};

use crate::{answer::Answer, caller::Caller, claim::undecodable, errors::Error, frontend::Frontend, validation::Sizes};

/// A call on a namespace.
#[derive(Clone, Copy)]
struct Call<'a> {
    caller: &'a Caller,
    namespace: &'a Arc<Namespace>,
    /// How large parts of a request may be.
    sizes: Sizes,
}

impl Call<'_> {
    fn id(&self) -> NamespaceId {
        self.namespace.id
    }
}

/// Decode the request and call its handler.
pub(crate) async fn run(
    frontend: &Frontend,
    caller: &Caller,
    namespace: Option<&Arc<Namespace>>,
) -> Result<Bytes, Error> {
    match namespace {
        Some(namespace) => {
            let sizes = Sizes::of(&frontend.limits, &namespace.name);
            on_namespace(frontend, Call { caller, namespace, sizes }).await
        }
        None => Box::pin(on_cluster(frontend, caller)).await,
    }
}

async fn on_cluster(frontend: &Frontend, caller: &Caller) -> Result<Bytes, Error> {
    macro_rules! call {
        ($handler:path) => {
            $handler(frontend, decode(caller)?).await.map(Answer::into_bytes)
        };
    }
    match caller.rpc.name {
        "GetSystemInfo" => call!(system::get_system_info),
        "GetClusterInfo" => call!(system::get_cluster_info),
        "GetSearchAttributes" => call!(system::get_search_attributes),
        "RegisterNamespace" => call!(namespace::register),
        "DescribeNamespace" => call!(namespace::describe),
        "ListNamespaces" => call!(namespace::list),
        "UpdateNamespace" => namespace::update(frontend, caller, decode(caller)?).await.map(Answer::into_bytes),
        "DeprecateNamespace" => call!(namespace::deprecate),
        name => Err(Error::Internal(format!("{name} has no handler"))),
    }
}

fn on_namespace<'a>(
    frontend: &'a Frontend,
    call: Call<'a>,
) -> Pin<Box<dyn Future<Output = Result<Bytes, Error>> + Send + 'a>> {
    // Each handler has a box of its own. Otherwise every call would take, and copy, the memory of the largest one.
    macro_rules! call {
        ($handler:path) => {
            Box::pin(async move { $handler(frontend, call, decode(call.caller)?).await.map(Answer::into_bytes) })
        };
    }
    match call.caller.rpc.name {
        "StartWorkflowExecution" => call!(start::start),
        "SignalWithStartWorkflowExecution" => call!(start::signal_with_start),
        "SignalWorkflowExecution" => call!(signal::signal),
        "UpdateWorkflowExecution" => call!(update::update),
        "PollWorkflowExecutionUpdate" => call!(update::poll),
        "ExecuteMultiOperation" => call!(multi_operation::execute),
        "RequestCancelWorkflowExecution" => call!(cancel::request_cancel),
        "UpdateWorkflowExecutionOptions" => call!(update_options::update_options),
        "PauseWorkflowExecution" => call!(pause::pause),
        "UnpauseWorkflowExecution" => call!(pause::unpause),
        "TerminateWorkflowExecution" => call!(terminate::terminate),
        "ResetWorkflowExecution" => call!(reset::reset),
        "DeleteWorkflowExecution" => call!(delete::delete),
        "QueryWorkflow" => call!(query::query),
        "DescribeWorkflowExecution" => call!(describe::describe),
        "GetWorkflowExecutionHistory" => call!(archived::history),
        "GetWorkflowExecutionHistoryReverse" => call!(history::reverse),
        "PollWorkflowTaskQueue" => call!(poll_workflow_task::poll),
        "RespondWorkflowTaskCompleted" => call!(respond_workflow_task::completed),
        "RespondWorkflowTaskFailed" => call!(respond_workflow_task::failed),
        "RespondQueryTaskCompleted" => call!(query::completed),
        "PollActivityTaskQueue" => call!(poll_activity::poll),
        "RespondActivityTaskCompleted" => call!(respond_activity::completed),
        "RespondActivityTaskFailed" => call!(respond_activity::failed),
        "RespondActivityTaskCanceled" => call!(respond_activity::canceled),
        "RecordActivityTaskHeartbeat" => call!(respond_activity::heartbeat),
        "RespondActivityTaskCompletedById" => call!(respond_activity::completed_by_id),
        "RespondActivityTaskFailedById" => call!(respond_activity::failed_by_id),
        "RespondActivityTaskCanceledById" => call!(respond_activity::canceled_by_id),
        "RecordActivityTaskHeartbeatById" => call!(respond_activity::heartbeat_by_id),
        "PauseActivity" => call!(operate_activity::pause),
        "UnpauseActivity" => call!(operate_activity::unpause),
        "ResetActivity" => call!(operate_activity::reset),
        "UpdateActivityOptions" => call!(operate_activity::update_options),
        "PauseActivityExecution" => call!(operate_activity::pause_one),
        "UnpauseActivityExecution" => call!(operate_activity::unpause_one),
        "ResetActivityExecution" => call!(operate_activity::reset_one),
        "UpdateActivityExecutionOptions" => call!(operate_activity::update_options_of_one),
        "StartActivityExecution" => call!(standalone::start),
        "DescribeActivityExecution" => call!(standalone::describe),
        "PollActivityExecution" => call!(standalone::poll),
        "RequestCancelActivityExecution" => call!(standalone::request_cancel),
        "TerminateActivityExecution" => call!(standalone::terminate),
        "DeleteActivityExecution" => call!(standalone::delete),
        "ListActivityExecutions" => call!(standalone::list),
        "CountActivityExecutions" => call!(standalone::count),
        "DispatchNexusTask" => call!(nexus::dispatch),
        "PollNexusTaskQueue" => call!(nexus::poll),
        "RespondNexusTaskCompleted" => call!(nexus::completed),
        "RespondNexusTaskFailed" => call!(nexus::failed),
        "CompleteNexusOperation" => call!(nexus::complete_operation),
        "StartNexusOperationExecution" => call!(standalone_operation::start),
        "DescribeNexusOperationExecution" => call!(standalone_operation::describe),
        "PollNexusOperationExecution" => call!(standalone_operation::poll),
        "RequestCancelNexusOperationExecution" => call!(standalone_operation::request_cancel),
        "TerminateNexusOperationExecution" => call!(standalone_operation::terminate),
        "DeleteNexusOperationExecution" => call!(standalone_operation::delete),
        "ListNexusOperationExecutions" => call!(standalone_operation::list),
        "CountNexusOperationExecutions" => call!(standalone_operation::count),
        "ResetStickyTaskQueue" => call!(task_queue::reset_sticky),
        "ShutdownWorker" => call!(worker::shutdown),
        "DescribeTaskQueue" => call!(task_queue::describe),
        "ListTaskQueuePartitions" => call!(task_queue_parts::list),
        "UpdateTaskQueueConfig" => call!(task_queue_config::update),
        "RecordWorkerHeartbeat" => call!(worker::heartbeat),
        "DescribeWorker" => call!(worker::describe),
        "ListWorkers" => call!(worker::list),
        "CountWorkers" => call!(worker::count),
        "DescribeWorkerDeployment" => call!(describe_deployment::describe),
        "DescribeWorkerDeploymentVersion" => call!(describe_deployment::describe_version),
        "ListWorkerDeployments" => call!(describe_deployment::list),
        "CreateWorkerDeployment" => call!(deployment::create),
        "CreateWorkerDeploymentVersion" => call!(deployment::create_version),
        "DeleteWorkerDeployment" => call!(deployment::delete),
        "DeleteWorkerDeploymentVersion" => call!(deployment::delete_version),
        "SetWorkerDeploymentCurrentVersion" => call!(deployment::set_current),
        "SetWorkerDeploymentRampingVersion" => call!(deployment::set_ramping),
        "SetWorkerDeploymentManager" => call!(deployment::set_manager),
        "UpdateWorkerDeploymentVersionMetadata" => call!(deployment::update_metadata),
        "UpdateWorkerDeploymentVersionComputeConfig" | "ValidateWorkerDeploymentVersionComputeConfig" => {
            Box::pin(async { Err(Error::invalid(deployment::NO_COMPUTE)) })
        }
        "GetWorkerBuildIdCompatibility" => call!(build_ids::sets),
        "UpdateWorkerBuildIdCompatibility" => call!(build_ids::update_sets),
        "GetWorkerVersioningRules" => call!(build_ids::rules),
        "UpdateWorkerVersioningRules" => call!(build_ids::update_rules),
        "GetWorkerTaskReachability" => call!(reachability::of_builds),
        "CreateWorkflowRule" => call!(workflow_rule::create),
        "DescribeWorkflowRule" => call!(workflow_rule::describe),
        "ListWorkflowRules" => call!(workflow_rule::list),
        "DeleteWorkflowRule" => call!(workflow_rule::delete),
        "ListArchivedWorkflowExecutions" => call!(archived::list),
        "CreateSchedule" => call!(schedule::create),
        "DescribeSchedule" => call!(schedule::describe),
        "UpdateSchedule" => call!(schedule::update),
        "PatchSchedule" => call!(schedule::patch),
        "ListScheduleMatchingTimes" => call!(schedule::matching_times),
        "DeleteSchedule" => call!(schedule::delete),
        "ListSchedules" => call!(schedule::list),
        "CountSchedules" => call!(schedule::count),
        "StartBatchOperation" => call!(batch::start),
        "StopBatchOperation" => call!(batch::stop),
        "DescribeBatchOperation" => call!(batch::describe),
        "ListBatchOperations" => call!(batch::list),
        "ListWorkflowExecutions" => call!(visibility::list),
        "ListOpenWorkflowExecutions" => call!(visibility::list_open),
        "ListClosedWorkflowExecutions" => call!(visibility::list_closed),
        "ScanWorkflowExecutions" => call!(visibility::scan),
        "CountWorkflowExecutions" => call!(visibility::count),
        name => Box::pin(async move { Err(Error::Internal(format!("{name} has no handler"))) }),
    }
}

fn decode<R: Message + Default>(caller: &Caller) -> Result<R, Error> {
    R::decode(caller.request.clone()).map_err(undecodable)
}
