//! `meridian.quarantine.v1.QuarantineService`: lists, retries and skips tasks of peers that could not be applied.
//!
//! Only the tasks that a request names are changed. A dry run returns the same response and changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use multi_host::{
    AllShards,
    operator_calls::{failure_status, named_namespace, page_size, run_id},
};
use prost::Message as _;
use proto::{
    grpc::Reply,
    meridian::quarantine::v1::{
        Action, ListQuarantinedRequest, ListQuarantinedResponse, Outcome, QuarantinedTask, RetryQuarantinedRequest,
        RetryQuarantinedResponse, SkipQuarantinedRequest, SkipQuarantinedResponse, TaskName, ToldEvent,
        quarantine_service_server::QuarantineService,
    },
    temporal::{
        api::history::v1::History as HistoryMessage,
        server::api::replication::v1::{ReplicationTask, replication_task::Attributes},
    },
};
use replicator::{
    ids::{ClusterId, NamespaceId, RunId, RunKey, ShardId, TaskId},
    io::QuarantinedTask as StoredTask,
};
use tonic::{Request, Response, Status};

use crate::Reconciler;

/// All quarantined tasks, by name.
struct QuarantineSnapshot {
    tasks: BTreeMap<(ShardId, TaskId), StoredTask>,
    /// The first task of each run.
    firsts: BTreeMap<(ShardId, RunKey), TaskId>,
}

impl QuarantineSnapshot {
    async fn load(shards: &AllShards) -> Self {
        let mut all = Self { tasks: BTreeMap::new(), firsts: BTreeMap::new() };
        for (shard, quarantined) in shards.quarantined().await {
            for task in quarantined {
                all.firsts.entry((shard, task.run.clone())).or_insert(task.task);
                all.tasks.insert((shard, task.task), task);
            }
        }
        all
    }

    /// The task that this one is queued behind.
    fn blocked_by(&self, shard: ShardId, task: &StoredTask) -> Option<TaskName> {
        let first = self.firsts.get(&(shard, task.run.clone())).copied();
        first.filter(|first| *first != task.task).map(|first| name(shard, first))
    }

    /// The expected outcome of retrying each of these tasks.
    fn retry_outcomes(&self, names: &[TaskName]) -> Vec<Outcome> {
        let outcome = |requested: &TaskName| {
            let Some(quarantined) = self.tasks.get(&key(requested)) else {
                return outcome(*requested, Action::NotThere);
            };
            let behind = self.blocked_by(ShardId(requested.shard_id), quarantined);
            let action = if behind.is_some() { Action::Waits } else { Action::Tried };
            Outcome { behind, ..outcome(*requested, action) }
        };
        names.iter().map(outcome).collect()
    }
}

impl QuarantineService for Reconciler {
    fn list_quarantined(&self, request: Request<ListQuarantinedRequest>) -> Reply<'_, ListQuarantinedResponse> {
        Box::pin(async move { self.list(request.into_inner()).await.map(Response::new) })
    }

    fn retry_quarantined(&self, request: Request<RetryQuarantinedRequest>) -> Reply<'_, RetryQuarantinedResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            self.check(&request.tasks)?;
            let mut outcomes = QuarantineSnapshot::load(&self.shards).await.retry_outcomes(&request.tasks);
            if !request.dry_run {
                for outcome in outcomes.iter_mut().filter(|outcome| outcome.action() == Action::Tried) {
                    let (shard, task) = key(&outcome.name.unwrap_or_default());
                    // The task may have been applied in the meantime.
                    if !self.shards.retry_quarantined(shard, task).await.map_err(failure_status)? {
                        outcome.set_action(Action::NotThere);
                    }
                }
            }
            Ok(Response::new(RetryQuarantinedResponse { outcomes }))
        })
    }

    fn skip_quarantined(&self, request: Request<SkipQuarantinedRequest>) -> Reply<'_, SkipQuarantinedResponse> {
        Box::pin(async move {
            let request = request.into_inner();
            self.check(&request.tasks)?;
            let mut gone: BTreeSet<(ShardId, TaskId)> = BTreeSet::new();
            if request.dry_run {
                gone.extend(QuarantineSnapshot::load(&self.shards).await.tasks.into_keys());
            } else {
                let mut by_shard: BTreeMap<ShardId, Vec<TaskId>> = BTreeMap::new();
                for (shard, task) in request.tasks.iter().map(key) {
                    by_shard.entry(shard).or_default().push(task);
                }
                for (shard, tasks) in by_shard {
                    let skipped = self.shards.skip_quarantined(shard, tasks).await.map_err(failure_status)?;
                    gone.extend(skipped.into_iter().map(|task| (shard, task)));
                }
            }
            let action = |name: &TaskName| if gone.contains(&key(name)) { Action::Skipped } else { Action::NotThere };
            let outcomes = request.tasks.iter().map(|name| outcome(*name, action(name))).collect();
            Ok(Response::new(SkipQuarantinedResponse { outcomes }))
        })
    }
}

impl Reconciler {
    /// A page of quarantined tasks.
    pub async fn list(&self, request: ListQuarantinedRequest) -> Result<ListQuarantinedResponse, Status> {
        let filter = Filter::of(self, &request)?;
        let after = match &request.next_page_token[..] {
            [] => (ShardId(0), TaskId(0)),
            token => key(&TaskName::decode(token).map_err(|_| Status::invalid_argument("next_page_token is invalid"))?),
        };
        let all = QuarantineSnapshot::load(&self.shards).await;
        let size = page_size(request.page_size);
        let rest = all.tasks.iter().filter(|(key, quarantined)| **key > after && filter.matches(**key, quarantined));
        let mut tasks: Vec<_> =
            rest.take(size + 1).map(|((shard, _), quarantined)| self.show(&all, *shard, quarantined)).collect();
        let more = tasks.len() > size;
        tasks.truncate(size);
        let last = tasks.last().and_then(|task| task.name).filter(|_| more);
        let next_page_token = last.map(|name| name.encode_to_vec().into()).unwrap_or_default();
        Ok(ListQuarantinedResponse { tasks, next_page_token })
    }

    /// Validates task names against this cluster's shard count.
    fn check(&self, names: &[TaskName]) -> Result<(), Status> {
        if names.is_empty() {
            return Err(Status::invalid_argument("tasks is empty: name at least one task"));
        }
        let shards = self.history.shard_count();
        match names.iter().position(|name| !(1..=shards).contains(&name.shard_id)) {
            Some(at) => Err(Status::invalid_argument(format!("tasks[{at}].shard_id must be between 1 and {shards}"))),
            None => Ok(()),
        }
    }

    fn show(&self, all: &QuarantineSnapshot, shard: ShardId, quarantined: &StoredTask) -> QuarantinedTask {
        let workflow = &quarantined.run.workflow;
        let named = |text: String| if workflow.workflow.as_str().is_empty() { String::new() } else { text };
        let decoded = ReplicationTask::decode(quarantined.message.clone()).unwrap_or_default();
        QuarantinedTask {
            name: Some(name(shard, quarantined.task)),
            namespace: named(self.metadata.namespace_name(workflow.namespace)),
            workflow_id: workflow.workflow.as_str().to_owned(),
            run_id: named(quarantined.run.run.to_string()),
            cluster_name: self.metadata.cluster_name(quarantined.from.cluster),
            source_shard_id: quarantined.from.shard.0,
            source_task_id: quarantined.source.0,
            cause: quarantined.reason.clone(),
            behind: all.blocked_by(shard, quarantined),
            since: Some(quarantined.since.into()),
            tries: quarantined.tries,
            kind: decoded.task_type().as_str_name().to_owned(),
            events: events(&decoded),
            bytes: i64::try_from(quarantined.message.len()).unwrap_or(i64::MAX),
        }
    }
}

/// Selects the tasks to list.
struct Filter {
    namespace: Option<NamespaceId>,
    workflow: String,
    run: Option<RunId>,
    cluster: Option<ClusterId>,
    tasks: BTreeSet<(ShardId, TaskId)>,
}

impl Filter {
    fn of(operations: &Reconciler, request: &ListQuarantinedRequest) -> Result<Self, Status> {
        let named = Some(request.namespace.as_str()).filter(|name| !name.is_empty());
        let namespace =
            named.map(|name| named_namespace(&operations.metadata, name)).transpose()?.map(|namespace| namespace.id);
        let cluster = Some(request.cluster_name.as_str()).filter(|name| !name.is_empty());
        let topology = operations.metadata.clusters().view().federation.topology.clone();
        let cluster = cluster.map(|name| {
            let unknown = || Status::not_found(format!("cluster {name} is not known here"));
            topology.id_of(&name.into()).ok_or_else(unknown)
        });
        Ok(Self {
            namespace,
            workflow: request.workflow_id.clone(),
            run: run_id(&request.run_id)?,
            cluster: cluster.transpose()?,
            tasks: request.tasks.iter().map(key).collect(),
        })
    }

    fn matches(&self, key: (ShardId, TaskId), quarantined: &StoredTask) -> bool {
        let workflow = &quarantined.run.workflow;
        self.namespace.is_none_or(|namespace| namespace == workflow.namespace)
            && (self.workflow.is_empty() || self.workflow == workflow.workflow.as_str())
            && self.run.is_none_or(|run| run == quarantined.run.run)
            && self.cluster.is_none_or(|cluster| cluster == quarantined.from.cluster)
            && (self.tasks.is_empty() || self.tasks.contains(&key))
    }
}

fn name(shard: ShardId, task: TaskId) -> TaskName {
    TaskName { shard_id: shard.0, task_id: task.0 }
}

fn key(name: &TaskName) -> (ShardId, TaskId) {
    (ShardId(name.shard_id), TaskId(name.task_id))
}

fn outcome(name: TaskName, action: Action) -> Outcome {
    Outcome { name: Some(name), action: action.into(), behind: None }
}

/// The events that a task carries, as far as they can be decoded.
fn events(task: &ReplicationTask) -> Vec<ToldEvent> {
    let Some(Attributes::HistoryTaskAttributes(history)) = &task.attributes else { return Vec::new() };
    let blobs = history.events.iter().chain(&history.events_batches);
    let batches = blobs.filter_map(|blob| HistoryMessage::decode(blob.data.clone()).ok());
    let events = batches.flat_map(|batch| batch.events).map(|event| ToldEvent {
        event_id: event.event_id,
        version: event.version,
        event_type: event.event_type().as_str_name().to_owned(),
    });
    events.collect()
}
