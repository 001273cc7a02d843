//! The table of all methods on the public port, with the metadata that is needed before a request is decoded, and the
//! handlers.
//!
//! To implement a method, add a row. A method without a row returns `UNIMPLEMENTED` with its name, which clients
//! understand.

use authorization::{Api, Role};

use crate::{
    errors::Error,
    handlers::{
        Handler, archived, batch, build_ids, cancel, decode, delete, deployment, describe, describe_deployment,
        history, multi_operation, namespace, nexus, operate_activity, pause, poll_activity, poll_workflow_task, query,
        reachability, reset, respond_activity, respond_workflow_task, rewind, schedule, signal, standalone_activity,
        standalone_operation, start, system, task_queue, task_queue_config, task_queue_partitions, terminate, update,
        update_options, visibility, worker, workflow_rule,
    },
    response::EncodeResponse,
    rpc::{ClusterRouting, HostRouting, Rpc, Scope, ShareScope, TaskResult},
};

/// A method with its handler.
#[derive(Debug)]
struct Row {
    rpc: Rpc,
    /// `None` if a service outside the frontend handles the method.
    handler: Option<Handler>,
}

impl Row {
    /// Sets the handler.
    const fn by(self, handler: Handler) -> Self {
        Self { handler: Some(handler), ..self }
    }

    /// Names the request of a method that is not Temporal's, so that the frontend can count its lists.
    const fn takes(self, request: &'static str) -> Self {
        Self { rpc: Rpc { own_request: Some(request), ..self.rpc }, ..self }
    }

    /// Marks the method as a worker's poll for tasks.
    const fn long_poll(self) -> Self {
        Self { rpc: Rpc { is_poll: true, ..self.rpc }, ..self }
    }

    /// Marks the method as one that may wait on after it has taken effect.
    const fn waits_after_write(self) -> Self {
        Self { rpc: Rpc { waits_after_write: true, ..self.rpc }, ..self }
    }

    /// Marks the method as a worker's report of the end of a task.
    const fn reports(self, result: TaskResult) -> Self {
        Self { rpc: Rpc { task_result: Some(result), ..self.rpc }, ..self }
    }

    /// Marks the method as also called by other clusters.
    const fn and_peers(self) -> Self {
        Self { rpc: Rpc { is_for_peers: true, ..self.rpc }, ..self }
    }

    /// Marks the method as also called by other members of the quorum.
    const fn and_members(self) -> Self {
        Self { rpc: Rpc { is_for_peers: true, is_for_witnesses: true, ..self.rpc }, ..self }
    }
}

/// A service on the public port.
#[derive(Debug)]
pub(crate) struct Service {
    /// The service's full name.
    pub(crate) name: &'static str,
    /// The implemented methods.
    rows: &'static [Row],
}

impl Service {
    /// The method with this name, if it is implemented.
    pub(crate) fn find(&self, name: &str) -> Option<&'static Rpc> {
        self.rpcs().find(|rpc| rpc.name == name)
    }

    /// The implemented methods.
    pub(crate) fn rpcs(&self) -> impl Iterator<Item = &'static Rpc> + use<> {
        self.rows.iter().map(|row| &row.rpc)
    }
}

const READ: Option<Role> = Some(Role::READER);
const WRITE: Option<Role> = Some(Role::WRITER);
const ADMIN: Option<Role> = Some(Role::ADMIN);
const ANYBODY: Option<Role> = None;

const fn rpc(
    name: &'static str,
    cluster_routing: ClusterRouting,
    shares: ShareScope,
    scope: Scope,
    host_routing: HostRouting,
    role: Option<Role>,
) -> Row {
    let rpc = Rpc {
        name,
        cluster_routing,
        shares,
        scope,
        host_routing,
        role,
        own_request: None,
        is_poll: false,
        waits_after_write: false,
        task_result: None,
        is_for_peers: false,
        is_for_witnesses: false,
    };
    Row { rpc, handler: None }
}

/// A method that is served by the host that receives it.
const fn local(name: &'static str, scope: Scope, role: Option<Role>) -> Row {
    rpc(name, ClusterRouting::Local, ShareScope::CalledCluster, scope, HostRouting::Any, role)
}

/// A method that reads only the visibility store.
const fn visibility(name: &'static str) -> Row {
    rpc(name, ClusterRouting::Active, ShareScope::AnyShare, Scope::Field(1), HostRouting::Any, READ)
}

/// The handler of a method on a namespace. Each handler boxes its own future. Otherwise every call would allocate and
/// copy as much memory as the largest one.
macro_rules! handler {
    ($module:ident::$name:ident) => {
        Handler::Namespace(|frontend, call| {
            Box::pin(async move {
                $module::$name(frontend, call, decode(call.caller)?).await.map(EncodeResponse::into_bytes)
            })
        })
    };
}

/// The handler of a method that needs no existing namespace. With a second argument, it also receives the caller.
macro_rules! on_cluster {
    ($module:ident::$name:ident $(, $caller:ident)?) => {
        Handler::Cluster(|frontend, caller| {
            $(let $caller = caller;)?
            Box::pin(async move {
                $module::$name(frontend, $($caller,)? decode(caller)?).await.map(EncodeResponse::into_bytes)
            })
        })
    };
}

/// Meridian starts no workers.
const NO_COMPUTE: Handler = Handler::Namespace(|_, _| Box::pin(async { Err(Error::invalid(deployment::NO_COMPUTE)) }));

/// The service that applications call.
pub(crate) static WORKFLOW: Service = Service {
    name: "temporal.api.workflowservice.v1.WorkflowService",
    rows: {
        use ClusterRouting::{Active, Both, Selected};
        use HostRouting::{
            Activity, ActivityOf, Any, Batch, NexusTask, Operation, QueryTask, Queue, Root, Schedule, Task, Workers,
            Workflow,
        };
        use Scope::{Cluster, Creates, Field, Name, Token};
        use ShareScope::{AllShares, AnyShare, Home, OneId};
        const ID: HostRouting = Workflow(&[2]);
        const EXECUTION: HostRouting = Workflow(&[2, 1]);
        &[
            local("GetSystemInfo", Cluster, ANYBODY).by(on_cluster!(system::get_system_info)),
            local("GetClusterInfo", Cluster, READ).by(on_cluster!(system::get_cluster_info)),
            local("GetSearchAttributes", Cluster, READ).by(on_cluster!(system::get_search_attributes)),
            local("RegisterNamespace", Name(1), ADMIN).by(on_cluster!(namespace::register, caller)),
            local("DescribeNamespace", Name(1), READ).by(on_cluster!(namespace::describe)),
            local("ListNamespaces", Cluster, READ).by(on_cluster!(namespace::list)),
            local("UpdateNamespace", Name(1), ADMIN).by(on_cluster!(namespace::update, caller)),
            local("DeprecateNamespace", Name(1), ADMIN).by(on_cluster!(namespace::deprecate)),
            rpc("StartWorkflowExecution", Selected, OneId, Creates(1), ID, WRITE).by(handler!(start::start)),
            rpc("SignalWithStartWorkflowExecution", Selected, OneId, Creates(1), ID, WRITE)
                .by(handler!(start::signal_with_start)),
            rpc("SignalWorkflowExecution", Selected, OneId, Field(1), EXECUTION, WRITE).by(handler!(signal::signal)),
            rpc("UpdateWorkflowExecution", Selected, OneId, Field(1), EXECUTION, WRITE)
                .waits_after_write()
                .by(handler!(update::update)),
            rpc("PollWorkflowExecutionUpdate", Selected, OneId, Field(1), Workflow(&[2, 1, 1]), READ)
                .by(handler!(update::poll)),
            rpc("ExecuteMultiOperation", Selected, OneId, Creates(1), Workflow(&[2, 1, 2]), WRITE)
                .waits_after_write()
                .by(handler!(multi_operation::execute)),
            rpc("RequestCancelWorkflowExecution", Selected, OneId, Field(1), EXECUTION, WRITE)
                .by(handler!(cancel::request_cancel)),
            rpc("UpdateWorkflowExecutionOptions", Active, OneId, Field(1), EXECUTION, WRITE)
                .by(handler!(update_options::update_options)),
            rpc("PauseWorkflowExecution", Selected, OneId, Field(1), ID, WRITE).by(handler!(pause::pause)),
            rpc("UnpauseWorkflowExecution", Selected, OneId, Field(1), ID, WRITE).by(handler!(pause::unpause)),
            rpc("TerminateWorkflowExecution", Selected, OneId, Field(1), EXECUTION, WRITE)
                .by(handler!(terminate::terminate)),
            rpc("ResetWorkflowExecution", Selected, OneId, Field(1), EXECUTION, WRITE).by(handler!(reset::reset)),
            rpc("DeleteWorkflowExecution", Selected, OneId, Field(1), EXECUTION, WRITE).by(handler!(delete::delete)),
            rpc("QueryWorkflow", Selected, OneId, Field(1), EXECUTION, READ).by(handler!(query::query)),
            rpc("DescribeWorkflowExecution", Active, OneId, Field(1), EXECUTION, READ).by(handler!(describe::describe)),
            rpc("GetWorkflowExecutionHistory", Active, OneId, Field(1), EXECUTION, READ)
                .by(handler!(archived::history)),
            rpc("GetWorkflowExecutionHistoryReverse", Active, OneId, Field(1), EXECUTION, READ)
                .by(handler!(history::reverse)),
            rpc("PollWorkflowTaskQueue", Both, AnyShare, Field(1), Queue(2), WRITE)
                .by(handler!(poll_workflow_task::poll))
                .long_poll(),
            rpc("RespondWorkflowTaskCompleted", Active, OneId, Token(9), Task, WRITE)
                .reports(TaskResult::Completed)
                .by(handler!(respond_workflow_task::completed)),
            rpc("RespondWorkflowTaskFailed", Active, OneId, Token(6), Task, WRITE)
                .reports(TaskResult::Failed)
                .by(handler!(respond_workflow_task::failed)),
            rpc("RespondQueryTaskCompleted", Both, AnyShare, Token(6), QueryTask, WRITE).by(handler!(query::completed)),
            rpc("PollActivityTaskQueue", Both, AnyShare, Field(1), Queue(2), WRITE)
                .by(handler!(poll_activity::poll))
                .long_poll(),
            rpc("RespondActivityTaskCompleted", Active, OneId, Token(4), Task, WRITE)
                .reports(TaskResult::Completed)
                .by(handler!(respond_activity::completed)),
            rpc("RespondActivityTaskFailed", Active, OneId, Token(4), Task, WRITE)
                .reports(TaskResult::Failed)
                .by(handler!(respond_activity::failed)),
            rpc("RespondActivityTaskCanceled", Active, OneId, Token(4), Task, WRITE)
                .by(handler!(respond_activity::canceled)),
            rpc("RecordActivityTaskHeartbeat", Active, OneId, Token(4), Task, WRITE)
                .by(handler!(respond_activity::heartbeat)),
            rpc("RespondActivityTaskCompletedById", Active, OneId, Field(1), ActivityOf(2, 4), WRITE)
                .reports(TaskResult::Completed)
                .by(handler!(respond_activity::completed_by_id)),
            rpc("RespondActivityTaskFailedById", Active, OneId, Field(1), ActivityOf(2, 4), WRITE)
                .reports(TaskResult::Failed)
                .by(handler!(respond_activity::failed_by_id)),
            rpc("RespondActivityTaskCanceledById", Active, OneId, Field(1), ActivityOf(2, 4), WRITE)
                .by(handler!(respond_activity::canceled_by_id)),
            rpc("RecordActivityTaskHeartbeatById", Active, OneId, Field(1), ActivityOf(2, 4), WRITE)
                .by(handler!(respond_activity::heartbeat_by_id)),
            rpc("PauseActivity", Active, OneId, Field(1), EXECUTION, WRITE).by(handler!(operate_activity::pause)),
            rpc("UnpauseActivity", Active, OneId, Field(1), EXECUTION, WRITE).by(handler!(operate_activity::unpause)),
            rpc("ResetActivity", Active, OneId, Field(1), EXECUTION, WRITE).by(handler!(operate_activity::reset)),
            rpc("UpdateActivityOptions", Active, OneId, Field(1), EXECUTION, WRITE)
                .by(handler!(operate_activity::update_options)),
            rpc("PauseActivityExecution", Active, OneId, Field(1), ActivityOf(2, 3), WRITE)
                .by(handler!(operate_activity::pause_execution)),
            rpc("UnpauseActivityExecution", Active, OneId, Field(1), ActivityOf(2, 3), WRITE)
                .by(handler!(operate_activity::unpause_execution)),
            rpc("ResetActivityExecution", Active, OneId, Field(1), ActivityOf(2, 3), WRITE)
                .by(handler!(operate_activity::reset_execution)),
            rpc("UpdateActivityExecutionOptions", Active, OneId, Field(1), ActivityOf(2, 3), WRITE)
                .by(handler!(operate_activity::update_execution_options)),
            rpc("StartActivityExecution", Active, OneId, Creates(1), Activity(4), WRITE)
                .by(handler!(standalone_activity::start)),
            rpc("DescribeActivityExecution", Active, OneId, Field(1), Activity(2), READ)
                .by(handler!(standalone_activity::describe)),
            rpc("PollActivityExecution", Active, OneId, Field(1), Activity(2), READ)
                .by(handler!(standalone_activity::poll)),
            rpc("RequestCancelActivityExecution", Active, OneId, Field(1), Activity(2), WRITE)
                .by(handler!(standalone_activity::request_cancel)),
            rpc("TerminateActivityExecution", Active, OneId, Field(1), Activity(2), WRITE)
                .by(handler!(standalone_activity::terminate)),
            rpc("DeleteActivityExecution", Active, OneId, Field(1), Activity(2), WRITE)
                .by(handler!(standalone_activity::delete)),
            visibility("ListActivityExecutions").by(handler!(standalone_activity::list)),
            visibility("CountActivityExecutions").by(handler!(standalone_activity::count)),
            rpc("PollNexusTaskQueue", Both, AnyShare, Field(1), Root(3), WRITE).by(handler!(nexus::poll)).long_poll(),
            rpc("RespondNexusTaskCompleted", Both, AnyShare, Field(1), NexusTask(3), WRITE)
                .by(handler!(nexus::completed)),
            rpc("RespondNexusTaskFailed", Both, AnyShare, Field(1), NexusTask(3), WRITE).by(handler!(nexus::failed)),
            rpc("StartNexusOperationExecution", Selected, OneId, Creates(1), Operation(4), WRITE)
                .by(handler!(standalone_operation::start)),
            rpc("DescribeNexusOperationExecution", Active, OneId, Field(1), Operation(2), READ)
                .by(handler!(standalone_operation::describe)),
            rpc("PollNexusOperationExecution", Active, OneId, Field(1), Operation(2), READ)
                .by(handler!(standalone_operation::poll)),
            rpc("RequestCancelNexusOperationExecution", Selected, OneId, Field(1), Operation(2), WRITE)
                .by(handler!(standalone_operation::request_cancel)),
            rpc("TerminateNexusOperationExecution", Selected, OneId, Field(1), Operation(2), WRITE)
                .by(handler!(standalone_operation::terminate)),
            rpc("DeleteNexusOperationExecution", Selected, OneId, Field(1), Operation(2), WRITE)
                .by(handler!(standalone_operation::delete)),
            visibility("ListNexusOperationExecutions").by(handler!(standalone_operation::list)),
            visibility("CountNexusOperationExecutions").by(handler!(standalone_operation::count)),
            rpc("ResetStickyTaskQueue", Active, OneId, Field(1), EXECUTION, WRITE)
                .by(handler!(task_queue::reset_sticky)),
            rpc("ShutdownWorker", Both, AllShares, Field(1), Any, WRITE).by(handler!(worker::shutdown)),
            rpc("DescribeTaskQueue", Active, AllShares, Field(1), Queue(2), READ).by(handler!(task_queue::describe)),
            rpc("ListTaskQueuePartitions", Active, Home, Field(1), Any, READ).by(handler!(task_queue_partitions::list)),
            rpc("UpdateTaskQueueConfig", Active, Home, Field(1), Any, WRITE).by(handler!(task_queue_config::update)),
            rpc("RecordWorkerHeartbeat", Active, Home, Field(1), Workers, WRITE).by(handler!(worker::heartbeat)),
            rpc("DescribeWorker", Active, Home, Field(1), Workers, READ).by(handler!(worker::describe)),
            rpc("ListWorkers", Active, Home, Field(1), Workers, READ).by(handler!(worker::list)),
            rpc("CountWorkers", Active, Home, Field(1), Workers, READ).by(handler!(worker::count)),
            rpc("DescribeWorkerDeployment", Active, Home, Field(1), Any, READ)
                .by(handler!(describe_deployment::describe)),
            rpc("DescribeWorkerDeploymentVersion", Active, Home, Field(1), Any, READ)
                .by(handler!(describe_deployment::describe_version)),
            rpc("ListWorkerDeployments", Active, Home, Field(1), Any, READ).by(handler!(describe_deployment::list)),
            rpc("CreateWorkerDeployment", Active, Home, Field(1), Any, WRITE).by(handler!(deployment::create)),
            rpc("CreateWorkerDeploymentVersion", Active, Home, Field(1), Any, WRITE)
                .by(handler!(deployment::create_version)),
            rpc("DeleteWorkerDeployment", Active, Home, Field(1), Any, WRITE).by(handler!(deployment::delete)),
            rpc("DeleteWorkerDeploymentVersion", Active, Home, Field(1), Any, WRITE)
                .by(handler!(deployment::delete_version)),
            rpc("SetWorkerDeploymentCurrentVersion", Active, Home, Field(1), Any, WRITE)
                .by(handler!(deployment::set_current)),
            rpc("SetWorkerDeploymentRampingVersion", Active, Home, Field(1), Any, WRITE)
                .by(handler!(deployment::set_ramping)),
            rpc("SetWorkerDeploymentManager", Active, Home, Field(1), Any, WRITE).by(handler!(deployment::set_manager)),
            rpc("UpdateWorkerDeploymentVersionMetadata", Active, Home, Field(1), Any, WRITE)
                .by(handler!(deployment::update_metadata)),
            rpc("UpdateWorkerDeploymentVersionComputeConfig", Active, Home, Field(1), Any, WRITE).by(NO_COMPUTE),
            rpc("ValidateWorkerDeploymentVersionComputeConfig", Active, Home, Field(1), Any, READ).by(NO_COMPUTE),
            rpc("GetWorkerBuildIdCompatibility", Active, Home, Field(1), Any, READ).by(handler!(build_ids::sets)),
            rpc("UpdateWorkerBuildIdCompatibility", Active, Home, Field(1), Any, WRITE)
                .by(handler!(build_ids::update_sets)),
            rpc("GetWorkerVersioningRules", Active, Home, Field(1), Any, READ).by(handler!(build_ids::rules)),
            rpc("UpdateWorkerVersioningRules", Active, Home, Field(1), Any, WRITE)
                .by(handler!(build_ids::update_rules)),
            rpc("GetWorkerTaskReachability", Active, Home, Field(1), Any, READ).by(handler!(reachability::get)),
            rpc("CreateWorkflowRule", Active, Home, Field(1), Any, WRITE).by(handler!(workflow_rule::create)),
            rpc("DescribeWorkflowRule", Active, Home, Field(1), Any, READ).by(handler!(workflow_rule::describe)),
            rpc("ListWorkflowRules", Active, Home, Field(1), Any, READ).by(handler!(workflow_rule::list)),
            rpc("DeleteWorkflowRule", Active, Home, Field(1), Any, WRITE).by(handler!(workflow_rule::delete)),
            visibility("ListArchivedWorkflowExecutions").by(handler!(archived::list)),
            rpc("CreateSchedule", Active, OneId, Creates(1), Schedule(2), WRITE).by(handler!(schedule::create)),
            rpc("DescribeSchedule", Active, OneId, Field(1), Schedule(2), READ).by(handler!(schedule::describe)),
            rpc("UpdateSchedule", Active, OneId, Field(1), Schedule(2), WRITE).by(handler!(schedule::update)),
            rpc("PatchSchedule", Active, OneId, Field(1), Schedule(2), WRITE).by(handler!(schedule::patch)),
            rpc("ListScheduleMatchingTimes", Active, OneId, Field(1), Schedule(2), READ)
                .by(handler!(schedule::matching_times)),
            rpc("DeleteSchedule", Active, OneId, Field(1), Schedule(2), WRITE).by(handler!(schedule::delete)),
            visibility("ListSchedules").by(handler!(schedule::list)),
            visibility("CountSchedules").by(handler!(schedule::count)),
            rpc("StartBatchOperation", Active, OneId, Creates(1), Batch(3), WRITE).by(handler!(batch::start)),
            rpc("StopBatchOperation", Active, OneId, Field(1), Batch(2), WRITE).by(handler!(batch::stop)),
            rpc("DescribeBatchOperation", Active, OneId, Field(1), Batch(2), READ).by(handler!(batch::describe)),
            rpc("ListBatchOperations", Active, Home, Field(1), Any, READ).by(handler!(batch::list)),
            visibility("ListWorkflowExecutions").by(handler!(visibility::list)),
            visibility("ListOpenWorkflowExecutions").by(handler!(visibility::list_open)),
            visibility("ListClosedWorkflowExecutions").by(handler!(visibility::list_closed)),
            visibility("ScanWorkflowExecutions").by(handler!(visibility::scan)),
            visibility("CountWorkflowExecutions").by(handler!(visibility::count)),
        ]
    },
};

/// The services that operators and other clusters call.
pub(crate) static OTHERS: [Service; 24] = {
    use Scope::{Cluster, Name};
    const fn shard_scoped(name: &'static str) -> Row {
        rpc(name, ClusterRouting::Local, ShareScope::CalledCluster, Scope::Cluster, HostRouting::Shard, ADMIN)
            .and_peers()
    }
    [
        Service {
            name: "temporal.api.operatorservice.v1.OperatorService",
            rows: &[
                local("AddOrUpdateRemoteCluster", Cluster, ADMIN),
                local("RemoveRemoteCluster", Cluster, ADMIN),
                local("ListClusters", Cluster, ADMIN),
                local("DeleteNamespace", Name(1), ADMIN),
                local("SoftDeleteNamespace", Name(1), ADMIN),
                local("RestoreNamespace", Name(1), ADMIN),
                local("DescribeNamespaceRestore", Name(1), READ),
                local("AddSearchAttributes", Name(2), ADMIN),
                local("RemoveSearchAttributes", Name(2), ADMIN),
                local("ListSearchAttributes", Name(1), READ),
                local("CreateNexusEndpoint", Cluster, ADMIN),
                local("UpdateNexusEndpoint", Cluster, ADMIN),
                local("DeleteNexusEndpoint", Cluster, ADMIN),
                local("GetNexusEndpoint", Cluster, ADMIN),
                local("ListNexusEndpoints", Cluster, ADMIN),
            ],
        },
        Service {
            name: REWIND,
            rows: {
                use ClusterRouting::Always;
                use HostRouting::{Any, Batch};
                use Scope::{Creates, Field};
                use ShareScope::{Home, OneId};
                &[
                    rpc("PlanRewind", Always, Home, Field(1), Any, READ).by(handler!(rewind::plan)),
                    rpc("StartRewind", Always, OneId, Creates(1), Batch(2), WRITE).by(handler!(rewind::start)),
                    rpc("DescribeRewind", Always, OneId, Field(1), Batch(2), READ).by(handler!(rewind::describe)),
                    rpc("ListRewoundWorkflows", Always, OneId, Field(1), Batch(2), READ).by(handler!(rewind::list)),
                    rpc("PlanWorkflowRewind", Always, OneId, Field(1), HostRouting::Workflow(&[2, 1]), READ)
                        .takes(WORKFLOW_REWIND)
                        .by(handler!(rewind::plan_workflow)),
                    rpc("RewindWorkflow", Always, OneId, Field(1), HostRouting::Workflow(&[2, 1]), WRITE)
                        .takes(WORKFLOW_REWIND)
                        .by(handler!(rewind::rewind_workflow)),
                    rpc("StopRewind", Always, OneId, Field(1), Batch(2), WRITE).by(handler!(rewind::stop)),
                ]
            },
        },
        Service {
            name: NEXUS,
            rows: &[
                rpc(
                    "DispatchNexusTask",
                    ClusterRouting::Always,
                    ShareScope::AnyShare,
                    Scope::Creates(1),
                    HostRouting::Root(2),
                    WRITE,
                )
                .by(handler!(nexus::dispatch))
                .and_peers(),
                rpc(
                    "CompleteNexusOperation",
                    ClusterRouting::Always,
                    ShareScope::OneId,
                    Scope::Field(1),
                    HostRouting::Workflow(&[2, 2]),
                    WRITE,
                )
                .by(handler!(nexus::complete_operation))
                .and_peers(),
                local("TellEndpoints", Cluster, ADMIN).and_peers(),
            ],
        },
        Service {
            name: "temporal.server.api.adminservice.v1.AdminService",
            rows: &[
                // Clusters call this on each other before either knows the other.
                local("DescribeCluster", Cluster, ANYBODY),
                local("ListClusters", Cluster, ADMIN),
                local("AddOrUpdateRemoteCluster", Cluster, ADMIN),
                local("RemoveRemoteCluster", Cluster, ADMIN),
                local("GetNamespaceReplicationMessages", Cluster, ADMIN).and_peers(),
                local("GetNamespace", Cluster, ADMIN).and_peers(),
                shard_scoped("StreamWorkflowReplicationMessages"),
                shard_scoped("GetWorkflowExecutionRawHistoryV2"),
                shard_scoped("GetWorkflowExecutionRawHistory"),
                shard_scoped("DescribeMutableState"),
                local("ReapplyEvents", Cluster, ADMIN).and_peers(),
                local("ListQueues", Cluster, ADMIN),
            ],
        },
        Service {
            name: "meridian.status.v1.StatusService",
            rows: &[local("GetReplicationStatus", Cluster, READ).and_peers()],
        },
        Service { name: "meridian.overview.v1.OverviewService", rows: &[local("GetOverview", Cluster, READ)] },
        Service {
            name: "meridian.membership.v1.MembershipService",
            rows: &[
                local("ListMembers", Cluster, READ),
                local("ListShards", Cluster, READ),
                local("SetDraining", Cluster, ADMIN),
            ],
        },
        Service {
            name: "meridian.quarantine.v1.QuarantineService",
            rows: &[
                local("ListQuarantined", Cluster, READ).and_peers(),
                local("RetryQuarantined", Cluster, ADMIN),
                local("SkipQuarantined", Cluster, ADMIN),
            ],
        },
        Service {
            name: "meridian.divergence.v1.DivergenceService",
            rows: &[local("DescribeDivergence", Name(1), READ), local("ListDivergences", Name(1), READ)],
        },
        Service {
            name: "meridian.verification.v1.VerificationService",
            rows: &[
                local("VerifyNamespace", Name(1), READ).and_peers(),
                local("ListRunDigests", Name(1), READ).and_peers(),
                local("SumRunDigests", Name(1), READ).and_peers(),
                local("ListBatchDigests", Name(1), READ).and_peers(),
                local("CopyBranch", Name(1), ADMIN),
                local("CheckRuns", Name(1), READ).and_peers(),
                local("RepairRun", Name(1), ADMIN).and_peers(),
                // These show hidden runs too.
                local("ReadRun", Name(1), ADMIN).and_peers(),
                local("ReadEvents", Name(1), ADMIN).and_peers(),
            ],
        },
        Service {
            name: "meridian.visibility.v1.VisibilityService",
            rows: &[local("RebuildVisibility", Cluster, ADMIN), local("DescribeRebuild", Cluster, ADMIN)],
        },
        Service {
            name: "meridian.routing.v1.RoutingService",
            rows: &[local("TellRoutings", Cluster, ADMIN).and_peers()],
        },
        Service { name: "meridian.errand.v1.ErrandService", rows: &[local("Deliver", Cluster, ADMIN).and_peers()] },
        Service {
            name: "meridian.quorum.v1.MemberService",
            rows: &[
                local("Greet", Cluster, ADMIN).and_members(),
                local("Tell", Cluster, ADMIN).and_members(),
                local("TellCheckpoint", Cluster, ADMIN).and_members(),
            ],
        },
        Service {
            name: "meridian.quorum.v1.QuorumService",
            rows: &[
                local("GetQuorum", Cluster, READ).and_peers(),
                local("AddMember", Cluster, ADMIN),
                local("RemoveMember", Cluster, ADMIN),
                local("SetPolicy", Name(1), ADMIN),
                local("SetPaused", Name(1), ADMIN),
                local("TakeOver", Name(1), ADMIN),
                local("Rebuild", Cluster, ADMIN),
            ],
        },
        Service {
            name: "meridian.drill.v1.DrillService",
            rows: &[
                local("TellDrill", Cluster, ADMIN).and_peers(),
                local("ListDrills", Cluster, READ),
                local("GetDrill", Cluster, READ).and_peers(),
                local("AbortDrill", Cluster, ADMIN).and_peers(),
                local("ScheduleDrill", Cluster, ADMIN),
                local("ListDrillSchedules", Cluster, READ),
                local("DeleteDrillSchedule", Cluster, ADMIN),
            ],
        },
        Service {
            name: "meridian.evacuation.v1.EvacuationService",
            rows: &[
                local("PlanEvacuation", Cluster, READ).and_peers(),
                local("StartEvacuation", Cluster, ADMIN).and_peers(),
                local("ListEvacuations", Cluster, READ).and_peers(),
                local("AbortEvacuation", Cluster, ADMIN).and_peers(),
                local("GetSurvey", Cluster, READ).and_peers(),
            ],
        },
        Service {
            name: "meridian.doctor.v1.DoctorService",
            rows: &[
                local("Diagnose", Cluster, READ),
                local("GetFacts", Cluster, READ).and_peers(),
                local("GetHeartbeat", Cluster, READ).and_peers(),
            ],
        },
        Service {
            name: "meridian.timeline.v1.TimelineService",
            rows: &[
                local("ListSamples", Cluster, READ).and_peers(),
                local("ListFailovers", Cluster, READ),
                local("GetUsage", Cluster, READ),
            ],
        },
        Service {
            name: "meridian.documents.v1.DocumentService",
            rows: &[local("TellDocument", Cluster, ADMIN).and_peers()],
        },
        Service {
            name: "meridian.migration.v1.MigrationService",
            rows: &[
                // It dials an address of the caller's choice, like `AddOrUpdateRemoteCluster`.
                local("DescribeSource", Cluster, ADMIN),
                local("CopyNextRuns", Name(1), ADMIN),
                local("CopyRuns", Name(1), ADMIN),
                local("ImportNamespace", Cluster, ADMIN),
                local("ImportRun", Name(1), ADMIN),
                local("ListImportedRuns", Name(1), READ),
                local("ListOpenRuns", Name(1), READ),
                local("RemoveImportedRun", Name(1), ADMIN),
                // Nexus endpoints belong to the whole cluster.
                local("ImportSettings", Cluster, ADMIN),
                local("GetMigration", Name(1), READ),
                local("RecordStep", Name(1), ADMIN),
            ],
        },
        Service {
            name: "meridian.lifecycle.v1.LifecycleService",
            rows: &[
                local("GetUpgrade", Cluster, READ),
                local("FinalizeUpgrade", Cluster, ADMIN),
                local("RetireCluster", Cluster, ADMIN),
            ],
        },
        Service {
            name: "meridian.shares.v1.ShareService",
            rows: &[
                local("GetPlacement", Name(1), READ),
                local("ForceMove", Name(1), ADMIN).and_peers(),
                local("Coalesce", Name(1), ADMIN),
                local("StartCanary", Name(1), ADMIN),
                local("AbortCanary", Name(1), ADMIN),
                local("GetWorkload", Name(1), READ).and_peers(),
            ],
        },
        Service {
            name: "meridian.failover.v1.FailoverService",
            rows: &[
                local("HandOver", Name(1), ADMIN).and_peers(),
                local("AbortHandover", Name(1), ADMIN).and_peers(),
                local("PlanFailover", Name(1), READ).and_peers(),
                local("GetReadiness", Name(1), READ).and_peers(),
            ],
        },
    ]
};

const NEXUS: &str = "meridian.nexus.v1.NexusService";
pub(crate) const REWIND: &str = "meridian.rewind.v1.RewindService";
const WORKFLOW_REWIND: &str = "meridian.rewind.v1.WorkflowRewind";

/// The method of this name, if the frontend has its handler.
pub(crate) fn handled(name: &str) -> Option<&'static Rpc> {
    let of_other = |other| service(other)?.find(name).filter(|rpc| handler_of(rpc).is_some());
    WORKFLOW.find(name).or_else(|| [NEXUS, REWIND].into_iter().find_map(of_other))
}

/// The method's path: the full name of its service, then its own name.
pub(crate) fn path(rpc: &'static Rpc) -> String {
    format!("{}/{}", row_of(rpc).map_or("", |(service, _)| service.name), rpc.name)
}

/// The handler of a method; `None` if a service outside the frontend handles it.
pub(crate) fn handler_of(rpc: &'static Rpc) -> Option<Handler> {
    row_of(rpc)?.1.handler
}

/// Whom a method is for. Applications also reach the Nexus methods that have a handler here, over HTTP.
pub(crate) fn api_of(rpc: &'static Rpc) -> Api {
    let is_for_applications = |(service, row): (&Service, &Row)| {
        service.name.starts_with("temporal.api.") || service.name == NEXUS && row.handler.is_some()
    };
    if row_of(rpc).is_some_and(is_for_applications) { Api::Temporal } else { Api::Meridian }
}

/// Finds a method in the table. Compares addresses, because different services have methods with the same name.
fn row_of(rpc: &'static Rpc) -> Option<(&'static Service, &'static Row)> {
    let mut services = [&WORKFLOW].into_iter().chain(&OTHERS);
    services.find_map(|service| Some((service, service.rows.iter().find(|row| std::ptr::eq(&row.rpc, rpc))?)))
}

/// The service with this name, among those for operators and other clusters.
pub(crate) fn service(name: &str) -> Option<&'static Service> {
    OTHERS.iter().find(|service| service.name == name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use prost::Message as _;
    use prost_types::{DescriptorProto, FileDescriptorSet, MethodDescriptorProto};

    use super::*;
    use crate::claim::TOKEN;

    #[test]
    fn every_method_of_ours_has_a_row_and_every_row_a_method() {
        let api = Api::read();
        for service in OTHERS.iter().chain([&WORKFLOW]) {
            let methods = &api.services[service.name];
            let implemented: Vec<_> = service.rpcs().map(|rpc| rpc.name).collect();
            assert!(implemented.iter().all(|name| methods.contains_key(*name)), "{}", service.name);
            if service.name.starts_with("meridian.") {
                assert_eq!(implemented.len(), methods.len(), "{}", service.name);
            }
        }
    }

    #[test]
    fn every_method_of_applications_has_a_handler_for_its_scope() {
        for rpc in WORKFLOW.rpcs() {
            let finds_it_itself = matches!(rpc.scope, Scope::Cluster | Scope::Name(_));
            assert_eq!(
                matches!(handler_of(rpc).expect(rpc.name), Handler::Cluster(_)),
                finds_it_itself,
                "{}",
                rpc.name
            );
        }
    }

    #[test]
    fn a_method_concerns_one_id_if_its_request_names_one() {
        use HostRouting::{Activity, ActivityOf, Batch, Operation, Schedule, Task, Workflow};
        for rpc in OTHERS.iter().chain([&WORKFLOW]).flat_map(Service::rpcs) {
            let names_id = matches!(
                rpc.host_routing,
                Workflow(_) | Schedule(_) | Activity(_) | ActivityOf(..) | Operation(_) | Batch(_) | Task
            );
            assert_eq!(rpc.shares == ShareScope::OneId, names_id, "{}", rpc.name);
            let is_local = rpc.cluster_routing == ClusterRouting::Local;
            assert_eq!(rpc.shares == ShareScope::CalledCluster, is_local, "{}", rpc.name);
        }
    }

    #[test]
    fn fields_are_those_of_the_api() {
        let api = Api::read();
        for (service, rpc) in OTHERS.iter().chain([&WORKFLOW]).flat_map(|of| of.rpcs().map(move |rpc| (of, rpc))) {
            let message = &api.messages[api.services[service.name][rpc.name].input_type()];
            let number = |name: &str| {
                message.field.iter().find(|field| field.name() == name).map(|field| field.number().cast_unsigned())
            };
            let (namespace, token) = (number("namespace"), number("task_token"));
            match rpc.scope {
                Scope::Name(field) | Scope::Field(field) | Scope::Creates(field) => {
                    let of_nexus =
                        if let HostRouting::NexusTask(token) = rpc.host_routing { Some(token) } else { None };
                    assert_eq!((namespace, token), (Some(field), of_nexus), "{}", rpc.name);
                }
                Scope::Token(field) => assert_eq!((namespace, token), (Some(field), Some(TOKEN)), "{}", rpc.name),
                Scope::Cluster => assert_eq!(token, None, "{}", rpc.name),
            }
            let field_type = |message: &DescriptorProto, number: u32| {
                let field = message.field.iter().find(|field| field.number().cast_unsigned() == number);
                field
                    .map(|field| (field.name().to_owned(), field.type_name().to_owned()))
                    .expect("a field of the method")
            };
            match rpc.host_routing {
                HostRouting::Workflow(path) => {
                    let (id, messages) = path.split_last().expect("a path has fields");
                    let parent =
                        messages.iter().fold(message, |message, number| &api.messages[&field_type(message, *number).1]);
                    assert_eq!(field_type(parent, *id), ("workflow_id".into(), String::new()), "{}", rpc.name);
                }
                HostRouting::NexusTask(field) => assert_eq!(token, Some(field), "{}", rpc.name),
                HostRouting::Operation(field) => {
                    assert_eq!(field_type(message, field).0, "operation_id", "{}", rpc.name)
                }
                HostRouting::Queue(field) | HostRouting::Root(field) => {
                    let expected = ("task_queue".into(), ".temporal.api.taskqueue.v1.TaskQueue".into());
                    assert_eq!(field_type(message, field), expected, "{}", rpc.name);
                }
                HostRouting::Schedule(field) => {
                    assert_eq!(field_type(message, field), ("schedule_id".into(), String::new()), "{}", rpc.name);
                }
                HostRouting::Activity(field) => {
                    assert_eq!(field_type(message, field), ("activity_id".into(), String::new()), "{}", rpc.name);
                }
                HostRouting::ActivityOf(workflow, activity) => {
                    let ids = [workflow, activity].map(|field| field_type(message, field).0);
                    assert_eq!(ids, ["workflow_id", "activity_id"], "{}", rpc.name);
                }
                HostRouting::Batch(field) => {
                    assert_eq!(field_type(message, field), ("job_id".into(), String::new()), "{}", rpc.name);
                }
                HostRouting::Task | HostRouting::QueryTask => assert_eq!(token, Some(TOKEN), "{}", rpc.name),
                HostRouting::Any | HostRouting::Shard | HostRouting::Workers => assert_eq!(token, None, "{}", rpc.name),
            }
        }
    }

    /// The API according to the protobuf descriptors.
    struct Api {
        /// Methods by their names, by the full name of their service.
        services: BTreeMap<String, BTreeMap<String, MethodDescriptorProto>>,
        /// Messages by their full names, with a leading dot.
        messages: BTreeMap<String, DescriptorProto>,
    }

    impl Api {
        fn read() -> Self {
            let files = FileDescriptorSet::decode(proto::FILE_DESCRIPTOR_SET).unwrap();
            let (mut services, mut messages) = (BTreeMap::new(), BTreeMap::new());
            for file in files.file {
                let package = file.package().to_owned();
                for service in file.service {
                    let name = format!("{package}.{}", service.name());
                    let methods = service.method.into_iter().map(|method| (method.name().to_owned(), method));
                    services.insert(name, methods.collect());
                }
                for message in file.message_type {
                    for nested in &message.nested_type {
                        messages.insert(format!(".{package}.{}.{}", message.name(), nested.name()), nested.clone());
                    }
                    messages.insert(format!(".{package}.{}", message.name()), message);
                }
            }
            Self { services, messages }
        }
    }
}
