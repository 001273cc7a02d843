//! The procedures that a scenario leaves to the code of the command line, and those for which operators use `temporal`.

use std::{collections::BTreeMap, time::Duration};

use proto::temporal::api::{
    batch::v1::{BatchOperationCancellation, BatchOperationTermination},
    enums::v1::BatchOperationState,
    replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
    workflowservice::v1::{
        DescribeBatchOperationRequest, DescribeBatchOperationResponse, StartBatchOperationRequest,
        UpdateNamespaceRequest, start_batch_operation_request::Operation,
        workflow_service_client::WorkflowServiceClient,
    },
};
use scenario::{BatchAction, CommandLine};
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status, transport::Channel};

use crate::{
    client::Client,
    context::Context,
    shared::{ensure, eventually},
};

/// Runs a command, and returns what it has printed. With `kill_after`, a command that takes longer is killed, which is no error.
pub(crate) async fn run_command(
    context: &Context,
    via: &str,
    line: &CommandLine,
    kill_after: Option<Duration>,
) -> Result<String, Status> {
    let patience = kill_after.unwrap_or(context.scenario.duration + PATIENCE);
    let outcome = timeout(patience, context.testbed.run_command(via, line)).await;
    // The next step may move a namespace again before the periodic refresh.
    _ = context.namespaces.refresh(&context.gateway, via).await;
    match outcome {
        Ok(printed) => printed.map(|it| it.trim().to_owned()).map_err(|it| Status::failed_precondition(it.trim())),
        Err(_) if kill_after.is_some() => Ok("killed".into()),
        Err(_) => Err(Status::deadline_exceeded("the command has not ended")),
    }
}

/// Runs the commands that `status` advises in these clusters, until none of them has a critical finding or advises a change.
pub(crate) async fn follow_advice(context: &Context, clusters: &[&str]) -> Result<String, Status> {
    let (mut commands, mut last_command) = (0, Instant::now());
    let mut advised_since = BTreeMap::new();
    loop {
        let findings = open_findings(context, clusters).await;
        let Some((_, first)) = findings.first() else { return Ok(String::new()) };
        if commands == MAX_COMMANDS || PATIENCE < last_command.elapsed() {
            return Err(Status::failed_precondition(format!("after {commands} commands: {}", first.text)));
        }
        let advice = Vec::from_iter(findings.iter().filter_map(|(via, it)| Some((*via, it.change()?))));
        advised_since.retain(|known: &String, _| advice.iter().any(|(_, line)| line.to_string() == *known));
        let mut is_due = |line: &CommandLine| {
            hesitation(line) <= advised_since.entry(line.to_string()).or_insert_with(Instant::now).elapsed()
        };
        let due = Vec::from_iter(advice.iter().filter(|(_, line)| is_due(line)));
        let Some((via, line)) = due.first() else {
            sleep(STATUS_INTERVAL).await;
            continue;
        };
        context.timeline.note(format!("{via} advises {{meridian: {line}}}"));
        *context.has_accepted_loss.lock() |= line.is_forced();
        // A command that fails is advised again.
        if let Err(status) = run_command(context, via, line, None).await {
            context.timeline.note(format!("the advised command has failed: {}", status.message()));
        }
        advised_since.remove(&line.to_string());
        (commands, last_command) = (commands + 1, Instant::now());
    }
}

/// An operator does not act on a finding that passes by itself, least of all by force.
fn hesitation(line: &CommandLine) -> Duration {
    Duration::from_secs(if line.is_forced() { 12 } else { 1 })
}

/// The part of the JSON output of `status` that tells what to do.
#[derive(Deserialize)]
struct StatusReport {
    findings: Vec<Finding>,
}

#[derive(Deserialize)]
struct Finding {
    severity: String,
    text: String,
    command: Option<String>,
}

impl Finding {
    fn change(&self) -> Option<CommandLine> {
        Some(CommandLine::split(self.command.as_deref()?.strip_prefix("meridian ")?)).filter(|it| !it.only_shows())
    }
}

/// The findings that are critical or advise a change, each with its cluster. That `status` fails is a critical finding.
async fn open_findings<'a>(context: &Context, clusters: &[&'a str]) -> Vec<(&'a str, Finding)> {
    let mut open = Vec::new();
    for cluster in clusters {
        let printed = run_command(context, cluster, &CommandLine::split("status -o json"), None).await;
        let report = printed.map_err(|status| status.message().to_owned()).and_then(|printed| {
            serde_json::from_str::<StatusReport>(&printed).map_err(|error| format!("its output is no JSON: {error}"))
        });
        let findings = report.map_or_else(
            |why| {
                vec![Finding {
                    severity: CRITICAL.into(),
                    text: format!("`status` fails in {cluster}: {why}"),
                    command: None,
                }]
            },
            |report| report.findings,
        );
        let is_open = |finding: &Finding| finding.severity == CRITICAL || finding.change().is_some();
        open.extend(findings.into_iter().filter(is_open).map(|finding| (*cluster, finding)));
    }
    open
}

pub(crate) async fn replicate_to(channel: Channel, namespace: &str, clusters: &[String]) -> Result<(), Status> {
    let clusters =
        clusters.iter().map(|name| ClusterReplicationConfig { cluster_name: name.clone(), ..Default::default() });
    let replication_config = Some(NamespaceReplicationConfig { clusters: clusters.collect(), ..Default::default() });
    let request = UpdateNamespaceRequest { namespace: namespace.into(), replication_config, ..Default::default() };
    WorkflowServiceClient::new(channel).update_namespace(request).await.map(drop)
}

/// Starts a batch job, and waits until it has ended. The job's ID is `job_id`.
pub(crate) async fn run_batch(
    client: &Client,
    namespace: &str,
    (action, query): (BatchAction, &str),
    job_id: &str,
) -> Result<String, Status> {
    let operation = match action {
        BatchAction::Cancel => Operation::CancellationOperation(BatchOperationCancellation::default()),
        BatchAction::Terminate => Operation::TerminationOperation(BatchOperationTermination::default()),
    };
    let (namespace, job_id) = (namespace.to_owned(), job_id.to_owned());
    let start = StartBatchOperationRequest {
        namespace: namespace.clone(),
        job_id: job_id.clone(),
        visibility_query: query.into(),
        reason: "a step of a scenario".into(),
        operation: Some(operation),
        ..Default::default()
    };
    let started = eventually(PATIENCE, || async {
        match client.execute(&start).await {
            Err(status) if crate::client::is_retryable(&status) => Err(status),
            // An earlier attempt has started it.
            Err(status) if status.code() == Code::AlreadyExists => Ok(Ok(())),
            outcome => Ok(outcome),
        }
    });
    started.await??;
    let describe = DescribeBatchOperationRequest { namespace, job_id };
    let ended = eventually(PATIENCE, || async {
        let job: DescribeBatchOperationResponse = client.call(&describe).await?;
        ensure(job.state() != BatchOperationState::Running, || "the batch job has not ended".into()).map(|()| job)
    });
    let job = ended.await?;
    let failures = job.failure_operation_count;
    ensure(job.state() == BatchOperationState::Completed && failures == 0, || {
        format!("the batch job has ended as {:?}, and has failed for {failures} workflows", job.state())
    })?;
    Ok(String::new())
}

const CRITICAL: &str = "critical";

/// How long a procedure may make no progress.
const PATIENCE: Duration = Duration::from_secs(120);

/// The most commands that `followAdvice` runs.
const MAX_COMMANDS: usize = 10;

const STATUS_INTERVAL: Duration = Duration::from_millis(1_500);
