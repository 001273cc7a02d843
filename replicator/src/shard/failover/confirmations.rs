//! The replies that are held for a synchronous replica, and what each is waiting for.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};

use crate::{
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::{Reply, RequestId},
    shard::workflows::Slot,
    time::Timestamp,
    version::ClusterName,
};

/// The replies that are held for synchronous replicas.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// The time of the latest input.
    pub(super) now: Timestamp,
    /// The synchronous replica of each namespace that is active here and has one.
    pub(super) partners: BTreeMap<NamespaceId, Partner>,
    /// Namespaces that had a synchronous replica when another cluster took over. That cluster may lack a write that is
    /// acknowledged from here on.
    pub(super) deposed: BTreeSet<NamespaceId>,
    /// The shard's next task id when each namespace's confirmation status was last polled.
    pub(super) looked: BTreeMap<NamespaceId, TaskId>,
    /// Requests whose replies acknowledge a write. A synchronous replica may be assigned while they are in flight.
    pub(super) asked: BTreeMap<RequestId, WorkflowKey>,
    /// Replies that wait for buffered events to be flushed.
    pub(super) buffered: BTreeMap<WorkflowKey, Vec<Waiting>>,
    /// Replies that wait until the replica has every task below a watermark. The watermarks never decrease.
    pub(super) sent: BTreeMap<NamespaceId, VecDeque<(TaskId, Waiting)>>,
    /// When each held reply times out with a retryable error.
    pub(super) due: BTreeSet<(Timestamp, RequestId)>,
}

impl Confirmations {
    /// Records the time of the current input.
    pub(super) fn note_time(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// Tracks a request whose reply acknowledges a write.
    pub(super) fn expect(&mut self, request: RequestId, workflow: &WorkflowKey) {
        self.asked.insert(request, workflow.clone());
    }

    /// Whether any reply is waiting for a replica's acknowledgement.
    pub(super) fn is_urgent(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Whether replies are waiting until the workflow's event buffer is known to be empty.
    pub(super) fn waits_at(&self, workflow: &WorkflowKey) -> bool {
        self.buffered.contains_key(workflow)
    }

    /// Whether a workflow must stay in memory. After an eviction its buffer would not be known to be empty, so its
    /// replies would be held until its workflow task ends. That would include the reply that delivers the task to a
    /// worker.
    pub(super) fn needs(&self, workflow: &WorkflowKey, slot: &Slot) -> bool {
        let mut tasks = slot.runs().filter_map(|run| run.state.workflow_task.pending.as_ref());
        self.partners.contains_key(&workflow.namespace) && tasks.any(|task| task.started.is_some())
    }

    /// The earliest deadline of a held reply.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.due.first().map(|(due, _)| *due)
    }

    /// Stops tracking a request whose caller has gone.
    pub(super) fn forget(&mut self, request: RequestId) {
        self.asked.remove(&request);
    }

    /// Removes and returns all held replies of a namespace.
    pub(super) fn take(&mut self, namespace: NamespaceId) -> Vec<Waiting> {
        let sent = self.sent.remove(&namespace).into_iter().flatten().map(|(_, waiting)| waiting);
        let mut taken: Vec<Waiting> = sent.collect();
        let buffered: Vec<WorkflowKey> =
            self.buffered.keys().filter(|key| key.namespace == namespace).cloned().collect();
        taken.extend(buffered.iter().filter_map(|key| self.buffered.remove(key)).flatten());
        for waiting in &taken {
            self.due.remove(&(waiting.until, waiting.request));
        }
        taken
    }

    /// Removes the held replies that have timed out, and returns their requests.
    pub(super) fn take_due(&mut self, now: Timestamp) -> Vec<RequestId> {
        let mut due = Vec::new();
        while let Some((_, request)) = self.due.first().copied().filter(|(until, _)| *until <= now) {
            self.due.pop_first();
            due.push(request);
        }
        if due.is_empty() {
            return due;
        }
        for queue in self.sent.values_mut() {
            queue.retain(|(_, waiting)| now < waiting.until);
        }
        for waiting in self.buffered.values_mut() {
            waiting.retain(|waiting| now < waiting.until);
        }
        self.sent.retain(|_, queue| !queue.is_empty());
        self.buffered.retain(|_, waiting| !waiting.is_empty());
        due
    }
}

/// The cluster that confirms a namespace's writes.
#[derive(Debug)]
pub(super) struct Partner {
    pub(super) name: ClusterName,
    /// The writes that were acknowledged before this replica was assigned: the tasks below this watermark, and the
    /// buffered events of these workflows. `None` until the queues are loaded.
    pub(super) before: Option<(TaskId, BTreeSet<WorkflowKey>)>,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) request: RequestId,
    pub(super) until: Timestamp,
    pub(super) reply: Box<Reply>,
}
