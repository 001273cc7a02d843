//! What this process knows of the workers of split namespaces: which queues they poll here, what becomes of their tasks,
//! which other clusters need them, and how far those have replicated. Of an ordinary namespace, only the tasks are counted: a canary
//! observes them after its last step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use history::RunOutcomes;
use matching::{Matching, QueueKey, QueueKind};
use proto::meridian::shares::v1::{QueueName, RateDemand, RateDemands, TaskCounts, Workload};
use replicator::{ids::NamespaceId, namespace::Namespace, time::Timestamp, version::ClusterName};
use tokio::time::Instant;

use crate::rpc::{Rpc, TaskResult};

/// Clones share all state.
#[derive(Clone)]
pub struct ShareWorkers {
    process: String,
    state: Arc<Mutex<State>>,
    demand: Arc<watch::Sender<Demand>>,
}

/// The queues in which another cluster has work and no workers.
type Demand = BTreeMap<(NamespaceId, ClusterName), Vec<QueueName>>;

#[derive(Default)]
struct State {
    tasks: BTreeMap<NamespaceId, TaskCounts>,
    polled: BTreeMap<QueueKey, Polls>,
    /// The namespaces for which this cluster may borrow polls.
    borrowing: BTreeSet<NamespaceId>,
    watermarks: BTreeMap<ClusterName, Watermark>,
}

/// What a peer has last reported of its replication to this cluster.
#[derive(Clone, Copy, Default)]
pub(crate) struct Watermark {
    /// All that the peer wrote before this time is here.
    pub(crate) complete_until: Timestamp,
    /// The peer is not asked again before this time.
    pub(crate) valid_until: Timestamp,
}

/// The polls of a queue by workers that are connected to this cluster.
struct Polls {
    open: usize,
    total: usize,
    last_end: Instant,
}

impl Polls {
    fn are_recent(&self) -> bool {
        0 < self.open || self.last_end.elapsed() < WORKER_TIMEOUT
    }
}

/// A poll that counts as open until this is dropped.
pub(crate) struct OpenPoll<'a>(&'a ShareWorkers, &'a QueueKey);

impl Drop for OpenPoll<'_> {
    fn drop(&mut self) {
        if let Some(polls) = self.0.lock().polled.get_mut(self.1) {
            (polls.open, polls.last_end) = (polls.open.saturating_sub(1), Instant::now());
        }
    }
}

impl ShareWorkers {
    pub(crate) fn new(process: String) -> Self {
        Self { process, state: Arc::default(), demand: Arc::new(watch::Sender::new(Demand::new())) }
    }

    /// This process's part of the cluster's workload. If more queues wait than it may name, it names those first that have one of
    /// these [hashes](Self::polled_hashes).
    #[must_use]
    pub fn workload(&self, namespace: NamespaceId, matching: &Matching, runs: RunOutcomes, wanted: &[u64]) -> Workload {
        let mut waiting = matching.awaiting_polls(namespace);
        let demands = matching.rate_demands(namespace).into_iter().filter(|(_, fraction)| 0.0 < *fraction);
        let demands = demands.map(|(queue, fraction)| RateDemand { queue: Some(name_of(&queue)), fraction });
        let mut state = self.lock();
        state.polled.retain(|_, polls| polls.are_recent());
        if MAX_WAITING < waiting.len() {
            let wanted = BTreeSet::from_iter(wanted);
            waiting.sort_by_cached_key(|queue| (state.polled.contains_key(queue), !wanted.contains(&hash_of(queue))));
        }
        let tasks = state.tasks.get(&namespace).copied().unwrap_or_default();
        let counts = TaskCounts { completed_runs: runs.completed, failed_runs: runs.failed, ..tasks };
        Workload {
            tasks: [(self.process.clone(), counts)].into(),
            waiting: waiting.iter().take(MAX_WAITING).map(name_of).collect(),
            polled: state.polled.keys().filter(|queue| queue.namespace == namespace).map(name_of).collect(),
            unreachable_hosts: Vec::new(),
            rate_demands: Some(RateDemands { queues: demands.take(MAX_POLLED).collect() }),
        }
    }

    /// The hashes of the queues whose polls this process could lend.
    #[must_use]
    pub fn polled_hashes(&self, namespace: NamespaceId) -> Vec<u64> {
        self.lock().polled.keys().filter(|queue| queue.namespace == namespace).map(hash_of).collect()
    }

    /// Sets whether this cluster may borrow polls for a namespace.
    pub fn set_may_borrow(&self, namespace: NamespaceId, may_borrow: bool) {
        let borrowing = &mut self.lock().borrowing;
        _ = if may_borrow { borrowing.insert(namespace) } else { borrowing.remove(&namespace) };
    }

    pub(crate) fn may_borrow(&self, namespace: NamespaceId) -> bool {
        self.lock().borrowing.contains(&namespace)
    }

    /// Whether a worker that is connected to this cluster has lately polled a queue, which is given without a version.
    pub(crate) fn is_polled_by_any_version(&self, queue: &QueueKey) -> bool {
        let state = self.lock();
        let mut versions = state.polled.range(queue..).take_while(|(key, _)| key.for_version(None) == *queue);
        versions.any(|(_, polls)| polls.are_recent())
    }

    /// A worker has shut down, so no cluster can borrow the polls of its sticky queue.
    pub(crate) fn forget_sticky_queue(&self, namespace: NamespaceId, name: &str) {
        let sticky = QueueKey::new(namespace, QueueKind::Sticky, name);
        self.lock().polled.retain(|queue, _| queue.for_version(None) != sticky);
    }

    /// Replaces the queues for which another cluster borrows polls.
    pub fn set_demand(&self, namespace: NamespaceId, cluster: &ClusterName, queues: Vec<QueueName>) {
        let key = (namespace, cluster.clone());
        if self.demand.borrow().get(&key).map_or(&[][..], Vec::as_slice) != queues {
            self.demand
                .send_modify(|all| _ = if queues.is_empty() { all.remove(&key) } else { all.insert(key, queues) });
        }
    }

    /// A lent poll has returned without a task. No more are lent until the cluster reports its demand again.
    pub(crate) fn withdraw_demand(&self, queue: &QueueKey, cluster: &ClusterName) {
        let mut queues = self.demand.borrow().get(&(queue.namespace, cluster.clone())).cloned().unwrap_or_default();
        queues.retain(|it| *it != name_of(queue));
        self.set_demand(queue.namespace, cluster, queues);
    }

    /// The cluster that the latest poll of a queue tries first; `None` for this one. They take turns.
    pub(crate) fn borrower_in_turn(&self, queue: &QueueKey) -> Option<ClusterName> {
        let borrowers = self.borrowers(queue);
        let turn = self.lock().polled.get(queue)?.total % (borrowers.len() + 1);
        borrowers.into_iter().nth(turn)
    }

    /// Waits until another cluster needs a poll of this queue.
    pub(crate) async fn next_borrower(&self, queue: &QueueKey) -> ClusterName {
        let mut changes = self.demand.subscribe();
        loop {
            if let Some(cluster) = self.borrowers(queue).pop_first() {
                return cluster;
            }
            // This holds the sender, so the channel is never closed.
            let _ = changes.changed().await;
        }
    }

    fn borrowers(&self, queue: &QueueKey) -> BTreeSet<ClusterName> {
        let all = self.demand.borrow();
        let needy = all
            .iter()
            .filter(|((namespace, _), queues)| *namespace == queue.namespace && queues.contains(&name_of(queue)));
        needy.map(|((_, cluster), _)| cluster.clone()).collect()
    }

    pub(crate) fn begin_poll<'a>(&'a self, queue: &'a QueueKey) -> OpenPoll<'a> {
        let polled = &mut self.lock().polled;
        if MAX_POLLED <= polled.len() {
            polled.retain(|_, polls| 0 < polls.open);
        }
        let polls = polled.entry(queue.clone()).or_insert(Polls { open: 0, total: 0, last_end: Instant::now() });
        (polls.open, polls.total) = (polls.open + 1, polls.total.wrapping_add(1));
        OpenPoll(self, queue)
    }

    /// Counts a task that has found a worker.
    pub(crate) fn on_dispatched(&self, namespace: &Namespace, waited: impl FnOnce() -> Duration) {
        self.count(namespace, |counts| {
            counts.started += 1;
            counts.wait_micros = counts.wait_micros.saturating_add(waited().as_micros().try_into().unwrap_or(u64::MAX));
        });
    }

    /// Counts a call that this cluster has served, if it is the result of a task.
    pub(crate) fn on_response(&self, namespace: &Namespace, rpc: &Rpc) {
        match rpc.task_result {
            Some(TaskResult::Completed) => self.count(namespace, |counts| counts.completed += 1),
            Some(TaskResult::Failed) => self.count(namespace, |counts| counts.failed += 1),
            None => {}
        }
    }

    pub(crate) fn watermark(&self, peer: &ClusterName) -> Watermark {
        self.lock().watermarks.get(peer).copied().unwrap_or_default()
    }

    pub(crate) fn set_watermark(&self, peer: &ClusterName, watermark: Watermark) {
        self.lock().watermarks.insert(peer.clone(), watermark);
    }

    fn count(&self, namespace: &Namespace, add: impl FnOnce(&mut TaskCounts)) {
        if namespace.is_replicated() {
            add(self.lock().tasks.entry(namespace.id).or_default());
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The name of a queue in a [`Workload`].
#[must_use]
pub fn name_of(queue: &QueueKey) -> QueueName {
    let version = queue.version.as_ref().map(ToString::to_string).unwrap_or_default();
    QueueName { name: queue.name.to_string(), kind: format!("{:?}", queue.kind), version }
}

fn hash_of(queue: &QueueKey) -> u64 {
    replicator::workflow::comparison::digest::of_message(&name_of(queue))
}

/// A queue has no workers here once it has had no poll for this long.
const WORKER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_POLLED: usize = 10_000;
const MAX_WAITING: usize = 1_000;
