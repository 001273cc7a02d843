//! An operator removes a namespace. Each cluster that learns of the removal deletes its runs.

use std::time::Duration;

use replicator::{
    ids::RunKey,
    io::{Call, Request, RunChange, Transaction},
    namespace::{Change, Federation, Namespace, removal::remove},
};

use super::{Event, World, calls::Purpose, shards::NodeId};
use crate::{
    checkers::{Finding, Observation},
    trace::Place,
};

impl World {
    /// An operator removes a namespace in its active cluster.
    pub(super) fn remove_namespace(&mut self, number: usize) {
        let active = self.namespaces[number].active;
        let id = self.namespaces[number].id;
        let here = &mut self.clusters[active];
        let Some(record) = here.records.get_mut(&id).filter(|_| here.is_up) else { return };
        let removed = remove(record, |_| false, &Federation::standalone(here.topology.clone()));
        let Ok(Some(Change { namespace, .. })) = removed else { return };
        *record = namespace;
        self.coverage.hit("path: namespace removed");
        self.note(Place::Cluster(active), "removes", None, format_args!("namespace {number}"));
        self.namespaces[number].is_removed = true;
        self.observe(&Observation::NamespaceRemoved { namespace: id });
        self.announce(active, id);
        self.publish(active, number);
        self.after(Duration::ZERO, Event::Sweep(active, number));
    }

    /// A cluster deletes some runs of a removed namespace, and schedules the next sweep.
    pub(super) fn sweep(&mut self, cluster: usize, number: usize) {
        let (id, here) = (self.namespaces[number].id, &self.clusters[cluster]);
        if !here.records.get(&id).is_some_and(Namespace::is_removed) {
            return;
        }
        let runs = here.runs.keys().filter(|run| run.workflow.namespace == id && here.is_up);
        for RunKey { workflow, run } in runs.take(SWEEP_BATCH_SIZE).cloned().collect::<Vec<_>>() {
            self.observe(&Observation::Deleting { workflow: &workflow });
            let request = Request { workflow, run: Some(run), call: Call::Delete };
            self.call(cluster, cluster, request, Purpose::Sweep);
        }
        self.after(SWEEP_INTERVAL, Event::Sweep(cluster, number));
    }

    /// Describes what a cluster still has of a removed namespace.
    pub(super) fn remains(&self, cluster: usize, number: usize) -> Option<String> {
        let (id, here) = (self.namespaces[number].id, &self.clusters[cluster]);
        if here.records.get(&id).is_some_and(|record| !record.is_removed()) {
            return Some("has not received the removal".into());
        }
        let run = here.runs.keys().find(|run| run.workflow.namespace == id)?;
        Some(format!("still has run {}", run.run))
    }

    /// A shard that knows that a namespace was removed creates no run in it.
    pub(super) fn check_removed(&mut self, id: NodeId, transaction: &Transaction) {
        let Some(node) = self.nodes.get(&id) else { return };
        let is_new = |change: &RunChange| matches!(change, RunChange::Put { .. });
        let mut begun = transaction.runs.iter().filter(|write| write.expected.is_none() && is_new(&write.change));
        if let Some(write) = begun.find(|write| node.removed.contains(&write.run.workflow.namespace)) {
            let finding = Finding::of(&write.run, "it is created, but its namespace was removed".into());
            self.report_violation("no run is created in a removed namespace", finding);
        }
    }
}

/// How many runs are deleted concurrently.
const SWEEP_BATCH_SIZE: usize = 10;

/// The interval between sweeps.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);
