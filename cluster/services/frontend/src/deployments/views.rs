//! API representations of deployments.

use std::cmp::Reverse;

use bytes::Bytes;
use prost::Message;
use proto::{
    meridian::routing::v1::{Build, Deployment},
    temporal::api::{
        deployment::v1::{
            RoutingConfig, VersionDrainageInfo, WorkerDeploymentVersionInfo,
            worker_deployment_info::WorkerDeploymentVersionSummary as Summary,
            worker_deployment_version_info::VersionTaskQueueInfo,
        },
        enums::v1::{VersionDrainageStatus as Drainage, WorkerDeploymentVersionStatus as Status},
        taskqueue::v1::TaskQueueVersioningInfo,
    },
};
use replicator::{
    routing::{Entry, Split, Version, queues_of},
    time::Timestamp,
};

use super::UNVERSIONED;

/// The conflict token. It changes whenever an operator changes the deployment, and is the same in every cluster.
pub(crate) fn conflict_token(deployment: &Deployment) -> Bytes {
    deployment.stamp().encode_to_vec().into()
}

/// Formats a version for the deprecated string fields of the API.
pub(crate) fn version_string(version: Option<&Version>) -> String {
    version.map_or_else(|| UNVERSIONED.into(), Version::dotted)
}

/// The current and the ramping version.
pub(crate) fn active(deployment: &Deployment) -> [Option<Version>; 2] {
    let Some(config) = &deployment.routing else { return [None, None] };
    [&config.current_deployment_version, &config.ramping_deployment_version]
        .map(|version| version.as_ref().map(Version::from))
}

/// All versions, the newest first.
pub(crate) fn versions(name: &str, deployment: &Deployment) -> Vec<Version> {
    let mut builds: Vec<_> = deployment.builds.iter().filter(|(_, build)| build.exists()).collect();
    builds.sort_by_key(|(_, build)| Reverse(build.created.map(Timestamp::from)));
    builds.into_iter().map(|(id, _)| Version::new(name, id)).collect()
}

pub(crate) fn config(deployment: &Deployment) -> RoutingConfig {
    let ([current, ramping], config) = (active(deployment), deployment.routing.clone().unwrap_or_default());
    let ramps = ramping.is_some() || 0.0 < config.ramping_version_percentage;
    let ramping_version = if ramps { version_string(ramping.as_ref()) } else { String::new() };
    RoutingConfig { current_version: version_string(current.as_ref()), ramping_version, ..config }
}

pub(crate) fn summary(deployment: &Deployment, version: &Version, drainage: Option<VersionDrainageInfo>) -> Summary {
    let [is_current, is_ramping] = active(deployment).map(|active| active.as_ref() == Some(version));
    let (build, config) = (deployment.builds.get(version.build()), config(deployment));
    let career = deployment.careers.get(version.build()).copied().unwrap_or_default();
    let drainage_status = drainage.unwrap_or_default().status();
    let status = match drainage_status {
        _ if is_current => Status::Current,
        _ if is_ramping => Status::Ramping,
        Drainage::Draining => Status::Draining,
        Drainage::Drained => Status::Drained,
        Drainage::Unspecified if build.is_some_and(|build| build.queues.is_empty()) => Status::Created,
        Drainage::Unspecified => Status::Inactive,
    };
    Summary {
        version: version.dotted(),
        deployment_version: Some(version.to_wire()),
        status: status.into(),
        create_time: build.and_then(|build| build.created),
        drainage_status: drainage_status.into(),
        drainage_info: drainage,
        current_since_time: config.current_version_changed_time.filter(|_| is_current),
        ramping_since_time: config.ramping_version_changed_time.filter(|_| is_ramping),
        routing_update_time: career.changed,
        first_activation_time: career.first_active,
        last_current_time: career.last_current,
        last_deactivation_time: career.last_deactivated,
        ..Summary::default()
    }
}

pub(crate) fn info(deployment: &Deployment, build: &Build, summary: Summary) -> WorkerDeploymentVersionInfo {
    let queues = queues_of(build).map(|(kind, name)| VersionTaskQueueInfo { name: name.into(), r#type: kind.into() });
    WorkerDeploymentVersionInfo {
        ramp_percentage: if summary.status() == Status::Ramping {
            config(deployment).ramping_version_percentage
        } else {
            0.0
        },
        version: summary.version,
        deployment_version: summary.deployment_version,
        status: summary.status,
        create_time: summary.create_time,
        routing_changed_time: summary.routing_update_time,
        current_since_time: summary.current_since_time,
        ramping_since_time: summary.ramping_since_time,
        drainage_info: summary.drainage_info,
        task_queue_infos: queues.collect(),
        metadata: build.metadata.clone(),
        last_modifier_identity: build.modifier.clone(),
        ..WorkerDeploymentVersionInfo::default()
    }
}

/// The versions to which new tasks of a task queue are routed.
pub(crate) fn versioning_info(split: Option<&Split>) -> TaskQueueVersioningInfo {
    let Split { current, ramp, since } = split.cloned().unwrap_or_default();
    TaskQueueVersioningInfo {
        current_version: version_string(current.as_ref()),
        current_deployment_version: current.as_ref().map(Version::to_wire),
        ramping_version: ramp.as_ref().map(|(version, _)| version_string(version.as_ref())).unwrap_or_default(),
        ramping_deployment_version: ramp.as_ref().and_then(|(version, _)| version.as_ref()).map(Version::to_wire),
        ramping_version_percentage: ramp.map_or(0.0, |(_, percentage)| percentage),
        update_time: Some(since.into()),
    }
}
