//! Task queues: their pollers and backlogs, and the sticky queues of runs.

#![allow(deprecated, reason = "tools still use the deprecated fields")]

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::future::try_join_all;
use matching::{DEFAULT_PRIORITY, Description, Load, QueueKey, QueueKind, SeenPoller};
use prost::Message;
use proto::temporal::api::{
    enums::v1::{DescribeTaskQueueMode, RateLimitSource, TaskQueueKind, TaskQueueType},
    taskqueue::v1::{
        PollerInfo, TaskIdBlock, TaskQueue, TaskQueueStats, TaskQueueStatus, TaskQueueTypeInfo, TaskQueueVersionInfo,
        TaskQueueVersionSelection,
    },
    workflowservice::v1::{
        DescribeTaskQueueRequest, DescribeTaskQueueResponse, ResetStickyTaskQueueRequest, ResetStickyTaskQueueResponse,
        describe_task_queue_response::EffectiveRateLimit,
    },
};
use replicator::{
    io,
    routing::{Routing, Version},
    time::proto_duration,
};

use super::{Call, reachability, task_queue_partitions};
use crate::{claim::undecodable, deployments::views, errors::Error, frontend::Frontend, validation};

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: DescribeTaskQueueRequest,
) -> Result<DescribeTaskQueueResponse, Error> {
    // Whoever has forwarded the call adds up the parts. A caller that forbids forwarding asks for this cluster's part.
    let wants_all = frontend.may_forward(call.caller, call.namespace) && !task_queue_partitions::wants_one_host(call);
    if wants_all {
        describe_all_shares(frontend, call, request).await
    } else {
        describe_cluster(frontend, call, request).await
    }
}

/// The backlogs and pollers of a queue in all shares of its namespace. Fails while a share is unreachable, because a backlog of zero
/// or a lack of pollers would be taken as proof.
async fn describe_all_shares(
    frontend: &Frontend,
    call: Call<'_>,
    request: DescribeTaskQueueRequest,
) -> Result<DescribeTaskQueueResponse, Error> {
    let encoded = &Bytes::from(request.encode_to_vec());
    let own = describe_cluster(frontend, call, request).await?;
    let others = frontend.other_shares(call.namespace).into_iter().map(|cluster| async move {
        let part = frontend.call_for(call.caller, ("DescribeTaskQueue", encoded.clone()), &cluster, call.id()).await?;
        DescribeTaskQueueResponse::decode(part).map_err(undecodable)
    });
    Ok(try_join_all(others).await?.into_iter().fold(own, task_queue_partitions::merged))
}

/// The part of a queue that the hosts of this cluster have.
async fn describe_cluster(
    frontend: &Frontend,
    call: Call<'_>,
    mut request: DescribeTaskQueueRequest,
) -> Result<DescribeTaskQueueResponse, Error> {
    validation::task_queue(request.task_queue.as_ref(), call.sizes)?;
    let queue = request.task_queue.clone().unwrap_or_default();
    let local = match request.api_mode() {
        DescribeTaskQueueMode::Enhanced => describe_local_enhanced(frontend, call, &queue, &request)?,
        DescribeTaskQueueMode::Unspecified => describe_local(frontend, call, &queue, &request),
    };
    let with_reachability = std::mem::take(&mut request.report_task_reachability);
    let parts = match queue.kind() {
        TaskQueueKind::Sticky => Vec::new(),
        _ => task_queue_partitions::describe_remote(frontend, call, &queue.name, request.encode_to_vec().into()).await,
    };
    let mut whole = parts.into_iter().fold(local, task_queue_partitions::merged);
    if with_reachability {
        let routing = frontend.namespaces.routing(call.id());
        // Deployment versions report drainage instead.
        for (build, info) in &mut whole.versions_info {
            if deployment_version(&routing, build).is_none() {
                info.task_reachability = reachability::for_build(frontend, call, &queue.name, build).await?.into();
            }
        }
    }
    Ok(whole)
}

/// Describes the pollers and the backlog of one worker version, in all shares.
pub(super) async fn describe_version(
    frontend: &Frontend,
    call: Call<'_>,
    kind: TaskQueueType,
    name: &str,
    version: &Version,
) -> Result<DescribeTaskQueueResponse, Error> {
    let request = DescribeTaskQueueRequest {
        namespace: call.namespace.name.clone(),
        task_queue: Some(TaskQueue { name: name.into(), ..TaskQueue::default() }),
        task_queue_type: kind.into(),
        versions: Some(TaskQueueVersionSelection { build_ids: vec![name_of(version)], ..Default::default() }),
        report_stats: true,
        ..Default::default()
    };
    describe_all_shares(frontend, call, request).await
}

/// The versions of a queue that a request selects, with the names that it uses for them. The default is all versions.
fn selected(
    frontend: &Frontend,
    key: &QueueKey,
    request: &DescribeTaskQueueRequest,
) -> BTreeMap<Option<Version>, String> {
    let all = TaskQueueVersionSelection { all_active: true, unversioned: true, build_ids: Vec::new() };
    let selection = request.versions.as_ref().unwrap_or(&all);
    let active = frontend.matching.versions(key).into_iter().filter(|_| selection.all_active);
    let active = active.map(|key| (key.version.clone(), key.version.as_ref().map(name_of).unwrap_or_default()));
    let plain = (selection.unversioned || selection.build_ids.is_empty()).then(String::new);
    let routing = frontend.namespaces.routing(key.namespace);
    let named = plain.into_iter().chain(selection.build_ids.clone());
    active
        .chain(named.map(|name| (deployment_version(&routing, &name).or_else(|| Version::from_build_id(&name)), name)))
        .collect()
}

fn name_of(version: &Version) -> String {
    if version.deployment().is_empty() { version.build().into() } else { version.to_string() }
}

/// The deployment version with this name, if any. A build id of rules or sets, such as `1.0`, may look like one.
fn deployment_version(routing: &Routing, name: &str) -> Option<Version> {
    Version::parse(name).filter(|version| routing.deployment(version.deployment()).is_some())
}

/// Describes this host's partitions of a queue.
fn describe_local(
    frontend: &Frontend,
    call: Call<'_>,
    queue: &TaskQueue,
    request: &DescribeTaskQueueRequest,
) -> DescribeTaskQueueResponse {
    let kind = match request.task_queue_type().into() {
        QueueKind::Workflow if queue.kind() == TaskQueueKind::Sticky => QueueKind::Sticky,
        kind => kind,
    };
    let (key, routing) = (QueueKey::new(call.id(), kind, queue.name.as_str()), frontend.namespaces.routing(call.id()));
    let config = routing.config(kind.into(), &queue.name);
    let set = config.and_then(|config| config.queue_rate_limit.as_ref()?.rate_limit);
    let whole = DescribeTaskQueueResponse {
        versioning_info: (kind != QueueKind::Sticky)
            .then(|| views::versioning_info(routing.split(kind.into(), &queue.name))),
        config: config.filter(|_| request.report_config).cloned(),
        effective_rate_limit: set.map(|set| effective(set.requests_per_second.into(), RateLimitSource::Api)),
        ..Default::default()
    };
    let parts = selected(frontend, &key, request)
        .into_keys()
        .map(|version| frontend.matching.describe(&key.for_version(version)));
    parts
        .map(|part| to_response(part, request.include_task_queue_status, request.report_stats))
        .fold(whole, task_queue_partitions::merged)
}

fn effective(rate: f64, source: RateLimitSource) -> EffectiveRateLimit {
    EffectiveRateLimit { requests_per_second: rate as f32, rate_limit_source: source.into() }
}

/// Describes this host's partitions of a queue in the API's enhanced mode.
fn describe_local_enhanced(
    frontend: &Frontend,
    call: Call<'_>,
    queue: &TaskQueue,
    request: &DescribeTaskQueueRequest,
) -> Result<DescribeTaskQueueResponse, Error> {
    if queue.kind() == TaskQueueKind::Sticky {
        return Err(Error::invalid(
            "Enhanced DescribeTaskQueue is not valid for a sticky queue, use api_mode=UNSPECIFIED or a normal queue.",
        ));
    }
    let mut versions_info = BTreeMap::<_, TaskQueueVersionInfo>::new();
    for kind in [TaskQueueType::Workflow, TaskQueueType::Activity, TaskQueueType::Nexus] {
        let (requested, key) = (&request.task_queue_types, QueueKey::new(call.id(), kind.into(), queue.name.as_str()));
        if requested.is_empty() && kind != TaskQueueType::Nexus || requested.contains(&kind.into()) {
            for (version, name) in selected(frontend, &key, request) {
                let info = type_info(
                    frontend.matching.describe(&key.for_version(version)),
                    request.report_pollers,
                    request.report_stats,
                );
                versions_info.entry(name).or_default().types_info.insert(kind.into(), info);
            }
        }
    }
    Ok(DescribeTaskQueueResponse { versions_info, ..Default::default() })
}

fn to_response(description: Description, with_status: bool, with_stats: bool) -> DescribeTaskQueueResponse {
    let status = with_status.then(|| TaskQueueStatus {
        backlog_count_hint: count(description.load().backlog),
        rate_per_second: description.rate_limit.unwrap_or(UNLIMITED),
        task_id_block: Some(TaskIdBlock::default()),
        ..Default::default()
    });
    let loads =
        [(DEFAULT_PRIORITY, Load::default())].into_iter().chain(description.loads.clone()).filter(|_| with_stats);
    DescribeTaskQueueResponse {
        stats_by_priority_key: loads.map(|(priority, load)| (priority, stats(load))).collect(),
        effective_rate_limit: Some(match description.rate_limit {
            Some(rate) => effective(rate, RateLimitSource::Worker),
            None => effective(UNLIMITED, RateLimitSource::System),
        }),
        stats: with_stats.then(|| stats(description.load())),
        pollers: pollers(description),
        task_queue_status: status,
        ..Default::default()
    }
}

fn type_info(description: Description, with_pollers: bool, with_stats: bool) -> TaskQueueTypeInfo {
    TaskQueueTypeInfo {
        stats: with_stats.then(|| stats(description.load())),
        pollers: if with_pollers { pollers(description) } else { Vec::new() },
    }
}

fn stats(load: Load) -> TaskQueueStats {
    TaskQueueStats {
        approximate_backlog_count: count(load.backlog),
        approximate_backlog_age: Some(proto_duration(load.backlog_age)),
        tasks_add_rate: load.add_rate,
        tasks_dispatch_rate: load.dispatch_rate,
        ..Default::default()
    }
}

fn pollers(description: Description) -> Vec<PollerInfo> {
    let info = |seen: SeenPoller| PollerInfo {
        last_access_time: Some(seen.last_access.into()),
        identity: seen.poller.identity,
        rate_per_second: seen.poller.max_tasks_per_second.unwrap_or(UNLIMITED),
        worker_version_capabilities: seen.poller.version,
        deployment_options: seen.poller.deployment,
    };
    description.pollers.into_iter().map(info).collect()
}

fn count(backlog: usize) -> i64 {
    i64::try_from(backlog).unwrap_or(i64::MAX)
}

pub(crate) async fn reset_sticky(
    frontend: &Frontend,
    call: Call<'_>,
    request: ResetStickyTaskQueueRequest,
) -> Result<ResetStickyTaskQueueResponse, Error> {
    let (workflow, run) = validation::execution(call.id(), request.execution.as_ref())?;
    frontend.execute(workflow, run, io::Call::ResetSticky).await?;
    Ok(ResetStickyTaskQueueResponse::default())
}

/// The rate that is reported for a queue without a limit.
const UNLIMITED: f64 = 100_000.0;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use matching::Poller;
    use replicator::time::Timestamp;

    use super::*;

    #[test]
    fn a_description_reports_pollers_and_statistics() {
        let description = Description {
            pollers: vec![SeenPoller {
                last_access: Timestamp::from_millis(5),
                poller: Poller { identity: "me".into(), ..Default::default() },
            }],
            loads: [(3, Load { backlog: 3, backlog_age: Duration::from_secs(7), add_rate: 1.5, dispatch_rate: 0.5 })]
                .into(),
            rate_limit: Some(10.0),
        };
        let short = to_response(description.clone(), false, false);
        assert_eq!(short.pollers.len(), 1);
        assert_eq!((short.pollers[0].identity.as_str(), short.pollers[0].rate_per_second), ("me", UNLIMITED));
        assert_eq!(short.stats, None);
        let typed = type_info(description.clone(), true, true);
        assert_eq!((typed.pollers.len(), typed.stats.map(|stats| stats.approximate_backlog_count)), (1, Some(3)));
        assert_eq!(type_info(description.clone(), false, false), TaskQueueTypeInfo::default());
        let long = to_response(description, true, true);
        let stats = long.stats.unwrap();
        assert_eq!((stats.approximate_backlog_count, stats.tasks_add_rate), (3, 1.5));
        let status = long.task_queue_status.unwrap();
        assert_eq!((status.backlog_count_hint, status.rate_per_second), (3, 10.0));
    }
}
