//! The replies that are held for a synchronous replica, and what each is waiting for.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    string::String,
    vec::Vec,
};

use crate::{
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::{Call, Reply, RequestId},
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
    pub(super) sync_replicas: BTreeMap<NamespaceId, SyncReplica>,
    /// Namespaces that had a synchronous replica when another cluster took over. That cluster may lack a write that is
    /// acknowledged from here on.
    pub(super) taken_over: BTreeSet<NamespaceId>,
    /// The shard's next task id when each namespace's confirmation status was last polled.
    pub(super) last_poll_watermarks: BTreeMap<NamespaceId, TaskId>,
    /// Requests whose replies acknowledge a write. A synchronous replica may be assigned while they are in flight.
    pub(super) tracked_requests: BTreeMap<RequestId, (WorkflowKey, Awaited)>,
    /// Replies that wait for buffered events to be flushed.
    pub(super) awaiting_flush: BTreeMap<WorkflowKey, Vec<HeldReply>>,
    /// Replies that wait until the replica has every task below a watermark. The watermarks never decrease.
    pub(super) awaiting_ack: BTreeMap<NamespaceId, VecDeque<(TaskId, HeldReply)>>,
    /// When each held reply times out with a retryable error.
    pub(super) deadlines: BTreeSet<(Timestamp, RequestId)>,
}

impl Confirmations {
    /// Records the time of the current input.
    pub(super) fn set_time(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// Tracks a request whose reply acknowledges a write.
    pub(super) fn track(&mut self, request: RequestId, workflow: &WorkflowKey, call: &Call) {
        let awaited = match call {
            Call::Signal(signal) if !signal.request_id.is_empty() => Awaited::Signal(signal.request_id.clone()),
            Call::SignalWithStart(signal) if !signal.request_id.is_empty() => {
                Awaited::Signal(signal.request_id.clone())
            }
            _ => Awaited::Buffer,
        };
        self.tracked_requests.insert(request, (workflow.clone(), awaited));
    }

    /// Whether any reply is waiting for a replica's acknowledgement, or is about to.
    pub(super) fn is_urgent(&self) -> bool {
        let mut namespaces = self.tracked_requests.values().map(|(workflow, _)| workflow.namespace);
        !self.awaiting_ack.is_empty()
            || !self.sync_replicas.is_empty() && namespaces.any(|namespace| self.sync_replicas.contains_key(&namespace))
    }

    /// Whether replies are waiting until the workflow's event buffer is known to be empty.
    pub(super) fn is_awaiting_flush(&self, workflow: &WorkflowKey) -> bool {
        self.awaiting_flush.contains_key(workflow)
    }

    /// Whether a workflow must stay in memory. After an eviction its buffer would not be known to be empty, so its
    /// replies would be held until its workflow task ends. That would include the reply that delivers the task to a
    /// worker.
    pub(super) fn pins_workflow(&self, workflow: &WorkflowKey, slot: &Slot) -> bool {
        let mut tasks = slot.runs().filter_map(|run| run.state.workflow_task.pending.as_ref());
        self.sync_replicas.contains_key(&workflow.namespace) && tasks.any(|task| task.started.is_some())
    }

    /// The earliest deadline of a held reply.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.deadlines.first().map(|(due, _)| *due)
    }

    /// Stops tracking a request whose caller has gone.
    pub(super) fn untrack(&mut self, request: RequestId) {
        self.tracked_requests.remove(&request);
    }

    /// Removes and returns all held replies of a namespace.
    pub(super) fn take_namespace(&mut self, namespace: NamespaceId) -> Vec<HeldReply> {
        let sent = self.awaiting_ack.remove(&namespace).into_iter().flatten().map(|(_, held)| held);
        let mut taken: Vec<HeldReply> = sent.collect();
        let buffered: Vec<WorkflowKey> =
            self.awaiting_flush.keys().filter(|key| key.namespace == namespace).cloned().collect();
        taken.extend(buffered.iter().filter_map(|key| self.awaiting_flush.remove(key)).flatten());
        for held in &taken {
            self.deadlines.remove(&(held.deadline, held.request));
        }
        taken
    }

    /// Removes the held replies that have timed out, and returns their requests.
    pub(super) fn take_expired(&mut self, now: Timestamp) -> Vec<RequestId> {
        let mut due = Vec::new();
        while let Some((_, request)) = self.deadlines.first().copied().filter(|(deadline, _)| *deadline <= now) {
            self.deadlines.pop_first();
            due.push(request);
        }
        if due.is_empty() {
            return due;
        }
        for queue in self.awaiting_ack.values_mut() {
            queue.retain(|(_, held)| now < held.deadline);
        }
        for held in self.awaiting_flush.values_mut() {
            held.retain(|held| now < held.deadline);
        }
        self.awaiting_ack.retain(|_, queue| !queue.is_empty());
        self.awaiting_flush.retain(|_, held| !held.is_empty());
        due
    }
}

/// The cluster that confirms a namespace's writes.
#[derive(Debug)]
pub(super) struct SyncReplica {
    pub(super) name: ClusterName,
    /// The writes that were acknowledged before this replica was assigned: the tasks below this watermark, and the
    /// buffered events of these workflows. `None` until the queues are loaded.
    pub(super) initial_backlog: Option<(TaskId, BTreeSet<WorkflowKey>)>,
}

#[derive(Debug)]
pub(super) struct HeldReply {
    pub(super) request: RequestId,
    pub(super) workflow: WorkflowKey,
    pub(super) deadline: Timestamp,
    pub(super) reply: Box<Reply>,
    pub(super) awaited: Awaited,
}

/// Which of its workflow's buffered events a reply may acknowledge.
#[derive(Debug)]
pub(super) enum Awaited {
    /// Any of them.
    Buffer,
    /// Only the signal with this request id.
    Signal(String),
}
