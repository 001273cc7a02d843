//! Once a start is acknowledged under a lease, no start of the same share that is sent later is acknowledged under a lower version.

use std::collections::BTreeMap;

use replicator::{
    ids::{NamespaceId, WorkflowKey},
    io::Transaction,
    placement::IdSet,
    version::FailoverVersion,
    workflow::MutableState,
};
use simulations::store::Store;
use tokio::time::Instant;

use super::Checks;

#[derive(Default)]
pub(super) struct Writers {
    /// By run ID: when the run was first stored anywhere, and under which version.
    created: BTreeMap<String, (Instant, FailoverVersion)>,
    /// When each version has first had a start acknowledged, and which IDs it had then.
    served: BTreeMap<(NamespaceId, FailoverVersion), (Instant, IdSet)>,
}

impl Writers {
    pub(super) fn on_transaction(&mut self, transaction: &Transaction, store: &Store) {
        for write in transaction.runs.iter().filter(|write| write.expected.is_none()) {
            if let Some(Ok(state)) = store.run(&write.run).map(MutableState::decode) {
                self.created.entry(write.run.run.to_string()).or_insert((Instant::now(), state.last_write_version()));
            }
        }
    }
}

impl Checks {
    pub(super) fn check_one_writer(&mut self, workflow: &WorkflowKey, run: &str, sent: Instant) {
        // The answer to a repeated start speaks of an earlier write.
        let Some((_, version)) = self.writers.created.get(run).copied().filter(|(at, _)| sent <= *at) else { return };
        let Some(decisions) = self.decisions() else { return };
        let leased = decisions.namespaces.get(&workflow.namespace).filter(|it| decisions.is_leased(it));
        let Some(governed) =
            leased.filter(|it| !self.is_ahead_of_log(workflow, &it.placement) && !self.may_be_forced())
        else {
            self.writers.served.retain(|(namespace, _), _| *namespace != workflow.namespace);
            return;
        };
        let newer = self
            .writers
            .served
            .iter()
            .filter(|((namespace, other), _)| *namespace == workflow.namespace && version < *other);
        if let Some(((_, newer), _)) =
            newer.into_iter().find(|(_, (since, ids))| *since < sent && ids.contains(&workflow.workflow))
        {
            let found = format!(
                "{} is started under version {version}, after a start under version {newer}",
                workflow.workflow
            );
            self.ledger.report_violation("two clusters never acknowledge writes at the same time", found);
        }
        if governed.placement.get(&workflow.workflow).version == version {
            let ids = governed.placement.map(|it| it.version == version);
            self.writers.served.entry((workflow.namespace, version)).or_insert((Instant::now(), ids));
        }
    }
}
