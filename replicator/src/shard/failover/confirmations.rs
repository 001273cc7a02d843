//! The replies that wait for a synchronous replica, and what each waits for.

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

/// Answers that wait for partners.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// The time of the latest input.
    pub(super) now: Timestamp,
    /// The partner of each namespace that is active here and has one.
    pub(super) partners: BTreeMap<NamespaceId, Partner>,
    /// Namespaces that had a partner when another cluster took over. It may lack what is answered now.
    pub(super) deposed: BTreeSet<NamespaceId>,
    /// When somebody last looked at a namespace, no task had this id.
    pub(super) looked: BTreeMap<NamespaceId, TaskId>,
    /// Requests whose answers promise something. A partner may be named while they are under way.
    pub(super) asked: BTreeMap<RequestId, WorkflowKey>,
    /// Answers that wait for events in a buffer.
    pub(super) buffered: BTreeMap<WorkflowKey, Vec<Waiting>>,
    /// Answers that wait until the partner has everything below a mark. Marks only grow.
    pub(super) sent: BTreeMap<NamespaceId, VecDeque<(TaskId, Waiting)>>,
    /// When the caller of each is told to try again.
    pub(super) due: BTreeSet<(Timestamp, RequestId)>,
}

impl Confirmations {
    /// Something happens now.
    pub(super) fn note_time(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// A request has come whose answer promises something.
    pub(super) fn expect(&mut self, request: RequestId, workflow: &WorkflowKey) {
        self.asked.insert(request, workflow.clone());
    }

    /// Whether somebody waits for a partner.
    pub(super) fn is_urgent(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Whether answers wait until the buffer of a workflow is known to be empty.
    pub(super) fn waits_at(&self, workflow: &WorkflowKey) -> bool {
        self.buffered.contains_key(workflow)
    }

    /// Whether a workflow has to stay in memory. Otherwise its answers would wait until its workflow task ends, because
    /// nobody would know that its buffer is empty. That would include the answer that gives the task to a worker.
    pub(super) fn needs(&self, workflow: &WorkflowKey, slot: &Slot) -> bool {
        let mut tasks = slot.runs().filter_map(|run| run.state.workflow_task.pending.as_ref());
        self.partners.contains_key(&workflow.namespace) && tasks.any(|task| task.started.is_some())
    }

    /// When something is due.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.due.first().map(|(due, _)| *due)
    }

    /// A caller has gone.
    pub(super) fn forget(&mut self, request: RequestId) {
        self.asked.remove(&request);
    }

    /// Take everything that waits in a namespace.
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

    /// Take those that have waited for too long.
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

/// Who confirms the writes of a namespace.
#[derive(Debug)]
pub(super) struct Partner {
    pub(super) name: ClusterName,
    /// What was answered before anybody waited for it: below this mark, and in the buffers of these workflows. `None`: not
    /// known before the queues are read.
    pub(super) before: Option<(TaskId, BTreeSet<WorkflowKey>)>,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) request: RequestId,
    pub(super) until: Timestamp,
    pub(super) reply: Box<Reply>,
}
