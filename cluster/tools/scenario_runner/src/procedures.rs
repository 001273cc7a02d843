//! The procedures that a scenario leaves to the code of the command line, and those for which operators use `temporal`.

use std::time::Duration;

use proto::meridian::doctor::v1::{Availability, DiagnoseRequest, doctor_service_client::DoctorServiceClient};
use proto::temporal::api::{
    batch::v1::{BatchOperationCancellation, BatchOperationReset, BatchOperationTermination},
    common::v1::{ResetOptions, reset_options::Target},
    enums::v1::BatchOperationState,
    replication::v1::{ClusterReplicationConfig, NamespaceReplicationConfig},
    workflowservice::v1::{
        DescribeBatchOperationRequest, DescribeBatchOperationResponse, StartBatchOperationRequest,
        UpdateNamespaceRequest, start_batch_operation_request::Operation,
        workflow_service_client::WorkflowServiceClient,
    },
};
use scenario::{BatchAction, CommandLine};
use tokio::time::timeout;
use tonic::{Code, Status, transport::Channel};

use crate::{
    application::workflow::NAME,
    client::{CALL_TIMEOUT, Client},
    context::Context,
    outcome::Failure,
    rewind::{Rewind, Selection},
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
    let accepts_loss = line.is_forced() || line.accepts_loss() || line.gives_up_cluster();
    let outcome = context.request(accepts_loss, timeout(patience, context.testbed.run_command(via, line))).await;
    // The next step may move a namespace again before the periodic refresh.
    _ = context.namespaces.refresh(&context.gateway, via).await;
    match outcome {
        Ok(printed) => printed.map(|it| it.trim().to_owned()).map_err(|it| Status::failed_precondition(it.trim())),
        Err(_) if kill_after.is_some() => Ok("killed".into()),
        Err(_) => Err(Status::deadline_exceeded("the command has not ended")),
    }
}

/// Runs `meridian rewind`, and notes it for the audit.
pub(crate) async fn rewind(
    context: &Context,
    via: &str,
    (namespace, query): (&str, Option<&str>),
    ago: Duration,
) -> Result<String, Status> {
    let line = CommandLine::split(&format!("rewind --yes --to {}ms", ago.as_millis())).with(namespace);
    let line = query.into_iter().fold(line, |line, query| line.with("--query").with(query));
    let (scenario, began) = (&context.scenario, context.timeline.now());
    let selection = if query.is_some() { Selection::ByQuery } else { Selection::All };
    let rewind = Rewind {
        namespace: namespace.into(),
        to: began.saturating_sub(ago),
        began,
        selection,
        must_have_effect: false,
    };
    let number = context.rewinds.lock().len();
    context.rewinds.lock().push(rewind);
    let outcome = run_command(context, via, &line, None).await;
    let keeps_databases = !scenario.has_restore() && !scenario.loses_database();
    context.rewinds.lock()[number].must_have_effect = outcome.is_ok() && keeps_databases && !scenario.has_damage();
    // A namespace that has lost a database, or is soft-deleted, may wait for an operator, and its rewind with it.
    let is_waiting = outcome.as_ref().is_err_and(|status| status.code() == Code::DeadlineExceeded);
    if is_waiting
        && keeps_databases
        && context.testbed.faults().0.is_empty()
        && takes_calls(context, via, namespace).await
    {
        context
            .fail(Failure::invariant("a rewind ends", format!("that of {namespace} has been running since {began:?}")));
    }
    outcome
}

async fn takes_calls(context: &Context, via: &str, namespace: &str) -> bool {
    let mut doctor = DoctorServiceClient::new(context.gateway.balancer.channel(via));
    let diagnosis =
        timeout(CALL_TIMEOUT, doctor.diagnose(DiagnoseRequest { is_brief: true, max_drill_age: None })).await;
    let namespaces = diagnosis.into_iter().flatten().flat_map(|it| it.into_inner().namespaces);
    namespaces.into_iter().any(|it| it.name == namespace && it.availability() == Availability::Served)
}

/// Temporal's own failover call.
pub(crate) async fn set_active_cluster(channel: Channel, namespace: &str, cluster: &str) -> Result<(), Status> {
    let replication_config =
        Some(NamespaceReplicationConfig { active_cluster_name: cluster.into(), ..Default::default() });
    let request = UpdateNamespaceRequest { namespace: namespace.into(), replication_config, ..Default::default() };
    WorkflowServiceClient::new(channel).update_namespace(request).await.map(drop)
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
        BatchAction::Terminate => {
            Operation::TerminationOperation(BatchOperationTermination { identity: NAME.into(), ..Default::default() })
        }
        BatchAction::Reset => {
            let options = Some(ResetOptions { target: Some(Target::LastWorkflowTask(())), ..Default::default() });
            Operation::ResetOperation(BatchOperationReset { options, ..Default::default() })
        }
    };
    let (namespace, job_id) = (namespace.to_owned(), job_id.to_owned());
    let start = StartBatchOperationRequest {
        namespace: namespace.clone(),
        job_id: job_id.clone(),
        visibility_query: query.into(),
        reason: format!("{BATCH_REASON}{job_id}"),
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

/// How the reason of a batch job begins. The job's ID follows.
pub(crate) const BATCH_REASON: &str = "the batch job of a scenario: ";

/// How long a procedure may make no progress.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
