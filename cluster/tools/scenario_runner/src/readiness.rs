//! Waits until a new deployment has set itself up.

use std::time::Duration;

use config::Mode;
use proto::{
    meridian::{
        doctor::v1::{Availability, DiagnoseRequest, doctor_service_client::DoctorServiceClient},
        quorum::v1::{GetQuorumRequest, Tenancy, quorum_service_client::QuorumServiceClient},
        status::v1::{GetReplicationStatusRequest, status_service_client::StatusServiceClient},
    },
    temporal::api::workflowservice::v1::{DescribeNamespaceRequest, workflow_service_client::WorkflowServiceClient},
};
use scenario::Deployment;
use tonic::{Status, transport::Channel};

use crate::{
    balancer::Balancer,
    shared::{ensure, eventually},
};

/// Waits until every cluster has every namespace, the policies are in force, and all health checks pass.
///
/// # Errors
///
/// What was still missing after two minutes.
pub async fn until_ready(balancer: &Balancer, deployment: &Deployment) -> Result<(), String> {
    *balancer.unlisted.lock() = deployment.clusters.iter().filter(|it| it.is_spare).map(|it| it.name.clone()).collect();
    let ready = eventually(SETUP_TIMEOUT, || async {
        for cluster in deployment.initial_clusters() {
            let checked = check(balancer.channel(cluster), deployment).await;
            checked.map_err(|status| Status::unavailable(format!("{cluster}: {}", status.message())))?;
        }
        ensure(balancer.is_all_healthy(), || "a health check fails".into())
    });
    ready.await.map_err(|status| format!("the deployment does not become ready: {}", status.message()))
}

async fn check(channel: Channel, deployment: &Deployment) -> Result<(), Status> {
    let diagnosis = DoctorServiceClient::new(channel.clone())
        .diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None })
        .await?
        .into_inner();
    if let Some(finding) = diagnosis.findings.iter().find(|it| it.check == "setup") {
        return Err(Status::unavailable(&finding.text));
    }
    let peers = StatusServiceClient::new(channel.clone())
        .get_replication_status(GetReplicationStatusRequest {})
        .await?
        .into_inner()
        .peers;
    let connected = peers.iter().filter(|it| it.connected && it.seeding_namespaces == 0).count();
    ensure(deployment.initial_clusters().count() <= connected + 1, || "a peer is not connected".into())?;
    for namespace in deployment.namespace_names() {
        let request = DescribeNamespaceRequest { namespace: namespace.into(), ..Default::default() };
        WorkflowServiceClient::new(channel.clone()).describe_namespace(request).await?;
    }
    if deployment.namespaces.iter().any(|it| it.mode != Mode::Manual) {
        let quorum = QuorumServiceClient::new(channel).get_quorum(GetQuorumRequest {}).await?.into_inner();
        let voters = quorum.members.iter().filter(|it| it.is_voter).count();
        ensure(deployment.initial_member_count() <= voters, || format!("the quorum has {voters} voters"))?;
        ensure(quorum.unprotected.is_empty(), || quorum.unprotected[0].reason.clone())?;
        let governed = quorum.decisions.unwrap_or_default().namespaces;
        for policy in deployment.namespaces.iter().filter(|it| it.mode != Mode::Manual) {
            let found = governed.iter().find(|it| it.name == policy.namespace);
            ensure(found.is_some(), || format!("{} has no policy", policy.namespace))?;
            // The quorum takes nothing from a cluster that may not know yet that it needs a lease.
            let is_leased = found.is_some_and(|it| it.tenancy() != Tenancy::Unspecified);
            ensure(is_leased || policy.mode != Mode::Automatic, || format!("{} has no lease", policy.namespace))?;
        }
    }
    diagnosis.namespaces.iter().try_for_each(|it| {
        ensure(it.availability() == Availability::Served, || format!("{} is not served: {}", it.name, it.reason))
    })
}

const SETUP_TIMEOUT: Duration = Duration::from_secs(120);
