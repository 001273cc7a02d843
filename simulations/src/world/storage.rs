//! Simulates the path between a shard and its store: how long writes and reads take, in which order they finish, which
//! are lost, and which have an unknown outcome.

use std::sync::Arc;

use replicator::{
    ids::{RunKey, WorkflowId},
    io::{CommitOutcome, Load, LoadId, Loaded, RunChange, Transaction, TransactionId},
    task::{Category, HistoryTask, ReplicationTask, TaskKind},
    workflow::MutableState,
};

use super::{Event, INCREMENT, RunSummary, World, first_version, paths, shards::NodeId};
use crate::{
    checkers::{Finding, Observation},
    trace::{Place, name},
};

impl World {
    /// Starts a shard's write.
    pub(super) fn write(&mut self, id: NodeId, transaction: Box<Transaction>) {
        let Some(cluster) = self.nodes.get(&id).map(|node| node.cluster) else { return };
        let place = Place::Shard(cluster, transaction.shard.0);
        let subject = workflow_of(&transaction);
        let (number, range) = (transaction.id.0, transaction.range);
        self.check_write_ban(id, &transaction);
        self.check_removed(id, &transaction);
        self.note(place, "writes", subject.as_ref(), format_args!("{number} under {range}"));
        self.trace.detail(|| Summary(&transaction).to_string());
        let here = &mut self.clusters[cluster];
        here.writing.insert((id, transaction.id));
        let delay = here.random.duration(self.plan.store.arrival);
        let incarnation = here.incarnation;
        self.after(delay, Event::Written(cluster, incarnation, id, transaction));
    }

    pub(super) fn on_written(&mut self, cluster: usize, incarnation: u64, id: NodeId, transaction: Box<Transaction>) {
        let now = self.now;
        let here = &mut self.clusters[cluster];
        if here.incarnation != incarnation {
            return;
        }
        if here.full_until > now {
            self.coverage.hit("path: commit unavailable");
            return self.deliver_outcome(cluster, id, transaction.id, CommitOutcome::Unavailable);
        }
        if here.group.is_empty() {
            let sync = here.stalled_until.since(now) + here.random.duration(self.plan.store.sync);
            self.events.put(now + sync, Event::Sync(cluster, incarnation));
        }
        here.group.push((id, transaction));
    }

    /// A commit group becomes durable.
    pub(super) fn on_sync(&mut self, cluster: usize, incarnation: u64) {
        if self.clusters[cluster].incarnation != incarnation {
            return;
        }
        let group = std::mem::take(&mut self.clusters[cluster].group);
        let mut latest: std::collections::BTreeMap<NodeId, TransactionId> = Default::default();
        for (id, transaction) in group {
            let last = latest.entry(id).or_insert(transaction.id);
            if transaction.id < *last {
                self.coverage.hit("path: commits out of order");
            }
            *last = (*last).max(transaction.id);
            let here = &mut self.clusters[cluster];
            if !here.random.chance(self.plan.store.unknown) {
                let outcome = self.make_durable(cluster, &transaction);
                self.deliver_outcome(cluster, id, transaction.id, outcome);
                continue;
            }
            match here.random.below(3) {
                0 => self.coverage.hit("path: commit in doubt, not written"),
                1 => {
                    self.coverage.hit("path: commit in doubt, written");
                    self.make_durable(cluster, &transaction);
                }
                _ => {
                    self.coverage.hit("path: commit in doubt, written late");
                    let delay = here.random.duration(self.plan.store.sync) * 4;
                    here.writing.insert((LATE_WRITER, transaction.id));
                    self.after(delay, Event::Written(cluster, incarnation, LATE_WRITER, transaction.clone()));
                }
            }
            self.deliver_outcome(cluster, id, transaction.id, CommitOutcome::Unknown);
        }
    }

    /// Writes a transaction, and shows the checkers the new durable state.
    fn make_durable(&mut self, cluster: usize, transaction: &Transaction) -> CommitOutcome {
        self.show_removals(cluster, transaction);
        let outcome = self.clusters[cluster].store.write(transaction);
        let place = Place::Shard(cluster, transaction.shard.0);
        let subject = workflow_of(transaction);
        let (now, local, id) = (self.now, self.local_time(cluster), transaction.id.0);
        self.trace.note(now, place, "durable", subject.as_ref(), format_args!("{id} {outcome:?}"));
        match outcome {
            // A repair's condition is what the scrubber has read, and the shard may have written since.
            CommitOutcome::ConditionFailed if crate::damage::is_repair(transaction) => {}
            CommitOutcome::ConditionFailed => {
                let text = format!("a write condition of shard {} of {} failed", transaction.shard.0, name(cluster));
                self.report_violation("the owner of a shard knows its stored state", Finding::global(text));
            }
            CommitOutcome::ShardOwnershipLost => self.coverage.hit("path: commit ownership lost"),
            _ => {}
        }
        if outcome != CommitOutcome::Committed {
            return outcome;
        }
        let here = &mut self.clusters[cluster];
        let mut runs = Vec::new();
        for write in &transaction.runs {
            if matches!(write.change, RunChange::Delete { .. }) {
                here.runs.remove(&write.run);
                *here.removed.entry(write.run.workflow.clone()).or_default() += 1;
                continue;
            }
            if write.expected.is_none() {
                *here.created.entry(write.run.workflow.clone()).or_default() += 1;
            }
            let stored = here.store.run(&write.run).expect("it was just written");
            let state = MutableState::read(stored).expect("the shard wrote a state that matches its checksums");
            let summary = RunSummary::of(&state);
            let written = transaction.history.iter().map(|batch| here.store.written(batch));
            paths::count_timeouts(&mut self.coverage, transaction, written, &state);
            paths::count(&mut self.coverage, transaction, here.runs.get(&write.run), &state, &summary);
            here.runs.insert(write.run.clone(), summary);
            runs.push(Arc::new(state));
        }
        if transaction.tasks.iter().any(|task| matches!(task.kind, TaskKind::Overflow(_))) {
            self.coverage.hit("path: tombstone beyond the window");
        }
        let is_awaited = |task: &HistoryTask| matches!(task.kind.unwrapped(), TaskKind::Tombstone(stone) if stone.removal.is_expired);
        if transaction.tasks.iter().any(is_awaited) {
            self.coverage.hit("path: run removed that another cluster may have open");
        }
        let observation = Observation::Committed { cluster, transaction, runs: &runs, store: &here.store };
        let mut verdict = self.checkers.observe(&observation);
        for run in transaction.removed() {
            let Some(state) = here.states.remove(run) else { continue };
            verdict =
                verdict.and_then(|()| self.checkers.observe(&Observation::RunRemoved { state: &state, now: local }));
        }
        for after in runs {
            if !after.is_open() {
                here.closes.entry(after.run.clone()).or_default().push(after.histories.current().versions.last());
            }
            let before = here.states.insert(after.run.clone(), after.clone());
            if is_decided_here(cluster, transaction, &after.run) {
                verdict = verdict.and_then(|()| self.checkers.decided(before.as_deref(), &after, &here.store));
            }
        }
        if let Err((invariant, finding)) = verdict {
            self.report_violation(invariant, finding);
        }
        outcome
    }

    /// Shows the checkers the runs that a transaction is about to remove.
    fn show_removals(&mut self, cluster: usize, transaction: &Transaction) {
        let here = &self.clusters[cluster];
        let removed = transaction.removed().filter(|_| here.store.check(transaction) == CommitOutcome::Committed);
        let verdict = removed
            .filter_map(|run| here.states.get(run))
            .try_for_each(|state| self.checkers.observe(&Observation::Removing { cluster, state, store: &here.store }));
        if let Err((invariant, finding)) = verdict {
            self.report_violation(invariant, finding);
        }
    }

    /// Schedules the delivery of a write's outcome to its shard.
    fn deliver_outcome(&mut self, cluster: usize, id: NodeId, transaction: TransactionId, outcome: CommitOutcome) {
        let here = &mut self.clusters[cluster];
        if !self.nodes.contains_key(&id) {
            here.writing.remove(&(id, transaction));
        }
        let delay = here.random.duration(self.plan.store.answer);
        self.after(delay, Event::CommitResult(id, transaction, outcome));
    }

    pub(super) fn on_commit_result(&mut self, id: NodeId, transaction: TransactionId, outcome: CommitOutcome) {
        let Some(node) = self.nodes.get(&id) else { return };
        self.clusters[node.cluster].writing.remove(&(id, transaction));
        let place = Place::Shard(node.cluster, node.shard.0);
        self.note(place, "decided", None, format_args!("{} {outcome:?}", transaction.0));
        self.drive(id, |core, now| core.handle_commit(now, transaction, outcome));
    }

    /// The process crashes mid-write: the group that waits for its sync is lost entirely or in part, or was synced but
    /// not acknowledged.
    pub(super) fn lose_unsynced(&mut self, cluster: usize) {
        let here = &mut self.clusters[cluster];
        let group = std::mem::take(&mut here.group);
        if group.is_empty() {
            return;
        }
        let kept = match here.random.below(4) {
            0 => group.len(),
            1 => here.random.index(group.len()),
            _ => 0,
        };
        if kept < group.len() {
            self.coverage.hit("fault: unsynced writes lost");
            let lost = group.len() - kept;
            self.note(Place::Cluster(cluster), "loses", None, format_args!("{lost} unsynced writes, and keeps {kept}"));
        }
        for (_, transaction) in group.into_iter().take(kept) {
            self.make_durable(cluster, &transaction);
        }
    }

    /// Starts a shard's read.
    pub(super) fn read(&mut self, id: NodeId, load: LoadId, what: Load) {
        let Some(cluster) = self.nodes.get(&id).map(|node| node.cluster) else { return };
        if let Load::Backlog { .. } = what {
            self.coverage.hit("path: backlog read");
        }
        if let Load::PeerHistory { from, run, after, before } = what {
            return self.fetch_peer_history(id, load, from, run, after, before);
        }
        let here = &mut self.clusters[cluster];
        let delay = here.random.duration(self.plan.store.read);
        let incarnation = here.incarnation;
        self.after(delay, Event::Read(cluster, incarnation, id, load, Box::new(what)));
    }

    pub(super) fn on_read(&mut self, cluster: usize, incarnation: u64, id: NodeId, load: LoadId, what: &Load) {
        if self.clusters[cluster].incarnation != incarnation {
            return;
        }
        let Some(shard) = self.nodes.get(&id).map(|node| node.shard) else { return };
        let here = &mut self.clusters[cluster];
        let fails = here.random.chance(self.plan.store.failed);
        // A failed read may have lost only its response: a host may acquire a shard without knowing it.
        let serves = !fails || here.random.chance(500_000);
        let loaded = serves.then(|| here.store.read(shard, what, self.plan.store.page));
        let loaded = loaded.filter(|_| !fails).unwrap_or_else(|| {
            self.coverage.hit("path: read failed");
            Loaded::Failed("simulated".into())
        });
        let here = &mut self.clusters[cluster];
        let delay = here.random.duration(self.plan.store.answer) + here.random.duration(self.plan.store.read);
        let place = Place::Shard(cluster, shard.0);
        self.note(place, "reads", None, format_args!("{} {what:?}", load.0));
        self.after(delay, Event::Loaded(id, load, Box::new(loaded)));
    }

    pub(super) fn on_loaded(&mut self, id: NodeId, load: LoadId, loaded: Loaded) {
        let Some(node) = self.nodes.get(&id) else { return };
        let place = Place::Shard(node.cluster, node.shard.0);
        self.note(place, "loaded", None, format_args!("{}", load.0));
        self.drive(id, |core, now| core.handle_loaded(now, load, loaded));
    }

    /// Ends all store faults.
    pub(super) fn heal_stores(&mut self) {
        self.plan.store.unknown = 0;
        self.plan.store.failed = 0;
        for cluster in &mut self.clusters {
            cluster.stalled_until = self.now;
            cluster.full_until = self.now;
        }
    }
}

/// The writer of a late write whose outcome was reported as unknown. No shard waits for it.
const LATE_WRITER: NodeId = NodeId(0);

/// A short description of a transaction.
struct Summary<'a>(&'a Transaction);

impl std::fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self(transaction) = self;
        for batch in &transaction.history {
            let events = crate::program::events(&batch.events);
            let kinds: Vec<&str> = events.iter().map(|event| event.event_type().as_str_name()).collect();
            let kinds = kinds.join(" ").replace("EVENT_TYPE_", "").to_lowercase();
            let version = events.first().map_or(0, |event| event.version);
            write!(f, ", {}..{}@{version} {kinds}", batch.node, batch.next.0 - 1)?;
        }
        for write in &transaction.runs {
            let change = match write.change {
                RunChange::Delete { .. } => "erases",
                _ if write.expected.is_none() => "creates",
                _ if transaction.hidden.contains(&write.run) => "hides",
                _ => continue,
            };
            write!(f, ", {change} {}", write.run.run)?;
        }
        if let Some(next) = transaction.current.as_ref().and_then(|pointer| pointer.next) {
            write!(f, ", current {next}")?;
        }
        let (added, done) = (transaction.tasks.len(), transaction.completed.len());
        write!(f, ", +{added} -{done} tasks")?;
        let replication_tasks = transaction.tasks.iter().filter(|task| task.kind.category() == Category::Replication);
        for (number, task) in replication_tasks.enumerate() {
            write!(f, "{} {}", if number == 0 { ", replicates" } else { "" }, task.key.id.0)?;
        }
        Ok(())
    }
}

/// Whether a transaction replicates a change of a run to all peers. A transaction that applies a peer's tasks does not.
#[must_use]
pub fn is_decided_here(cluster: usize, transaction: &Transaction, run: &RunKey) -> bool {
    transaction.tasks.iter().any(|task| match &task.kind {
        TaskKind::Replication(ReplicationTask::History(event_range)) if event_range.to.is_none() => {
            task.run == *run || event_range.new_run.as_ref().is_some_and(|(next, _)| *next == run.run)
        }
        // A cluster forwards some activity attempts of other clusters.
        TaskKind::Replication(ReplicationTask::SyncActivity { to: None, .. }) => {
            task.run == *run && task.version.0 % INCREMENT == first_version(cluster).0
        }
        _ => false,
    })
}

/// The workflow that a transaction is about.
fn workflow_of(transaction: &Transaction) -> Option<WorkflowId> {
    transaction.runs.first().map(|write| write.run.workflow.workflow.clone())
}
