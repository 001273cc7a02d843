//! Whether all clusters have the same data, as `meridian replication verify` finds out.

use std::time::Duration;

use proto::meridian::verification::v1::{
    VerifyNamespaceRequest, verification_service_client::VerificationServiceClient, verify_namespace_response::Found,
};
use replicator_types::time::proto_duration;
use tonic::Status;

use crate::{context::Context, shared::ensure};

/// The error names a difference.
pub(crate) async fn check(context: &Context) -> Result<(), Status> {
    let deployment = &context.scenario.deployment;
    let outsiders = context.namespaces.outsiders(deployment);
    for cluster in deployment.cluster_names().filter(|it| !outsiders.contains(*it)) {
        context.namespaces.refresh(&context.gateway, cluster).await?;
    }
    for namespace in deployment.namespace_names() {
        ensure(context.namespaces.is_unanimous(namespace), || {
            format!("the clusters disagree on where {namespace} is active")
        })?;
        let clusters = context.namespaces.clusters(namespace);
        for other in clusters.iter().skip(1) {
            compare(context, namespace, &clusters[0], other).await?;
        }
    }
    Ok(())
}

async fn compare(context: &Context, namespace: &str, here: &str, there: &str) -> Result<(), Status> {
    let request = VerifyNamespaceRequest {
        deep: false,
        namespace: namespace.into(),
        cluster_name: there.into(),
        patience: Some(proto_duration(PATIENCE)),
        resume: None,
    };
    let mut findings = VerificationServiceClient::new(context.gateway.balancer.channel(here))
        .verify_namespace(request)
        .await?
        .into_inner();
    while let Some(finding) = findings.message().await? {
        match finding.found {
            Some(Found::Difference(it)) => {
                ensure(it.moving, || format!("{} differs between {here} and {there}", it.workflow_id))?
            }
            Some(Found::Summary(it)) => {
                return ensure(it.caught_up, || format!("{here} and {there} have not caught up with each other"));
            }
            Some(Found::Progress(_)) | None => {}
        }
    }
    Err(Status::unavailable("the comparison was interrupted"))
}

const PATIENCE: Duration = Duration::from_secs(5);
