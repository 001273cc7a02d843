//! Task reachability: whether the workers of a build can still get tasks under build-id rules or version sets.

use proto::temporal::api::{
    enums::v1::{BuildIdTaskReachability, TaskReachability},
    taskqueue::v1::{BuildIdReachability, TaskQueueReachability},
    workflowservice::v1 as api,
};
use replicator::{
    routing::build_ids::{active, redirects, set_index, successor},
    search::Type,
};
use store::visibility::filter::{Attribute, Column, Comparison, Condition, Field, Query, Value};

use super::{Call, build_id_state, visibility::visibility_error};
use crate::{
    errors::Error,
    frontend::Frontend,
    quotas::{REACHABILITY_BUILDS, REACHABILITY_QUEUES},
};

/// Which runs of a task queue can reach a build.
#[derive(Default)]
struct Reachability {
    new: bool,
    open: bool,
    closed: bool,
}

/// An empty build id denotes unversioned workers.
async fn compute(frontend: &Frontend, call: Call<'_>, queue: &str, build: &str) -> Result<Reachability, Error> {
    let ids = build_id_state::queue_build_ids(frontend, call, queue)?;
    if successor(&ids, build) != build {
        return Ok(Reachability::default());
    }
    let compatible = set_index(&ids, build).into_iter().flat_map(|set| &ids.sets[set].build_ids).map(String::as_str);
    let redirected = redirects(&ids).map(|(source, _)| source).filter(|source| successor(&ids, source) == build);
    let sources: Vec<_> = compatible.chain(redirected).chain([build]).collect();
    let attribute = Attribute::Field(Field { name: "BuildIds".into(), kind: Type::KeywordList });
    let matches_build = match build {
        "" => Condition::Not(Box::new(Condition::StartsWith(attribute, "assigned:".into()))),
        _ => Condition::In(attribute, sources.iter().map(|source| Value::Text(format!("assigned:{source}"))).collect()),
    };
    let matches_queue =
        Condition::Compare(Attribute::Column(Column::TaskQueue), Comparison::Equal, Value::Text(queue.into()));
    let open = Condition::IsNull(Attribute::Column(Column::CloseTime));
    let mut found = [false; 2];
    for (at, phase) in [open.clone(), Condition::Not(Box::new(open))].into_iter().enumerate() {
        let condition = Some(Condition::All(vec![matches_build.clone(), matches_queue.clone(), phase]));
        let page = frontend.visibility.list(call.id(), &Query { condition, ..Query::default() }, 1, &[]).await;
        found[at] = !page.map_err(visibility_error)?.records.is_empty();
    }
    let grace_start = build_id_state::grace_period_start(frontend, call);
    let was_active = sources.iter().any(|source| ids.retired.get(*source).is_some_and(|until| grace_start.0 < *until));
    Ok(Reachability { new: was_active || active(&ids).contains(&build), open: found[0], closed: found[1] })
}

/// The reachability that `DescribeTaskQueue` reports.
pub(super) async fn for_build(
    frontend: &Frontend,
    call: Call<'_>,
    queue: &str,
    build: &str,
) -> Result<BuildIdTaskReachability, Error> {
    Ok(match compute(frontend, call, queue, build).await? {
        Reachability { new: true, .. } | Reachability { open: true, .. } => BuildIdTaskReachability::Reachable,
        Reachability { closed: true, .. } => BuildIdTaskReachability::ClosedWorkflowsOnly,
        _ => BuildIdTaskReachability::Unreachable,
    })
}

pub(crate) async fn get(
    frontend: &Frontend,
    call: Call<'_>,
    request: api::GetWorkerTaskReachabilityRequest,
) -> Result<api::GetWorkerTaskReachabilityResponse, Error> {
    build_id_state::SETS.require(frontend, call)?;
    let (max_builds, max_queues) =
        (call.limit(frontend, REACHABILITY_BUILDS), call.limit(frontend, REACHABILITY_QUEUES));
    if !(1..=max_builds).contains(&request.build_ids.len()) {
        return Err(Error::invalid(format!("build_ids must have 1 to {max_builds} entries")));
    }
    if request.task_queues.is_empty() && request.build_ids.iter().any(String::is_empty) {
        return Err(Error::invalid("task_queues must be set to query the reachability of unversioned workers"));
    }
    let (routing, mut response) =
        (frontend.namespaces.routing(call.id()), api::GetWorkerTaskReachabilityResponse::default());
    for build in &request.build_ids {
        let mut queues = request.task_queues.clone();
        if queues.is_empty() {
            let has_build =
                |queue: &&String| routing.build_ids(queue).is_some_and(|ids| set_index(ids, build).is_some());
            queues.extend(routing.record().queues.keys().filter(has_build).cloned());
        }
        let mut task_queue_reachability = Vec::new();
        for task_queue in queues {
            let reachability = match task_queue_reachability.len() {
                examined if examined < max_queues => {
                    compute(frontend, call, &task_queue, build).await?.to_api(request.reachability())
                }
                _ => vec![TaskReachability::Unspecified.into()],
            };
            task_queue_reachability.push(TaskQueueReachability { task_queue, reachability });
        }
        response.build_id_reachability.push(BuildIdReachability { build_id: build.clone(), task_queue_reachability });
    }
    Ok(response)
}

impl Reachability {
    fn to_api(&self, requested: TaskReachability) -> Vec<i32> {
        let existing = match requested {
            TaskReachability::NewWorkflows => None,
            TaskReachability::OpenWorkflows => self.open.then_some(requested),
            TaskReachability::ClosedWorkflows => self.closed.then_some(requested),
            _ => (self.open || self.closed).then_some(TaskReachability::ExistingWorkflows),
        };
        self.new.then_some(TaskReachability::NewWorkflows).into_iter().chain(existing).map(Into::into).collect()
    }
}
