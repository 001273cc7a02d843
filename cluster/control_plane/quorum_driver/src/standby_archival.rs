//! Output commit for the archive of a standby. Outside the in-sync set, a cluster may have a close that a failover has
//! taken back, or will. It therefore asks the members of the set.

use std::time::Duration;

use metadata::View;
use proto::temporal::{api::common::v1::WorkflowExecution, server::api::adminservice::v1::DescribeMutableStateRequest};
use quorum::Decisions;
use replicator::{
    ids::{RunKey, ShardId},
    io::{Load, Loaded},
    namespace::Namespace,
    placement::Position,
    time::Timestamp,
    version::ClusterName,
    workflow::MutableState,
};
use store::{Store, Unavailable};
use tokio::time::timeout;
use tonic::{Code, Status};

/// Fails unless the run may be archived here.
pub async fn confirm(
    decisions: &Decisions,
    clusters: &View,
    store: &dyn Store,
    namespace: &Namespace,
    (shard, run): (ShardId, &RunKey),
    now: Timestamp,
) -> Result<(), Unavailable> {
    let Some(governed) = decisions.synchronous(namespace.id) else { return Ok(()) };
    let share = governed.share_at(Position::Workflow(&run.workflow.workflow));
    let replica = share.sync_replica.iter().filter(|_| !share.unconfirmed.contains(&run.workflow.workflow));
    let in_sync = Vec::from_iter(replica.chain([&share.cluster]));
    if in_sync.contains(&clusters.current()) {
        return Ok(());
    }
    let state = match store.load(shard, Load::Run(run.clone())).await {
        Loaded::Run(Some(stored)) => MutableState::read(stored).map_err(|error| Unavailable(error.to_string()))?,
        Loaded::Failed(cause) => return Err(Unavailable(cause)),
        _ => return Ok(()),
    };
    let Some(close) = state.execution.close() else { return Ok(()) };
    let last = state.histories.current().versions.last();
    for cluster in in_sync {
        match last_event(clusters, cluster, namespace, run).await {
            Ok(theirs) if theirs == Some((last.event_id.0, last.version.0)) => {}
            // That cluster has archived and removed it.
            Err(status) if status.code() == Code::NotFound && close.time + namespace.retention <= now => {}
            Ok(_) => return Err(Unavailable(format!("cluster {cluster} does not have its close"))),
            Err(status) => {
                return Err(Unavailable(format!(
                    "cluster {cluster} has not confirmed its close: {}",
                    status.message()
                )));
            }
        }
    }
    Ok(())
}

/// The id and version of the last event of a run's current branch in another cluster.
async fn last_event(
    clusters: &View,
    cluster: &ClusterName,
    namespace: &Namespace,
    run: &RunKey,
) -> Result<Option<(i64, i64)>, Status> {
    let peer = clusters.peers.get(cluster).ok_or_else(|| Status::unavailable("it is not connected"))?;
    let execution = WorkflowExecution { workflow_id: run.workflow.workflow.to_string(), run_id: run.run.to_string() };
    let request = DescribeMutableStateRequest {
        namespace: namespace.name.clone(),
        execution: Some(execution),
        ..Default::default()
    };
    let response = timeout(CALL_TIMEOUT, peer.admin().describe_mutable_state(request)).await;
    let state = response.map_err(|_| Status::deadline_exceeded("no response"))??.into_inner().database_mutable_state;
    Ok(state.and_then(|state| {
        let all = state.execution_info?.version_histories?;
        let last = all.histories.get(usize::try_from(all.current_version_history_index).ok()?)?.items.last()?;
        Some((last.event_id, last.version))
    }))
}

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
