//! The changes for which an operator uses the `temporal` CLI. These are the calls that it makes.

use std::time::Duration;

use proto::{
    meridian::drill::v1::{ListDrillsRequest, drill_service_client::DrillServiceClient},
    temporal::api::{
        batch::v1::BatchOperationSignal,
        common::v1::WorkflowExecution,
        enums::v1::IndexedValueType,
        nexus::v1::{EndpointSpec, EndpointTarget, endpoint_target},
        operatorservice::v1::{self as operator_api, operator_service_client::OperatorServiceClient},
        replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
        workflowservice::v1::{
            self as api, start_batch_operation_request::Operation, workflow_service_client::WorkflowServiceClient,
        },
    },
};
use replicator::{ids::RunKey, namespace::removal::PROTECTED_KEY, time::proto_duration};

use super::{World, members::Member};
use crate::{
    client::{NAMESPACE, execution},
    quorum::{
        api::POLLED_QUEUE,
        calls::{CallResult, with_timeout},
    },
};

/// Makes a call that changes something.
macro_rules! change {
    ($world:expr, $at:expr, $client:ident . $method:ident, $request:expr) => {{
        let (mut client, what) =
            ($client::new($world.api($at).channel), format!("{}: {}", $at.name, stringify!($method)));
        $world.operator.change_by(&what, with_timeout(client.$method($request))).await
    }};
}

impl World {
    pub(super) async fn set_clusters(&self, at: &Member, clusters: impl Iterator<Item = &Member>) -> CallResult {
        let request = api::UpdateNamespaceRequest {
            namespace: NAMESPACE.into(),
            replication_config: Some(NamespaceReplicationConfig { clusters: listed(clusters), ..Default::default() }),
            ..Default::default()
        };
        change!(self, at, WorkflowServiceClient.update_namespace, request).map(drop)
    }

    pub(super) async fn delete_workflow(&self, at: &Member) -> CallResult {
        let [run] = self.open_workflows()?;
        self.writes.write_off(&run.workflow_id);
        let request =
            api::DeleteWorkflowExecutionRequest { namespace: NAMESPACE.into(), workflow_execution: Some(run) };
        change!(self, at, WorkflowServiceClient.delete_workflow_execution, request).map(drop)
    }

    pub(super) async fn change_workflows(&self, at: &Member) -> CallResult {
        self.delete_workflow(at).await?;
        let [reset, terminated, signaled] = self.open_workflows()?;
        let id = format!("change-{}", *self.operator.changes.borrow());
        let request = api::ResetWorkflowExecutionRequest {
            namespace: NAMESPACE.into(),
            workflow_execution: Some(reset),
            workflow_task_finish_event_id: END_OF_FIRST_TASK,
            request_id: id.clone(),
            ..Default::default()
        };
        change!(self, at, WorkflowServiceClient.reset_workflow_execution, request)?;
        #[allow(deprecated, reason = "the `temporal` CLI lists executions in this field")]
        let request = api::StartBatchOperationRequest {
            namespace: NAMESPACE.into(),
            job_id: id,
            reason: "a procedure".into(),
            executions: vec![signaled],
            operation: Some(Operation::SignalOperation(BatchOperationSignal {
                signal: "note".into(),
                ..Default::default()
            })),
            ..Default::default()
        };
        change!(self, at, WorkflowServiceClient.start_batch_operation, request)?;
        let request = api::TerminateWorkflowExecutionRequest {
            namespace: NAMESPACE.into(),
            workflow_execution: Some(terminated),
            ..Default::default()
        };
        change!(self, at, WorkflowServiceClient.terminate_workflow_execution, request).map(drop)
    }

    pub(super) async fn change_settings(&self, at: &Member) -> CallResult {
        let name = format!("Scratch{}", *self.operator.changes.borrow());
        let request = api::RegisterNamespaceRequest {
            namespace: name.clone(),
            workflow_execution_retention_period: Some(proto_duration(Duration::from_secs(86_400))),
            clusters: listed(self.clusters()),
            active_cluster_name: at.name.into(),
            is_global_namespace: true,
            data: [(PROTECTED_KEY.into(), true.to_string())].into(),
            ..Default::default()
        };
        change!(self, at, WorkflowServiceClient.register_namespace, request)?;
        self.change_search_attribute(at, &name).await?;
        self.change_endpoint(at, &name).await?;
        let request = operator_api::DeleteNamespaceRequest { namespace: name.clone(), ..Default::default() };
        let mut client = OperatorServiceClient::new(self.api(at).channel);
        if with_timeout(client.delete_namespace(request.clone())).await.is_ok() {
            self.ledger.report_violation("a protected namespace is not deleted", &name);
        }
        self.operator.change(at, &format!("unprotect {name}")).await?;
        change!(self, at, OperatorServiceClient.delete_namespace, request).map(drop)
    }

    async fn change_search_attribute(&self, at: &Member, name: &str) -> CallResult {
        let search_attributes = [(name.to_owned(), IndexedValueType::Keyword.into())].into();
        let request = operator_api::AddSearchAttributesRequest { namespace: NAMESPACE.into(), search_attributes };
        change!(self, at, OperatorServiceClient.add_search_attributes, request)?;
        let search_attributes = vec![name.to_owned()];
        let request = operator_api::RemoveSearchAttributesRequest { namespace: NAMESPACE.into(), search_attributes };
        change!(self, at, OperatorServiceClient.remove_search_attributes, request).map(drop)
    }

    async fn change_endpoint(&self, at: &Member, name: &str) -> CallResult {
        let worker = endpoint_target::Worker { namespace: NAMESPACE.into(), task_queue: POLLED_QUEUE.into() };
        let target = Some(EndpointTarget { variant: Some(endpoint_target::Variant::Worker(worker)) });
        let spec = Some(EndpointSpec { name: name.into(), target, ..Default::default() });
        let request = operator_api::CreateNexusEndpointRequest { spec: spec.clone() };
        let created = change!(self, at, OperatorServiceClient.create_nexus_endpoint, request)?;
        let created = created.endpoint.unwrap_or_default();
        let request = operator_api::UpdateNexusEndpointRequest { id: created.id, version: created.version, spec };
        let updated = change!(self, at, OperatorServiceClient.update_nexus_endpoint, request)?;
        let updated = updated.endpoint.unwrap_or_default();
        let request = operator_api::DeleteNexusEndpointRequest { id: updated.id, version: updated.version };
        change!(self, at, OperatorServiceClient.delete_nexus_endpoint, request).map(drop)
    }

    pub(super) async fn latest_drill(&self, at: &Member) -> CallResult<Option<String>> {
        let listed =
            with_timeout(DrillServiceClient::new(self.api(at).channel).list_drills(ListDrillsRequest {})).await?;
        Ok(listed.drills.into_iter().map(|drill| drill.id).max())
    }

    fn open_workflows<const COUNT: usize>(&self) -> CallResult<[WorkflowExecution; COUNT]> {
        let runs: [RunKey; COUNT] =
            self.writes.some_open(COUNT).try_into().map_err(|_| "too few workflows are open")?;
        Ok(runs.map(|run| execution(run.workflow.workflow.as_str())))
    }
}

fn listed<'a>(clusters: impl Iterator<Item = &'a Member>) -> Vec<ClusterReplicationConfig> {
    clusters.map(|it| ClusterReplicationConfig { cluster_name: it.name.into(), ..Default::default() }).collect()
}

/// The ID of the event that completes a workflow's first task.
const END_OF_FIRST_TASK: i64 = 4;
