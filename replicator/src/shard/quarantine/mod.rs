//! Quarantine: peers' tasks that could not be applied. They are persisted and retried, and block only their own run.
//!
//! A task that cannot be applied waits here, and later tasks of its run queue behind it, in order. Quarantine is
//! durable, so the stream continues and its watermark advances past these tasks. The first task of each run is retried
//! with exponential backoff. Once it is applied, the tasks behind it follow immediately. An operator can retry a run
//! immediately, or skip a task.

mod retrying;
mod rotating;
mod window;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::time::Duration;

pub(crate) use self::retrying::parse_quarantined;
use self::window::Window;
use crate::{
    ids::{ClusterId, NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowKey},
    io::StreamKey,
    shard::work::{InboundOrigin, RejectedTask},
    task::{HistoryTask, Quarantined, TaskKey, TaskKind},
    time::Timestamp,
    workflow::transaction::task_ids::TaskIds,
};

/// The quarantined tasks that are in memory, by run.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    runs: BTreeMap<RunKey, QuarantinedRun>,
    /// The run of each task.
    run_by_key: BTreeMap<TaskKey, RunKey>,
    /// The tasks of each stream, ordered by their source task ids.
    stream_positions: BTreeSet<StreamPosition>,
    /// The number of tasks per stream and namespace.
    counts: BTreeMap<(ClusterId, ShardId), BTreeMap<NamespaceId, usize>>,
    /// Tasks that are being written or removed.
    in_flight: BTreeSet<TaskKey>,
    /// Tasks whose write to quarantine failed, by run, oldest first.
    unwritten: BTreeMap<RunKey, Vec<RejectedTask>>,
    /// When those writes are retried.
    retry_unwritten_at: Timestamp,
    /// Whether some of the tasks may date from before this host acquired the shard.
    has_inherited: bool,
    window: Window,
}

impl Quarantine {
    /// Adds a task that is in the store or is being written.
    fn add(&mut self, now: Timestamp, task: HistoryTask) {
        let TaskKind::Quarantined(quarantined) = task.kind else { return };
        let fresh = || QuarantinedRun {
            tasks: BTreeMap::new(),
            stream_positions: BTreeSet::new(),
            retry_at: now + INITIAL_BACKOFF,
            backoff: INITIAL_BACKOFF,
            attempts: 0,
        };
        let entry = self.runs.entry(task.run.clone()).or_insert_with(fresh);
        let stream = (quarantined.cluster, quarantined.shard);
        if self.stream_positions.insert(stream_position(&quarantined, task.key)) {
            *self.counts.entry(stream).or_default().entry(task.run.workflow.namespace).or_default() += 1;
        }
        entry.stream_positions.insert(stream_position(&quarantined, task.key));
        entry.tasks.insert(task.key, *quarantined);
        self.run_by_key.insert(task.key, task.run);
    }

    /// Removes a task that is not in the store. The tasks behind it become due immediately.
    pub(crate) fn remove(&mut self, now: Timestamp, key: TaskKey) -> Option<(RunKey, Quarantined)> {
        self.window.reader.on_removed(key);
        let (run, task) = self.unlink(key)?;
        match self.runs.get_mut(&run) {
            Some(entry) => (entry.retry_at, entry.backoff, entry.attempts) = (now, INITIAL_BACKOFF, 0),
            None => self.expedite_next_run(now, &run.workflow, key),
        }
        Some((run, task))
    }

    /// Takes a task out of memory.
    fn unlink(&mut self, key: TaskKey) -> Option<(RunKey, Quarantined)> {
        let run = self.run_by_key.remove(&key)?;
        self.in_flight.remove(&key);
        let entry = self.runs.get_mut(&run).expect("`run_by_key` indexes `runs`");
        let task = entry.tasks.remove(&key).expect("`run_by_key` indexes `runs`");
        entry.stream_positions.remove(&stream_position(&task, key));
        if entry.tasks.is_empty() {
            self.runs.remove(&run);
        }
        if self.stream_positions.remove(&stream_position(&task, key)) {
            self.decrement_count((task.cluster, task.shard), run.workflow.namespace);
        }
        Some((run, task))
    }

    /// Whether the streams and namespaces of all tasks are known.
    pub(crate) fn is_counted(&self) -> bool {
        self.window.is_counted()
    }

    /// Forgets the read in flight, whose result will not be delivered.
    pub(crate) fn abandon_read(&mut self) {
        self.window.reader.abandon();
    }

    /// The namespaces of a stream's tasks that are not in memory, each with a lower bound on their source ids.
    fn stored_of(&self, stream: StreamKey) -> impl Iterator<Item = (NamespaceId, TaskId)> {
        let stored = self
            .window
            .stored
            .iter()
            .filter(move |((cluster, shard, _), _)| (*cluster, *shard) == (stream.cluster, stream.shard));
        stored.map(|((.., namespace), (_, first))| (*namespace, *first))
    }

    /// The last task of a run may have started the next run. Makes that run due immediately; otherwise the backoff
    /// would double with each run of a chain.
    fn expedite_next_run(&mut self, now: Timestamp, workflow: &WorkflowKey, after: TaskKey) {
        let first = min_key_of_workflow(workflow);
        let runs = self.runs.range_mut(first..).take_while(|(run, _)| run.workflow == *workflow);
        let later = runs.filter_map(|(_, entry)| Some((*entry.tasks.range(after..).next()?.0, entry)));
        if let Some((_, next)) = later.min_by_key(|(key, _)| *key) {
            next.retry_at = now;
        }
    }

    fn decrement_count(&mut self, stream: (ClusterId, ShardId), namespace: NamespaceId) {
        let Some(counts) = self.counts.get_mut(&stream) else { return };
        if let Some(count) = counts.get_mut(&namespace) {
            *count -= 1;
        }
        counts.retain(|_, count| *count > 0);
        if counts.is_empty() {
            self.counts.remove(&stream);
        }
    }

    /// The namespaces of the stream's quarantined tasks.
    pub(crate) fn namespaces_of(&self, stream: StreamKey) -> BTreeSet<NamespaceId> {
        let counts = self.counts.get(&(stream.cluster, stream.shard));
        counts.into_iter().flat_map(BTreeMap::keys).copied().chain(self.stored_of(stream).map(|(id, _)| id)).collect()
    }

    /// Records why a retried task still cannot be applied.
    pub(crate) fn set_reason(&mut self, key: TaskKey, reason: String) {
        let entry = self.run_by_key.get(&key).and_then(|run| self.runs.get_mut(run));
        if let Some(task) = entry.and_then(|entry| entry.tasks.get_mut(&key)) {
            task.reason = reason;
        }
    }

    /// The lowest source id among the stream's quarantined tasks, or a lower one.
    pub(crate) fn first_task_id(&self, stream: StreamKey) -> Option<TaskId> {
        let first = (stream.cluster, stream.shard, TaskId(0), TaskKey { fire_time: Timestamp::ZERO, id: TaskId(0) });
        let next = self.stream_positions.range(first..).next();
        let next = next.filter(|next| (next.0, next.1) == (stream.cluster, stream.shard));
        next.map(|next| next.2)
            .into_iter()
            .chain(self.stored_of(stream).map(|(_, first)| first))
            .min()
            .and_then(|first| TaskId::from_wire(first.0))
    }

    /// Whether a cluster's task of a run must wait, because an earlier one of the same store is quarantined. The tasks of
    /// another cluster, or of a store that has replaced that one, may bring what it lacks.
    pub(crate) fn blocks(&self, run: &RunKey, from: ClusterId, task: TaskId) -> bool {
        let is_same_store =
            |cluster, other: TaskId| cluster == from && task.0.saturating_sub(other.0) < TaskIds::restore_distance();
        self.runs.get(run).is_some_and(|entry| {
            entry.has_tasks_from(from) && entry.tasks.values().rev().any(|it| is_same_store(it.cluster, it.source))
        }) || self
            .unwritten
            .get(run)
            .is_some_and(|tasks| tasks.iter().any(|it| is_same_store(it.stream.cluster, it.source_task_id)))
    }

    /// Whether the run has quarantined tasks.
    pub(crate) fn contains_run(&self, run: &RunKey) -> bool {
        self.runs.contains_key(run) || self.unwritten.contains_key(run)
    }

    /// The workflow's runs with tasks whose write failed.
    fn unwritten_runs(&self, workflow: &WorkflowKey) -> impl Iterator<Item = RunId> {
        let first = min_key_of_workflow(workflow);
        self.unwritten.range(first..).take_while(|(run, _)| run.workflow == *workflow).map(|(run, _)| run.run)
    }

    fn push_unwritten(&mut self, rejected: RejectedTask) {
        self.unwritten.entry(rejected.run.clone()).or_default().push(rejected);
    }

    /// The workflow's runs whose quarantined tasks have been retried only a few times, for at most two minutes. Older
    /// tasks need an operator, and the rest of the workflow does not wait for them.
    pub(crate) fn recent_runs(&self, workflow: &WorkflowKey) -> BTreeSet<RunId> {
        let first = min_key_of_workflow(workflow);
        let entry = self.runs.range(first..).take_while(|(run, _)| run.workflow == *workflow);
        let entry = entry.filter(|(_, entry)| entry.attempts <= MAX_RECENT_ATTEMPTS).map(|(run, _)| run.run);
        entry.chain(self.unwritten_runs(workflow)).collect()
    }

    /// Whether any run of the workflow may have quarantined tasks. Each task may also carry the run's successor.
    pub(crate) fn contains_workflow(&self, workflow: &WorkflowKey) -> bool {
        let first = min_key_of_workflow(workflow);
        self.runs.range(first..).next().is_some_and(|(run, _)| run.workflow == *workflow)
            || self.unwritten_runs(workflow).next().is_some()
            || self.window.may_have(workflow.namespace)
    }

    /// Whether any run of the namespace may have quarantined tasks.
    pub(crate) fn contains_namespace(&self, namespace: NamespaceId) -> bool {
        self.runs
            .range(min_key_of_namespace(namespace)..)
            .next()
            .is_some_and(|(run, _)| run.workflow.namespace == namespace)
            || self.window.may_have(namespace)
    }

    /// Makes a cluster's tasks of a namespace due immediately, and resets their backoff.
    pub(crate) fn reset_backoff(&mut self, now: Timestamp, from: ClusterId, namespace: NamespaceId) {
        let runs = self.runs.range_mut(min_key_of_namespace(namespace)..);
        for (_, entry) in runs.take_while(|(run, _)| run.workflow.namespace == namespace) {
            if entry.has_tasks_from(from) {
                (entry.retry_at, entry.backoff) = (now, INITIAL_BACKOFF);
            }
        }
    }

    /// Whether any of a cluster's tasks of a namespace still has a short backoff.
    pub(crate) fn may_release_soon(&self, from: ClusterId, namespace: NamespaceId) -> bool {
        let runs = self.runs.range(min_key_of_namespace(namespace)..);
        let mut runs = runs.take_while(|(run, _)| run.workflow.namespace == namespace);
        !self.is_counted() || runs.any(|(_, entry)| entry.backoff <= SHORT_BACKOFF && entry.has_tasks_from(from))
    }

    /// Whether the task is quarantined and is neither being written nor removed.
    fn is_stored(&self, key: TaskKey) -> bool {
        self.run_by_key.contains_key(&key) && !self.in_flight.contains(&key)
    }

    /// Whether a retried task has been removed from quarantine meanwhile, or is being removed.
    pub(crate) fn was_removed(&self, origin: &InboundOrigin) -> bool {
        matches!(origin, InboundOrigin::Quarantined(key) if !self.is_stored(*key))
    }

    /// Whether this exact task is already quarantined, which happens when its stream restarts.
    pub(crate) fn contains_task(&self, rejected: &RejectedTask) -> bool {
        let identity = (rejected.stream.cluster, rejected.stream.shard, rejected.source_task_id);
        let is_same =
            |quarantined: &Quarantined| (quarantined.cluster, quarantined.shard, quarantined.source) == identity;
        self.runs.get(&rejected.run).is_some_and(|entry| entry.tasks.values().any(is_same))
    }

    /// When the next retry is due.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        let unwritten = (!self.unwritten.is_empty()).then_some(self.retry_unwritten_at);
        self.runs.values().map(|entry| entry.retry_at).chain(unwritten).chain(self.window.read_at).min()
    }

    /// Returns the first task of each run whose retry is due, and schedules its next retry with exponential backoff.
    pub(crate) fn take_due(&mut self, now: Timestamp) -> Vec<(RunKey, TaskKey, Quarantined)> {
        let mut due = Vec::new();
        for (run, entry) in self.runs.iter_mut().filter(|(_, entry)| entry.retry_at <= now) {
            if entry.head().is_some_and(|(key, _)| self.in_flight.contains(&key)) {
                entry.retry_at = now + INITIAL_BACKOFF;
                continue;
            }
            entry.attempts = entry.attempts.saturating_add(1);
            entry.retry_at = now + entry.backoff;
            entry.backoff = (entry.backoff * 2).min(MAX_BACKOFF);
            due.extend(entry.head().map(|(key, task)| (run.clone(), key, task.clone())));
        }
        due
    }

    /// Drops the persisted tasks, which are about to be reloaded.
    pub(crate) fn clear(&mut self) {
        *self = Self { unwritten: core::mem::take(&mut self.unwritten), ..Self::default() };
    }
}

/// The quarantined tasks of one run.
#[derive(Debug)]
pub(super) struct QuarantinedRun {
    /// In write order. Never empty.
    tasks: BTreeMap<TaskKey, Quarantined>,
    /// The same tasks, in stream order.
    stream_positions: BTreeSet<StreamPosition>,
    /// When the first task is retried.
    retry_at: Timestamp,
    /// The backoff after that retry.
    backoff: Duration,
    /// How often the first task has been retried.
    attempts: u32,
}

impl QuarantinedRun {
    /// The task that blocks the others. After a failed write, tasks may be stored in a different order than they
    /// arrived, so stream order decides.
    fn head(&self) -> Option<(TaskKey, &Quarantined)> {
        let (_, oldest) = self.tasks.first_key_value()?;
        let begin = (oldest.cluster, oldest.shard, TaskId(0), quarantine_key(TaskId(0)));
        let (.., key) = self.stream_positions.range(begin..).next()?;
        Some((*key, self.tasks.get(key)?))
    }

    fn has_tasks_from(&self, cluster: ClusterId) -> bool {
        let begin = (cluster, ShardId(0), TaskId(0), quarantine_key(TaskId(0)));
        self.stream_positions.range(begin..).next().is_some_and(|position| position.0 == cluster)
    }
}

/// A task's position in its stream.
type StreamPosition = (ClusterId, ShardId, TaskId, TaskKey);

fn stream_position(task: &Quarantined, key: TaskKey) -> StreamPosition {
    (task.cluster, task.shard, task.source, key)
}

/// The key of a task in the quarantine queue.
fn quarantine_key(task: TaskId) -> TaskKey {
    TaskKey { fire_time: Timestamp::ZERO, id: task }
}

/// A lower bound on the namespace's run keys.
fn min_key_of_namespace(namespace: NamespaceId) -> RunKey {
    min_key_of_workflow(&WorkflowKey { namespace, workflow: "".into() })
}

/// A lower bound on the workflow's run keys.
fn min_key_of_workflow(workflow: &WorkflowKey) -> RunKey {
    RunKey { workflow: workflow.clone(), run: RunId::from_bytes([0; 16]) }
}

/// Most transient causes have cleared after this long.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// A backoff up to this value counts as short, which covers the first seven seconds of retries.
const SHORT_BACKOFF: Duration = Duration::from_secs(8);
/// The retries in the first minute: after one second, two, four and so on. The next one would be after two minutes.
const MAX_RECENT_ATTEMPTS: u32 = 6;
/// Bounds the delay when an operator fixes the cause and does not request a retry.
const MAX_BACKOFF: Duration = Duration::from_secs(300);
