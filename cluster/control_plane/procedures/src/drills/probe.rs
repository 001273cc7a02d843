//! A probe workflow that receives numbered signals while its namespace fails over. The signals are counted afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::meridian::divergence::v1::{DescribeDivergenceRequest, divergence_service_client::DivergenceServiceClient};
use proto::temporal::api::{
    common::v1::{WorkflowExecution, WorkflowType},
    history::v1::history_event::Attributes,
    taskqueue::v1::TaskQueue,
    workflowservice::v1::{
        GetWorkflowExecutionHistoryRequest, SignalWorkflowExecutionRequest, StartWorkflowExecutionRequest,
        TerminateWorkflowExecutionRequest,
    },
};
use replicator_types::{placement::IdSet, time::proto_duration};
use reports::lanes::Lanes;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use crate::drills::{
    evidence::Signals,
    sites::{Client, Sites},
};

/// The probe workflow. No worker needs to register it.
pub(crate) struct Probe<'a> {
    sites: &'a Sites,
    namespace: &'a str,
    first_run: WorkflowExecution,
}

/// How the signals have fared.
#[derive(Default)]
pub(crate) struct Sent {
    /// Their names.
    pub(crate) acknowledged: BTreeSet<String>,
    pub(crate) longest_wait: Duration,
    /// Why one was not acknowledged in spite of retries.
    pub(crate) failure: Option<String>,
    /// The runs that have taken the place of one whose history was full.
    later_runs: Vec<WorkflowExecution>,
}

impl<'a> Probe<'a> {
    /// Start the workflow, with one of these IDs.
    pub(crate) async fn begin(sites: &'a Sites, namespace: &'a str, ids: &IdSet, drill: &str) -> Result<Self, Status> {
        let workflow_id = id_in(ids, &format!("meridian-drill-{drill}"));
        let run_id = start(sites, namespace, &workflow_id, &workflow_id).await?;
        Ok(Self { sites, namespace, first_run: WorkflowExecution { workflow_id, run_id } })
    }

    /// Send signals until `stop` is cancelled, less often if there are many probes.
    pub(crate) async fn send_signals(&self, probes: usize, stop: &CancellationToken) -> Sent {
        let mut sent = Sent::default();
        let interval =
            SIGNAL_INTERVAL.saturating_mul(u32::try_from(probes.div_ceil(PROBES_AT_FULL_RATE)).unwrap_or(u32::MAX));
        for number in 0..MAX_SIGNALS {
            if stop.is_cancelled() {
                break;
            }
            let name = number.to_string();
            let (began, run) = (Instant::now(), self.last_run(&sent));
            let signalled = self.sites.as_application().call_any(RETRY_TIMEOUT, async |channel| {
                let request = SignalWorkflowExecutionRequest {
                    namespace: self.namespace.to_owned(),
                    workflow_execution: Some(run.clone()),
                    signal_name: name.clone(),
                    request_id: format!("{}-{name}", run.workflow_id),
                    identity: IDENTITY.to_owned(),
                    ..SignalWorkflowExecutionRequest::default()
                };
                Client::new(channel).signal_workflow_execution(request).await
            });
            // An unacknowledged signal is allowed to be lost.
            match signalled.await {
                Ok(_) => _ = sent.acknowledged.insert(name),
                // The signal would exceed a limit of the run's history.
                Err(status) if status.code() == Code::InvalidArgument => match self.replace(run, number).await {
                    Ok(next) => sent.later_runs.push(next),
                    Err(_) => sent.failure = Some(status.message().into()),
                },
                Err(status) => sent.failure = Some(status.message().into()),
            }
            sent.longest_wait = sent.longest_wait.max(began.elapsed());
            stop.run_until_cancelled(sleep(interval)).await;
        }
        sent
    }

    fn last_run<'s>(&'s self, sent: &'s Sent) -> &'s WorkflowExecution {
        sent.later_runs.last().unwrap_or(&self.first_run)
    }

    /// Ends a run that has refused the signal with this number, and starts the next run of its workflow ID.
    async fn replace(&self, full: &WorkflowExecution, number: usize) -> Result<WorkflowExecution, Status> {
        end(self.sites, self.namespace, full).await;
        let (id, request_id) = (&full.workflow_id, format!("{}-from-{number}", full.workflow_id));
        let run_id = start_run(self.sites, self.namespace, (id, &request_id), id).await?;
        Ok(WorkflowExecution { workflow_id: id.clone(), run_id })
    }

    /// Count lost and duplicated signals, then terminate the workflow.
    pub(crate) async fn close(&self, sent: &Sent) -> Result<Signals, Status> {
        let (acknowledged, until) = (&sent.acknowledged, Instant::now() + RETRY_TIMEOUT);
        let signals = loop {
            let mut found = BTreeMap::new();
            for run in [&self.first_run].into_iter().chain(&sent.later_runs) {
                self.count_signals(run, &mut found).await?;
            }
            let lost = acknowledged.iter().filter(|name| !found.contains_key(*name)).count();
            let doubled = found.values().filter(|count| **count > 1).count();
            // After a forced failover, signals on the losing branch are reapplied shortly afterwards.
            if lost == 0 || until < Instant::now() {
                break Signals { acknowledged: acknowledged.len(), lost, doubled };
            }
            sleep(Duration::from_millis(250)).await;
        };
        end(self.sites, self.namespace, self.last_run(sent)).await;
        Ok(signals)
    }

    /// What the workflow's first run did in each cluster; `None` if no cluster tells.
    pub(crate) async fn lanes(&self) -> Option<Lanes> {
        let described = self.sites.call_any(Duration::ZERO, async |channel| {
            let request = DescribeDivergenceRequest {
                namespace: self.namespace.to_owned(),
                workflow_id: self.first_run.workflow_id.clone(),
                run_id: self.first_run.run_id.clone(),
                with_outline: true,
            };
            DivergenceServiceClient::new(channel).describe_divergence(request).await
        });
        Lanes::of(&[described.await.ok()?.into_inner()], &[])
    }

    /// Adds how many times each signal occurs in a run's history.
    async fn count_signals(&self, run: &WorkflowExecution, found: &mut BTreeMap<String, usize>) -> Result<(), Status> {
        let mut token = bytes::Bytes::new();
        loop {
            let page = self.sites.call_any(RETRY_TIMEOUT, async |channel| {
                let request = GetWorkflowExecutionHistoryRequest {
                    namespace: self.namespace.to_owned(),
                    execution: Some(run.clone()),
                    next_page_token: token.clone(),
                    ..GetWorkflowExecutionHistoryRequest::default()
                };
                Ok(Client::new(channel).get_workflow_execution_history(request).await?.into_inner())
            });
            let page = page.await?;
            for event in page.history.unwrap_or_default().events {
                if let Some(Attributes::WorkflowExecutionSignaledEventAttributes(signal)) = event.attributes {
                    *found.entry(signal.signal_name).or_default() += 1;
                }
            }
            if page.next_page_token.is_empty() {
                return Ok(());
            }
            token = page.next_page_token;
        }
    }
}

/// A workflow ID in some hash buckets: this one, or else with the lowest number as a suffix that puts it there.
pub(crate) fn id_in(ids: &IdSet, id: &str) -> String {
    let mut candidates = [id.to_owned()].into_iter().chain((1_u64..).map(|number| format!("{id}-{number}")));
    candidates.find(|id| ids.contains(&id.as_str().into())).expect("the set has a bucket")
}

/// Start a drill workflow. Returns its run ID.
pub(crate) async fn start(sites: &Sites, namespace: &str, id: &str, queue: &str) -> Result<String, Status> {
    start_run(sites, namespace, (id, id), queue).await
}

async fn start_run(
    sites: &Sites,
    namespace: &str,
    (id, request_id): (&str, &str),
    queue: &str,
) -> Result<String, Status> {
    sites
        .as_application()
        .call_any(RETRY_TIMEOUT, async |channel| {
            let request = StartWorkflowExecutionRequest {
                namespace: namespace.to_owned(),
                workflow_id: id.to_owned(),
                workflow_type: Some(WorkflowType { name: "meridian-drill".to_owned() }),
                task_queue: Some(TaskQueue { name: queue.to_owned(), ..TaskQueue::default() }),
                // The timeout cleans up after a drill that never finishes.
                workflow_execution_timeout: Some(proto_duration(EXECUTION_TIMEOUT)),
                request_id: request_id.to_owned(),
                identity: IDENTITY.to_owned(),
                ..StartWorkflowExecutionRequest::default()
            };
            Ok(Client::new(channel).start_workflow_execution(request).await?.into_inner().run_id)
        })
        .await
}

/// Terminate a drill workflow. If that fails, its execution timeout closes it.
pub(crate) async fn end(sites: &Sites, namespace: &str, execution: &WorkflowExecution) {
    let ended = sites.call_any(RETRY_TIMEOUT, async |channel| {
        let request = TerminateWorkflowExecutionRequest {
            namespace: namespace.to_owned(),
            workflow_execution: Some(execution.clone()),
            reason: "the drill is over".to_owned(),
            identity: IDENTITY.to_owned(),
            ..TerminateWorkflowExecutionRequest::default()
        };
        Client::new(channel).terminate_workflow_execution(request).await
    });
    let _ignored = ended.await;
}

const IDENTITY: &str = "meridian drill";

/// Timeout for a call, including retries.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// Interval between two signals.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(50);

const PROBES_AT_FULL_RATE: usize = 10;

/// Bounds what a drill stores and reads.
const MAX_SIGNALS: usize = 5_000;

/// Execution timeout of drill workflows.
const EXECUTION_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
