//! Describes task queues whose partitions are spread over several hosts.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures_util::future::join_all;
use host_calls::ROOT;
use prost::Message;
use proto::temporal::api::{
    taskqueue::v1::{PollerInfo, TaskQueuePartitionMetadata, TaskQueueStats, TaskQueueStatus, TaskQueueTypeInfo},
    workflowservice::v1::{DescribeTaskQueueResponse, ListTaskQueuePartitionsRequest, ListTaskQueuePartitionsResponse},
};
use replicator::time::{Timestamp, duration, proto_duration};
use tonic::metadata::MetadataValue;

use super::Call;
use crate::{
    caller::{PROPAGATED_HEADERS, select_headers},
    errors::Error,
    frontend::Frontend,
    validation,
};

/// Lists the partitions of a queue and their hosts, by the addresses that `meridian cluster members` shows. A single
/// host owns all partitions.
pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: ListTaskQueuePartitionsRequest,
) -> Result<ListTaskQueuePartitionsResponse, Error> {
    let queue = request.task_queue.as_ref();
    validation::task_queue(queue, call.sizes)?;
    let name = queue.map(|queue| queue.name.as_str()).unwrap_or_default();
    let owners: Vec<String> = match &frontend.hosts {
        None => vec![frontend.cluster_info.host.clone()],
        Some(hosts) => hosts.owners_of_partitions(call.id(), name).into_iter().map(|member| member.address).collect(),
    };
    let partitions = (0..).zip(owners).map(|(partition, owner_host_name)| TaskQueuePartitionMetadata {
        key: if partition == ROOT { name.to_owned() } else { format!("/_sys/{name}/{partition}") },
        owner_host_name,
    });
    let partitions: Vec<_> = partitions.collect();
    Ok(ListTaskQueuePartitionsResponse {
        activity_task_queue_partitions: partitions.clone(),
        workflow_task_queue_partitions: partitions,
    })
}

/// Collects the other hosts' descriptions of their partitions of a queue. Empty if this host was asked only for its own
/// partitions.
pub(super) async fn describe_remote(
    frontend: &Frontend,
    call: Call<'_>,
    queue: &str,
    request: Bytes,
) -> Vec<DescribeTaskQueueResponse> {
    if wants_one_host(call) {
        return Vec::new();
    }
    let others = frontend.hosts.iter().flat_map(|hosts| hosts.other_partition_owners(call.id(), queue));
    let mut headers = select_headers(&call.caller.headers, &PROPAGATED_HEADERS);
    headers.insert(LOCAL_ONLY_HEADER, MetadataValue::from_static("true"));
    let (method, request) = ("DescribeTaskQueue", &request);
    let calls = others.map(|host| {
        let headers = headers.clone();
        async move {
            let response = host.forward(method, request.clone(), headers, Some(DESCRIBE_TIMEOUT)).await;
            let missing = |why: String| {
                tracing::warn!(
                    host = host.member().address,
                    why,
                    "failed to describe a host's partitions of a task queue"
                )
            };
            let response: Bytes = response.map_err(|error| missing(format!("{error:?}"))).ok()?;
            DescribeTaskQueueResponse::decode(response).map_err(|error| missing(error.to_string())).ok()
        }
    });
    join_all(calls).await.into_iter().flatten().collect()
}

/// Whether another host of the cluster asks only for this host's partitions.
pub(super) fn wants_one_host(call: Call<'_>) -> bool {
    !call.caller.header(LOCAL_ONLY_HEADER).is_empty()
}

/// Merges two hosts' descriptions of a queue.
#[allow(deprecated, reason = "tools still use both modes")]
pub(crate) fn merged(one: DescribeTaskQueueResponse, other: DescribeTaskQueueResponse) -> DescribeTaskQueueResponse {
    let mut versions_info = one.versions_info;
    for (version, info) in other.versions_info {
        let known = versions_info.entry(version).or_default();
        for (kind, of_other) in info.types_info {
            let of_one = known.types_info.remove(&kind).unwrap_or_default();
            let of_both = TaskQueueTypeInfo {
                pollers: pollers(of_one.pollers, of_other.pollers),
                stats: merge_options(of_one.stats, of_other.stats, stats),
            };
            known.types_info.insert(kind, of_both);
        }
    }
    let mut stats_by_priority_key = one.stats_by_priority_key;
    for (priority, part) in other.stats_by_priority_key {
        let sum = stats_by_priority_key.entry(priority).or_default();
        *sum = stats(*sum, part);
    }
    // An operator's limit takes precedence over the workers' limit, which takes precedence over the default.
    let limits = one.effective_rate_limit.into_iter().chain(other.effective_rate_limit);
    DescribeTaskQueueResponse {
        stats_by_priority_key,
        effective_rate_limit: limits.min_by_key(|limit| limit.rate_limit_source),
        pollers: pollers(one.pollers, other.pollers),
        stats: merge_options(one.stats, other.stats, stats),
        task_queue_status: merge_options(one.task_queue_status, other.task_queue_status, status),
        versions_info,
        ..one
    }
}

fn merge_options<T>(one: Option<T>, other: Option<T>, merge: impl FnOnce(T, T) -> T) -> Option<T> {
    match (one, other) {
        (Some(one), Some(other)) => Some(merge(one, other)),
        (one, other) => one.or(other),
    }
}

/// Merges pollers by identity. If both hosts know a poller, the later poll wins.
fn pollers(one: Vec<PollerInfo>, other: Vec<PollerInfo>) -> Vec<PollerInfo> {
    let mut all = BTreeMap::<String, PollerInfo>::new();
    let seen = |poller: &PollerInfo| poller.last_access_time.map(Timestamp::from);
    for poller in one.into_iter().chain(other) {
        if all.get(&poller.identity).is_none_or(|known| seen(known) < seen(&poller)) {
            all.insert(poller.identity.clone(), poller);
        }
    }
    all.into_values().collect()
}

fn stats(one: TaskQueueStats, other: TaskQueueStats) -> TaskQueueStats {
    let age = |stats: &TaskQueueStats| duration(stats.approximate_backlog_age.as_ref());
    TaskQueueStats {
        approximate_backlog_count: one.approximate_backlog_count.saturating_add(other.approximate_backlog_count),
        approximate_backlog_age: Some(proto_duration(age(&one).max(age(&other)))),
        tasks_add_rate: one.tasks_add_rate + other.tasks_add_rate,
        tasks_dispatch_rate: one.tasks_dispatch_rate + other.tasks_dispatch_rate,
        rate_limiting_active: one.rate_limiting_active || other.rate_limiting_active,
    }
}

#[allow(deprecated, reason = "tools still read it")]
fn status(one: TaskQueueStatus, other: TaskQueueStatus) -> TaskQueueStatus {
    TaskQueueStatus {
        backlog_count_hint: one.backlog_count_hint.saturating_add(other.backlog_count_hint),
        // Each host reports the limit of the whole queue, if one of its pollers set one.
        rate_per_second: one.rate_per_second.min(other.rate_per_second),
        ..one
    }
}

/// Header by which a host asks another one only for that host's own partitions of a queue.
const LOCAL_ONLY_HEADER: &str = "meridian-part";

/// How long a host may take to describe its partitions.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use proto::temporal::api::taskqueue::v1::TaskQueueVersionInfo;

    use super::*;

    fn type_info(millis: i64, backlog: i64) -> TaskQueueTypeInfo {
        let poller = |identity: &str, millis: i64| PollerInfo {
            identity: identity.into(),
            last_access_time: Some(Timestamp::from_millis(millis).into()),
            ..Default::default()
        };
        let stats = TaskQueueStats {
            approximate_backlog_count: backlog,
            approximate_backlog_age: Some(proto_duration(Duration::from_secs(backlog.unsigned_abs()))),
            tasks_add_rate: 1.0,
            tasks_dispatch_rate: 0.5,
            ..Default::default()
        };
        TaskQueueTypeInfo { pollers: vec![poller("all", millis), poller(&millis.to_string(), 0)], stats: Some(stats) }
    }

    #[track_caller]
    fn check(pollers: &[PollerInfo], stats: Option<TaskQueueStats>) {
        let seen = |poller: &PollerInfo| poller.last_access_time.map(|time| Timestamp::from(time).0 / 1_000_000);
        let pollers: Vec<_> = pollers.iter().map(|poller| (poller.identity.as_str(), seen(poller).unwrap())).collect();
        assert_eq!(pollers, [("5", 0), ("7", 0), ("all", 7)]);
        let stats = stats.unwrap();
        assert_eq!((stats.approximate_backlog_count, stats.tasks_add_rate, stats.tasks_dispatch_rate), (5, 2.0, 1.0));
        assert_eq!(stats.approximate_backlog_age.unwrap().seconds, 3);
    }

    #[test]
    #[allow(deprecated, reason = "tools still read it")]
    fn descriptions_of_partitions_are_merged() {
        let plain = |millis, backlog, rate_per_second| {
            let TaskQueueTypeInfo { pollers, stats } = type_info(millis, backlog);
            let status = TaskQueueStatus { backlog_count_hint: backlog, rate_per_second, ..Default::default() };
            DescribeTaskQueueResponse { pollers, stats, task_queue_status: Some(status), ..Default::default() }
        };
        let whole = merged(plain(5, 3, 100_000.0), plain(7, 2, 10.0));
        check(&whole.pollers, whole.stats);
        let status = whole.task_queue_status.unwrap();
        assert_eq!((status.backlog_count_hint, status.rate_per_second), (5, 10.0));

        let enhanced = |millis, backlog| {
            let info =
                TaskQueueVersionInfo { types_info: [(1, type_info(millis, backlog))].into(), ..Default::default() };
            DescribeTaskQueueResponse { versions_info: [(String::new(), info)].into(), ..Default::default() }
        };
        let mut whole = merged(enhanced(5, 3), enhanced(7, 2));
        let info = whole.versions_info.remove("").unwrap().types_info.remove(&1).unwrap();
        check(&info.pollers, info.stats);
        assert_eq!(whole.task_queue_status, None);
    }
}
