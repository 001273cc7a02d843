//! Clients that continuously write to every cluster, and the invariant that only one cluster acknowledges writes at a
//! time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::future::join;
use proto::temporal::api::{
    common::v1::WorkflowType,
    workflowservice::v1::{StartWorkflowExecutionRequest, workflow_service_client::WorkflowServiceClient},
};
use replicator::{io::Transaction, version::FailoverVersion, workflow::MutableState};
use simulations::program::queue;
use tokio::time::timeout;
use tonic::transport::Channel;

use super::{auditor::Auditor, plan::NAMES};
use crate::{client::NAMESPACE, ledger::Ledger, store::Tables};

/// The writing clients. Clones share state.
#[derive(Clone)]
pub(super) struct Writers {
    ledger: Ledger,
    pub(super) auditor: Auditor,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    started: u64,
    acknowledged: u64,
    /// The failover version under which each workflow was first written anywhere.
    versions: BTreeMap<String, FailoverVersion>,
    /// The highest version that was acknowledged, and by which cluster.
    newest: Option<(FailoverVersion, usize)>,
}

impl Writers {
    pub(super) fn new(ledger: &Ledger) -> Self {
        Self { ledger: ledger.clone(), auditor: Auditor::new(ledger), state: Arc::default() }
    }

    /// Records a transaction that has become durable in some cluster.
    pub(super) fn committed(&self, transaction: &Transaction, tables: &Tables) {
        for write in transaction.runs.iter().filter(|write| write.expected.is_none()) {
            let Some(Ok(state)) = tables.rows.run(&write.run).map(MutableState::decode) else { continue };
            self.lock().versions.entry(write.run.workflow.workflow.to_string()).or_insert(state.last_write_version());
        }
    }

    /// Starts a workflow at a cluster, which forwards nothing. Returns whether the start was acknowledged.
    ///
    /// Once a write is acknowledged, no write that is sent later may be acknowledged under a lower version.
    pub(super) async fn write(&self, cluster: usize, channel: Channel) -> bool {
        let (id, before) = {
            let mut state = self.lock();
            state.started += 1;
            (format!("order-{}", state.started), state.newest)
        };
        let request = StartWorkflowExecutionRequest {
            namespace: NAMESPACE.into(),
            workflow_id: id.clone(),
            workflow_type: Some(WorkflowType { name: "errand".into() }),
            task_queue: Some(queue()),
            request_id: id.clone(),
            ..Default::default()
        };
        let start = async {
            let mut client = WorkflowServiceClient::new(channel.clone());
            let is_acknowledged =
                matches!(timeout(WRITE_TIMEOUT, client.start_workflow_execution(request)).await, Ok(Ok(_)));
            if is_acknowledged {
                self.check_version(cluster, &id, before);
                self.auditor.acknowledged(cluster, channel.clone(), &id).await;
            }
            is_acknowledged
        };
        join(start, self.auditor.read(cluster, channel.clone(), &id)).await.0
    }

    /// The number of acknowledged starts.
    pub(super) fn acknowledged(&self) -> u64 {
        self.lock().acknowledged
    }

    fn check_version(&self, cluster: usize, id: &str, before: Option<(FailoverVersion, usize)>) {
        self.ledger.count("client: start acknowledged");
        let (name, mut state) = (NAMES[cluster], self.lock());
        state.acknowledged += 1;
        let Some(version) = state.versions.get(id).copied() else {
            self.ledger.report_violation("what is acknowledged is durable", format!("{name} has not written {id}"));
            return;
        };
        if let Some((newest, other)) = before.filter(|(newest, _)| version < *newest) {
            let text =
                format!("{name} acknowledges {id} under version {version}, after {} did under {newest}", NAMES[other]);
            self.ledger.report_violation("two clusters never acknowledge writes at the same time", text);
        }
        if state.newest.is_none_or(|(newest, _)| newest < version) {
            if state.newest.is_some_and(|(_, other)| other != cluster) {
                self.ledger.count("client: another cluster answers");
            }
            self.ledger.note(format!("{name} acknowledges writes under version {version}"));
            state.newest = Some((version, cluster));
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const WRITE_TIMEOUT: Duration = Duration::from_secs(3);
