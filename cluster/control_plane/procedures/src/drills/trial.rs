//! The steps of a drill for namespaces that move together: one, a group, or all of an evacuation.

use std::{collections::BTreeMap, time::Duration};

use futures_util::{
    StreamExt,
    future::{join, join_all},
    stream,
};
use proto::{
    meridian::{
        failover::v1::{PlanFailoverRequest, failover_service_client::FailoverServiceClient},
        placement::v1::Purpose,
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
use reports::{text::subject, time::format_duration};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Request, metadata::MetadataValue};

use crate::drills::{
    evacuations,
    evidence::{Check, Comparison, FailoverRecord, Worker},
    failovers, probe,
    probe::{Probe, Sent},
    progress::{ActiveDrill, Route},
    sites::Client,
};

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    There,
    Back,
}

impl ActiveDrill<'_> {
    /// Fail namespaces over and back, and record the evidence. If one does not pass, its finding says why.
    pub(crate) async fn run_trials(&self, indices: &[usize]) {
        self.each(indices, |index| self.check_before(index)).await;
        if self.first_finding(indices).is_some() {
            return;
        }
        // The workflows that stay have a probe too.
        let sides = indices.iter().flat_map(|index| {
            let Route { namespace, ids, .. } = self.route(*index);
            [ids.complement(), ids].map(|ids| (*index, namespace.clone(), ids))
        });
        let sides = Vec::from_iter(sides.filter(|(.., ids)| !ids.is_empty()));
        let begun = join_all(sides.iter().map(|(_, name, ids)| Probe::begin(self.sites, name, ids, &self.id))).await;
        let mut probes = Vec::new();
        for ((index, ..), probe) in sides.iter().zip(begun) {
            match probe {
                Ok(probe) => probes.push((*index, probe)),
                Err(status) => self.note_failure(*index, status.message().to_owned()),
            }
        }
        let stop = CancellationToken::new();
        let moves = async {
            if self.first_finding(indices).is_none() {
                self.move_and_return(indices).await;
            }
            stop.cancel();
        };
        let count = probes.len();
        let ((), acknowledged) =
            join(moves, join_all(probes.iter().map(|(_, probe)| probe.send_signals(count, &stop)))).await;
        let counts = Vec::from_iter(
            probes.into_iter().zip(acknowledged).map(|((index, probe), sent)| self.count_signals(index, probe, sent)),
        );
        stream::iter(counts).buffer_unordered(CONCURRENCY).collect::<()>().await;
        if self.first_finding(indices).is_none() {
            self.each(indices, |index| self.check_after(index)).await;
        }
    }

    /// Run a step for each namespace, a few at a time, and record its failures.
    pub(crate) async fn each<F: Future<Output = Result<(), String>>>(
        &self,
        indices: &[usize],
        step: impl Fn(usize) -> F,
    ) {
        let steps = Vec::from_iter(indices.iter().map(|index| self.noting(*index, step(*index))));
        stream::iter(steps).buffer_unordered(CONCURRENCY).collect::<()>().await;
    }

    async fn noting(&self, index: usize, step: impl Future<Output = Result<(), String>>) {
        step.await.unwrap_or_else(|finding| self.note_failure(index, finding));
    }

    async fn check_before(&self, index: usize) -> Result<(), String> {
        let checks = self.preflight_checks(&self.route(index)).await;
        let failed = checks.iter().find(|check| !check.passed).map(|check| format!("{}: {}", check.check, check.found));
        self.update_trial(index, |trial| trial.checks = checks);
        failed.map_or(Ok(()), |failed| Err(format!("it was not moved: {failed}")))
    }

    async fn count_signals(&self, index: usize, probe: Probe<'_>, sent: Sent) {
        if self.sites.application.is_some() {
            self.update_trial(index, |trial| {
                let longest = trial.application_recovery_seconds.get_or_insert(0.0);
                *longest = longest.max(sent.longest_wait.as_secs_f64());
            });
            sent.failure.iter().for_each(|why| {
                self.note_failure(index, format!("a call to the application's address has failed: {why}"))
            });
        }
        match probe.close(&sent).await {
            Ok(signals) => self.update_trial(index, |trial| trial.signals.get_or_insert_default().add(signals)),
            Err(status) => self.note_failure(index, status.message().to_owned()),
        }
        // The probe of the workflow IDs that stay has no failover to show.
        if index < MAX_PICTURES
            && let Some(lanes) = probe.lanes().await.filter(|lanes| !lanes.failovers.is_empty())
        {
            self.update_trial(index, |trial| trial.probe = Some(lanes));
        }
    }

    async fn check_after(&self, index: usize) -> Result<(), String> {
        let compared = self.compare(&self.route(index)).await?;
        self.update_trial(index, |trial| trial.compared = Some(compared));
        let signals = self.with_evidence(|evidence| evidence.namespaces[index].signals);
        match (signals.map_or((0, 0), |it| (it.lost, it.doubled)), compared.different) {
            ((0, 0), 0) => Ok(()),
            ((0, 0), different) => {
                Err(format!("{} between the clusters", subject(different, "run", ["differs", "differ"])))
            }
            ((lost, doubled), _) => Err(format!("{lost} acknowledged signals are lost, and {doubled} counted twice")),
        }
    }

    async fn move_and_return(&self, indices: &[usize]) {
        for direction in [Direction::There, Direction::Back] {
            if self.plan.evacuated_cluster.is_empty() {
                self.move_in_order(indices, direction).await;
            } else {
                self.evacuate(indices, direction).await;
            }
            if direction == Direction::Back || self.first_finding(indices).is_some() {
                return;
            }
            sleep(duration(self.plan.stay.as_ref())).await;
        }
    }

    /// Moves a namespace, or the members of a group one after another.
    async fn move_in_order(&self, indices: &[usize], direction: Direction) {
        let mut failovers = BTreeMap::new();
        for index in indices {
            if failovers.entry(*index).or_insert(self.fail_over(*index, direction).await).is_err() {
                break;
            }
        }
        self.each(&indices[..failovers.len()], |index| self.check_workers(index, failovers[&index].clone(), direction))
            .await;
    }

    async fn fail_over(&self, index: usize, direction: Direction) -> Result<FailoverRecord, String> {
        let (route, pause) = (&self.route(index), self.plan.max_pause);
        match direction {
            Direction::There if self.plan.is_forced => failovers::force(self.sites, route).await,
            Direction::There => {
                failovers::hand_over(self.sites, route, (&route.home, &route.to), Purpose::Temporary, pause).await
            }
            Direction::Back => {
                failovers::hand_over(self.sites, route, (&route.to, &route.home), Purpose::Return, pause).await
            }
        }
    }

    async fn evacuate(&self, indices: &[usize], direction: Direction) {
        let names = indices.iter().map(|index| self.route(*index).namespace).collect();
        let ended = match direction {
            Direction::There => evacuations::run(self.sites, evacuations::request(self.plan, &self.id, names)).await,
            Direction::Back => {
                evacuations::run(self.sites, evacuations::failback(&self.plan.evacuated_cluster, &self.id, names)).await
            }
        };
        let failover =
            |index| evacuations::failover(ended.as_ref().map_err(String::clone)?, &self.route(index).namespace);
        self.each(indices, |index| self.check_workers(index, failover(index), direction)).await;
    }

    /// Record a failover, then check that workers receive tasks.
    async fn check_workers(
        &self,
        index: usize,
        failover: Result<FailoverRecord, String>,
        direction: Direction,
    ) -> Result<(), String> {
        let route @ Route { home, to, .. } = &self.route(index);
        let (word, target) = if direction == Direction::There {
            ("there", format!("to {to}"))
        } else {
            ("back", format!("back to {home}"))
        };
        let failover = failover.map_err(|why| format!("it did not move {target}: {why}"))?;
        let note = |failover| {
            self.update_trial(index, |trial| {
                *(if direction == Direction::There { &mut trial.there } else { &mut trial.back }) = Some(failover)
            })
        };
        note(failover.clone());
        let moved = Instant::now();
        let queues = self.plan.workers.iter().map(|queue| self.first_task(route, queue, word, moved));
        let workers = join_all(queues).await.into_iter().collect::<Result<Vec<_>, String>>()?;
        note(FailoverRecord { workers, ..failover });
        Ok(())
    }

    /// Schedule a workflow task on a task queue, and wait until a worker picks it up.
    async fn first_task(
        &self,
        Route { namespace, ids, .. }: &Route,
        queue: &str,
        direction: &str,
        moved: Instant,
    ) -> Result<Worker, String> {
        let workflow_id = probe::id_in(ids, &format!("meridian-drill-{}-{direction}-{queue}", self.id));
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
    async fn preflight_checks(&self, Route { namespace, ids, home: original, to }: &Route) -> Vec<Check> {
        let request = PlanFailoverRequest {
            namespace: namespace.to_owned(),
            to_cluster: to.clone(),
            is_urgent: false,
            ids: ids.to_wire(),
        };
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
    async fn compare(&self, Route { namespace, home: original, to, .. }: &Route) -> Result<Comparison, String> {
        let to_message = |status: tonic::Status| format!("the clusters cannot be compared: {}", status.message());
        let here = self.sites.at(original).ok_or_else(|| format!("{original} is not reached from here"))?;
        let request = VerifyNamespaceRequest {
            deep: false,
            namespace: namespace.to_owned(),
            cluster_name: to.clone(),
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

/// How many namespaces of an evacuation are checked at a time.
const CONCURRENCY: usize = 16;

/// How many namespaces of a drill get a picture of their probe, because the size of the evidence is limited.
const MAX_PICTURES: usize = 5;

/// Maximum replication lag of the target cluster.
const MAX_LAG: Duration = Duration::from_secs(10);

/// Timeout for workers to pick up a task, and for clusters to respond.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
