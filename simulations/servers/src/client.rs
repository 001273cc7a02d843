//! A client: it starts a workflow, and signals and queries it.

use proto::temporal::api::{
    common::v1::{WorkflowExecution, WorkflowType},
    query::v1::WorkflowQuery,
    workflowservice::v1::{QueryWorkflowRequest, SignalWorkflowExecutionRequest, StartWorkflowExecutionRequest},
};
use replicator::{
    ids::{NamespaceId, RunId, WorkflowKey},
    time::proto_duration,
};
use simulations::{
    checkers::Fact,
    program::{WORKFLOW_TASK_TIMEOUT, payloads, queue},
};
use tokio::time::{Duration, Instant, sleep_until};

use crate::{
    callers::{Callers, Tolerance},
    plan::ClientPlan,
    worker::QUERY,
};

/// When a client queries its workflow.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Queries {
    /// At the time in its plan.
    AsPlanned,
    /// Also as soon as a signal is acknowledged, which is when a stale answer is most likely.
    AfterEachSignal,
}

/// Makes the calls of one client plan, retrying until all are acknowledged. Describes the first answer to a query that lacks an
/// acknowledged signal.
pub(crate) async fn run(
    callers: Callers,
    namespace: NamespaceId,
    number: usize,
    plan: ClientPlan,
    queries: Queries,
) -> Option<String> {
    let workflow = workflow_id(number);
    let key = WorkflowKey { namespace, workflow: workflow.as_str().into() };
    let request = StartWorkflowExecutionRequest {
        namespace: NAMESPACE.into(),
        workflow_id: workflow.clone(),
        workflow_type: Some(WorkflowType { name: "errand".into() }),
        task_queue: Some(queue()),
        input: Some(plan.program.to_input()),
        workflow_task_timeout: Some(proto_duration(WORKFLOW_TASK_TIMEOUT)),
        identity: "client".into(),
        request_id: format!("start-{number}"),
        ..Default::default()
    };
    let request_id = request.request_id.clone();
    let started = callers.call_with_retry(plan.region, "StartWorkflowExecution", Tolerance::ToStart, |mut client| {
        let request = request.clone();
        async move { client.start_workflow_execution(request).await }
    });
    let mut run = RunId::from_bytes([0; 16]);
    match started.await.map(|response| RunId::parse(&response.run_id)) {
        Some(Ok(acknowledged)) => {
            run = acknowledged;
            callers.ledger.count("client: start acknowledged");
            callers.ledger.acknowledged(&Fact::Started { workflow: key.clone(), request_id, run });
        }
        Some(Err(_)) => callers.report_unexpected("StartWorkflowExecution", &"an invalid run id"),
        None => callers.ledger.count("client: duplicate start"),
    }

    let begin = Instant::now();
    let mut calls: Vec<(Duration, usize, bool)> =
        plan.signals.iter().map(|(after, region)| (*after, *region, true)).collect();
    calls.extend(plan.query.map(|after| (after, plan.region, false)));
    calls.sort_by_key(|(after, ..)| *after);
    let (mut sent, mut acknowledged, mut stale) = (0, 0, None);
    for (after, region, is_signal) in calls {
        sleep_until(begin + after).await;
        if is_signal {
            sent += 1;
            acknowledged += usize::from(signal(&callers, region, &key, run, format!("signal-{number}-{sent}")).await);
        }
        if !is_signal || queries == Queries::AfterEachSignal {
            let answer = query(&callers, plan.region, &workflow).await;
            if answer.parse().is_ok_and(|received: usize| received < acknowledged) {
                stale.get_or_insert(format!("{workflow} reports {answer} of {acknowledged} signals"));
            }
        }
    }
    stale
}

/// Returns whether the signal was acknowledged.
async fn signal(callers: &Callers, region: usize, workflow: &WorkflowKey, run: RunId, request_id: String) -> bool {
    let request = SignalWorkflowExecutionRequest {
        namespace: NAMESPACE.into(),
        workflow_execution: Some(execution(workflow.workflow.as_str())),
        signal_name: "go on".into(),
        input: Some(payloads(request_id.clone().into_bytes())),
        identity: "client".into(),
        request_id: request_id.clone(),
        ..Default::default()
    };
    let signaled = callers.call_with_retry(region, "SignalWorkflowExecution", Tolerance::ToSignal, |mut client| {
        let request = request.clone();
        async move { client.signal_workflow_execution(request).await }
    });
    if signaled.await.is_none() {
        callers.ledger.count("client: duplicate signal");
        return false;
    }
    callers.ledger.count("client: signal acknowledged");
    callers.ledger.acknowledged(&Fact::Signaled { workflow: workflow.clone(), request_id, run });
    true
}

/// Queries how many signals a workflow has received.
pub(crate) async fn query(callers: &Callers, region: usize, workflow: &str) -> String {
    let request = QueryWorkflowRequest {
        namespace: NAMESPACE.into(),
        execution: Some(execution(workflow)),
        query: Some(WorkflowQuery { query_type: QUERY.into(), ..Default::default() }),
        ..Default::default()
    };
    let queried = callers.call_with_retry(region, "QueryWorkflow", Tolerance::UntilStarted, |mut client| {
        let request = request.clone();
        async move { client.query_workflow(request).await }
    });
    let response = queried.await.unwrap_or_default();
    callers.ledger.count("client: query answered");
    let data = response.query_result.and_then(|result| result.payloads.into_iter().next()).map(|payload| payload.data);
    String::from_utf8_lossy(&data.unwrap_or_default()).into_owned()
}

/// The workflow id of a client plan.
pub(crate) fn workflow_id(number: usize) -> String {
    format!("order-{number}")
}

/// The current run of a workflow.
pub(crate) fn execution(workflow: &str) -> WorkflowExecution {
    WorkflowExecution { workflow_id: workflow.into(), run_id: String::new() }
}

/// The namespace of all simulated workflows.
pub(crate) const NAMESPACE: &str = "errands";
