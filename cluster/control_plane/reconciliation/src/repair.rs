//! Copies a branch of a run from a peer. Its events are applied like replicated ones, so nothing is overwritten.

use host_calls::is_moved;
use multi_host::{
    operator_calls::{failure_status, named_namespace},
    workflow_routes::host_response,
};
use proto::{
    meridian::{
        replication::v1::{Omitted, TaskExtension},
        verification::v1::{
            CopyBranchRequest, CopyBranchResponse, RunDigest, RunName,
            verification_service_client::VerificationServiceClient,
        },
    },
    temporal::server::api::{
        history::v1::VersionHistoryItem,
        replication::v1::{HistoryTaskAttributes, ReplicationTask, replication_task::Attributes},
    },
};
use replicator::{ids::WorkflowKey, namespace::Namespace, version::ClusterName};
use tonic::Status;

use crate::Reconciler;

/// Copies the branches of a run that a peer has, given by their version histories. The current branch goes first.
pub(super) async fn copy_branches(
    here: &Reconciler,
    (namespace, run): (&Namespace, &RunName),
    peer: &ClusterName,
    mut branches: Vec<String>,
    current: usize,
) -> Result<(), Status> {
    if let Some(up_to_current) = branches.get_mut(..=current) {
        up_to_current.rotate_right(1);
    }
    for versions in branches {
        let (namespace, run, cluster_name) = (namespace.name.clone(), Some(run.clone()), peer.to_string());
        copy_branch(here, CopyBranchRequest { namespace, run, versions, cluster_name }).await?;
    }
    Ok(())
}

/// The same for the branches in a peer's digest of the run.
pub(super) async fn copy_listed_branches(
    here: &Reconciler,
    run: (&Namespace, &RunName),
    peer: &ClusterName,
    digest: &RunDigest,
) -> Result<(), Status> {
    let branches = digest.branches.iter().map(|branch| branch.versions.clone()).collect();
    copy_branches(here, run, peer, branches, usize::try_from(digest.current_branch).unwrap_or(0)).await
}

pub(super) async fn copy_branch(here: &Reconciler, request: CopyBranchRequest) -> Result<CopyBranchResponse, Status> {
    let (namespace, name) =
        (named_namespace(&here.metadata, &request.namespace)?, request.cluster_name.as_str().into());
    let peer = here.metadata.clusters().view().peers.get(&name).map(|peer| peer.id).filter(|_| namespace.is_on(&name));
    let peer = peer.ok_or_else(|| Status::invalid_argument("cluster_name is no connected cluster of the namespace"))?;
    let run = request.run.clone().ok_or_else(|| Status::invalid_argument("run is missing"))?;
    let workflow = WorkflowKey { namespace: namespace.id, workflow: run.workflow_id.as_str().into() };
    let task = reference(&workflow, run.run_id, &request.versions)
        .ok_or_else(|| Status::invalid_argument("versions is no version history"))?;
    let mut route = here.route_to(&workflow);
    loop {
        let response = match route.next().await? {
            None => here
                .history
                .apply(&workflow, peer, task.clone())
                .await
                .map(|()| CopyBranchResponse {})
                .map_err(failure_status),
            Some(host) => {
                let mut client = VerificationServiceClient::new(host.channel());
                host_response(host.await_response(client.copy_branch(request.clone())).await)
            }
        };
        if !response.as_ref().is_err_and(is_moved) {
            return response;
        }
    }
}

/// A replication task without events, for a branch such as `3@1 7@12`. The shard fetches those that it lacks.
fn reference(workflow: &WorkflowKey, run_id: String, versions: &str) -> Option<ReplicationTask> {
    let items = versions.split(' ').map(|item| {
        let (event, version) = item.split_once('@')?;
        Some(VersionHistoryItem { event_id: event.parse().ok()?, version: version.parse().ok()? })
    });
    let items: Vec<_> = items.collect::<Option<_>>()?;
    let omitted = Omitted { first_event_id: 1, next_event_id: items.last()?.event_id.checked_add(1)?, bytes: 0 };
    let attributes = HistoryTaskAttributes {
        namespace_id: workflow.namespace.to_string(),
        workflow_id: workflow.workflow.to_string(),
        run_id,
        version_history_items: items,
        ..HistoryTaskAttributes::default()
    };
    Some(ReplicationTask {
        attributes: Some(Attributes::HistoryTaskAttributes(attributes)),
        meridian: Some(TaskExtension { omitted: Some(omitted), ..TaskExtension::default() }),
        ..ReplicationTask::default()
    })
}
