//! Creates, changes and deletes settings, with the calls of the `temporal` CLI.

use std::time::Duration;

use proto::temporal::api::{
    enums::v1::IndexedValueType,
    operatorservice::v1::{self as api, operator_service_client::OperatorServiceClient},
    workflowservice::v1::{RegisterNamespaceRequest, workflow_service_client::WorkflowServiceClient},
};
use replicator_types::{namespace::removal::PROTECTED_KEY, time::proto_duration};
use scenario::CommandLine;
use tonic::{Status, transport::Channel};

use crate::{application::nexus::endpoint_spec, context::Context, outcome::Failure, procedures::run_command};

/// Gives `name` to a search attribute of `namespace`, to a Nexus endpoint and to a new namespace, and removes each again.
pub(crate) async fn change(context: &Context, via: &str, namespace: &str, name: &str) -> Result<(), Status> {
    let channel = context.gateway.balancer.channel(via);
    change_search_attribute(channel.clone(), namespace, name).await?;
    change_endpoint(channel, namespace, name).await?;
    change_namespace(context, via, name).await
}

async fn change_search_attribute(channel: Channel, namespace: &str, name: &str) -> Result<(), Status> {
    let (mut client, namespace) = (OperatorServiceClient::new(channel), namespace.to_owned());
    let search_attributes = [(name.to_owned(), IndexedValueType::Keyword.into())].into();
    client
        .add_search_attributes(api::AddSearchAttributesRequest { namespace: namespace.clone(), search_attributes })
        .await?;
    let search_attributes = vec![name.to_owned()];
    client.remove_search_attributes(api::RemoveSearchAttributesRequest { namespace, search_attributes }).await.map(drop)
}

async fn change_endpoint(channel: Channel, namespace: &str, name: &str) -> Result<(), Status> {
    let (mut client, spec) = (OperatorServiceClient::new(channel), endpoint_spec(name.into(), namespace));
    let created = client.create_nexus_endpoint(api::CreateNexusEndpointRequest { spec: spec.clone() }).await?;
    let created = created.into_inner().endpoint.unwrap_or_default();
    let request = api::UpdateNexusEndpointRequest { id: created.id, version: created.version, spec };
    let updated = client.update_nexus_endpoint(request).await?.into_inner().endpoint.unwrap_or_default();
    client
        .delete_nexus_endpoint(api::DeleteNexusEndpointRequest { id: updated.id, version: updated.version })
        .await
        .map(drop)
}

/// The namespace is protected at first. Its deletion is taken back once, and then it is erased.
async fn change_namespace(context: &Context, via: &str, name: &str) -> Result<(), Status> {
    let channel = context.gateway.balancer.channel(via);
    let request = RegisterNamespaceRequest {
        namespace: name.into(),
        workflow_execution_retention_period: Some(proto_duration(Duration::from_secs(86_400))),
        is_global_namespace: true,
        data: [(PROTECTED_KEY.into(), true.to_string())].into(),
        ..Default::default()
    };
    WorkflowServiceClient::new(channel.clone()).register_namespace(request).await?;
    let delete = async || {
        let request = api::DeleteNamespaceRequest { namespace: name.into(), ..Default::default() };
        OperatorServiceClient::new(channel.clone()).delete_namespace(request).await.map(drop)
    };
    let command = async |words: &str| run_command(context, via, &CommandLine::split(words).with(name), None).await;
    if delete().await.is_ok() {
        context.fail(Failure::invariant("a protected namespace is not deleted", name));
    }
    command("unprotect").await?;
    delete().await?;
    command("namespace restore").await?;
    delete().await?;
    command("namespace purge").await.map(drop)
}
