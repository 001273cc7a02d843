//! The build-id rules and version sets of task queues. They predate worker deployments, and are disabled by default.

use bytes::Bytes;
use proto::{
    meridian::routing::v1::{BuildIds, Record},
    temporal::api::{
        enums::v1::TaskQueueType,
        workflowservice::v1::{self as api, update_worker_versioning_rules_request::Operation},
    },
};
use replicator::routing::{Version, build_ids, later};

use super::{
    Call,
    build_id_state::{RULES, SETS, lately, of_queue},
    deployment, task_queue,
};
use crate::{
    deployments::{build_rules, build_sets, changes::refusal},
    errors::Error,
    frontend::Frontend,
};

pub(crate) async fn rules(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::GetWorkerVersioningRulesRequest,
) -> Result<api::GetWorkerVersioningRulesResponse, Error> {
    RULES.require(frontend, call)?;
    let ids = of_queue(frontend, call, &request.task_queue)?;
    Ok(api::GetWorkerVersioningRulesResponse {
        conflict_token: token(&ids),
        assignment_rules: ids.assignments,
        compatible_redirect_rules: ids.redirects,
    })
}

pub(crate) async fn update_rules(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::UpdateWorkerVersioningRulesRequest,
) -> Result<api::UpdateWorkerVersioningRulesResponse, Error> {
    RULES.require(frontend, call)?;
    let (operation, now) = (request.operation.ok_or_else(no_operation)?, frontend.now());
    if let Operation::CommitBuildId(commit) = &operation
        && !commit.force
    {
        let build = Version::new("", &commit.target_build_id);
        let of = |kind| task_queue::of_version(frontend, call, kind, &request.task_queue, &build);
        if of(TaskQueueType::Workflow).await?.pollers.is_empty()
            && of(TaskQueueType::Activity).await?.pollers.is_empty()
        {
            return Err(refusal("no worker of target_build_id has polled recently: set force to commit it anyway"));
        }
    }
    let update = move |ids: &mut BuildIds| {
        if request.conflict_token != token(ids) {
            return Err(refusal("conflict_token does not match the current rules: read them again"));
        }
        build_rules::change(ids, operation.clone(), now)
    };
    let ids = change(frontend, call, request.task_queue, update).await?;
    Ok(api::UpdateWorkerVersioningRulesResponse {
        conflict_token: token(&ids),
        assignment_rules: ids.assignments,
        compatible_redirect_rules: ids.redirects,
    })
}

pub(crate) async fn sets(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::GetWorkerBuildIdCompatibilityRequest,
) -> Result<api::GetWorkerBuildIdCompatibilityResponse, Error> {
    SETS.require(frontend, call)?;
    let mut sets = of_queue(frontend, call, &request.task_queue)?.sets;
    if let Ok(most @ 1..) = usize::try_from(request.max_sets) {
        sets.drain(..sets.len().saturating_sub(most));
    }
    Ok(api::GetWorkerBuildIdCompatibilityResponse { major_version_sets: sets })
}

pub(crate) async fn update_sets(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::UpdateWorkerBuildIdCompatibilityRequest,
) -> Result<api::UpdateWorkerBuildIdCompatibilityResponse, Error> {
    SETS.require(frontend, call)?;
    let operation = request.operation.ok_or_else(no_operation)?;
    change(frontend, call, request.task_queue, move |ids| build_sets::change(ids, operation.clone())).await?;
    Ok(api::UpdateWorkerBuildIdCompatibilityResponse::default())
}

/// Rejects a poll from a build that a newer build of its set has replaced.
pub(super) fn admit(frontend: &Frontend, call: Call<'_>, queue: &str, build: &str) -> Result<(), Error> {
    match frontend
        .namespaces
        .routing(call.id())
        .build_ids(queue)
        .and_then(|ids| build_ids::newest_compatible(ids, build))
    {
        Some(newest) if newest != build => Err(Error::newer_build(newest)),
        _ => Ok(()),
    }
}

async fn change(
    frontend: &Frontend,
    call: Call<'_>,
    queue: String,
    update: impl Fn(&mut BuildIds) -> Result<(), Error> + Send + 'static,
) -> Result<BuildIds, Error> {
    of_queue(frontend, call, &queue)?;
    let (now, lately) = (frontend.now(), lately(frontend, call));
    let decide = move |record: &mut Record| {
        let ids = record.queues.entry(queue.clone()).or_default().build_ids.get_or_insert_default();
        let active: Vec<_> = build_ids::active(ids).into_iter().map(|build| (build.to_owned(), now.0)).collect();
        update(ids)?;
        build_rules::check(ids)?;
        ids.retired.retain(|_, until| lately.0 < *until);
        ids.retired.extend(active);
        ids.changed = later(ids.changed, now);
        Ok(ids.clone())
    };
    deployment::change(frontend, call, decide).await
}

fn token(ids: &BuildIds) -> Bytes {
    Bytes::copy_from_slice(&ids.changed.to_be_bytes())
}

fn no_operation() -> Error {
    Error::invalid("operation is not set")
}
