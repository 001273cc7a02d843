//! Checks zero RPO with nothing but the public API: a cluster that takes over has every workflow that anybody has seen.
//!
//! The check runs as soon as the new cluster acknowledges a write. Later, the lost cluster may return, and deliver what
//! was missing.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use proto::temporal::api::{
    common::v1::WorkflowExecution,
    workflowservice::v1::{
        DescribeWorkflowExecutionRequest, PollWorkflowTaskQueueRequest, workflow_service_client::WorkflowServiceClient,
    },
};
use simulations::program::queue;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status, transport::Channel};

use super::plan::NAMES;
use crate::{client::NAMESPACE, ledger::Ledger};

/// What was seen from outside. Clones share state.
#[derive(Clone)]
pub(super) struct Auditor {
    ledger: Ledger,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    is_waived: bool,
    /// How each workflow was first seen.
    seen: BTreeMap<String, &'static str>,
    /// The cluster that has last acknowledged a write.
    serving: usize,
}

impl Auditor {
    pub(super) fn new(ledger: &Ledger) -> Self {
        Self { ledger: ledger.clone(), state: Arc::default() }
    }

    /// Ends the checks: the namespace is asynchronous, or an operator forces a failover.
    pub(super) fn waive(&self) {
        self.lock().is_waived = true;
    }

    /// Reads a workflow while its start may be waiting for the replica. A standby's reads promise nothing.
    pub(super) async fn read(&self, cluster: usize, channel: Channel, id: &str) {
        sleep(READ_DELAY).await;
        let is_promised = || !self.lock().is_waived && self.lock().serving == cluster;
        if is_promised() && describe(channel, id).await.is_ok() {
            self.record(id, "audit: workflow described");
        }
    }

    /// Takes workflow tasks, and completes none.
    pub(super) async fn poll(self, channel: Channel) {
        let request = PollWorkflowTaskQueueRequest {
            namespace: NAMESPACE.into(),
            task_queue: Some(queue()),
            ..Default::default()
        };
        let mut client = WorkflowServiceClient::new(channel);
        while !self.lock().is_waived {
            let mut poll = tonic::Request::new(request.clone());
            poll.set_timeout(POLL_TIMEOUT);
            match client.poll_workflow_task_queue(poll).await.map(|task| task.into_inner().workflow_execution) {
                Ok(Some(execution)) => self.record(&execution.workflow_id, "audit: task received"),
                _ => sleep(POLL_BACKOFF).await,
            }
        }
    }

    /// Records an acknowledged start. If another cluster served before, looks for all that was seen until now.
    pub(super) async fn acknowledged(&self, cluster: usize, channel: Channel, id: &str) {
        self.record(id, "audit: start acknowledged");
        if std::mem::replace(&mut self.lock().serving, cluster) == cluster || self.lock().is_waived {
            return;
        }
        self.ledger.count("audit: failover checked");
        let seen = self.lock().seen.clone();
        for ((id, how), found) in seen.iter().zip(join_all(seen.keys().map(|id| describe(channel.clone(), id))).await) {
            if found.is_err_and(|status| status.code() == Code::NotFound) && !self.lock().is_waived {
                let text = format!("{} serves, and lacks {id} ({how})", NAMES[cluster]);
                self.ledger.report_violation("no automatic failover takes back what anybody has seen", text);
            }
        }
    }

    fn record(&self, id: &str, how: &'static str) {
        self.ledger.count(how);
        self.lock().seen.entry(id.to_owned()).or_insert(how);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn describe(channel: Channel, id: &str) -> Result<(), Status> {
    let execution = Some(WorkflowExecution { workflow_id: id.into(), ..Default::default() });
    let request = DescribeWorkflowExecutionRequest { namespace: NAMESPACE.into(), execution };
    let response =
        timeout(READ_TIMEOUT, WorkflowServiceClient::new(channel).describe_workflow_execution(request)).await;
    response.map_err(|_| Status::deadline_exceeded("no response"))?.map(drop)
}

/// A start is usually durable in its own cluster by then.
const READ_DELAY: Duration = Duration::from_millis(20);
const READ_TIMEOUT: Duration = Duration::from_secs(6);
const POLL_BACKOFF: Duration = Duration::from_millis(500);
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
