//! Every method of the services at the public port, and what has to be known of it before its request is decoded.
//!
//! Whoever builds a method adds a row. A method without a row answers UNIMPLEMENTED with its name, which clients
//! understand.

use authorization::Role;

/// A method.
#[derive(Debug)]
pub(crate) struct Rpc {
    /// Its name.
    pub(crate) name: &'static str,
    /// The cluster that answers it.
    pub(crate) place: Place,
    /// How it names its namespace.
    pub(crate) scope: Scope,
    /// The host of the cluster that answers it.
    pub(crate) home: Home,
    /// The role that its caller needs, in the namespace or, if it names none, in the whole cluster; `None`: anybody may
    /// call it.
    pub(crate) role: Option<Role>,
    /// Whether workers wait for work with it.
    pub(crate) is_poll: bool,
    /// Whether other clusters call it, too.
    pub(crate) is_for_peers: bool,
    /// Whether witnesses call it. They are no clusters, but share a secret with this one.
    pub(crate) is_for_witnesses: bool,
}

impl Rpc {
    /// The same, but workers wait for work with it.
    const fn for_work(self) -> Self {
        Self { is_poll: true, ..self }
    }

    /// The same, but other clusters call it, too.
    const fn and_peers(self) -> Self {
        Self { is_for_peers: true, ..self }
    }

    /// The same, but other members of the quorum call it, too.
    const fn and_members(self) -> Self {
        Self { is_for_peers: true, is_for_witnesses: true, ..self }
    }

    /// Whether it is about one shard of the cluster.
    pub(crate) fn is_of_shard(&self) -> bool {
        self.home == Home::Shard
    }
}

/// Which cluster answers a call when the namespace is active in another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Place {
    /// The one that received it.
    Here,
    /// The active one, if all calls are forwarded.
    Active,
    /// The active one, unless no calls are forwarded.
    ActiveFirst,
    /// The active one in any case: the caller cannot know which one that is.
    Always,
    /// Both at the same time: this one and the active one may have work. The handler does that.
    Wherever,
}

/// How a request names its namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    /// Not at all.
    Cluster,
    /// In this field. The handler looks for it: it may be new, or not exist.
    Name(u32),
    /// In this field; the namespace may be deprecated.
    Field(u32),
    /// In this field. The namespace must not be deprecated, because something new begins.
    Begins(u32),
    /// In the token, and once more in this field, which may be empty.
    Token(u32),
}

/// Which host of a cluster answers a call.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Home {
    /// Any host. It asks the others, if it has to.
    Any,
    /// The one that has the shard that is named.
    Shard,
    /// The one that has the shard of the workflow whose id is in the last of these fields. Each is a field of the one
    /// before it.
    Workflow(&'static [u32]),
    /// The one that has the shard of the schedule whose id is in this field.
    Schedule(u32),
    /// The one that has the shard of the standalone activity whose id is in this field.
    Activity(u32),
    /// The same for the second of these fields, unless the first has the id of a workflow: then the activity is of that.
    ActivityOf(u32, u32),
    /// The one that has the shard of the standalone Nexus operation whose id is in this field.
    Operation(u32),
    /// The one that has the shard of the batch job whose id is in this field.
    Batch(u32),
    /// The one that has the shard of the workflow of the task token.
    Task,
    /// The one that has the task queue in this field.
    Queue(u32),
    /// The one that sent the query of the query token.
    Question,
    /// The one that has the root of the task queue in this field. Requests to Nexus handlers wait there.
    Root(u32),
    /// The one that gave out the Nexus task whose token is in this field.
    NexusTask(u32),
    /// The one that has the reports of the namespace's workers.
    Workers,
}

/// A service at the public port.
#[derive(Debug)]
pub(crate) struct Service {
    /// Its full name.
    pub(crate) name: &'static str,
    /// What is built of it.
    pub(crate) rpcs: &'static [Rpc],
}

impl Service {
    /// The method of this name, if it is built.
    pub(crate) fn find(&self, name: &str) -> Option<&'static Rpc> {
        self.rpcs.iter().find(|rpc| rpc.name == name)
    }
}

const READ: Option<Role> = Some(Role::READER);
const WRITE: Option<Role> = Some(Role::WRITER);
const ADMIN: Option<Role> = Some(Role::ADMIN);
const ANYBODY: Option<Role> = None;

const fn rpc(name: &'static str, place: Place, scope: Scope, home: Home, role: Option<Role>) -> Rpc {
    Rpc { name, place, scope, home, role, is_poll: false, is_for_peers: false, is_for_witnesses: false }
}

/// A method that the host answers that is called.
const fn here(name: &'static str, scope: Scope, role: Option<Role>) -> Rpc {
    rpc(name, Place::Here, scope, Home::Any, role)
}

/// The service of applications.
pub(crate) static WORKFLOW: Service = Service {
    name: "temporal.api.workflowservice.v1.WorkflowService",
    rpcs: {
        use Home::{
            Activity, ActivityOf, Any, Batch, NexusTask, Operation, Question, Queue, Root, Schedule, Task, Workers,
            Workflow,
        };
        use Place::{Active, ActiveFirst, Wherever};
        use Scope::{Begins, Cluster, Field, Name, Token};
        const ID: Home = Workflow(&[2]);
        const EXECUTION: Home = Workflow(&[2, 1]);
        &[
            here("GetSystemInfo", Cluster, ANYBODY),
            here("GetClusterInfo", Cluster, READ),
            here("GetSearchAttributes", Cluster, READ),
            here("RegisterNamespace", Name(1), ADMIN),
            here("DescribeNamespace", Name(1), READ),
            here("ListNamespaces", Cluster, READ),
            here("UpdateNamespace", Name(1), ADMIN),
            here("DeprecateNamespace", Name(1), ADMIN),
            rpc("StartWorkflowExecution", ActiveFirst, Begins(1), ID, WRITE),
            rpc("SignalWithStartWorkflowExecution", ActiveFirst, Begins(1), ID, WRITE),
            rpc("SignalWorkflowExecution", ActiveFirst, Field(1), EXECUTION, WRITE),
            rpc("UpdateWorkflowExecution", ActiveFirst, Field(1), EXECUTION, WRITE),
            rpc("PollWorkflowExecutionUpdate", ActiveFirst, Field(1), Workflow(&[2, 1, 1]), READ),
            rpc("ExecuteMultiOperation", ActiveFirst, Begins(1), Workflow(&[2, 1, 2]), WRITE),
            rpc("RequestCancelWorkflowExecution", ActiveFirst, Field(1), EXECUTION, WRITE),
            rpc("UpdateWorkflowExecutionOptions", Active, Field(1), EXECUTION, WRITE),
            rpc("PauseWorkflowExecution", ActiveFirst, Field(1), ID, WRITE),
            rpc("UnpauseWorkflowExecution", ActiveFirst, Field(1), ID, WRITE),
            rpc("TerminateWorkflowExecution", ActiveFirst, Field(1), EXECUTION, WRITE),
            rpc("ResetWorkflowExecution", ActiveFirst, Field(1), EXECUTION, WRITE),
            rpc("DeleteWorkflowExecution", ActiveFirst, Field(1), EXECUTION, WRITE),
            rpc("QueryWorkflow", ActiveFirst, Field(1), EXECUTION, READ),
            rpc("DescribeWorkflowExecution", Active, Field(1), EXECUTION, READ),
            rpc("GetWorkflowExecutionHistory", Active, Field(1), EXECUTION, READ),
            rpc("GetWorkflowExecutionHistoryReverse", Active, Field(1), EXECUTION, READ),
            rpc("PollWorkflowTaskQueue", Wherever, Field(1), Queue(2), WRITE).for_work(),
            rpc("RespondWorkflowTaskCompleted", Active, Token(9), Task, WRITE),
            rpc("RespondWorkflowTaskFailed", Active, Token(6), Task, WRITE),
            rpc("RespondQueryTaskCompleted", Wherever, Token(6), Question, WRITE),
            rpc("PollActivityTaskQueue", Wherever, Field(1), Queue(2), WRITE).for_work(),
            rpc("RespondActivityTaskCompleted", Active, Token(4), Task, WRITE),
            rpc("RespondActivityTaskFailed", Active, Token(4), Task, WRITE),
            rpc("RespondActivityTaskCanceled", Active, Token(4), Task, WRITE),
            rpc("RecordActivityTaskHeartbeat", Active, Token(4), Task, WRITE),
            rpc("RespondActivityTaskCompletedById", Active, Field(1), ActivityOf(2, 4), WRITE),
            rpc("RespondActivityTaskFailedById", Active, Field(1), ActivityOf(2, 4), WRITE),
            rpc("RespondActivityTaskCanceledById", Active, Field(1), ActivityOf(2, 4), WRITE),
            rpc("RecordActivityTaskHeartbeatById", Active, Field(1), ActivityOf(2, 4), WRITE),
            rpc("PauseActivity", Active, Field(1), EXECUTION, WRITE),
            rpc("UnpauseActivity", Active, Field(1), EXECUTION, WRITE),
            rpc("ResetActivity", Active, Field(1), EXECUTION, WRITE),
            rpc("UpdateActivityOptions", Active, Field(1), EXECUTION, WRITE),
            rpc("PauseActivityExecution", Active, Field(1), ActivityOf(2, 3), WRITE),
            rpc("UnpauseActivityExecution", Active, Field(1), ActivityOf(2, 3), WRITE),
            rpc("ResetActivityExecution", Active, Field(1), ActivityOf(2, 3), WRITE),
            rpc("UpdateActivityExecutionOptions", Active, Field(1), ActivityOf(2, 3), WRITE),
            rpc("StartActivityExecution", Active, Begins(1), Activity(4), WRITE),
            rpc("DescribeActivityExecution", Active, Field(1), Activity(2), READ),
            rpc("PollActivityExecution", Active, Field(1), Activity(2), READ),
            rpc("RequestCancelActivityExecution", Active, Field(1), Activity(2), WRITE),
            rpc("TerminateActivityExecution", Active, Field(1), Activity(2), WRITE),
            rpc("DeleteActivityExecution", Active, Field(1), Activity(2), WRITE),
            rpc("ListActivityExecutions", Active, Field(1), Any, READ),
            rpc("CountActivityExecutions", Active, Field(1), Any, READ),
            rpc("PollNexusTaskQueue", Wherever, Field(1), Root(3), WRITE).for_work(),
            rpc("RespondNexusTaskCompleted", Wherever, Field(1), NexusTask(3), WRITE),
            rpc("RespondNexusTaskFailed", Wherever, Field(1), NexusTask(3), WRITE),
            rpc("StartNexusOperationExecution", ActiveFirst, Begins(1), Operation(4), WRITE),
            rpc("DescribeNexusOperationExecution", Active, Field(1), Operation(2), READ),
            rpc("PollNexusOperationExecution", Active, Field(1), Operation(2), READ),
            rpc("RequestCancelNexusOperationExecution", ActiveFirst, Field(1), Operation(2), WRITE),
            rpc("TerminateNexusOperationExecution", ActiveFirst, Field(1), Operation(2), WRITE),
            rpc("DeleteNexusOperationExecution", ActiveFirst, Field(1), Operation(2), WRITE),
            rpc("ListNexusOperationExecutions", Active, Field(1), Any, READ),
            rpc("CountNexusOperationExecutions", Active, Field(1), Any, READ),
            rpc("ResetStickyTaskQueue", Active, Field(1), EXECUTION, WRITE),
            rpc("ShutdownWorker", Wherever, Field(1), Any, WRITE),
            rpc("DescribeTaskQueue", Active, Field(1), Queue(2), READ),
            rpc("ListTaskQueuePartitions", Active, Field(1), Any, READ),
            rpc("UpdateTaskQueueConfig", Active, Field(1), Any, WRITE),
            rpc("RecordWorkerHeartbeat", Active, Field(1), Workers, WRITE),
            rpc("DescribeWorker", Active, Field(1), Workers, READ),
            rpc("ListWorkers", Active, Field(1), Workers, READ),
            rpc("CountWorkers", Active, Field(1), Workers, READ),
            rpc("DescribeWorkerDeployment", Active, Field(1), Any, READ),
            rpc("DescribeWorkerDeploymentVersion", Active, Field(1), Any, READ),
            rpc("ListWorkerDeployments", Active, Field(1), Any, READ),
            rpc("CreateWorkerDeployment", Active, Field(1), Any, WRITE),
            rpc("CreateWorkerDeploymentVersion", Active, Field(1), Any, WRITE),
            rpc("DeleteWorkerDeployment", Active, Field(1), Any, WRITE),
            rpc("DeleteWorkerDeploymentVersion", Active, Field(1), Any, WRITE),
            rpc("SetWorkerDeploymentCurrentVersion", Active, Field(1), Any, WRITE),
            rpc("SetWorkerDeploymentRampingVersion", Active, Field(1), Any, WRITE),
            rpc("SetWorkerDeploymentManager", Active, Field(1), Any, WRITE),
            rpc("UpdateWorkerDeploymentVersionMetadata", Active, Field(1), Any, WRITE),
            rpc("UpdateWorkerDeploymentVersionComputeConfig", Active, Field(1), Any, WRITE),
            rpc("ValidateWorkerDeploymentVersionComputeConfig", Active, Field(1), Any, READ),
            rpc("GetWorkerBuildIdCompatibility", Active, Field(1), Any, READ),
            rpc("UpdateWorkerBuildIdCompatibility", Active, Field(1), Any, WRITE),
            rpc("GetWorkerVersioningRules", Active, Field(1), Any, READ),
            rpc("UpdateWorkerVersioningRules", Active, Field(1), Any, WRITE),
            rpc("GetWorkerTaskReachability", Active, Field(1), Any, READ),
            rpc("CreateWorkflowRule", Active, Field(1), Any, WRITE),
            rpc("DescribeWorkflowRule", Active, Field(1), Any, READ),
            rpc("ListWorkflowRules", Active, Field(1), Any, READ),
            rpc("DeleteWorkflowRule", Active, Field(1), Any, WRITE),
            rpc("ListArchivedWorkflowExecutions", Active, Field(1), Any, READ),
            rpc("CreateSchedule", Active, Begins(1), Schedule(2), WRITE),
            rpc("DescribeSchedule", Active, Field(1), Schedule(2), READ),
            rpc("UpdateSchedule", Active, Field(1), Schedule(2), WRITE),
            rpc("PatchSchedule", Active, Field(1), Schedule(2), WRITE),
            rpc("ListScheduleMatchingTimes", Active, Field(1), Schedule(2), READ),
            rpc("DeleteSchedule", Active, Field(1), Schedule(2), WRITE),
            rpc("ListSchedules", Active, Field(1), Any, READ),
            rpc("CountSchedules", Active, Field(1), Any, READ),
            rpc("StartBatchOperation", Active, Begins(1), Batch(3), WRITE),
            rpc("StopBatchOperation", Active, Field(1), Batch(2), WRITE),
            rpc("DescribeBatchOperation", Active, Field(1), Batch(2), READ),
            rpc("ListBatchOperations", Active, Field(1), Any, READ),
            rpc("ListWorkflowExecutions", Active, Field(1), Any, READ),
            rpc("ListOpenWorkflowExecutions", Active, Field(1), Any, READ),
            rpc("ListClosedWorkflowExecutions", Active, Field(1), Any, READ),
            rpc("ScanWorkflowExecutions", Active, Field(1), Any, READ),
            rpc("CountWorkflowExecutions", Active, Field(1), Any, READ),
        ]
    },
};

/// The services of operators and of other clusters.
pub(crate) static OTHERS: [Service; 15] = {
    use Scope::{Cluster, Name};
    const fn of_shard(name: &'static str) -> Rpc {
        rpc(name, Place::Here, Scope::Cluster, Home::Shard, ADMIN).and_peers()
    }
    [
        Service {
            name: "temporal.api.operatorservice.v1.OperatorService",
            rpcs: &[
                here("AddOrUpdateRemoteCluster", Cluster, ADMIN),
                here("RemoveRemoteCluster", Cluster, ADMIN),
                here("ListClusters", Cluster, ADMIN),
                here("DeleteNamespace", Name(1), ADMIN),
                here("AddSearchAttributes", Name(2), ADMIN),
                here("RemoveSearchAttributes", Name(2), ADMIN),
                here("ListSearchAttributes", Name(1), READ),
                here("CreateNexusEndpoint", Cluster, ADMIN),
                here("UpdateNexusEndpoint", Cluster, ADMIN),
                here("DeleteNexusEndpoint", Cluster, ADMIN),
                here("GetNexusEndpoint", Cluster, ADMIN),
                here("ListNexusEndpoints", Cluster, ADMIN),
            ],
        },
        Service {
            name: NEXUS,
            rpcs: &[
                rpc("DispatchNexusTask", Place::Always, Scope::Begins(1), Home::Root(2), WRITE).and_peers(),
                rpc("CompleteNexusOperation", Place::Always, Scope::Field(1), Home::Workflow(&[2, 2]), WRITE)
                    .and_peers(),
                here("TellEndpoints", Cluster, ADMIN).and_peers(),
            ],
        },
        Service {
            name: "temporal.server.api.adminservice.v1.AdminService",
            rpcs: &[
                // Clusters ask this of each other before either knows the other.
                here("DescribeCluster", Cluster, ANYBODY),
                here("ListClusters", Cluster, ADMIN),
                here("AddOrUpdateRemoteCluster", Cluster, ADMIN),
                here("RemoveRemoteCluster", Cluster, ADMIN),
                here("GetNamespaceReplicationMessages", Cluster, ADMIN).and_peers(),
                here("GetNamespace", Cluster, ADMIN).and_peers(),
                of_shard("StreamWorkflowReplicationMessages"),
                of_shard("GetWorkflowExecutionRawHistoryV2"),
                of_shard("DescribeMutableState"),
            ],
        },
        Service {
            name: "meridian.status.v1.StatusService",
            rpcs: &[here("GetReplicationStatus", Cluster, READ).and_peers()],
        },
        Service {
            name: "meridian.membership.v1.MembershipService",
            rpcs: &[
                here("ListMembers", Cluster, READ),
                here("ListShards", Cluster, READ),
                here("SetDraining", Cluster, ADMIN),
            ],
        },
        Service {
            name: "meridian.quarantine.v1.QuarantineService",
            rpcs: &[
                here("ListQuarantined", Cluster, READ).and_peers(),
                here("RetryQuarantined", Cluster, ADMIN),
                here("SkipQuarantined", Cluster, ADMIN),
            ],
        },
        Service {
            name: "meridian.divergence.v1.DivergenceService",
            rpcs: &[here("DescribeDivergence", Name(1), READ), here("ListDivergences", Name(1), READ)],
        },
        Service {
            name: "meridian.verification.v1.VerificationService",
            rpcs: &[
                here("VerifyNamespace", Name(1), READ),
                here("ListRunDigests", Name(1), READ).and_peers(),
                here("SumRunDigests", Name(1), READ).and_peers(),
                here("ListBatchDigests", Name(1), READ).and_peers(),
            ],
        },
        Service {
            name: "meridian.visibility.v1.VisibilityService",
            rpcs: &[here("RebuildVisibility", Cluster, ADMIN), here("DescribeRebuild", Cluster, ADMIN)],
        },
        Service {
            name: "meridian.routing.v1.RoutingService",
            rpcs: &[here("TellRoutings", Cluster, ADMIN).and_peers()],
        },
        Service { name: "meridian.errand.v1.ErrandService", rpcs: &[here("Deliver", Cluster, ADMIN).and_peers()] },
        Service {
            name: "meridian.quorum.v1.MemberService",
            rpcs: &[here("Greet", Cluster, ADMIN).and_members(), here("Tell", Cluster, ADMIN).and_members()],
        },
        Service {
            name: "meridian.quorum.v1.QuorumService",
            rpcs: &[
                here("GetQuorum", Cluster, READ).and_peers(),
                here("AddMember", Cluster, ADMIN),
                here("RemoveMember", Cluster, ADMIN),
                here("SetPolicy", Name(1), ADMIN),
                here("SetPaused", Name(1), ADMIN),
                here("TakeOver", Name(1), ADMIN),
            ],
        },
        Service {
            name: "meridian.drill.v1.DrillService",
            rpcs: &[
                here("TellDrill", Cluster, ADMIN).and_peers(),
                here("ListDrills", Cluster, READ),
                here("GetDrill", Cluster, READ),
                here("AbortDrill", Cluster, ADMIN).and_peers(),
            ],
        },
        Service {
            name: "meridian.failover.v1.FailoverService",
            rpcs: &[
                here("HandOver", Name(1), ADMIN).and_peers(),
                here("AbortHandover", Name(1), ADMIN).and_peers(),
                here("PlanFailover", Name(1), READ).and_peers(),
                here("GetReadiness", Name(1), READ).and_peers(),
            ],
        },
    ]
};

const NEXUS: &str = "meridian.nexus.v1.NexusService";

/// The method of this name, if the frontend has its handler.
pub(crate) fn handled(name: &str) -> Option<&'static Rpc> {
    WORKFLOW.find(name).or_else(|| service(NEXUS)?.find(name).filter(|rpc| rpc.place == Place::Always))
}

/// The full name of the service that has a method.
pub(crate) fn service_of(rpc: &'static Rpc) -> &'static str {
    let has = |service: &&Service| service.rpcs.iter().any(|known| std::ptr::eq(known, rpc));
    [&WORKFLOW].into_iter().chain(&OTHERS).find(has).map_or("", |service| service.name)
}

/// The service of this name, among those of operators and of other clusters.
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
            let built: Vec<_> = service.rpcs.iter().map(|rpc| rpc.name).collect();
            assert!(built.iter().all(|name| methods.contains_key(*name)), "{}", service.name);
            if service.name.starts_with("meridian.") {
                assert_eq!(built.len(), methods.len(), "{}", service.name);
            }
        }
    }

    #[test]
    fn fields_are_those_of_the_api() {
        let api = Api::read();
        for (service, rpc) in OTHERS.iter().chain([&WORKFLOW]).flat_map(|of| of.rpcs.iter().map(move |rpc| (of, rpc))) {
            let message = &api.messages[api.services[service.name][rpc.name].input_type()];
            let number = |name: &str| {
                message.field.iter().find(|field| field.name() == name).map(|field| field.number().cast_unsigned())
            };
            let (namespace, token) = (number("namespace"), number("task_token"));
            match rpc.scope {
                Scope::Name(field) | Scope::Field(field) | Scope::Begins(field) => {
                    let of_nexus = if let Home::NexusTask(token) = rpc.home { Some(token) } else { None };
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
            match rpc.home {
                Home::Workflow(path) => {
                    let (id, messages) = path.split_last().expect("a path has fields");
                    let holder =
                        messages.iter().fold(message, |message, number| &api.messages[&field_type(message, *number).1]);
                    assert_eq!(field_type(holder, *id), ("workflow_id".into(), String::new()), "{}", rpc.name);
                }
                Home::NexusTask(field) => assert_eq!(token, Some(field), "{}", rpc.name),
                Home::Operation(field) => assert_eq!(field_type(message, field).0, "operation_id", "{}", rpc.name),
                Home::Queue(field) | Home::Root(field) => {
                    let expected = ("task_queue".into(), ".temporal.api.taskqueue.v1.TaskQueue".into());
                    assert_eq!(field_type(message, field), expected, "{}", rpc.name);
                }
                Home::Schedule(field) => {
                    assert_eq!(field_type(message, field), ("schedule_id".into(), String::new()), "{}", rpc.name);
                }
                Home::Activity(field) => {
                    assert_eq!(field_type(message, field), ("activity_id".into(), String::new()), "{}", rpc.name);
                }
                Home::ActivityOf(workflow, activity) => {
                    let ids = [workflow, activity].map(|field| field_type(message, field).0);
                    assert_eq!(ids, ["workflow_id", "activity_id"], "{}", rpc.name);
                }
                Home::Batch(field) => {
                    assert_eq!(field_type(message, field), ("job_id".into(), String::new()), "{}", rpc.name);
                }
                Home::Task | Home::Question => assert_eq!(token, Some(TOKEN), "{}", rpc.name),
                Home::Any | Home::Shard | Home::Workers => assert_eq!(token, None, "{}", rpc.name),
            }
        }
    }

    /// What the descriptors say.
    struct Api {
        /// Methods by their names, by the full name of their service.
        services: BTreeMap<String, BTreeMap<String, MethodDescriptorProto>>,
        /// By their full names, with a dot before.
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
