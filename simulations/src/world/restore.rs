//! Restores stores from backups, and simulates what a cluster does before it is active again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use proto::temporal::server::api::replication::v1::NamespaceTaskAttributes;
use replicator::{
    ids::{NamespaceId, RunKey, WorkflowKey},
    namespace::{Change, Federation, Namespace, handover::change::quorum_failover, recovery},
    placement::Assignment,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::MutableState,
};

use super::{Event, RunSummary, World, namespaces::attributes};
use crate::{
    checkers::Observation,
    network::SendOutcome,
    random::Random,
    store::Store,
    trace::{Place, name},
};

/// A backup of a cluster.
pub(super) struct Backup {
    store: Store,
    records: BTreeMap<NamespaceId, Namespace>,
    closes: BTreeMap<RunKey, Vec<VersionHistoryItem>>,
}

impl World {
    /// Copies a cluster's durable state.
    pub(super) fn back_up(&mut self, cluster: usize) {
        let here = &mut self.clusters[cluster];
        let backup = Backup { store: here.store.clone(), records: here.records.clone(), closes: here.closes.clone() };
        here.other_backup = here.backup.replace(backup);
    }

    /// Chooses the other of a cluster's last two backups, if it has two.
    pub(super) fn swap_backups(&mut self, cluster: usize) {
        let here = &mut self.clusters[cluster];
        if here.other_backup.is_some() {
            self.coverage.hit("fault: another backup chosen");
            std::mem::swap(&mut here.backup, &mut here.other_backup);
        }
    }

    /// Replaces a cluster's store with its backup.
    pub(super) fn restore(&mut self, cluster: usize, time: Duration) {
        if self.clusters[cluster].backup.is_none() || !self.clusters[cluster].is_up {
            return;
        }
        self.coverage.hit("fault: store restored from a backup");
        self.crash_cluster(cluster);
        // The cluster resumes under a new version, like one that takes over by force.
        for namespace in Vec::from_iter(self.namespaces.iter().map(|tracked| tracked.id)) {
            self.observe(&Observation::ConflictsPossible { namespace });
        }
        let lost = self.known_nowhere_else(cluster);
        let mut stores = Vec::from_iter(self.clusters.iter().map(|any| &any.store));
        if let Err((invariant, finding)) =
            self.checkers.observe(&Observation::Restoring { cluster, lost: stores.remove(cluster), others: &stores })
        {
            self.report_violation(invariant, finding);
        }
        self.clusters[cluster].restarts_from_backup_at = self.now + time;

        let here = &mut self.clusters[cluster];
        let Some(backup) = &here.backup else { return };
        let random =
            Random::of(self.plan.seed, "incarnation", (cluster as u64) << 32 | here.incarnation).below(1 << 32);
        here.store = backup.store.restored(random as u32);
        (here.records, here.closes) = (backup.records.clone(), backup.closes.clone());
        let others = (0..self.plan.clusters()).filter(|other| *other != cluster);
        here.unfetched_peers = others.collect();
        let runs: Vec<_> = here.store.runs().map(|run| Arc::new(stored(&here.store, run))).collect();
        here.runs = runs.iter().map(|state| (state.run.clone(), RunSummary::of(state))).collect();
        here.states = runs.iter().map(|state| (state.run.clone(), state.clone())).collect();
        let observation = Observation::Restored { cluster, runs: &runs, store: &here.store, lost: &lost };
        if let Err((invariant, finding)) = self.checkers.observe(&observation) {
            self.report_violation(invariant, finding);
        }
        let records: Vec<_> = self.clusters.iter().flat_map(|any| any.records.values().cloned()).collect();
        self.observe(&Observation::NamespacesRestored { records: &records });
        self.after(time, Event::Restart(cluster, self.clusters[cluster].incarnation));
        for other in self.clusters[cluster].unfetched_peers.clone() {
            self.after(time, Event::FetchNamespaces(cluster, other));
        }
        // The lost store may have had the only record of a removal.
        for tracked in &mut self.namespaces {
            tracked.is_removed = records.iter().any(|record| record.id == tracked.id && record.is_removed());
        }
        // For the case that there are no peers to ask.
        self.resume_all(cluster);
    }

    /// The workflows of which a cluster has data that no other cluster has.
    fn known_nowhere_else(&self, cluster: usize) -> BTreeSet<WorkflowKey> {
        let store = &self.clusters[cluster].store;
        let others = || self.clusters.iter().enumerate().filter(|(other, _)| *other != cluster).map(|(_, other)| other);
        let is_elsewhere = |state: &MutableState| {
            let has_all = |there: &Store| {
                let there = there.run(&state.run).map(|run| MutableState::decode(run).expect("a shard wrote it"));
                let has = |there: MutableState| {
                    let mut ends = state.histories.all().iter().map(|history| history.versions.last());
                    ends.all(|end| there.histories.containing(end).is_some())
                };
                there.is_some_and(has)
            };
            state.local.buffered.is_empty() && others().any(|other| has_all(&other.store))
        };
        let states = store.runs().map(|run| stored(store, run));
        let stored = states.filter(|state| !is_elsewhere(state)).map(|state| state.run.workflow);
        // Of a removed run, only its tombstone is left.
        let is_unshared = |(run, ends): &(&RunKey, &Vec<VersionHistoryItem>)| {
            let has_had = |end| others().any(|other| other.closes.get(run).is_some_and(|ends| ends.contains(end)));
            store.run(run).is_none() && !ends.iter().all(has_had)
        };
        let removed = self.clusters[cluster].closes.iter().filter(is_unshared);
        stored.chain(removed.map(|(run, _)| run.workflow.clone())).collect()
    }

    /// Requests another cluster's namespace records, and retries until they arrive.
    pub(super) fn on_fetch_namespaces(&mut self, cluster: usize, from: usize) {
        if !self.clusters[cluster].unfetched_peers.contains(&from) {
            return;
        }
        let there = self.network.send(self.now, cluster, from);
        let back = self.network.send(self.now, from, cluster);
        let are_up = self.clusters[cluster].is_up && self.clusters[from].is_up && !self.are_disconnected(cluster, from);
        match (there, back) {
            (SendOutcome::Deliver(there), SendOutcome::Deliver(back)) if are_up => {
                let records = self.clusters[from].records.values().map(attributes).collect();
                self.after(there + back, Event::NamespacesFetched(cluster, from, records));
            }
            _ => self.after(RETRY_DELAY, Event::FetchNamespaces(cluster, from)),
        }
    }

    pub(super) fn on_namespaces_fetched(&mut self, cluster: usize, from: usize, records: &[NamespaceTaskAttributes]) {
        if !self.clusters[cluster].is_up {
            return self.after(RETRY_DELAY, Event::FetchNamespaces(cluster, from));
        }
        records.iter().for_each(|task| self.learn(cluster, task));
        self.clusters[cluster].unfetched_peers.remove(&from);
        self.resume_all(cluster);
    }

    pub(super) fn reinstate_failover(&mut self, cluster: usize, key: &WorkflowKey, version: FailoverVersion) {
        let id = key.namespace;
        let (now, here) = (self.local_time(cluster), &mut self.clusters[cluster]);
        let federation = Federation::standalone(here.topology.clone());
        let record = here.records.get(&id).filter(|_| here.is_up);
        let Some(change) =
            record.and_then(|it| recovery::reinstate_failover(it, &key.workflow, version, now, &federation))
        else {
            return;
        };
        here.records.insert(id, change.namespace);
        self.announce(cluster, id);
        self.resume_if_fetched(cluster, id);
    }

    fn resume_all(&mut self, cluster: usize) {
        let all: Vec<NamespaceId> = self.namespaces.iter().map(|tracked| tracked.id).collect();
        all.into_iter().for_each(|id| self.resume_if_fetched(cluster, id));
    }

    /// Once the records of all peers are fetched, resumes a namespace that is active here.
    pub(super) fn resume_if_fetched(&mut self, cluster: usize, id: NamespaceId) {
        let (now, here) = (self.local_time(cluster), &self.clusters[cluster]);
        let Some(record) = here.records.get(&id).filter(|_| here.unfetched_peers.is_empty()) else { return };
        let (federation, incarnation) = (Federation::standalone(here.topology.clone()), here.store.store_incarnation());
        let Some(mut change) = recovery::resume(record, incarnation, now, &federation) else { return };
        let (me, Namespace { min_next_version, resumed_at, .. }) = (here.topology.current(), change.namespace.clone());
        if let Some(millis) = self.plan.suspension.filter(|_| record.placement.is_split() && record.has_share_in(me)) {
            let suspended = record.placement.version_of(&record.share_of(me));
            change = recovery::resume_unchanged(record, incarnation, me, Some(suspended));
            // No quorum's log has the versions that the lost store has used.
            change.namespace = Namespace { min_next_version, resumed_at, ..change.namespace };
            self.coverage.hit("path: restored share suspended");
            self.after(Duration::from_millis(millis), Event::AcceptLoss(cluster, id));
        }
        self.store_resumed(cluster, change);
    }

    /// Gives the suspended IDs of a cluster a new version, as the quorum does when an operator accepts their loss.
    pub(super) fn accept_loss(&mut self, cluster: usize, id: NamespaceId) {
        let (now, here) = (self.local_time(cluster), &self.clusters[cluster]);
        if !here.is_up {
            return self.after(RETRY_DELAY, Event::AcceptLoss(cluster, id));
        }
        let (me, incarnation) = (here.topology.current(), here.store.store_incarnation());
        let Some(record) = here.records.get(&id).filter(|it| !recovery::needs_recovery(it, incarnation)) else {
            return;
        };
        let suspended = record.share_of(me).without(&record.executed_ids(me));
        let version = here.topology.version_after_restore(me, record.failover_base()).expect("a cluster knows itself");
        let decided = record.placement.with(&suspended, &Assignment { version, cluster: me.clone() });
        if let Some(change) = quorum_failover(record, &decided, now, &Federation::standalone(here.topology.clone())) {
            self.store_resumed(cluster, change);
        }
    }

    fn store_resumed(&mut self, cluster: usize, change: Change) {
        let (id, version) = (change.namespace.id, change.namespace.placement.highest().version);
        let Some(number) = self.namespace_number(id) else { return };
        let here = &mut self.clusters[cluster];
        here.records.insert(id, change.namespace);
        // Even without peers: the restore may have erased their joining, and a failover to one of them.
        self.namespaces[number].track(&here.records[&id], self.now);
        if change.publish.is_none() {
            return self.announce(cluster, id);
        }
        self.note(
            Place::Cluster(cluster),
            "resumes",
            None,
            format_args!("namespace {number} in {} under {version}", name(cluster)),
        );
        self.announce(cluster, id);
        self.publish(cluster, number);
    }
}

fn stored(store: &Store, run: &RunKey) -> MutableState {
    MutableState::decode(store.run(run).expect("it is listed")).expect("a shard wrote it")
}

/// The delay before the request is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);
