//! The build-id rules and version sets of task queues. They predate worker deployments, and are disabled by default.

use bytes::Bytes;
use proto::{
    meridian::routing::v1::{BuildIds, Record},
    temporal::api::{
        enums::v1::TaskQueueType,
        workflowservice::v1::{self as api, update_worker_versioning_rules_request::Operation},
    },
};
use replicator::routing::{Version, build_ids, next_change_time};

use super::{
    Call,
    build_id_state::{RULES, SETS, grace_period_start, queue_build_ids},
    deployment, task_queue,
};
use crate::{
    deployments::{build_rules, build_sets, changes::failed_precondition},
    errors::Error,
    frontend::Frontend,
    quotas::{ASSIGNMENT_RULES, BUILDS_IN_SETS, REDIRECT_RULES},
};

pub(crate) async fn rules(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::GetWorkerVersioningRulesRequest,
) -> Result<api::GetWorkerVersioningRulesResponse, Error> {
    RULES.require(frontend, call)?;
    let ids = queue_build_ids(frontend, call, &request.task_queue)?;
    Ok(api::GetWorkerVersioningRulesResponse {
        conflict_token: conflict_token(&ids),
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
        let describe = |kind| task_queue::describe_version(frontend, call, kind, &request.task_queue, &build);
        if describe(TaskQueueType::Workflow).await?.pollers.is_empty()
            && describe(TaskQueueType::Activity).await?.pollers.is_empty()
        {
            return Err(failed_precondition(
                "no worker of target_build_id has polled recently: set force to commit it anyway",
            ));
        }
    }
    let update = move |ids: &mut BuildIds| {
        if request.conflict_token != conflict_token(ids) {
            return Err(failed_precondition("conflict_token does not match the current rules: read them again"));
        }
        build_rules::change(ids, operation.clone(), now)
    };
    let ids = change(frontend, call, request.task_queue, update).await?;
    Ok(api::UpdateWorkerVersioningRulesResponse {
        conflict_token: conflict_token(&ids),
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
    let mut sets = queue_build_ids(frontend, call, &request.task_queue)?.sets;
    if let Ok(max @ 1..) = usize::try_from(request.max_sets) {
        sets.drain(..sets.len().saturating_sub(max));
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
pub(super) fn check_not_replaced(frontend: &Frontend, call: Call<'_>, queue: &str, build: &str) -> Result<(), Error> {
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
    queue_build_ids(frontend, call, &queue)?;
    let (now, grace_start) = (frontend.now(), grace_period_start(frontend, call));
    let quotas = [
        ("assignment rules", ASSIGNMENT_RULES),
        ("redirect rules", REDIRECT_RULES),
        ("builds in version sets", BUILDS_IN_SETS),
    ];
    let limits = quotas.map(|(what, quota)| (what, call.limit(frontend, quota)));
    let counts = |ids: &BuildIds| {
        [ids.assignments.len(), ids.redirects.len(), ids.sets.iter().map(|set| set.build_ids.len()).sum()]
    };
    let decide = move |record: &mut Record| {
        let ids = record.queues.entry(queue.clone()).or_default().build_ids.get_or_insert_default();
        let active: Vec<_> = build_ids::active(ids).into_iter().map(|build| (build.to_owned(), now.0)).collect();
        let before = counts(ids);
        update(ids)?;
        // A task queue that exceeds a lowered limit can still be changed, and shrink.
        for (((what, limit), before), after) in limits.into_iter().zip(before).zip(counts(ids)) {
            if limit.max(before) < after {
                return Err(failed_precondition(format!("a task queue may have at most {limit} {what}")));
            }
        }
        build_rules::check(ids)?;
        ids.retired.retain(|_, until| grace_start.0 < *until);
        ids.retired.extend(active);
        ids.changed = next_change_time(ids.changed, now);
        Ok(ids.clone())
    };
    deployment::change(frontend, call, decide).await
}

fn conflict_token(ids: &BuildIds) -> Bytes {
    Bytes::copy_from_slice(&ids.changed.to_be_bytes())
}

fn no_operation() -> Error {
    Error::invalid("operation is not set")
}
