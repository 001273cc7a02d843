//! Keeps, for each acknowledged write, the clusters that store it.

use std::collections::{BTreeMap, BTreeSet};

use quorum::MemberId;
use replicator::{
    ids::{NamespaceId, WorkflowKey},
    placement::IdSet,
};
use scenario_runner::Write;
use simulations::store::Store;
use tokio::time::Instant;

use super::{
    Checks, Member,
    contents::{writes_beyond_lost_events, writes_in},
};

#[derive(Default)]
pub(super) struct Writes {
    pub(super) by_workflow: BTreeMap<WorkflowKey, BTreeMap<Write, Record>>,
    /// The workflows of which a cluster has erased a run. A late answer may speak of that run.
    erased: BTreeSet<WorkflowKey>,
    /// The workflows from whose rows a fault has taken an acknowledged write, in some cluster.
    with_lost_rows: BTreeSet<WorkflowKey>,
    /// What each cluster stored when its database was last replaced. A caller may be told of such a write later, when it repeats its call.
    replaced: BTreeMap<(usize, WorkflowKey), BTreeSet<Write>>,
}

/// An acknowledged write.
pub(super) struct Record {
    acknowledged: Instant,
    /// The cluster that has made it, if that is known.
    writer: Option<usize>,
    /// The clusters that store it.
    pub(super) holders: BTreeSet<usize>,
    /// The clusters from which a fault has taken it, and that have not got it back.
    pub(super) taken: BTreeMap<usize, Taken>,
    pub(super) promise: Promise,
}

/// Whether the in-sync set must have a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Promise {
    /// It was acknowledged under a synchronous policy.
    InForce,
    /// It was acknowledged under another policy, or an operator has accepted its loss.
    None,
}

/// How a cluster has lost a write.
#[derive(Clone, Copy)]
pub(super) struct Taken {
    /// What its store was in the quorum at that time. A later member of the same cluster has no excuse.
    pub(super) from: Option<MemberId>,
    pub(super) loss: Loss,
}

/// What a fault does to a database.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Loss {
    /// Some rows change. The cluster may not notice before it reads them.
    Rows,
    /// The whole database is replaced. The quorum notices that before it relies on the cluster again.
    Database,
}

impl Checks {
    /// Whether faults have left none of some clusters a copy of some write to a workflow.
    pub(crate) fn has_lost_every_copy(&self, workflow: &WorkflowKey, clusters: &[String]) -> bool {
        let is_listed = |holder: &usize| clusters.contains(&self.members[*holder].name);
        let mut records = self.writes.by_workflow.get(workflow).into_iter().flat_map(BTreeMap::values);
        records.any(|it| !it.holders.iter().any(is_listed) && (!it.taken.is_empty() || !it.holders.is_empty()))
    }

    pub(crate) fn has_lost_rows(&self, workflow: &WorkflowKey) -> bool {
        self.writes.with_lost_rows.contains(workflow)
    }

    /// Describes a write that `from` has made and acknowledged before a time, and that `to` has never got.
    pub(crate) fn undelivered(
        &self,
        (namespace, ids): (NamespaceId, &IdSet),
        from: &str,
        to: &str,
        before: Instant,
    ) -> Option<String> {
        let (writer, receiver) = self.index_of(from).zip(self.index_of(to))?;
        let is_undelivered = |it: &Record| {
            let is_lacking = !it.holders.contains(&receiver) && !it.taken.contains_key(&receiver);
            it.writer == Some(writer) && it.acknowledged < before && it.holders.contains(&writer) && is_lacking
        };
        let mut workflows =
            self.writes.by_workflow.iter().filter(|(key, _)| key.namespace == namespace && ids.contains(&key.workflow));
        workflows.find_map(|(key, records)| {
            let (write, _) = records.iter().find(|(_, record)| is_undelivered(record))?;
            Some(format!("{to} lacks {write:?} of {}", key.workflow))
        })
    }

    pub(super) fn record_write(&mut self, workflow: &WorkflowKey, write: &Write, sent: Instant, stores: &[&Store]) {
        if self.writes.by_workflow.get(workflow).is_some_and(|records| records.contains_key(write)) {
            return;
        }
        let holders =
            BTreeSet::from_iter((0..stores.len()).filter(|index| writes_in(stores[*index], workflow).contains(write)));
        if holders.len() < stores.len() && self.writes.erased.contains(workflow) {
            return;
        }
        // A fault may have struck between the commit and the answer, or have taken the rows on which the write builds.
        let is_harmed = |index: &usize| {
            let was_replaced =
                self.writes.replaced.get(&(*index, workflow.clone())).is_some_and(|stored| stored.contains(write));
            let was_struck =
                self.members[*index].harmed_at.is_some_and(|at| sent <= at || self.tainted.contains(workflow));
            (was_replaced || was_struck) && !holders.contains(index)
        };
        let taken = BTreeMap::from_iter(
            (0..stores.len()).filter(is_harmed).map(|index| (index, self.taken_from(index, Loss::Rows))),
        );
        if holders.is_empty() && taken.is_empty() {
            let found = format!("no cluster has {write:?} of {}", workflow.workflow);
            return self.ledger.report_violation("what is acknowledged is durable", found);
        }
        let is_active = |index: &&usize| {
            let member = &self.members[**index];
            member
                .namespaces
                .get(&workflow.namespace)
                .is_some_and(|it| it.placement.get(&workflow.workflow).cluster.as_str() == member.name)
        };
        let writer = holders.iter().find(is_active).copied();
        let promise = self.promise_for(workflow, writer);
        let record = Record { acknowledged: Instant::now(), writer, holders, taken, promise };
        self.ledger.count(if record.promise == Promise::InForce {
            "write: under zero RPO"
        } else {
            "write: without a promise"
        });
        self.writes.by_workflow.entry(workflow.clone()).or_default().insert(write.clone(), record);
        self.check_in_sync(workflow, write);
    }

    /// Looks at a workflow after a member's transaction. Whether that may erase a run is the concern of another check.
    pub(super) fn follow_writes(&mut self, member: usize, workflow: &WorkflowKey, store: &Store, erases: bool) {
        let Member { name, namespaces, .. } = &self.members[member];
        let is_listed =
            namespaces.get(&workflow.namespace).is_some_and(|it| it.clusters.iter().any(|it| it.as_str() == name));
        // A replica has no such excuse: it must have left the in-sync set.
        let is_active = namespaces
            .get(&workflow.namespace)
            .is_some_and(|it| it.placement.get(&workflow.workflow).cluster.as_str() == name);
        let is_sacrificed = is_active && self.sacrificed.contains(workflow);
        let taken = self.taken_from(member, Loss::Rows);
        if erases && is_listed {
            self.writes.erased.insert(workflow.clone());
        }
        let Some(records) = self.writes.by_workflow.get_mut(workflow) else { return };
        let (stored, mut dropped) = (writes_in(store, workflow), Vec::new());
        for (write, record) in records.iter_mut() {
            if stored.contains(write) {
                record.holders.insert(member);
                record.taken.remove(&member);
            } else if record.holders.remove(&member) {
                dropped.push(write.clone());
                // A buffered write moves into the history, where it is out of reach if a fault has taken earlier events.
                if is_sacrificed || writes_beyond_lost_events(store, workflow).contains(write) {
                    record.taken.insert(member, taken);
                }
            }
        }
        if erases && is_listed {
            records.retain(|write, _| !dropped.contains(write));
        } else {
            dropped.iter().for_each(|write| self.check_in_sync(workflow, write));
        }
    }

    /// Looks at a member's database before a fault replaces it.
    pub(crate) fn before_replacement(&mut self, member: usize, store: &Store) {
        for workflow in BTreeSet::from_iter(store.runs().map(|run| &run.workflow)) {
            self.writes.replaced.insert((member, workflow.clone()), writes_in(store, workflow));
        }
    }

    /// Looks at all workflows after a fault has changed a member's database.
    pub(super) fn record_losses(&mut self, member: usize, store: &Store, loss: Loss) {
        let taken = self.taken_from(member, loss);
        for (workflow, records) in &mut self.writes.by_workflow {
            let stored = writes_in(store, workflow);
            for (write, record) in records {
                if stored.contains(write) {
                    record.holders.insert(member);
                    record.taken.remove(&member);
                } else if record.holders.remove(&member) {
                    record.taken.insert(member, taken);
                    self.writes.with_lost_rows.extend((loss == Loss::Rows).then(|| workflow.clone()));
                }
            }
        }
    }

    fn taken_from(&self, member: usize, loss: Loss) -> Taken {
        Taken { from: self.members[member].log.as_ref().map(|log| log.member), loss }
    }
}
