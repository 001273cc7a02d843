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
    crossing,
    evidence::{Check, Compared, Crossing, Trial, Worker},
    ledger::{self, Ledger},
    run::Course,
    sites::Client,
};
use crate::time::seconds;

impl Course<'_> {
    /// Fail a namespace over and back, and record the evidence. If it does not pass, its finding says why.
    pub(super) async fn try_one(&self, index: usize) {
        let namespace = self.noted(|evidence| evidence.namespaces[index].namespace.as_str().to_owned());
        let outcome = self.carry_out(index, &namespace).await;
        self.note_trial(index, |trial| trial.finding = outcome.err().map(Into::into));
    }

    async fn carry_out(&self, index: usize, namespace: &str) -> Result<(), String> {
        let home = self.noted(|evidence| evidence.namespaces[index].home.as_str().to_owned());
        let checks = self.look(namespace, &home).await;
        let failed = checks.iter().find(|check| !check.passed).map(|check| format!("{}: {}", check.check, check.found));
        self.note_trial(index, |trial| trial.checks = checks);
        if let Some(failed) = failed {
            return Err(format!("it was not moved: {failed}"));
        }
        let words = |status: tonic::Status| status.message().to_owned();
        let ledger = Ledger::begin(self.sites, namespace, &self.id).await.map_err(words)?;
        let stop = CancellationToken::new();
        let moves = async {
            let moved = self.there_and_back(index, namespace, &home).await;
            stop.cancel();
            moved
        };
        let (moved, acknowledged): (_, BTreeSet<String>) = join(moves, ledger.fill(&stop)).await;
        let signals = ledger.close(&acknowledged).await.map_err(words)?;
        self.note_trial(index, |trial| trial.signals = Some(signals));
        moved?;
        let compared = self.compare(namespace, &home).await?;
        self.note_trial(index, |trial| trial.compared = Some(compared));
        match (signals.lost, signals.doubled, compared.different) {
            (0, 0, 0) => Ok(()),
            (0, 0, different) => Err(format!("{different} runs differ between the clusters")),
            (lost, doubled, _) => Err(format!("{lost} acknowledged signals are lost, and {doubled} counted twice")),
        }
    }

    async fn there_and_back(&self, index: usize, namespace: &str, home: &str) -> Result<(), String> {
        let (to, pause) = (&self.plan.to, self.plan.max_pause);
        let there = match self.plan.forced {
            true => crossing::force(self.sites, namespace, home, to).await,
            false => crossing::hand_over(self.sites, namespace, home, to, pause).await,
        };
        let there = there.map_err(|why| format!("it did not move to {to}: {why}"))?;
        self.after(index, namespace, there, "there", |trial, crossing| trial.there = Some(crossing)).await?;
        sleep(self.plan.stay).await;
        let back = crossing::hand_over(self.sites, namespace, to, home, pause).await;
        let back = back.map_err(|why| format!("it did not move back to {home}: {why}"))?;
        self.after(index, namespace, back, "back", |trial, crossing| trial.back = Some(crossing)).await
    }

    /// Record a failover, then check that workers receive tasks.
    async fn after(
        &self,
        index: usize,
        namespace: &str,
        crossing: Crossing,
        way: &str,
        note: impl Fn(&mut Trial, Crossing),
    ) -> Result<(), String> {
        self.note_trial(index, |trial| note(trial, crossing.clone()));
        let moved = Instant::now();
        let queues = self.plan.workers.iter().map(|queue| self.first_task(namespace, queue, way, moved));
        let workers = join_all(queues).await.into_iter().collect::<Result<Vec<_>, String>>()?;
        self.note_trial(index, |trial| note(trial, Crossing { workers: workers.clone(), ..crossing.clone() }));
        Ok(())
    }

    /// Schedule a workflow task on a task queue, and wait until a worker picks it up.
    async fn first_task(&self, namespace: &str, queue: &str, way: &str, moved: Instant) -> Result<Worker, String> {
        let workflow_id = format!("meridian-drill-{}-{way}-{queue}", self.id);
        let run_id = ledger::start(self.sites, namespace, &workflow_id, queue).await;
        let run_id = run_id.map_err(|status| status.message().to_owned())?;
        let execution = WorkflowExecution { workflow_id, run_id };
        let found = loop {
            let described = self.sites.anywhere(PATIENCE, async |channel| {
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
            if is_started || length > EVENTS_OF_A_START {
                break Ok(Worker { task_queue: queue.into(), first_task_seconds: moved.elapsed().as_secs_f64() });
            }
            if moved.elapsed() > PATIENCE {
                break Err(format!("no worker of task queue {queue} took a task within {}", seconds(PATIENCE)));
            }
            sleep(Duration::from_millis(20)).await;
        };
        ledger::end(self.sites, namespace, &execution).await;
        found
    }

    /// Run the checks that must pass before the failover.
    async fn look(&self, namespace: &str, home: &str) -> Vec<Check> {
        let to = &self.plan.to;
        let request = PlanFailoverRequest { namespace: namespace.to_owned(), to_cluster: to.clone(), is_urgent: false };
        let plan = FailoverServiceClient::new(self.sites.first()).plan_failover(request).await;
        let plan = plan.map(tonic::Response::into_inner);
        let ready = match &plan {
            Err(status) => Err(status.message().to_owned()),
            Ok(plan) if plan.outage.is_some() => Err(format!("{home} does not answer")),
            Ok(plan) if !plan.blockers.is_empty() => Err(plan.blockers.join("; ")),
            Ok(_) => Ok("nothing stands in the way".to_owned()),
        };
        let keeps_polls = plan.as_ref().is_ok_and(|plan| plan.keeps_polls);
        let behind = plan.map(|plan| plan.exposure.unwrap_or_default()).unwrap_or_default();
        let age = duration(behind.age.as_ref());
        let lag = format!("{to} is {} behind", seconds(age));
        let mut checks = vec![check("ready", ready), check("lag", if age <= MOST_LAG { Ok(lag) } else { Err(lag) })];
        for queue in &self.plan.workers {
            let mut pollers = Vec::new();
            for cluster in [home, to] {
                pollers.push((cluster, self.pollers(cluster, namespace, queue).await));
            }
            let said: Vec<_> = pollers
                .iter()
                .map(|(cluster, count)| match count {
                    Some(count) => format!("{count} at {cluster}"),
                    None => format!("not known of {cluster}"),
                })
                .collect();
            let [at_home, there] = [0, 1].map(|at| pollers[at].1.is_none_or(|count| count > 0));
            let said = said.join(", ");
            let found = match (at_home, there) {
                (true, false) if keeps_polls => Err(format!("{said}, and {home} does not forward polls")),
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
        let answer = Client::new(self.sites.at(cluster)?).describe_task_queue(request).await;
        answer.ok().map(|answer| answer.into_inner().pollers.len())
    }

    /// Compare the namespace's data in the two clusters.
    async fn compare(&self, namespace: &str, home: &str) -> Result<Compared, String> {
        let words = |status: tonic::Status| format!("the clusters cannot be compared: {}", status.message());
        let here = self.sites.at(home).ok_or_else(|| format!("{home} is not reached from here"))?;
        let request = VerifyNamespaceRequest {
            namespace: namespace.to_owned(),
            cluster_name: self.plan.to.clone(),
            patience: Some(proto_duration(PATIENCE)),
        };
        let mut stream =
            VerificationServiceClient::new(here).verify_namespace(request).await.map_err(words)?.into_inner();
        while let Some(answer) = stream.message().await.map_err(words)? {
            if let Some(Found::Summary(summary)) = answer.found {
                // Runs that are still changing may differ only because replication is in flight.
                return Ok(Compared { runs: summary.runs_here, different: summary.different - summary.moving });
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
const EVENTS_OF_A_START: i64 = 2;

/// Maximum replication lag of the target cluster.
const MOST_LAG: Duration = Duration::from_secs(10);

/// Timeout for workers to pick up a task, and for clusters to respond.
const PATIENCE: Duration = Duration::from_secs(10);
