//! The built-in Nexus service. Each operation starts a built-in workflow, which reports back by its callback.

use std::time::Duration;

use proto::temporal::api::{
    common::v1::{Callback, Payloads, callback},
    enums::v1::WorkflowIdConflictPolicy,
    nexus::v1::{self as nexus, EndpointSpec, EndpointTarget, endpoint_target, start_operation_response},
    operatorservice::v1::{
        CreateNexusEndpointRequest, ListNexusEndpointsRequest, operator_service_client::OperatorServiceClient,
    },
    workflow::v1::OnConflictOptions,
    workflowservice::v1 as api,
};
use scenario::{Instruction, Scenario};
use tonic::{Code, Status};

use super::workflow::{self, NAME, endpoint};
use crate::{
    balancer::Balancer,
    client::Client,
    shared::{ensure, eventually},
};

/// An endpoint for the built-in workers of a namespace.
pub(crate) fn endpoint_spec(name: String, namespace: &str) -> Option<EndpointSpec> {
    let worker = endpoint_target::Worker { namespace: namespace.into(), task_queue: NAME.into() };
    let target = Some(EndpointTarget { variant: Some(endpoint_target::Variant::Worker(worker)) });
    Some(EndpointSpec { name, target, ..Default::default() })
}

/// Whether a built-in workflow of a namespace runs an operation.
pub(crate) fn is_used(scenario: &Scenario, namespace: &str) -> bool {
    let mut steps = scenario.workflows().filter(|(it, _)| *it == namespace).flat_map(|(_, steps)| steps);
    steps.any(|step| matches!(step, Instruction::Nexus(_)))
}

/// Creates the endpoints that the scenario needs, and waits until every cluster has them.
pub(crate) async fn create_endpoints(scenario: &Scenario, balancer: &Balancer) -> Result<(), Status> {
    let client = |cluster| OperatorServiceClient::new(balancer.channel(cluster));
    for namespace in scenario.deployment.namespace_names().filter(|it| is_used(scenario, it)) {
        let request = CreateNexusEndpointRequest { spec: endpoint_spec(endpoint(namespace), namespace) };
        match client(&scenario.deployment.clusters[0].name).create_nexus_endpoint(request).await {
            Err(status) if status.code() != Code::AlreadyExists => return Err(status),
            _ => {}
        }
        for cluster in scenario.deployment.initial_clusters() {
            let is_listed = || async {
                let request = ListNexusEndpointsRequest { name: endpoint(namespace), ..Default::default() };
                let listed = client(cluster).list_nexus_endpoints(request).await?.into_inner().endpoints;
                ensure(!listed.is_empty(), || format!("{cluster} lacks the Nexus endpoint"))
            };
            eventually(REPLICATION_TIMEOUT, is_listed).await?;
        }
    }
    Ok(())
}

/// Starts the workflow of an operation, and returns the response to the task. Without one, the task is given out again.
pub(crate) async fn handle(client: &Client, namespace: &str, request: nexus::Request) -> Option<nexus::Response> {
    let nexus::request::Variant::StartOperation(operation) = request.variant? else { return None };
    let to = callback::Nexus { url: operation.callback, header: operation.callback_header };
    let start = api::StartWorkflowExecutionRequest {
        namespace: namespace.into(),
        workflow_id: operation.operation.clone(),
        request_id: operation.request_id,
        workflow_type: workflow::workflow_type(),
        task_queue: workflow::task_queue(),
        input: Some(Payloads { payloads: Vec::from_iter(operation.payload) }),
        completion_callbacks: vec![Callback { variant: Some(callback::Variant::Nexus(to)), ..Default::default() }],
        workflow_id_conflict_policy: WorkflowIdConflictPolicy::UseExisting.into(),
        on_conflict_options: Some(OnConflictOptions {
            attach_request_id: true,
            attach_completion_callbacks: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    let response: api::StartWorkflowExecutionResponse = client.call(&start).await.ok()?;
    // As in the SDKs. A cluster follows this link if a failover may have lost the workflow or its completion.
    let links = Vec::from_iter(response.link.as_ref().and_then(::nexus::links::write));
    let started = start_operation_response::Async { operation_token: operation.operation, links, ..Default::default() };
    let started =
        nexus::StartOperationResponse { variant: Some(start_operation_response::Variant::AsyncSuccess(started)) };
    Some(nexus::Response { variant: Some(nexus::response::Variant::StartOperation(started)) })
}

const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);
