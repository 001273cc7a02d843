//! After the faults: whether the world is quiescent, and what clients see then.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use prost::Message;
use proto::{
    meridian::shares::v1::{CanaryState, GetPlacementRequest, share_service_client::ShareServiceClient},
    temporal::api::{
        enums::v1::WorkflowExecutionStatus,
        history::v1::{History, history_event::Attributes},
        workflowservice::v1::{
            DescribeNamespaceRequest, DescribeWorkflowExecutionRequest, GetWorkflowExecutionHistoryRequest,
        },
    },
};
use replicator::{
    ids::RunKey,
    io::{Load, Loaded},
    placement::Placement,
    task::{Category, HistoryTask, TaskKind, TransferTask},
    workflow::{MutableState, state::execution::Phase},
};
use tokio::time::sleep;
use tonic::{Request, metadata::MetadataValue};

use crate::{
    callers::{Callers, Tolerance},
    client::{NAMESPACE, execution, query, workflow_id},
    operator::name,
    plan::{CLUSTERS, Plan},
    store::{Storage, Tables},
};

/// Why the world is not quiescent yet, if it is not.
pub(crate) async fn pending_work(callers: &Callers, disks: &[Arc<Storage>]) -> Option<String> {
    let mut known = Vec::new();
    for cluster in 0..CLUSTERS {
        let mut client = ShareServiceClient::new(callers.channel(cluster, cluster));
        let asked = client.get_placement(GetPlacementRequest { namespace: NAMESPACE.into() });
        known.push(callers.once("GetPlacement", Tolerance::Sdk, asked).await.unwrap_or_default());
    }
    if known.iter().any(|it| it.entries.is_empty() || *it != known[0]) {
        return Some(format!("clusters disagree about which is active: {known:?}"));
    }
    if let Some(canary) = known[0].canary.as_ref().filter(|it| it.state() <= CanaryState::HandingBack) {
        return Some(format!("a canary has not ended: {canary:?}"));
    }
    let entries = &known[0].entries;
    let placement = Placement::from_wire(&entries[0].cluster, entries[0].version, entries);
    pending_work_in_stores(disks, &placement.expect("the servers send well-formed placements"))
}

/// The active cluster according to each cluster.
pub(crate) async fn active(callers: &Callers) -> Vec<String> {
    let mut active = Vec::new();
    for cluster in 0..CLUSTERS {
        let request = DescribeNamespaceRequest { namespace: NAMESPACE.into(), ..Default::default() };
        let mut client = callers.client(cluster, cluster);
        let described = client.describe_namespace(request);
        let known = callers.once("DescribeNamespace", Tolerance::Sdk, described).await;
        active.push(known.and_then(|known| known.replication_config).unwrap_or_default().active_cluster_name);
    }
    active
}

fn pending_work_in_stores(disks: &[Arc<Storage>], placement: &Placement) -> Option<String> {
    let mut snapshots = Vec::new();
    for (cluster, disk) in disks.iter().enumerate() {
        let mut tables = disk.tables();
        match snapshot(&tables) {
            Ok(picture) => snapshots.push(picture),
            Err(text) => return Some(format!("{text} in {}", name(cluster))),
        }
        for (shard, _) in Vec::from_iter(tables.rows.shards()) {
            for category in [Category::Transfer, Category::Replication] {
                let load = Load::Tasks { category, after: None, limit: usize::MAX };
                let Loaded::Tasks(mut tasks) = tables.rows.read(shard, &load, 1) else { continue };
                // The active cluster performs the pending reapplications of a losing branch. A standby only learns that
                // they are done when it becomes active itself.
                let is_reapplication = |task: &HistoryTask| task.kind == TaskKind::Transfer(TransferTask::Reapply);
                let active = |task: &HistoryTask| placement.get(&task.run.workflow.workflow).cluster.as_str();
                tasks.retain(|task| name(cluster) == active(task) || !is_reapplication(task));
                if let Some(task) = tasks.first() {
                    return Some(format!("shard {} of {} has a task left: {task:?}", shard.0, name(cluster)));
                }
            }
        }
    }
    let differs = |run: &&RunKey| snapshots.iter().any(|picture| picture.get(run) != snapshots[0].get(run));
    let differing = snapshots.iter().flat_map(BTreeMap::keys).find(differs)?;
    Some(format!("{} is not the same everywhere (run {})", differing.workflow.workflow, differing.run))
}

/// The branches of every run and whether it is current. An error names a run that is not closed.
fn snapshot(tables: &Tables) -> Result<BTreeMap<RunKey, (String, bool)>, String> {
    let summarize = |run: &RunKey| {
        let state = tables.rows.run(run).map(MutableState::decode);
        let Some(Ok(state)) = state else { return Err(format!("{} cannot be read", run.workflow.workflow)) };
        if !matches!(state.execution.phase, Phase::Closed(_)) {
            let phase = if state.execution.phase == Phase::Zombie { "a zombie" } else { "open" };
            return Err(format!("{} is {phase} (run {})", run.workflow.workflow, run.run));
        }
        let branches = state.histories.all().iter().map(|branch| branch.versions.to_string());
        let mut branches: Vec<String> = branches.collect();
        branches.sort();
        let is_current = tables.rows.current(&run.workflow) == Some(run.run);
        Ok((run.clone(), (branches.join(" | "), is_current)))
    };
    tables.rows.runs().map(summarize).collect()
}

/// A run with more than one branch, if there is one. A handover loses nothing, so it must leave none.
pub(crate) fn has_conflict(tables: &Tables) -> Option<RunKey> {
    let is_branched = |run: &&RunKey| match tables.rows.run(run).map(MutableState::decode) {
        Some(Ok(state)) => state.histories.all().len() > 1,
        _ => false,
    };
    tables.rows.runs().find(is_branched).cloned()
}

/// Checks what clients see of every workflow in each cluster: it completed with the right result, and its history is
/// identical byte for byte.
pub(crate) async fn check_results(callers: &Callers, plan: &Plan) {
    for (number, client) in plan.clients.iter().enumerate() {
        let workflow = workflow_id(number);
        let mut seen = Vec::new();
        for cluster in 0..CLUSTERS {
            let status = status(callers, cluster, &workflow).await;
            if status != WorkflowExecutionStatus::Completed {
                let text = format!("{workflow} is {} in {}", status.as_str_name(), name(cluster));
                return callers.ledger.report_violation("every workflow finishes with the right result", text);
            }
            seen.push(history(callers, cluster, &workflow).await);
        }
        if seen.iter().any(|history| *history != seen[0]) {
            return callers.ledger.report_violation("histories are the same everywhere", workflow);
        }
        if let Some(event) = lost_task(&seen[0]).filter(|_| plan.is_calm) {
            let text = format!("event {event} of {workflow} shows a task that has timed out");
            return callers.ledger.report_violation("without a fault, every started task reaches a worker", text);
        }
        let expected = client.signals.len().to_string();
        let result = result(&seen[0]);
        if result != expected {
            let text = format!("{workflow} completed with {result:?} signals, of {expected}");
            return callers.ledger.report_violation("every workflow finishes with the right result", text);
        }
        if number % QUERY_EVERY == 0 {
            let queried = query(callers, client.region, &workflow).await;
            if queried != expected {
                let text = format!("a query of {workflow} returns {queried:?} signals, of {expected}");
                return callers.ledger.report_violation("every workflow finishes with the right result", text);
            }
        }
    }
}

async fn status(callers: &Callers, cluster: usize, workflow: &str) -> WorkflowExecutionStatus {
    loop {
        let request =
            DescribeWorkflowExecutionRequest { namespace: NAMESPACE.into(), execution: Some(execution(workflow)) };
        let mut client = callers.client(cluster, cluster);
        let described = client.describe_workflow_execution(without_redirection(request));
        if let Some(response) = callers.once("DescribeWorkflowExecution", Tolerance::Sdk, described).await {
            return response.workflow_execution_info.unwrap_or_default().status();
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// The encoded history of the current run.
async fn history(callers: &Callers, cluster: usize, workflow: &str) -> Vec<u8> {
    let mut whole = History::default();
    let mut request = GetWorkflowExecutionHistoryRequest {
        namespace: NAMESPACE.into(),
        execution: Some(execution(workflow)),
        ..Default::default()
    };
    loop {
        let mut client = callers.client(cluster, cluster);
        let read = client.get_workflow_execution_history(without_redirection(request.clone()));
        let Some(page) = callers.once("GetWorkflowExecutionHistory", Tolerance::Sdk, read).await else {
            sleep(RETRY_INTERVAL).await;
            continue;
        };
        whole.events.extend(page.history.unwrap_or_default().events);
        if page.next_page_token.is_empty() {
            return whole.encode_to_vec();
        }
        request.next_page_token = page.next_page_token;
    }
}

/// The ID of an event that shows a task which was started and never ended.
fn lost_task(history: &[u8]) -> Option<i64> {
    let is_lost = |attributes: &Attributes| match attributes {
        Attributes::WorkflowTaskTimedOutEventAttributes(timed_out) => timed_out.started_event_id != 0,
        Attributes::ActivityTaskStartedEventAttributes(started) => 1 < started.attempt,
        _ => false,
    };
    let events = History::decode(history).unwrap_or_default().events;
    events.iter().find(|event| event.attributes.as_ref().is_some_and(is_lost)).map(|event| event.event_id)
}

/// The result of a workflow.
fn result(history: &[u8]) -> String {
    let events = History::decode(history).unwrap_or_default().events;
    let Some(Attributes::WorkflowExecutionCompletedEventAttributes(completed)) =
        events.last().and_then(|event| event.attributes.clone())
    else {
        return String::new();
    };
    let data = completed.result.and_then(|result| result.payloads.into_iter().next()).map(|payload| payload.data);
    String::from_utf8_lossy(&data.unwrap_or_default()).into_owned()
}

/// A request that the cluster serves itself, even if the namespace is active elsewhere.
fn without_redirection<T>(request: T) -> Request<T> {
    let mut request = Request::new(request);
    request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
    request
}

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Every nth workflow is also queried.
const QUERY_EVERY: usize = 8;
