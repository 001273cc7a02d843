//! Worker heartbeats and shutdown, and the methods that list and describe workers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use config::Setting;
use futures_util::future::join_all;
use host_calls::Service;
use prost::Message;
use proto::temporal::api::{
    worker::v1::{WorkerHeartbeat, WorkerInfo, WorkerListInfo},
    workflowservice::v1 as api,
};
use replicator::{search::Names, time::Timestamp};
use store::visibility::filter::{self, Value};
use tokio::time::timeout;

use super::Call;
use crate::{errors::Error, frontend::Frontend, validation};

pub(crate) async fn heartbeat(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::RecordWorkerHeartbeatRequest,
) -> Result<api::RecordWorkerHeartbeatResponse, Error> {
    request.worker_heartbeat.iter().try_for_each(check)?;
    request
        .worker_heartbeat
        .into_iter()
        .for_each(|heartbeat| frontend.workers.record_heartbeat(frontend.now(), call.id(), heartbeat));
    Ok(api::RecordWorkerHeartbeatResponse {})
}

fn check(heartbeat: &WorkerHeartbeat) -> Result<(), Error> {
    if MAX_HEARTBEAT_SIZE < heartbeat.encoded_len() {
        return Err(Error::invalid(format!("worker_heartbeat exceeds {MAX_HEARTBEAT_SIZE} bytes")));
    }
    Ok(())
}

/// Whether a worker's polls are cancelled when it shuts down.
pub(super) fn cancels_polls_on_shutdown(frontend: &Frontend, namespace: &str) -> bool {
    frontend.is_enabled(Setting::CancelPollsOnShutdown, namespace)
}

/// Handles a worker's shutdown. The worker may have polled on any host, here and in every cluster that has a share, so all are
/// notified. Its polls of normal queues on this host are cancelled last, because a task may be in flight to them.
pub(crate) async fn shutdown(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::ShutdownWorkerRequest,
) -> Result<api::ShutdownWorkerResponse, Error> {
    request.worker_heartbeat.iter().try_for_each(check)?;
    if !request.sticky_task_queue.is_empty() {
        frontend.shares.forget_sticky_queue(call.id(), &request.sticky_task_queue);
        frontend.matching.shutdown_worker(call.id(), &request.sticky_task_queue);
    }
    if !call.caller.is_internal {
        notify_other_clusters(frontend, call).await;
        for host in frontend.hosts.iter().flat_map(|hosts| hosts.others(Service::Matching)) {
            if let Err(error) = frontend.forward_to_host(&host, call.caller).await {
                tracing::debug!(
                    host = host.member().address,
                    cause = tonic::Status::from(error).message(),
                    "failed to notify a host of a worker's shutdown"
                );
            }
        }
    }
    if let Some(heartbeat) = request.worker_heartbeat {
        frontend.workers.record_heartbeat(frontend.now(), call.id(), heartbeat);
    }
    if (1..=call.sizes.id).contains(&request.worker_instance_key.len())
        && cancels_polls_on_shutdown(frontend, &call.namespace.name)
    {
        frontend.workers.record_shutdown((call.id(), request.worker_instance_key));
    }
    Ok(api::ShutdownWorkerResponse {})
}

/// A cluster that does not respond has no task for the worker either, so the shutdown does not wait for it.
async fn notify_other_clusters(frontend: &Frontend, call: Call<'_>) {
    if !frontend.may_forward(call.caller, call.namespace) {
        return;
    }
    let others = call.namespace.active_clusters().filter(|cluster| **cluster != frontend.cluster_info.cluster);
    let notifications = Vec::from_iter(others.cloned()).into_iter().map(|cluster| async move {
        if !matches!(timeout(NOTIFY_TIMEOUT, frontend.forward(call.caller, &cluster, call.id())).await, Ok(Ok(_))) {
            tracing::debug!(%cluster, "failed to notify an active cluster of a worker's shutdown");
        }
    });
    join_all(notifications).await;
}

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DescribeWorkerRequest,
) -> Result<api::DescribeWorkerResponse, Error> {
    let key = (call.id(), request.worker_instance_key);
    let found = frontend
        .workers
        .get(frontend.now(), &key)
        .ok_or_else(|| Error::not_found(format!("Worker {} not found", key.1)))?;
    Ok(api::DescribeWorkerResponse { worker_info: Some(full_info(&found)) })
}

#[allow(deprecated, reason = "tools still read the full heartbeats")]
pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::ListWorkersRequest,
) -> Result<api::ListWorkersResponse, Error> {
    let first = String::from_utf8(request.next_page_token.into())
        .map_err(|_| Error::invalid("next_page_token is malformed"))?;
    let found = find(frontend, call, &request.query, request.include_system_workers, first)?;
    // A response has each heartbeat twice.
    let mut bytes = 0;
    let fitting = found.iter().take(validation::page_size(request.page_size)).take_while(|worker| {
        bytes += 2 * worker.encoded_len();
        bytes <= store::visibility::MAX_PAGE_BYTES
    });
    let (page, rest) = found.split_at(fitting.count());
    Ok(api::ListWorkersResponse {
        workers_info: page.iter().map(|worker| full_info(worker)).collect(),
        workers: page.iter().map(|worker| list_info(worker.as_ref().clone())).collect(),
        next_page_token: rest.first().map(|next| next.worker_instance_key.clone().into()).unwrap_or_default(),
    })
}

pub(crate) async fn count(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::CountWorkersRequest,
) -> Result<api::CountWorkersResponse, Error> {
    let found = find(frontend, call, &request.query, request.include_system_workers, String::new())?;
    Ok(api::CountWorkersResponse { count: i64::try_from(found.len()).unwrap_or(i64::MAX) })
}

fn find(
    frontend: &Frontend,
    call: Call<'_>,
    query: &str,
    with_system: bool,
    first: String,
) -> Result<Vec<Arc<WorkerHeartbeat>>, Error> {
    let keywords = (1..).zip(KEYWORD_ATTRIBUTES).map(|(number, name)| (format!("Keyword{number:02}"), name.to_owned()));
    let names: BTreeMap<_, _> = keywords.chain([("Datetime01".into(), "HeartbeatTime".into())]).collect();
    let query = filter::parse(query, Names::new(&names).at(frontend.now())).map_err(Error::invalid)?;
    if query.group_by.is_some() || !query.order_by.is_empty() {
        return Err(Error::invalid("query cannot group or order workers"));
    }
    let mut found = frontend.workers.list(frontend.now(), &(call.id(), first));
    found.retain(|worker| with_system || !worker.task_queue.starts_with("temporal-sys-"));
    if let Some(condition) = query.condition {
        found.retain(|worker| condition.holds_for(&|attribute| Vec::from_iter(value(worker, attribute.name()))));
    }
    Ok(found)
}

/// The string attributes that worker queries support, in addition to the times and `TaskQueue`.
const KEYWORD_ATTRIBUTES: [&str; 9] = [
    "WorkerInstanceKey",
    "WorkerIdentity",
    "HostName",
    "DeploymentName",
    "BuildId",
    "SdkName",
    "SdkVersion",
    "Status",
    "WorkerStatus",
];

fn value(worker: &WorkerHeartbeat, name: &str) -> Option<Value> {
    let text = match name {
        "WorkerInstanceKey" => &worker.worker_instance_key,
        "WorkerIdentity" => &worker.worker_identity,
        "HostName" => &worker.host_info.as_ref()?.host_name,
        "TaskQueue" => &worker.task_queue,
        "DeploymentName" => &worker.deployment_version.as_ref()?.deployment_name,
        "BuildId" => &worker.deployment_version.as_ref()?.build_id,
        "SdkName" => &worker.sdk_name,
        "SdkVersion" => &worker.sdk_version,
        "Status" | "WorkerStatus" => &format!("{:?}", worker.status()),
        "StartTime" => return Some(Value::Number(Timestamp::from(worker.start_time?).0)),
        "HeartbeatTime" => return Some(Value::Number(Timestamp::from(worker.heartbeat_time?).0)),
        _ => return None,
    };
    (!text.is_empty()).then(|| Value::Text(text.clone()))
}

fn full_info(worker: &WorkerHeartbeat) -> WorkerInfo {
    WorkerInfo { worker_heartbeat: Some(worker.clone()) }
}

fn list_info(worker: WorkerHeartbeat) -> WorkerListInfo {
    let host = worker.host_info.unwrap_or_default();
    WorkerListInfo {
        worker_instance_key: worker.worker_instance_key,
        worker_identity: worker.worker_identity,
        task_queue: worker.task_queue,
        deployment_version: worker.deployment_version,
        sdk_name: worker.sdk_name,
        sdk_version: worker.sdk_version,
        status: worker.status,
        start_time: worker.start_time,
        plugins: worker.plugins,
        drivers: worker.drivers,
        host_name: host.host_name,
        worker_grouping_key: host.worker_grouping_key,
        process_id: host.process_id,
    }
}

/// Maximum size of one heartbeat, in bytes.
const MAX_HEARTBEAT_SIZE: usize = 64 << 10;

const NOTIFY_TIMEOUT: Duration = Duration::from_secs(2);
