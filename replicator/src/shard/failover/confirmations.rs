//! The outputs that are held for a synchronous replica, and what each is waiting for.

use crate::{
    io::Call,
    placement::{IdSet, VersionMap},
};
use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
use core::time::Duration;

use super::{
    dependencies::{Dependency, hands_out_task, has_limited_attempts},
    unconfirmed::Unconfirmed,
};
use crate::{
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::{OutboundId, Output, RequestId, Response, StartedActivity},
    shard::workflows::Slot,
    time::{Timestamp, duration},
    version::ClusterName,
    workflow::activities::activity_attempt::UndeliveredStart,
};

/// The outputs that are held for synchronous replicas.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    /// The time of the latest input.
    pub(super) now: Timestamp,
    /// The synchronous replicas of each namespace that is active here and has any.
    pub(super) sync_replicas: BTreeMap<NamespaceId, SyncReplicas>,
    /// Those of these namespaces for which an acknowledgement is awaited.
    pub(super) waiting: BTreeMap<NamespaceId, Waiting>,
    /// Workflows that had a synchronous replica when another cluster took over. That cluster may lack a write that is
    /// acknowledged from here on.
    pub(super) taken_over: BTreeMap<NamespaceId, IdSet>,
    /// Failover versions that a peer knows, and this shard does not yet. Nothing is confirmed under a lower one.
    pub(super) newer_versions: BTreeMap<NamespaceId, VersionMap>,
    /// The shard's next task id when each namespace's confirmation status was last polled.
    pub(super) last_poll_watermarks: BTreeMap<NamespaceId, TaskId>,
    /// Requests whose replies may have to wait. A synchronous replica may be assigned while they are in flight.
    pub(super) tracked_requests: BTreeMap<RequestId, (WorkflowKey, Dependency)>,
    /// Replies that wait until what they acknowledge has a replication task.
    pub(super) awaiting_flush: BTreeMap<WorkflowKey, Vec<Held>>,
    /// When each held reply times out with a retryable error.
    pub(super) deadlines: BTreeSet<(Timestamp, RequestId)>,
    /// Outputs whose wait is over.
    pub(super) released: VecDeque<Output>,
}

impl Confirmations {
    /// Whether any output is waiting for a replica's acknowledgement, or would be.
    pub(crate) fn is_urgent(&self) -> bool {
        self.waiting.values().any(|waiting| waiting.writes.has_writes() || !waiting.outputs.is_empty())
    }

    /// Whether an output of a namespace is waiting for an acknowledgement, or has timed out without one.
    pub(crate) fn has_waiting_output(&self, namespace: NamespaceId) -> bool {
        self.waiting.get(&namespace).is_some_and(|waiting| waiting.oldest().is_some())
    }

    /// Whether the outputs of a namespace wait for a replica.
    pub(crate) fn has_replicas(&self, namespace: NamespaceId) -> bool {
        self.sync_replicas.contains_key(&namespace)
    }

    /// Whether any namespace has a replica, or is governed by a quorum that may give it one.
    pub(crate) fn may_be_needed(&self) -> bool {
        !self.sync_replicas.is_empty() || !self.last_poll_watermarks.is_empty()
    }

    /// Whether replies are waiting until the workflow's event buffer is known to be replicated.
    pub(crate) fn is_awaiting_flush(&self, workflow: &WorkflowKey) -> bool {
        self.awaiting_flush.contains_key(workflow)
    }

    /// Whether a workflow must stay in memory. After an eviction its buffer would not be known to be empty, so its
    /// replies would be held until its workflow task ends. That would include the reply that delivers the task to a
    /// worker.
    pub(crate) fn pins_workflow(&self, workflow: &WorkflowKey, slot: &Slot) -> bool {
        let mut tasks = slot.runs().filter_map(|run| run.state.workflow_task.pending.as_ref());
        self.has_replica(workflow) && tasks.any(|task| task.started.is_some())
    }

    /// Whether a workflow is active here, and has a synchronous replica.
    pub(crate) fn has_replica(&self, key: &WorkflowKey) -> bool {
        self.sync_replicas.get(&key.namespace).is_some_and(|replicas| replicas.share.contains(&key.workflow))
    }

    /// The earliest deadline of a held reply.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        self.deadlines.first().map(|(due, _)| *due)
    }

    /// The watermark that an output must wait for, if any.
    pub(super) fn watermark(&self, held: &Held) -> Option<TaskId> {
        let watermarks = self.waiting.get(&held.workflow.namespace)?.writes.of(&held.workflow.workflow);
        if held.dependency == Dependency::Events { watermarks.events } else { watermarks.writes }
    }

    /// Treats all that a namespace's shard has written below a watermark as unconfirmed.
    pub(super) fn assume_unconfirmed(&mut self, namespace: NamespaceId, watermark: TaskId) {
        self.waiting.entry(namespace).or_default().writes.assume_below(watermark);
    }

    /// Returns an output that no longer waits.
    pub(super) fn release(&mut self, held: Held) -> Output {
        if let Some(deadline) = held.deadline() {
            self.deadlines.remove(&deadline);
        }
        held.output
    }

    /// Removes and returns the held outputs that match.
    pub(super) fn take(&mut self, is_taken: impl Fn(&Held) -> bool) -> Vec<Held> {
        let awaiting_ack = self.waiting.values_mut().flat_map(|waiting| waiting.outputs.values_mut());
        let lists = awaiting_ack.chain(self.awaiting_flush.values_mut());
        let taken: Vec<Held> = lists.flat_map(|list| list.extract_if(.., |held| is_taken(held))).collect();
        self.waiting.values_mut().for_each(|waiting| waiting.outputs.retain(|_, list| !list.is_empty()));
        self.awaiting_flush.retain(|_, list| !list.is_empty());
        for deadline in taken.iter().filter_map(Held::deadline) {
            self.deadlines.remove(&deadline);
        }
        taken
    }

    /// The starts that a reply which has timed out would have delivered, unless a retry of its request may still do that.
    pub(crate) fn undelivered_starts(&self, expired: &Held) -> Vec<UndeliveredStart> {
        let is_retried = |scheduled| {
            let waiting = self.waiting.get(&expired.workflow.namespace).into_iter().flat_map(|it| it.outputs.values());
            let held = waiting.flatten().map(|held| (&held.workflow, &held.dependency));
            let undecided = self.tracked_requests.values().map(|(workflow, dependency)| (workflow, dependency));
            undecided.chain(held).any(|other| other == (&expired.workflow, &Dependency::ActivityStart(scheduled)))
        };
        let start = |task: &StartedActivity| {
            Some(UndeliveredStart { scheduled: task.scheduled, time: task.poll.started_time?.into() })
        };
        expired.limited_activities().filter(|task| !is_retried(task.scheduled)).filter_map(start).collect()
    }

    /// Removes and returns the replies that have timed out.
    pub(crate) fn take_expired(&mut self, now: Timestamp) -> Vec<Held> {
        if self.next_due().is_none_or(|due| now < due) {
            return Vec::new();
        }
        self.waiting.values_mut().for_each(|waiting| waiting.overdue = waiting.oldest());
        self.take(|held| held.deadline().is_some_and(|(deadline, _)| deadline <= now))
    }

    /// Drops a request to a Nexus handler or callback receiver. Returns whether it was still held.
    pub(crate) fn drop_request(&mut self, id: &OutboundId) -> bool {
        !self.take(|held| matches!(&held.output, Output::Outbound(other, _) if other == id)).is_empty()
    }

    /// Records the time of the shard's latest input, from which the timeout of a held reply is measured.
    pub(crate) fn set_time(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// Tracks a request whose reply may have to wait for a peer.
    pub(crate) fn track_request(&mut self, request: RequestId, workflow: &WorkflowKey, call: &Call) {
        if let Some(dependency) = Dependency::of_call(call) {
            self.tracked_requests.insert(request, (workflow.clone(), dependency));
        }
    }

    /// Stops tracking a request whose caller has gone.
    pub(crate) fn untrack_request(&mut self, request: RequestId) {
        self.tracked_requests.remove(&request);
    }

    /// The workflows whose replies wait until their event buffer is known to be replicated.
    pub(crate) fn workflows_awaiting_flush(&self) -> Vec<WorkflowKey> {
        self.awaiting_flush.keys().cloned().collect()
    }

    /// The next output that no longer waits for a synchronous replica.
    pub(crate) fn poll_released(&mut self) -> Option<Output> {
        self.released.pop_front()
    }

    /// Handles the loss of the shard. All calls are begun again.
    pub(crate) fn on_ownership_lost(&mut self) {
        self.take(|held| matches!(held.output, Output::Call(..) | Output::Outbound(..)));
    }

    /// Handles a new range. Which of the earlier owners' writes are confirmed is unknown.
    pub(crate) fn on_acquired(&mut self, first_task: TaskId) {
        for namespace in Vec::from_iter(self.sync_replicas.keys().copied()) {
            self.assume_unconfirmed(namespace, first_task);
        }
    }

    /// Lets an output leave without a confirmation.
    pub(crate) fn release_unconfirmed(&mut self, output: Output) {
        self.released.push_back(output);
    }
}

/// The clusters that confirm a namespace's writes.
#[derive(Debug)]
pub(super) struct SyncReplicas {
    /// The replica, then the cluster that is to replace it, if any.
    pub(super) names: Vec<ClusterName>,
    /// Whether the namespace is replicated to all of them.
    pub(super) are_members: bool,
    /// The workflows that are active here.
    pub(super) share: IdSet,
    /// The writes that were acknowledged before the last of them was assigned: the tasks below this watermark, and the
    /// buffered events of these workflows. `None` until the queues are loaded.
    pub(super) initial_backlog: Option<(TaskId, BTreeSet<WorkflowKey>)>,
}

/// What waits for the acknowledgements of one namespace's replicas.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    pub(super) writes: Unconfirmed,
    /// By the watermark that they wait for.
    pub(super) outputs: BTreeMap<TaskId, Vec<Held>>,
    /// The oldest wait when a reply last timed out. The replica stays late until it confirms that watermark.
    overdue: Option<(Timestamp, TaskId)>,
}

impl Waiting {
    /// When the oldest wait began, and its watermark.
    pub(super) fn oldest(&self) -> Option<(Timestamp, TaskId)> {
        let held = self.outputs.iter().filter_map(|(watermark, list)| Some((list.first()?.since, *watermark)));
        held.chain(self.overdue).min()
    }

    /// Removes and returns the outputs that are confirmed.
    pub(super) fn confirm(&mut self, is_confirmed: impl Fn(TaskId) -> bool) -> Vec<Held> {
        self.writes.confirm(&is_confirmed);
        self.overdue.take_if(|(_, watermark)| is_confirmed(*watermark));
        let mut confirmed = Vec::new();
        while let Some(first) = self.outputs.first_entry().filter(|first| is_confirmed(*first.key())) {
            confirmed.extend(first.remove());
        }
        confirmed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.outputs.is_empty()
    }
}

/// An output that waits. Calls and requests are bounded by their dispatcher, and replies by their deadlines.
#[derive(Debug)]
pub(crate) struct Held {
    pub(super) output: Output,
    pub(super) workflow: WorkflowKey,
    pub(super) dependency: Dependency,
    pub(super) since: Timestamp,
}

impl Held {
    /// For a reply: when it times out, and its request.
    pub(super) fn deadline(&self) -> Option<(Timestamp, RequestId)> {
        let Output::Reply(request, reply) = &self.output else { return None };
        // The timeouts of these attempts are running, and their worker needs most of that time.
        let timeouts =
            self.limited_activities().flat_map(|it| [it.poll.start_to_close_timeout, it.poll.heartbeat_timeout]);
        let timeout = match timeouts.map(|it| duration(it.as_ref())).filter(|it| !it.is_zero()).min() {
            Some(shortest) => (shortest / 4).clamp(MIN_ACTIVITY_TIMEOUT, REPLY_TIMEOUT),
            None if hands_out_task(reply) => TASK_TIMEOUT,
            None => REPLY_TIMEOUT,
        };
        Some((self.since + timeout, *request))
    }

    /// The activities with limited attempts that a reply hands out.
    fn limited_activities(&self) -> impl Iterator<Item = &StartedActivity> {
        let response = if let Output::Reply(_, reply) = &self.output { (**reply).as_ref().ok() } else { None };
        let tasks = match response {
            Some(Response::ActivityTask(task)) => core::slice::from_ref(&**task),
            Some(Response::WorkflowTaskCompleted { activities, .. }) => activities,
            _ => &[],
        };
        tasks.iter().filter(|task| has_limited_attempts(task))
    }

    pub(crate) fn workflow(&self) -> &WorkflowKey {
        &self.workflow
    }

    pub(crate) fn into_output(self) -> Output {
        self.output
    }
}

/// How long a reply is held. Callers' deadlines are usually at least as long.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than any round trip, or an activity with a short timeout would never be handed out.
const MIN_ACTIVITY_TIMEOUT: Duration = Duration::from_secs(1);

/// Any other started task is not offered again before it times out, so it is held for as long as a poll lasts.
const TASK_TIMEOUT: Duration = Duration::from_secs(60);
