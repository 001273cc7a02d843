//! Whether all clusters have the same data, as `meridian replication verify` finds out.

use std::time::Duration;

use proto::meridian::verification::v1::{
    Difference, Kind, VerifyNamespaceRequest, verification_service_client::VerificationServiceClient,
    verify_namespace_response::Found,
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
            Some(Found::Difference(it)) => ensure(it.moving || may_have_expired(context, &it), || {
                let aspects = it.aspects.iter().map(|it| format!("{:?}: {:?} and {:?}", it.kind(), it.here, it.there));
                format!(
                    "{} differs between {here} and {there} ({})",
                    it.workflow_id,
                    Vec::from_iter(aspects).join("; ")
                )
            })?,
            Some(Found::Summary(it)) => {
                return ensure(it.caught_up, || format!("{here} and {there} have not caught up with each other"));
            }
            Some(Found::Progress(_)) | None => {}
        }
    }
    Err(Status::unavailable("the comparison was interrupted"))
}

/// A standby keeps a closed run for some minutes if the run may have to call another workflow. A scenario's retention can be shorter.
fn may_have_expired(context: &Context, difference: &Difference) -> bool {
    let is_missing = difference.aspects.iter().all(|it| it.kind() == Kind::Missing);
    is_missing && difference.is_closed && context.scenario.deployment.retention() < context.timeline.now()
}

const PATIENCE: Duration = Duration::from_secs(5);
