//! Changes worker deployments.

#![allow(deprecated, reason = "tools still name versions by strings")]

use std::sync::mpsc;

use bytes::Bytes;
use proto::{
    meridian::routing::v1::Record,
    temporal::api::{
        deployment::v1::RoutingConfig,
        enums::v1::{TaskQueueType, VersionDrainageStatus},
        workflowservice::v1::{self as api, set_worker_deployment_manager_request::NewManagerIdentity},
    },
};
use replicator::routing::{Entry, Version, queues_of};

use super::{
    Call,
    describe_deployment::{drainage, requested_version},
    task_queue,
};
use crate::{
    deployments::{
        UNVERSIONED,
        changes::{self, Author, Capacity, Role, failed_precondition},
        views,
    },
    errors::Error,
    frontend::Frontend,
    quotas::{DEPLOYMENT_VERSIONS, DEPLOYMENTS, VERSION_QUEUES},
    validation,
};

/// Changes the namespace's routing record. Returns the result of the last call of `decide`.
pub(super) async fn change<T: Send + 'static>(
    frontend: &Frontend,
    call: Call<'_>,
    decide: impl Fn(&mut Record) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let (sender, results) = mpsc::channel();
    let decide = move |record: &mut Record| {
        // The caller may have been cancelled.
        let _ = sender.send(decide(record)?);
        Ok(())
    };
    frontend.namespaces.update_routing(call.id(), Box::new(decide)).await?;
    results.try_iter().last().ok_or_else(|| Error::Internal("the change was never evaluated".into()))
}

fn author(frontend: &Frontend, call: Call<'_>, identity: String, token: Bytes) -> Result<Author, Error> {
    validation::identity(&identity, call.sizes)?;
    Ok(Author { identity, token, now: frontend.now(), capacity: capacity(frontend, call) })
}

fn capacity(frontend: &Frontend, call: Call<'_>) -> Capacity {
    let [deployments, versions, queues] =
        [DEPLOYMENTS, DEPLOYMENT_VERSIONS, VERSION_QUEUES].map(|quota| call.limit(frontend, quota));
    Capacity { deployments, versions, queues }
}

/// Registers a worker's poll. The first poll creates the deployment and the version.
pub(super) async fn register_poller(
    frontend: &Frontend,
    call: Call<'_>,
    version: &Version,
    kind: TaskQueueType,
    queue: &str,
) -> Result<(), Error> {
    if frontend.namespaces.routing(call.id()).polls(version, kind, queue) {
        return Ok(());
    }
    evict_unused_version(frontend, call, version).await?;
    let (version, queue, capacity, now) = (version.clone(), queue.to_owned(), capacity(frontend, call), frontend.now());
    change(frontend, call, move |record| changes::register_poller(record, &version, kind, &queue, capacity, now)).await
}

/// If a deployment is at its version limit, deletes the oldest unused version.
async fn evict_unused_version(frontend: &Frontend, call: Call<'_>, new: &Version) -> Result<(), Error> {
    let routing = frontend.namespaces.routing(call.id());
    let Some(deployment) = routing.deployment(new.deployment()).filter(|_| routing.build(new).is_none()) else {
        return Ok(());
    };
    let all = views::versions(new.deployment(), deployment);
    if all.len() < call.limit(frontend, DEPLOYMENT_VERSIONS) {
        return Ok(());
    }
    for old in all.into_iter().rev() {
        if check_unused(frontend, call, &old, false).await.is_ok() {
            return change(frontend, call, move |record| {
                changes::remove(changes::deployment(record, old.deployment())?, &old)
            })
            .await;
        }
    }
    Ok(())
}

async fn check_unused(
    frontend: &Frontend,
    call: Call<'_>,
    version: &Version,
    skips_drainage: bool,
) -> Result<(), Error> {
    let routing = frontend.namespaces.routing(call.id());
    let Some((deployment, build)) = routing.deployment(version.deployment()).zip(routing.build(version)) else {
        return Ok(());
    };
    let refuse = |reason| Err(failed_precondition(format!("version '{version}' cannot be deleted since it {reason}")));
    if views::active(deployment).contains(&Some(version.clone())) {
        return refuse("is current or ramping");
    }
    let drainage = drainage(frontend, call, deployment, version).await?.unwrap_or_default();
    if !skips_drainage && drainage.status() == VersionDrainageStatus::Draining {
        return refuse("is draining");
    }
    for (kind, queue) in Vec::from_iter(queues_of(build)) {
        if !task_queue::describe_version(frontend, call, kind, queue, version).await?.pollers.is_empty() {
            return refuse("has active pollers");
        }
    }
    Ok(())
}

pub(crate) async fn create(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::CreateWorkerDeploymentRequest,
) -> Result<api::CreateWorkerDeploymentResponse, Error> {
    validation::deployment_name(&request.deployment_name)?;
    validation::request_id(&request.request_id, call.sizes)?;
    let author = author(frontend, call, request.identity, Bytes::new())?;
    let create = move |record: &mut Record| author.create(record, &request.deployment_name, &request.request_id);
    Ok(api::CreateWorkerDeploymentResponse { conflict_token: change(frontend, call, create).await? })
}

pub(crate) async fn create_version(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::CreateWorkerDeploymentVersionRequest,
) -> Result<api::CreateWorkerDeploymentVersionResponse, Error> {
    let version = requested_version(request.deployment_version.as_ref(), "")?;
    validation::request_id(&request.request_id, call.sizes)?;
    if request.compute_config.is_some_and(|config| !config.scaling_groups.is_empty()) {
        return Err(Error::invalid(NO_COMPUTE));
    }
    let author = author(frontend, call, request.identity, Bytes::new())?;
    let id = if request.request_id.is_empty() { frontend.fresh_id() } else { request.request_id };
    evict_unused_version(frontend, call, &version).await?;
    change(frontend, call, move |record| author.create_version(record, &version, &id)).await?;
    Ok(api::CreateWorkerDeploymentVersionResponse {})
}

pub(crate) async fn delete(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DeleteWorkerDeploymentRequest,
) -> Result<api::DeleteWorkerDeploymentResponse, Error> {
    validation::deployment_name(&request.deployment_name)?;
    let delete = move |record: &mut Record| {
        if let Ok(deployment) = changes::deployment(record, &request.deployment_name) {
            if deployment.builds.values().any(Entry::exists) {
                return Err(failed_precondition("deployment has versions, can't be deleted"));
            }
            deployment.delete();
        }
        Ok(api::DeleteWorkerDeploymentResponse {})
    };
    change(frontend, call, delete).await
}

pub(crate) async fn delete_version(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::DeleteWorkerDeploymentVersionRequest,
) -> Result<api::DeleteWorkerDeploymentVersionResponse, Error> {
    let version = requested_version(request.deployment_version.as_ref(), &request.version)?;
    let author = author(frontend, call, request.identity, Bytes::new())?;
    check_unused(frontend, call, &version, request.skip_drainage).await?;
    let delete = move |record: &mut Record| {
        if changes::build(record, &version).is_ok() {
            let deployment = changes::deployment(record, version.deployment())?;
            author.check_manager(deployment)?;
            changes::remove(deployment, &version)?;
            author.record_change(deployment);
        }
        Ok(api::DeleteWorkerDeploymentVersionResponse {})
    };
    change(frontend, call, delete).await
}

pub(crate) async fn update_metadata(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::UpdateWorkerDeploymentVersionMetadataRequest,
) -> Result<api::UpdateWorkerDeploymentVersionMetadataResponse, Error> {
    let version = requested_version(request.deployment_version.as_ref(), &request.version)?;
    if request.upsert_entries.is_empty() && request.remove_entries.is_empty() {
        return Err(Error::invalid("upsert_entries or remove_entries is required"));
    }
    let author = author(frontend, call, request.identity, Bytes::new())?;
    let update = move |record: &mut Record| {
        let build = changes::build(record, &version)?;
        let entries = &mut build.metadata.get_or_insert_default().entries;
        entries.extend(request.upsert_entries.clone());
        request.remove_entries.iter().for_each(|key| drop(entries.remove(key)));
        author.record_build_change(build);
        Ok(api::UpdateWorkerDeploymentVersionMetadataResponse { metadata: build.metadata.clone() })
    };
    change(frontend, call, update).await
}

pub(crate) async fn set_manager(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::SetWorkerDeploymentManagerRequest,
) -> Result<api::SetWorkerDeploymentManagerResponse, Error> {
    validation::deployment_name(&request.deployment_name)?;
    let manager = match request.new_manager_identity {
        _ if request.identity.is_empty() => return Err(Error::invalid("identity is required")),
        Some(NewManagerIdentity::ManagerIdentity(manager)) => manager,
        Some(NewManagerIdentity::Self_(true)) => request.identity.clone(),
        _ => return Err(Error::invalid("new_manager_identity is required")),
    };
    validation::identity(&manager, call.sizes)?;
    let author = author(frontend, call, request.identity, request.conflict_token)?;
    let set = move |record: &mut Record| {
        let deployment = changes::deployment(record, &request.deployment_name)?;
        let previous_manager_identity = std::mem::replace(&mut deployment.manager, manager.clone());
        if previous_manager_identity != manager {
            author.check_token(deployment)?;
            author.record_change(deployment);
        }
        Ok(api::SetWorkerDeploymentManagerResponse {
            conflict_token: views::conflict_token(deployment),
            previous_manager_identity,
        })
    };
    change(frontend, call, set).await
}

pub(crate) async fn set_current(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::SetWorkerDeploymentCurrentVersionRequest,
) -> Result<api::SetWorkerDeploymentCurrentVersionResponse, Error> {
    let promotion = Promotion {
        version: target_version(&request.deployment_name, &request.build_id, &request.version)?,
        name: request.deployment_name,
        role: Role::Current,
        author: author(frontend, call, request.identity, request.conflict_token)?,
        ignore_missing_queues: request.ignore_missing_task_queues,
        allow_no_pollers: request.allow_no_pollers,
    };
    let (before, conflict_token) = promotion.apply(frontend, call).await?;
    Ok(api::SetWorkerDeploymentCurrentVersionResponse {
        conflict_token,
        previous_version: before.current_version,
        previous_deployment_version: before.current_deployment_version,
    })
}

pub(crate) async fn set_ramping(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::SetWorkerDeploymentRampingVersionRequest,
) -> Result<api::SetWorkerDeploymentRampingVersionResponse, Error> {
    if !(0.0..=100.0).contains(&request.percentage) {
        return Err(Error::invalid("percentage must be between 0 and 100"));
    }
    let promotion = Promotion {
        version: target_version(&request.deployment_name, &request.build_id, &request.version)?,
        name: request.deployment_name,
        role: Role::Ramping(request.percentage),
        author: author(frontend, call, request.identity, request.conflict_token)?,
        ignore_missing_queues: request.ignore_missing_task_queues,
        allow_no_pollers: request.allow_no_pollers,
    };
    let (before, conflict_token) = promotion.apply(frontend, call).await?;
    Ok(api::SetWorkerDeploymentRampingVersionResponse {
        conflict_token,
        previous_version: before.ramping_version,
        previous_deployment_version: before.ramping_deployment_version,
        previous_percentage: before.ramping_version_percentage,
    })
}

/// The version of a deployment that a build id or a deprecated version string names; `None` for unversioned workers.
fn target_version(name: &str, build: &str, text: &str) -> Result<Option<Version>, Error> {
    validation::deployment_name(name)?;
    match (build, text) {
        ("", "" | UNVERSIONED) => Ok(None),
        ("", text) => match requested_version(None, text)? {
            version if version.deployment() == name => Ok(Some(version)),
            _ => Err(Error::invalid("version does not belong to deployment_name")),
        },
        (build, _) => validation::build_id(build).map(|()| Some(Version::new(name, build))),
    }
}

/// A request to make a version current or ramping.
struct Promotion {
    name: String,
    version: Option<Version>,
    role: Role,
    author: Author,
    ignore_missing_queues: bool,
    allow_no_pollers: bool,
}

impl Promotion {
    /// Returns the previous routing configuration and the new conflict token.
    async fn apply(self, frontend: &Frontend, call: Call<'_>) -> Result<(RoutingConfig, Bytes), Error> {
        self.check_queues(frontend, call).await?;
        if let Some(new) = self.version.as_ref().filter(|_| self.allow_no_pollers) {
            evict_unused_version(frontend, call, new).await?;
        }
        let promote = move |record: &mut Record| {
            if self.allow_no_pollers {
                changes::ensure_exists(
                    record,
                    &self.name,
                    self.version.as_ref().map(Version::build),
                    self.author.capacity,
                    self.author.now,
                )?;
            } else if let Some(version) = &self.version {
                changes::build(record, version)?;
            }
            let deployment = changes::deployment(record, &self.name)?;
            let before = views::config(deployment);
            self.author.promote(deployment, self.version.as_ref(), self.role)?;
            Ok((before, views::conflict_token(deployment)))
        };
        change(frontend, call, promote).await
    }

    /// Rejects a version that does not poll a task queue on which the current version has tasks.
    async fn check_queues(&self, frontend: &Frontend, call: Call<'_>) -> Result<(), Error> {
        let routing = frontend.namespaces.routing(call.id());
        let new = self.version.as_ref().filter(|new| !self.ignore_missing_queues && routing.build(new).is_some());
        let (Some(new), Some([Some(current), ramping])) = (new, routing.deployment(&self.name).map(views::active))
        else {
            return Ok(());
        };
        if self.role != Role::Current && ramping == self.version {
            return Ok(());
        }
        for (kind, queue) in routing.build(&current).map(|build| Vec::from_iter(queues_of(build))).unwrap_or_default() {
            let is_ours = routing.split(kind, queue).is_some_and(|split| split.current.as_ref() == Some(&current));
            if is_ours && !routing.polls(new, kind, queue) {
                let stats = task_queue::describe_version(frontend, call, kind, queue, &current)
                    .await?
                    .stats
                    .unwrap_or_default();
                if 0 < stats.approximate_backlog_count || 0.0 < stats.tasks_add_rate {
                    return Err(failed_precondition(format!(
                        "version '{new}' is missing active task queues of the current version: {queue:?}"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// The server starts no workers.
pub(crate) const NO_COMPUTE: &str = "compute_config names a provider, but this server supports none";
