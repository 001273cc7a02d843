//! Changes that operators and workers make to deployments. If a change fails, the record is discarded.

use bytes::Bytes;
use proto::{
    meridian::routing::v1::{Build, Deployment, Record},
    temporal::api::enums::v1::{ResourceExhaustedCause, TaskQueueType},
};
use replicator::{
    io::Failure,
    routing::{Entry, Version},
    time::Timestamp,
};
use tonic::Status;

use super::views::{active, conflict_token, version_string};
use crate::errors::Error;

/// Who changes a deployment, and when.
#[derive(Clone)]
pub(crate) struct Author {
    pub(crate) identity: String,
    /// The conflict token of the deployment as the author read it. If empty, it is not checked.
    pub(crate) token: Bytes,
    pub(crate) now: Timestamp,
    pub(crate) capacity: Capacity,
}

/// How much a namespace's deployments may hold.
#[derive(Clone, Copy)]
pub(crate) struct Capacity {
    pub(crate) deployments: usize,
    /// Of each deployment.
    pub(crate) versions: usize,
    /// Of each version.
    pub(crate) queues: usize,
}

/// The routing role to which a version is promoted.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    Current,
    Ramping(f32),
}

pub(crate) fn failed_precondition(text: impl Into<String>) -> Error {
    Failure::FailedPrecondition(text.into()).into()
}

pub(crate) fn no_deployment(name: &str) -> Error {
    Error::not_found(format!(
        "no Worker Deployment found with name '{name}'; does your Worker Deployment have pollers?"
    ))
}

pub(crate) fn no_version(version: &Version) -> Error {
    Error::not_found(format!(
        "build ID '{}' not found in Worker Deployment '{}'",
        version.build(),
        version.deployment()
    ))
}

pub(crate) fn deployment<'r>(record: &'r mut Record, name: &str) -> Result<&'r mut Deployment, Error> {
    record.deployments.get_mut(name).filter(|found| found.exists()).ok_or_else(|| no_deployment(name))
}

pub(crate) fn build<'r>(record: &'r mut Record, version: &Version) -> Result<&'r mut Build, Error> {
    let builds = &mut deployment(record, version.deployment())?.builds;
    builds.get_mut(version.build()).filter(|found| found.exists()).ok_or_else(|| no_version(version))
}

/// Rejects an addition if `count` has reached the limit.
fn check_capacity(count: usize, limit: usize, what: &str) -> Result<(), Error> {
    let cause = ResourceExhaustedCause::WorkerDeploymentLimits.into();
    let full = || Failure::ResourceExhausted { message: format!("there may be at most {limit} {what}"), cause }.into();
    if count < limit { Ok(()) } else { Err(full()) }
}

/// Creates a deployment and one of its builds, unless they exist.
pub(crate) fn ensure_exists(
    record: &mut Record,
    name: &str,
    build: Option<&str>,
    capacity: Capacity,
    now: Timestamp,
) -> Result<(), Error> {
    if deployment(record, name).is_err() {
        check_capacity(
            record.deployments.values().filter(|found| found.exists()).count(),
            capacity.deployments,
            "deployments in a namespace",
        )?;
    }
    let builds = &mut record.deployments.entry(name.into()).or_default().create(now).builds;
    if let Some(id) = build.filter(|id| !builds.get(*id).is_some_and(Entry::exists)) {
        check_capacity(
            builds.values().filter(|found| found.exists()).count(),
            capacity.versions,
            "versions of a deployment",
        )?;
        builds.entry(id.into()).or_default().create(now);
    }
    Ok(())
}

/// Registers a task queue that a version polls for the first time.
pub(crate) fn register_poller(
    record: &mut Record,
    version: &Version,
    kind: TaskQueueType,
    queue: &str,
    capacity: Capacity,
    now: Timestamp,
) -> Result<(), Error> {
    ensure_exists(record, version.deployment(), Some(version.build()), capacity, now)?;
    let queues = &build(record, version)?.queues;
    if !queues.contains_key(queue) {
        check_capacity(queues.len(), capacity.queues, "task queues in a version")?;
    }
    version.register_poller(record, kind, queue, now);
    Ok(())
}

/// Removes a version that is neither current nor ramping.
pub(crate) fn remove(deployment: &mut Deployment, version: &Version) -> Result<(), Error> {
    if active(deployment).contains(&Some(version.clone())) {
        return Err(failed_precondition(format!(
            "version '{version}' cannot be deleted since it is current or ramping"
        )));
    }
    deployment.builds.get_mut(version.build()).into_iter().for_each(Entry::delete);
    Ok(())
}

impl Author {
    pub(crate) fn check_token(&self, deployment: &Deployment) -> Result<(), Error> {
        if self.token.is_empty() || self.token == conflict_token(deployment) {
            Ok(())
        } else {
            Err(failed_precondition("conflict token mismatch"))
        }
    }

    pub(crate) fn check_manager(&self, deployment: &Deployment) -> Result<(), Error> {
        let (manager, identity) = (&deployment.manager, &self.identity);
        if manager.is_empty() || manager == identity {
            return Ok(());
        }
        Err(failed_precondition(format!(
            "ManagerIdentity '{manager}' is set and does not match user identity '{identity}'"
        )))
    }

    pub(crate) fn record_change(&self, deployment: &mut Deployment) {
        (deployment.stamp, deployment.modifier) = (deployment.next_stamp(self.now), self.identity.clone());
        let Deployment { careers, builds, .. } = deployment;
        careers.retain(|id, _| builds.get(id).is_some_and(Entry::exists));
    }

    pub(crate) fn record_build_change(&self, build: &mut Build) {
        (build.stamp, build.modifier) = (build.next_stamp(self.now), self.identity.clone());
    }

    /// Creates a deployment and returns its conflict token.
    pub(crate) fn create(&self, record: &mut Record, name: &str, request_id: &str) -> Result<Bytes, Error> {
        match deployment(record, name) {
            Ok(known) if known.request_id == request_id && !request_id.is_empty() => return Ok(conflict_token(known)),
            Ok(_) => return Err(Status::already_exists(format!("Worker Deployment {name:?} already exists")).into()),
            Err(_) => ensure_exists(record, name, None, self.capacity, self.now)?,
        }
        let created = deployment(record, name)?;
        created.request_id = request_id.into();
        self.record_change(created);
        Ok(conflict_token(created))
    }

    pub(crate) fn create_version(&self, record: &mut Record, version: &Version, request_id: &str) -> Result<(), Error> {
        deployment(record, version.deployment())?;
        match build(record, version) {
            Ok(known) if known.request_id == request_id => return Ok(()),
            Ok(_) => return Err(Status::already_exists(format!("version '{version}' already exists")).into()),
            Err(_) => ensure_exists(record, version.deployment(), Some(version.build()), self.capacity, self.now)?,
        }
        let created = build(record, version)?;
        created.request_id = request_id.into();
        self.record_build_change(created);
        Ok(())
    }

    /// Gives a role to a version, or to unversioned workers. A ramp of 0 % to unversioned workers means no ramp.
    pub(crate) fn promote(
        &self,
        deployment: &mut Deployment,
        version: Option<&Version>,
        role: Role,
    ) -> Result<(), Error> {
        let [current, ramping] = active(deployment);
        let (is_current, is_ramping) = (current.as_ref() == version, ramping.as_ref() == version);
        let mut config = deployment.routing.clone().unwrap_or_default();
        let now = Some(self.now.into());
        let ramp = match role {
            Role::Current if is_current => return Ok(()),
            Role::Ramping(percentage) if is_ramping && percentage == config.ramping_version_percentage => return Ok(()),
            Role::Ramping(percentage) if is_current && (version.is_some() || 0.0 < percentage) => {
                return Err(failed_precondition(format!(
                    "requested ramping version {} is already current",
                    version_string(version)
                )));
            }
            Role::Ramping(percentage) => Some((version, percentage)),
            Role::Current => {
                (config.current_deployment_version, config.current_version_changed_time) =
                    (version.map(Version::to_wire), now);
                (is_ramping && (version.is_some() || 0.0 < config.ramping_version_percentage)).then_some((None, 0.0))
            }
        };
        self.check_token(deployment)?;
        self.check_manager(deployment)?;
        if let Some((to, percentage)) = ramp {
            if to.is_none() || to != ramping.as_ref() {
                config.ramping_version_changed_time = now;
            }
            config.ramping_deployment_version = to.map(Version::to_wire);
            (config.ramping_version_percentage, config.ramping_version_percentage_changed_time) = (percentage, now);
        }
        config.revision_number += 1;
        deployment.routing = Some(config);
        let active = active(deployment);
        for old in [current, ramping].into_iter().filter(|old| !active.contains(old)).flatten() {
            let career = deployment.careers.entry(old.build().into()).or_default();
            (career.last_deactivated, career.changed) = (now, now);
        }
        if let Some(version) = version {
            let career = deployment.careers.entry(version.build().into()).or_default();
            (career.first_active, career.last_deactivated, career.changed) = (career.first_active.or(now), None, now);
            career.last_current = now.filter(|_| role == Role::Current).or(career.last_current);
        }
        self.record_change(deployment);
        Ok(())
    }
}
