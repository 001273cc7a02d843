//! The steps of a drill for one namespace.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::{join, join_all};
use proto::{
    meridian::{
        failover::v1::{PlanFailoverRequest, failover_service_client::FailoverServiceClient},
        verification::v1::{
            VerifyNamespaceRequest, verification_service_client::VerificationServiceClient,
            verify_namespace_response::Found,
        },
    },
    temporal::api::{
        common::v1::WorkflowExecution,
        enums::v1::{PendingWorkflowTaskState, TaskQueueType},
        taskqueue::v1::TaskQueue,
        workflowservice::v1::{DescribeTaskQueueRequest, DescribeWorkflowExecutionRequest},
    },
};
use replicator_types::time::{duration, proto_duration};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Request, metadata::MetadataValue};

use super::{
    evidence::{Check, Comparison, FailoverRecord, Trial, Worker},
    failovers,
    probe::{self, Probe},
    run::ActiveDrill,
    sites::Client,
};
use crate::time::format_duration;

impl ActiveDrill<'_> {
    /// Fail a namespace over and back, and record the evidence. If it does not pass, its finding says why.
    pub(super) async fn run_trial(&self, index: usize) {
        let namespace = self.with_evidence(|evidence| evidence.namespaces[index].namespace.as_str().to_owned());
        let outcome = self.run_steps(index, &namespace).await;
        self.update_trial(index, |trial| trial.finding = outcome.err().map(Into::into));
    }

    async fn run_steps(&self, index: usize, namespace: &str) -> Result<(), String> {
        let original = self.with_evidence(|evidence| evidence.namespaces[index].home.as_str().to_owned());
        let checks = self.preflight_checks(namespace, &original).await;
        let failed = checks.iter().find(|check| !check.passed).map(|check| format!("{}: {}", check.check, check.found));
        self.update_trial(index, |trial| trial.checks = checks);
        if let Some(failed) = failed {
            return Err(format!("it was not moved: {failed}"));
        }
        let to_message = |status: tonic::Status| status.message().to_owned();
        let probe = Probe::begin(self.sites, namespace, &self.id).await.map_err(to_message)?;
        let stop = CancellationToken::new();
        let moves = async {
            let moved = self.fail_over_and_back(index, namespace, &original).await;
            stop.cancel();
            moved
        };
        let (moved, acknowledged): (_, BTreeSet<String>) = join(moves, probe.send_signals(&stop)).await;
        let signals = probe.close(&acknowledged).await.map_err(to_message)?;
        self.update_trial(index, |trial| trial.signals = Some(signals));
        moved?;
        let compared = self.compare(namespace, &original).await?;
        self.update_trial(index, |trial| trial.compared = Some(compared));
        match (signals.lost, signals.doubled, compared.different) {
            (0, 0, 0) => Ok(()),
            (0, 0, different) => Err(format!("{different} runs differ between the clusters")),
            (lost, doubled, _) => Err(format!("{lost} acknowledged signals are lost, and {doubled} counted twice")),
        }
    }

    async fn fail_over_and_back(&self, index: usize, namespace: &str, original: &str) -> Result<(), String> {
        let (to, pause) = (&self.plan.to, self.plan.max_pause);
        let there = match self.plan.forced {
            true => failovers::force(self.sites, namespace, original, to).await,
            false => failovers::hand_over(self.sites, namespace, original, to, pause).await,
        };
        let there = there.map_err(|why| format!("it did not move to {to}: {why}"))?;
        self.check_workers(index, namespace, there, "there", |trial, failover| trial.there = Some(failover)).await?;
        sleep(self.plan.stay).await;
        let back = failovers::hand_over(self.sites, namespace, to, original, pause).await;
        let back = back.map_err(|why| format!("it did not move back to {original}: {why}"))?;
        self.check_workers(index, namespace, back, "back", |trial, failover| trial.back = Some(failover)).await
    }

    /// Record a failover, then check that workers receive tasks.
    async fn check_workers(
        &self,
        index: usize,
        namespace: &str,
        failover: FailoverRecord,
        direction: &str,
        note: impl Fn(&mut Trial, FailoverRecord),
    ) -> Result<(), String> {
        self.update_trial(index, |trial| note(trial, failover.clone()));
        let moved = Instant::now();
        let queues = self.plan.workers.iter().map(|queue| self.first_task(namespace, queue, direction, moved));
        let workers = join_all(queues).await.into_iter().collect::<Result<Vec<_>, String>>()?;
        self.update_trial(index, |trial| note(trial, FailoverRecord { workers: workers.clone(), ..failover.clone() }));
        Ok(())
    }

    /// Schedule a workflow task on a task queue, and wait until a worker picks it up.
    async fn first_task(
        &self,
        namespace: &str,
        queue: &str,
        direction: &str,
        moved: Instant,
    ) -> Result<Worker, String> {
        let workflow_id = format!("meridian-drill-{}-{direction}-{queue}", self.id);
        let run_id = probe::start(self.sites, namespace, &workflow_id, queue).await;
        let run_id = run_id.map_err(|status| status.message().to_owned())?;
        let execution = WorkflowExecution { workflow_id, run_id };
        let found = loop {
            let described = self.sites.call_any(WAIT_TIMEOUT, async |channel| {
                let request = DescribeWorkflowExecutionRequest {
                    namespace: namespace.to_owned(),
                    execution: Some(execution.clone()),
                };
                Ok(Client::new(channel).describe_workflow_execution(request).await?.into_inner())
            });
            let described = described.await.map_err(|status| status.message().to_owned())?;
            let is_started = described
                .pending_workflow_task
                .as_ref()
                .is_some_and(|task| task.state() == PendingWorkflowTaskState::Started || task.attempt > 1);
            // A task that completed or failed has added events to the history.
            let length = described.workflow_execution_info.map_or(0, |info| info.history_length);
            if is_started || length > INITIAL_HISTORY_LENGTH {
                break Ok(Worker { task_queue: queue.into(), first_task_seconds: moved.elapsed().as_secs_f64() });
            }
            if moved.elapsed() > WAIT_TIMEOUT {
                break Err(format!(
                    "no worker of task queue {queue} took a task within {}",
                    format_duration(WAIT_TIMEOUT)
                ));
            }
            sleep(Duration::from_millis(20)).await;
        };
        probe::end(self.sites, namespace, &execution).await;
        found
    }

    /// Run the checks that must pass before the failover.
    async fn preflight_checks(&self, namespace: &str, original: &str) -> Vec<Check> {
        let to = &self.plan.to;
        let request = PlanFailoverRequest { namespace: namespace.to_owned(), to_cluster: to.clone(), is_urgent: false };
        let plan = FailoverServiceClient::new(self.sites.first()).plan_failover(request).await;
        let plan = plan.map(tonic::Response::into_inner);
        let ready = match &plan {
            Err(status) => Err(status.message().to_owned()),
            Ok(plan) if plan.outage.is_some() => Err(format!("{original} does not answer")),
            Ok(plan) if !plan.blockers.is_empty() => Err(plan.blockers.join("; ")),
            Ok(_) => Ok("nothing stands in the way".to_owned()),
        };
        let keeps_polls = plan.as_ref().is_ok_and(|plan| plan.keeps_polls);
        let behind = plan.map(|plan| plan.exposure.unwrap_or_default()).unwrap_or_default();
        let age = duration(behind.age.as_ref());
        let lag = format!("{to} is {} behind", format_duration(age));
        let mut checks = vec![check("ready", ready), check("lag", if age <= MAX_LAG { Ok(lag) } else { Err(lag) })];
        for queue in &self.plan.workers {
            let mut pollers = Vec::new();
            for cluster in [original, to] {
                pollers.push((cluster, self.pollers(cluster, namespace, queue).await));
            }
            let said: Vec<_> = pollers
                .iter()
                .map(|(cluster, count)| match count {
                    Some(count) => format!("{count} at {cluster}"),
                    None => format!("not known of {cluster}"),
                })
                .collect();
            let [at_original, there] = [0, 1].map(|at| pollers[at].1.is_none_or(|count| count > 0));
            let said = said.join(", ");
            let found = match (at_original, there) {
                (true, false) if keeps_polls => Err(format!("{said}, and {original} does not forward polls")),
                // A worker whose cluster forwards polls would also be seen in the original cluster.
                (false, _) => Err(said),
                (true, _) => Ok(said),
            };
            checks.push(check(&format!("workers of {queue}"), found));
        }
        checks
    }

    /// The number of pollers of a task queue in a cluster; `None` if the cluster is unreachable.
    async fn pollers(&self, cluster: &str, namespace: &str, queue: &str) -> Option<usize> {
        let mut request = Request::new(DescribeTaskQueueRequest {
            namespace: namespace.to_owned(),
            task_queue: Some(TaskQueue { name: queue.to_owned(), ..TaskQueue::default() }),
            task_queue_type: TaskQueueType::Workflow.into(),
            ..DescribeTaskQueueRequest::default()
        });
        // Query that cluster itself, wherever the namespace is active.
        request.metadata_mut().insert("xdc-redirection", MetadataValue::from_static("false"));
        let response = Client::new(self.sites.at(cluster)?).describe_task_queue(request).await;
        response.ok().map(|response| response.into_inner().pollers.len())
    }

    /// Compare the namespace's data in the two clusters.
    async fn compare(&self, namespace: &str, original: &str) -> Result<Comparison, String> {
        let to_message = |status: tonic::Status| format!("the clusters cannot be compared: {}", status.message());
        let here = self.sites.at(original).ok_or_else(|| format!("{original} is not reached from here"))?;
        let request = VerifyNamespaceRequest {
            namespace: namespace.to_owned(),
            cluster_name: self.plan.to.clone(),
            patience: Some(proto_duration(WAIT_TIMEOUT)),
            resume: None,
        };
        let mut stream =
            VerificationServiceClient::new(here).verify_namespace(request).await.map_err(to_message)?.into_inner();
        while let Some(response) = stream.message().await.map_err(to_message)? {
            if let Some(Found::Summary(summary)) = response.found {
                // Runs that are still changing may differ only because replication is in flight.
                return Ok(Comparison { runs: summary.runs_here, different: summary.different - summary.moving });
            }
        }
        Err("the clusters cannot be compared: the server stopped in the middle of it".to_owned())
    }
}

fn check(name: &str, found: Result<String, String>) -> Check {
    let passed = found.is_ok();
    let found = found.unwrap_or_else(|wrong| wrong);
    Check { check: name.into(), passed, found: found.into() }
}

/// History length of a workflow that no worker has touched: it has started, and a workflow task is scheduled.
const INITIAL_HISTORY_LENGTH: i64 = 2;

/// Maximum replication lag of the target cluster.
const MAX_LAG: Duration = Duration::from_secs(10);

/// Timeout for workers to pick up a task, and for clusters to respond.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
