//! What this process knows of the workers of split namespaces: which queues they poll here, what becomes of their tasks,
//! which other clusters need them, and how far those have replicated. An ordinary namespace leaves nothing here.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use matching::{Matching, QueueKey};
use proto::meridian::shares::v1::{QueueName, TaskCounts, Workload};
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
            (polls.open, polls.last_end) = (polls.open - 1, Instant::now());
        }
    }
}

impl ShareWorkers {
    pub(crate) fn new(process: String) -> Self {
        Self { process, state: Arc::default(), demand: Arc::new(watch::Sender::new(Demand::new())) }
    }

    /// This process's part of the cluster's workload.
    #[must_use]
    pub fn workload(&self, namespace: NamespaceId, matching: &Matching) -> Workload {
        let waiting = matching.awaiting_polls(namespace).iter().take(MAX_WAITING).map(name_of).collect();
        let mut state = self.lock();
        state.polled.retain(|_, polls| polls.are_recent());
        Workload {
            tasks: state.tasks.get(&namespace).map(|counts| (self.process.clone(), *counts)).into_iter().collect(),
            waiting,
            polled: state.polled.keys().filter(|queue| queue.namespace == namespace).map(name_of).collect(),
            unreachable_hosts: Vec::new(),
        }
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
        self.count(namespace, |counts| match rpc.task_result {
            Some(TaskResult::Completed) => counts.completed += 1,
            Some(TaskResult::Failed) => counts.failed += 1,
            None => {}
        });
    }

    pub(crate) fn watermark(&self, peer: &ClusterName) -> Watermark {
        self.lock().watermarks.get(peer).copied().unwrap_or_default()
    }

    pub(crate) fn set_watermark(&self, peer: &ClusterName, watermark: Watermark) {
        self.lock().watermarks.insert(peer.clone(), watermark);
    }

    fn count(&self, namespace: &Namespace, add: impl FnOnce(&mut TaskCounts)) {
        if namespace.placement.is_split() {
            add(self.lock().tasks.entry(namespace.id).or_default());
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn name_of(queue: &QueueKey) -> QueueName {
    let version = queue.version.as_ref().map(ToString::to_string).unwrap_or_default();
    QueueName { name: queue.name.to_string(), kind: format!("{:?}", queue.kind), version }
}

/// A queue has no workers here once it has had no poll for this long.
const WORKER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_POLLED: usize = 10_000;
const MAX_WAITING: usize = 1_000;
