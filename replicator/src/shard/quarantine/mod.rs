//! Quarantine: peers' tasks that could not be applied. They are persisted and retried, and block only their own run.
//!
//! A task that cannot be applied waits here, and later tasks of its run queue behind it, in order. Quarantine is
//! durable, so the stream continues and its watermark advances past these tasks. The first task of each run is retried
//! with exponential backoff. Once it is applied, the tasks behind it follow immediately. An operator can retry a run
//! immediately, or skip a task.

mod retrying;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::time::Duration;

use crate::{
    ids::{ClusterId, NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowKey},
    io::StreamKey,
    shard::work::{How, Refused},
    task::{HistoryTask, Quarantined, TaskKey, TaskKind},
    time::Timestamp,
};

/// The quarantined tasks, by run.
#[derive(Debug, Default)]
pub(crate) struct Quarantine {
    runs: BTreeMap<RunKey, Held>,
    /// The run of each task.
    places: BTreeMap<TaskKey, RunKey>,
    /// The tasks of each stream, ordered by their source task ids.
    sources: BTreeSet<Place>,
    /// The number of tasks per stream and namespace.
    counts: BTreeMap<(ClusterId, ShardId), BTreeMap<NamespaceId, usize>>,
    /// Tasks that are being written or removed.
    writing: BTreeSet<TaskKey>,
    /// Tasks whose write to quarantine failed, by run, oldest first.
    unwritten: BTreeMap<RunKey, Vec<Refused>>,
    /// When those writes are retried.
    again: Timestamp,
    /// Whether some of the tasks may date from before this host acquired the shard.
    has_inherited: bool,
}

impl Quarantine {
    /// Adds a task that is in the store or is being written.
    fn add(&mut self, now: Timestamp, task: HistoryTask) {
        let TaskKind::Quarantined(quarantined) = task.kind else { return };
        let fresh = || Held {
            tasks: BTreeMap::new(),
            places: BTreeSet::new(),
            due: now + SHORTEST,
            backoff: SHORTEST,
            tries: 0,
        };
        let held = self.runs.entry(task.run.clone()).or_insert_with(fresh);
        let stream = (quarantined.cluster, quarantined.shard);
        if self.sources.insert(place(&quarantined, task.key)) {
            *self.counts.entry(stream).or_default().entry(task.run.workflow.namespace).or_default() += 1;
        }
        held.places.insert(place(&quarantined, task.key));
        held.tasks.insert(task.key, *quarantined);
        self.places.insert(task.key, task.run);
    }

    /// Removes a task that is not in the store. The tasks behind it become due immediately.
    fn remove(&mut self, now: Timestamp, key: TaskKey) -> Option<(RunKey, Quarantined)> {
        let run = self.places.remove(&key)?;
        self.writing.remove(&key);
        let held = self.runs.get_mut(&run).expect("`places` indexes `runs`");
        let task = held.tasks.remove(&key).expect("`places` indexes `runs`");
        held.places.remove(&place(&task, key));
        (held.due, held.backoff, held.tries) = (now, SHORTEST, 0);
        if held.tasks.is_empty() {
            self.runs.remove(&run);
            self.hurry_next_run(now, &run.workflow, key);
        }
        if self.sources.remove(&place(&task, key)) {
            self.discount((task.cluster, task.shard), run.workflow.namespace);
        }
        Some((run, task))
    }

    /// The last task of a run may have started the next run. Makes that run due immediately; otherwise the backoff
    /// would double with each run of a chain.
    fn hurry_next_run(&mut self, now: Timestamp, workflow: &WorkflowKey, after: TaskKey) {
        let first = first_of_workflow(workflow);
        let runs = self.runs.range_mut(first..).take_while(|(run, _)| run.workflow == *workflow);
        let later = runs.filter_map(|(_, held)| Some((*held.tasks.range(after..).next()?.0, held)));
        if let Some((_, next)) = later.min_by_key(|(key, _)| *key) {
            next.due = now;
        }
    }

    fn discount(&mut self, stream: (ClusterId, ShardId), namespace: NamespaceId) {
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
        counts.into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// Records why a retried task still cannot be applied.
    pub(crate) fn note(&mut self, key: TaskKey, reason: String) {
        let held = self.places.get(&key).and_then(|run| self.runs.get_mut(run));
        if let Some(task) = held.and_then(|held| held.tasks.get_mut(&key)) {
            task.reason = reason;
        }
    }

    /// The lowest source id among the stream's quarantined tasks; zero if there are none.
    pub(crate) fn first_of(&self, stream: StreamKey) -> TaskId {
        let first = (stream.cluster, stream.shard, TaskId(0), TaskKey { fire_time: Timestamp::ZERO, id: TaskId(0) });
        let next = self.sources.range(first..).next();
        let next = next.filter(|next| (next.0, next.1) == (stream.cluster, stream.shard));
        next.map_or(TaskId(0), |next| next.2)
    }

    /// Whether the run has quarantined tasks, so that its later tasks must wait.
    pub(crate) fn holds(&self, run: &RunKey) -> bool {
        self.runs.contains_key(run) || self.unwritten.contains_key(run)
    }

    /// The workflow's runs with tasks whose write failed.
    fn unwritten_of(&self, workflow: &WorkflowKey) -> impl Iterator<Item = RunId> {
        let first = first_of_workflow(workflow);
        self.unwritten.range(first..).take_while(|(run, _)| run.workflow == *workflow).map(|(run, _)| run.run)
    }

    fn keep_unwritten(&mut self, refused: Refused) {
        self.unwritten.entry(refused.run.clone()).or_default().push(refused);
    }

    /// The workflow's runs whose quarantined tasks have been retried only a few times, for at most two minutes. Older
    /// tasks need an operator, and the rest of the workflow does not wait for them.
    pub(crate) fn recent(&self, workflow: &WorkflowKey) -> BTreeSet<RunId> {
        let first = first_of_workflow(workflow);
        let held = self.runs.range(first..).take_while(|(run, _)| run.workflow == *workflow);
        let held = held.filter(|(_, held)| held.tries <= RECENT_TRIES).map(|(run, _)| run.run);
        held.chain(self.unwritten_of(workflow)).collect()
    }

    /// Whether any run of the workflow has quarantined tasks. Each task may also carry the run's successor.
    pub(crate) fn holds_of(&self, workflow: &WorkflowKey) -> bool {
        let first = first_of_workflow(workflow);
        self.runs.range(first..).next().is_some_and(|(run, _)| run.workflow == *workflow)
            || self.unwritten_of(workflow).next().is_some()
    }

    /// Whether any run of the namespace has quarantined tasks.
    pub(crate) fn holds_in(&self, namespace: NamespaceId) -> bool {
        self.runs
            .range(first_of_namespace(namespace)..)
            .next()
            .is_some_and(|(run, _)| run.workflow.namespace == namespace)
    }

    /// Makes a cluster's tasks of a namespace due immediately, and resets their backoff.
    pub(crate) fn hurry(&mut self, now: Timestamp, from: ClusterId, namespace: NamespaceId) {
        let runs = self.runs.range_mut(first_of_namespace(namespace)..);
        for (_, held) in runs.take_while(|(run, _)| run.workflow.namespace == namespace) {
            if held.has_from(from) {
                (held.due, held.backoff) = (now, SHORTEST);
            }
        }
    }

    /// Whether any of a cluster's tasks of a namespace still has a short backoff.
    pub(crate) fn may_release_soon(&self, from: ClusterId, namespace: NamespaceId) -> bool {
        let runs = self.runs.range(first_of_namespace(namespace)..);
        let mut runs = runs.take_while(|(run, _)| run.workflow.namespace == namespace);
        runs.any(|(_, held)| held.backoff <= SOON && held.has_from(from))
    }

    /// Whether the task is quarantined and is neither being written nor removed.
    fn is_at_rest(&self, key: TaskKey) -> bool {
        self.places.contains_key(&key) && !self.writing.contains(&key)
    }

    /// Whether a retried task has been removed from quarantine meanwhile, or is being removed.
    pub(crate) fn was_let_go(&self, how: &How) -> bool {
        matches!(how, How::Quarantined(key) if !self.is_at_rest(*key))
    }

    /// Whether this exact task is already quarantined, which happens when its stream restarts.
    fn has(&self, refused: &Refused) -> bool {
        let named = (refused.stream.cluster, refused.stream.shard, refused.source);
        let is_same = |quarantined: &Quarantined| (quarantined.cluster, quarantined.shard, quarantined.source) == named;
        self.runs.get(&refused.run).is_some_and(|held| held.tasks.values().any(is_same))
    }

    /// When the next retry is due.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        let unwritten = (!self.unwritten.is_empty()).then_some(self.again);
        self.runs.values().map(|held| held.due).chain(unwritten).min()
    }

    /// Returns the first task of each run whose retry is due, and schedules its next retry with exponential backoff.
    fn take_due(&mut self, now: Timestamp) -> Vec<(RunKey, TaskKey, Quarantined)> {
        let mut due = Vec::new();
        for (run, held) in self.runs.iter_mut().filter(|(_, held)| held.due <= now) {
            if held.first().is_some_and(|(key, _)| self.writing.contains(&key)) {
                held.due = now + SHORTEST;
                continue;
            }
            held.tries = held.tries.saturating_add(1);
            held.due = now + held.backoff;
            held.backoff = (held.backoff * 2).min(LONGEST);
            due.extend(held.first().map(|(key, task)| (run.clone(), key, task.clone())));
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
pub(super) struct Held {
    /// In write order. Never empty.
    tasks: BTreeMap<TaskKey, Quarantined>,
    /// The same tasks, in stream order.
    places: BTreeSet<Place>,
    /// When the first task is retried.
    due: Timestamp,
    /// The backoff after that retry.
    backoff: Duration,
    /// How often the first task has been retried.
    tries: u32,
}

impl Held {
    /// The task that blocks the others. After a failed write, tasks may be stored in a different order than they
    /// arrived, so stream order decides.
    fn first(&self) -> Option<(TaskKey, &Quarantined)> {
        let (_, oldest) = self.tasks.first_key_value()?;
        let begin = (oldest.cluster, oldest.shard, TaskId(0), quarantine_key(TaskId(0)));
        let (.., key) = self.places.range(begin..).next()?;
        Some((*key, self.tasks.get(key)?))
    }

    fn has_from(&self, cluster: ClusterId) -> bool {
        let begin = (cluster, ShardId(0), TaskId(0), quarantine_key(TaskId(0)));
        self.places.range(begin..).next().is_some_and(|place| place.0 == cluster)
    }
}

/// A task's position in its stream.
type Place = (ClusterId, ShardId, TaskId, TaskKey);

fn place(task: &Quarantined, key: TaskKey) -> Place {
    (task.cluster, task.shard, task.source, key)
}

/// The key of a task in the quarantine queue.
fn quarantine_key(task: TaskId) -> TaskKey {
    TaskKey { fire_time: Timestamp::ZERO, id: task }
}

/// A lower bound on the namespace's run keys.
fn first_of_namespace(namespace: NamespaceId) -> RunKey {
    first_of_workflow(&WorkflowKey { namespace, workflow: "".into() })
}

/// A lower bound on the workflow's run keys.
fn first_of_workflow(workflow: &WorkflowKey) -> RunKey {
    RunKey { workflow: workflow.clone(), run: RunId::from_bytes([0; 16]) }
}

/// Most transient causes have cleared after this long.
const SHORTEST: Duration = Duration::from_secs(1);
/// A backoff up to this value counts as short, which covers the first seven seconds of retries.
const SOON: Duration = Duration::from_secs(8);
/// The retries in the first minute: after one second, two, four and so on. The next one would be after two minutes.
const RECENT_TRIES: u32 = 6;
/// Bounds the delay when an operator fixes the cause and does not request a retry.
const LONGEST: Duration = Duration::from_secs(300);
