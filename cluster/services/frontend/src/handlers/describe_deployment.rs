//! Describes and lists worker deployments and their versions.

#![allow(deprecated, reason = "tools still name versions by strings")]

use std::time::Duration;

use config::Setting;
use proto::{
    meridian::routing::v1::Deployment,
    temporal::api::{
        deployment::v1::{
            VersionDrainageInfo, WorkerDeploymentInfo, WorkerDeploymentVersion,
            worker_deployment_info::WorkerDeploymentVersionSummary as Summary,
        },
        enums::v1::{RoutingConfigUpdateState, VersionDrainageStatus},
        workflowservice::v1::{
            self as api, describe_worker_deployment_version_response::VersionTaskQueue,
            list_worker_deployments_response::WorkerDeploymentSummary,
        },
    },
};
use replicator::{
    routing::{Entry, Version, queues_of},
    search::Type,
    time::Timestamp,
};
use store::visibility::filter::{Attribute, Comparison, Condition, Field, Query, Value};

use super::{Call, task_queue, visibility::visibility_error};
use crate::{
    deployments::{
        changes::{no_deployment, no_version},
        views,
    },
    errors::Error,
    frontend::Frontend,
    validation,
};

pub(crate) async fn describe(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DescribeWorkerDeploymentRequest,
) -> Result<api::DescribeWorkerDeploymentResponse, Error> {
    let (name, routing) = (request.deployment_name, frontend.namespaces.routing(call.id()));
    validation::deployment_name(&name)?;
    let deployment = routing.deployment(&name).ok_or_else(|| no_deployment(&name))?;
    let mut version_summaries = Vec::new();
    for version in views::versions(&name, deployment) {
        version_summaries.push(summary(frontend, call, deployment, &version).await?);
    }
    let mut update_state = RoutingConfigUpdateState::Completed;
    for cluster in frontend.other_shares(call.namespace) {
        if !frontend.namespaces.is_routed_alike(call.id(), &name, &cluster).await {
            update_state = RoutingConfigUpdateState::InProgress;
        }
    }
    let info = WorkerDeploymentInfo {
        name,
        version_summaries,
        create_time: deployment.created,
        routing_config: Some(views::config(deployment)),
        last_modifier_identity: deployment.modifier.clone(),
        manager_identity: deployment.manager.clone(),
        routing_config_update_state: update_state.into(),
    };
    Ok(api::DescribeWorkerDeploymentResponse {
        conflict_token: views::conflict_token(deployment),
        worker_deployment_info: Some(info),
    })
}

pub(crate) async fn describe_version(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DescribeWorkerDeploymentVersionRequest,
) -> Result<api::DescribeWorkerDeploymentVersionResponse, Error> {
    let version = requested_version(request.deployment_version.as_ref(), &request.version)?;
    let routing = frontend.namespaces.routing(call.id());
    let found = routing.deployment(version.deployment()).zip(routing.build(&version));
    let (deployment, build) = found.ok_or_else(|| no_version(&version))?;
    let mut version_task_queues = Vec::new();
    for (kind, name) in Vec::from_iter(queues_of(build)) {
        let api::DescribeTaskQueueResponse { stats, stats_by_priority_key, .. } = match request.report_task_queue_stats
        {
            true => task_queue::describe_version(frontend, call, kind, name, &version).await?,
            false => Default::default(),
        };
        version_task_queues.push(VersionTaskQueue {
            name: name.into(),
            r#type: kind.into(),
            stats,
            stats_by_priority_key,
        });
    }
    let info = views::info(deployment, build, summary(frontend, call, deployment, &version).await?);
    Ok(api::DescribeWorkerDeploymentVersionResponse { worker_deployment_version_info: Some(info), version_task_queues })
}

pub(crate) async fn list(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::ListWorkerDeploymentsRequest,
) -> Result<api::ListWorkerDeploymentsResponse, Error> {
    let routing = frontend.namespaces.routing(call.id());
    let mut page = api::ListWorkerDeploymentsResponse::default();
    for (name, deployment) in &routing.record().deployments {
        if !deployment.exists() || *name.as_bytes() < *request.next_page_token {
            continue;
        }
        if page.worker_deployments.len() == validation::page_size(request.page_size) {
            page.next_page_token = name.clone().into();
            break;
        }
        let [current_version_summary, ramping_version_summary] =
            views::active(deployment).map(|version| Some(views::summary(deployment, &version?, None)));
        let latest_version_summary = match views::versions(name, deployment).first() {
            Some(latest) => Some(summary(frontend, call, deployment, latest).await?),
            None => None,
        };
        page.worker_deployments.push(WorkerDeploymentSummary {
            name: name.clone(),
            create_time: deployment.created,
            routing_config: Some(views::config(deployment)),
            latest_version_summary,
            current_version_summary,
            ramping_version_summary,
        });
    }
    Ok(page)
}

/// The version that a request names, in the structured field or in the deprecated string field.
pub(super) fn requested_version(version: Option<&WorkerDeploymentVersion>, text: &str) -> Result<Version, Error> {
    let (name, build) = match version {
        Some(version) => (version.deployment_name.as_str(), version.build_id.as_str()),
        None => text.split_once(['.', ':']).ok_or_else(|| Error::invalid("deployment_version is required"))?,
    };
    validation::deployment_name(name)?;
    validation::build_id(build)?;
    Ok(Version::new(name, build))
}

async fn summary(
    frontend: &Frontend,
    call: Call<'_>,
    deployment: &Deployment,
    version: &Version,
) -> Result<Summary, Error> {
    let is_active = views::active(deployment).contains(&Some(version.clone()));
    let drainage = if is_active { None } else { drainage(frontend, call, deployment, version).await? };
    Ok(views::summary(deployment, version, drainage))
}

/// Whether runs still need a version that gets no new runs. Visibility records are written with the runs, so no extra
/// state is kept for this.
pub(super) async fn drainage(
    frontend: &Frontend,
    call: Call<'_>,
    deployment: &Deployment,
    version: &Version,
) -> Result<Option<VersionDrainageInfo>, Error> {
    let is = |name: &str, text: String| {
        let attribute = Attribute::Field(Field { name: name.into(), kind: Type::Keyword });
        Condition::Compare(attribute, Comparison::Equal, Value::Text(text))
    };
    let pinned = vec![
        is("TemporalWorkerDeploymentVersion", version.to_string()),
        is("TemporalWorkflowVersioningBehavior", "Pinned".into()),
    ];
    let query = Query { condition: Some(Condition::All(pinned)), ..Query::default() };
    let is_current = frontend.has_other_shares_until(call.namespace, frontend.now() - MAX_SHARE_LAG).await;
    // Open runs sort first, then the most recently closed run.
    let last = frontend.visibility.list(call.id(), &query, 1, &[]).await.map_err(visibility_error)?.records.pop();
    let deactivated =
        deployment.careers.get(version.build()).and_then(|career| career.last_deactivated).map(Timestamp::from);
    let grace = (frontend.limits)(Setting::DrainageGrace, &call.namespace.name)
        .map_or(DEFAULT_GRACE_PERIOD, |millis| Duration::from_millis(millis.into()));
    let (now, grace_end) = (frontend.now(), deactivated.map(|time| time + grace));
    let (status, since) = match last.as_ref().map(|run| run.close_time) {
        Some(None) => (VersionDrainageStatus::Draining, deactivated.or(last.map(|run| run.start_time))),
        _ if Some(now) < grace_end => (VersionDrainageStatus::Draining, deactivated),
        closed if !is_current => (VersionDrainageStatus::Draining, deactivated.or(closed.flatten())),
        closed => (VersionDrainageStatus::Drained, grace_end.max(closed.flatten())),
    };
    Ok(since.map(|since| VersionDrainageInfo {
        status: status.into(),
        last_changed_time: Some(since.into()),
        last_checked_time: Some(now.into()),
    }))
}

/// If another share lags by more, or does not respond, it may have runs that are not indexed here.
const MAX_SHARE_LAG: Duration = Duration::from_secs(5);

/// A run is pinned only when its first workflow task completes, which may take two minutes.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(180);
