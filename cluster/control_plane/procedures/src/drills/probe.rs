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
use tonic::Status;

use crate::drills::{
    evidence::Signals,
    sites::{Client, Sites},
};

/// The probe workflow. No worker needs to register it.
pub(crate) struct Probe<'a> {
    sites: &'a Sites,
    namespace: &'a str,
    execution: WorkflowExecution,
}

/// How the signals have fared.
#[derive(Default)]
pub(crate) struct Sent {
    /// Their names.
    pub(crate) acknowledged: BTreeSet<String>,
    pub(crate) longest_wait: Duration,
    /// Why one was not acknowledged in spite of retries.
    pub(crate) failure: Option<String>,
}

impl<'a> Probe<'a> {
    /// Start the workflow, with one of these IDs.
    pub(crate) async fn begin(sites: &'a Sites, namespace: &'a str, ids: &IdSet, drill: &str) -> Result<Self, Status> {
        let workflow_id = id_in(ids, &format!("meridian-drill-{drill}"));
        let run_id = start(sites, namespace, &workflow_id, &workflow_id).await?;
        Ok(Self { sites, namespace, execution: WorkflowExecution { workflow_id, run_id } })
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
            let began = Instant::now();
            let signalled = self.sites.as_application().call_any(RETRY_TIMEOUT, async |channel| {
                let request = SignalWorkflowExecutionRequest {
                    namespace: self.namespace.to_owned(),
                    workflow_execution: Some(self.execution.clone()),
                    signal_name: name.clone(),
                    request_id: format!("{}-{name}", self.execution.workflow_id),
                    identity: IDENTITY.to_owned(),
                    ..SignalWorkflowExecutionRequest::default()
                };
                Client::new(channel).signal_workflow_execution(request).await
            });
            // An unacknowledged signal is allowed to be lost.
            match signalled.await {
                Ok(_) => _ = sent.acknowledged.insert(name),
                Err(status) => sent.failure = Some(status.message().into()),
            }
            sent.longest_wait = sent.longest_wait.max(began.elapsed());
            stop.run_until_cancelled(sleep(interval)).await;
        }
        sent
    }

    /// Count lost and duplicated signals, then terminate the workflow.
    pub(crate) async fn close(&self, acknowledged: &BTreeSet<String>) -> Result<Signals, Status> {
        let until = Instant::now() + RETRY_TIMEOUT;
        let signals = loop {
            let found = self.read().await?;
            let lost = acknowledged.iter().filter(|name| !found.contains_key(*name)).count();
            let doubled = found.values().filter(|count| **count > 1).count();
            // After a forced failover, signals on the losing branch are reapplied shortly afterwards.
            if lost == 0 || until < Instant::now() {
                break Signals { acknowledged: acknowledged.len(), lost, doubled };
            }
            sleep(Duration::from_millis(250)).await;
        };
        end(self.sites, self.namespace, &self.execution).await;
        Ok(signals)
    }

    /// What the workflow did in each cluster; `None` if no cluster tells.
    pub(crate) async fn lanes(&self) -> Option<Lanes> {
        let described = self.sites.call_any(Duration::ZERO, async |channel| {
            let request = DescribeDivergenceRequest {
                namespace: self.namespace.to_owned(),
                workflow_id: self.execution.workflow_id.clone(),
                run_id: self.execution.run_id.clone(),
                with_outline: true,
            };
            DivergenceServiceClient::new(channel).describe_divergence(request).await
        });
        Lanes::of(&[described.await.ok()?.into_inner()], &[])
    }

    /// How many times each signal occurs in the workflow's history.
    async fn read(&self) -> Result<BTreeMap<String, usize>, Status> {
        let mut found = BTreeMap::new();
        let mut token = bytes::Bytes::new();
        loop {
            let page = self.sites.call_any(RETRY_TIMEOUT, async |channel| {
                let request = GetWorkflowExecutionHistoryRequest {
                    namespace: self.namespace.to_owned(),
                    execution: Some(self.execution.clone()),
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
                return Ok(found);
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
                request_id: id.to_owned(),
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

/// Maximum number of signals, because history size is limited.
const MAX_SIGNALS: usize = 5_000;

/// Execution timeout of drill workflows.
const EXECUTION_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
