//! Clients that continuously write to every cluster, and the invariant that only one cluster acknowledges writes at a
//! time.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use replicator::{io::Transaction, version::FailoverVersion, workflow::MutableState};

use super::{
    api::Api,
    auditor::Auditor,
    parts::{PARTS, in_part, part_of},
    plan::NAMES,
};
use crate::{ledger::Ledger, store::Tables};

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
    /// By part.
    acknowledged: [u64; PARTS],
    /// The failover version under which each workflow was first written anywhere.
    versions: BTreeMap<String, FailoverVersion>,
    /// The highest version that was acknowledged, and by which cluster, for each part.
    newest: [Option<(FailoverVersion, usize)>; PARTS],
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

    /// Starts a workflow that no worker runs. Returns its id if the start was acknowledged.
    ///
    /// Once a write is acknowledged, no write to its part that is sent later may be acknowledged under a lower version.
    pub(super) async fn write(&self, api: &Api, part: usize) -> Option<String> {
        let (id, before) = {
            let mut state = self.lock();
            state.started += 1;
            (in_part(part, &format!("order-{}", state.started)), state.newest[part])
        };
        api.start(&id, "idle").await.ok()?;
        self.check_version(api.cluster, &id, before);
        self.auditor.acknowledged(api, &id).await;
        Some(id)
    }

    /// The number of acknowledged starts in each part.
    pub(super) fn acknowledged(&self) -> [u64; PARTS] {
        self.lock().acknowledged
    }

    fn check_version(&self, cluster: usize, id: &str, before: Option<(FailoverVersion, usize)>) {
        self.ledger.count("client: start acknowledged");
        let (name, part, mut state) = (NAMES[cluster], part_of(id), self.lock());
        state.acknowledged[part] += 1;
        let Some(version) = state.versions.get(id).copied() else {
            self.ledger.report_violation("what is acknowledged is durable", format!("{name} has not written {id}"));
            return;
        };
        if let Some((newest, other)) = before.filter(|(newest, _)| version < *newest) {
            let text =
                format!("{name} acknowledges {id} under version {version}, after {} did under {newest}", NAMES[other]);
            self.ledger.report_violation("two clusters never acknowledge writes at the same time", text);
        }
        if state.newest[part].is_none_or(|(newest, _)| newest < version) {
            if state.newest[part].is_some_and(|(_, other)| other != cluster) {
                self.ledger.count("client: another cluster answers");
            }
            self.ledger.note(format!("{name} acknowledges writes to part {part} under version {version}"));
            state.newest[part] = Some((version, cluster));
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
