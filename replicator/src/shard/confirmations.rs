//! Answers that wait until another cluster has what they promise.
//!
//! A namespace may have a *partner*: a cluster that must have every write before a caller is told of it. Then an answer
//! waits until the partner has acknowledged everything that was written before. Events that are buffered behind a started
//! workflow task are not sent to peers yet, so an answer waits until they are written, too.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    vec::Vec,
};
use core::time::Duration;

use super::{
    Shard,
    slot::{Phase, Slot},
};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::{Failure, Output, Reply, RequestId},
    namespace::Namespace,
    time::Timestamp,
    version::ClusterName,
};

/// Answers that wait for partners.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// The time of the latest input.
    now: Timestamp,
    /// The partner of each namespace that is active here and has one.
    partners: BTreeMap<NamespaceId, Partner>,
    /// Namespaces that had a partner when another cluster took over. It may lack what is answered now.
    deposed: BTreeSet<NamespaceId>,
    /// When somebody last looked at a namespace, no task had this id.
    looked: BTreeMap<NamespaceId, TaskId>,
    /// Requests whose answers promise something. A partner may be named while they are under way.
    asked: BTreeMap<RequestId, WorkflowKey>,
    /// Answers that wait for events in a buffer.
    buffered: BTreeMap<WorkflowKey, Vec<Waiting>>,
    /// Answers that wait until the partner has everything below a mark. Marks only grow.
    sent: BTreeMap<NamespaceId, VecDeque<(TaskId, Waiting)>>,
    /// When the caller of each is told to try again.
    due: BTreeSet<(Timestamp, RequestId)>,
}

/// Who confirms the writes of a namespace.
#[derive(Debug)]
struct Partner {
    name: ClusterName,
    /// What was answered before anybody waited for it: below this mark, and in the buffers of these workflows. `None`: not
    /// known before the queues are read.
    before: Option<(TaskId, BTreeSet<WorkflowKey>)>,
}

/// How the writes of a namespace are confirmed in a shard.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Confirmation {
    /// For whom answers wait.
    pub partner: Option<ClusterName>,
    /// Whether that has everything that callers were ever told of.
    pub is_complete: bool,
    /// For how long the first answer has waited.
    pub waits: Duration,
    /// Clusters that have everything that was there at the last look.
    pub near: Vec<ClusterName>,
}

#[derive(Debug)]
struct Waiting {
    request: RequestId,
    until: Timestamp,
    reply: Box<Reply>,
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
        let mut tasks = slot.runs.values().filter_map(|run| run.state.workflow_task.pending.as_ref());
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
    fn take(&mut self, namespace: NamespaceId) -> Vec<Waiting> {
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
    fn take_due(&mut self, now: Timestamp) -> Vec<RequestId> {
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

impl Shard {
    /// Who confirms the writes of a namespace from now on.
    pub(super) fn note_partner(&mut self, namespace: &Namespace) {
        let id = namespace.id;
        let is_active = namespace.is_active_in(self.topology.current());
        if is_active {
            self.confirmations.deposed.remove(&id);
        }
        match namespace.partner.as_ref().filter(|_| is_active) {
            Some(name) if self.confirmations.partners.get(&id).is_some_and(|known| known.name == *name) => {}
            Some(name) => {
                let partner = Partner { name: name.clone(), before: None };
                self.confirmations.partners.insert(id, partner);
            }
            None if self.confirmations.partners.remove(&id).is_none() => {}
            None => {
                if !is_active {
                    self.confirmations.deposed.insert(id);
                }
                for waiting in self.confirmations.take(id) {
                    match is_active {
                        true => self.storage.say(Output::Reply(waiting.request, waiting.reply)),
                        // The other side may not have it.
                        false => self.refuse_unconfirmed(waiting.request, TAKEN_OVER),
                    }
                }
            }
        }
    }

    /// An output is about to leave. Answers it unless it has to wait.
    pub(super) fn hold_unconfirmed(&mut self, output: Output) -> Option<Output> {
        let Output::Reply(request, reply) = output else { return Some(output) };
        let Some(workflow) = self.confirmations.asked.remove(&request) else {
            return Some(Output::Reply(request, reply));
        };
        let namespace = workflow.namespace;
        if reply.is_ok() && self.confirmations.deposed.contains(&namespace) {
            self.refuse_unconfirmed(request, TAKEN_OVER);
            return None;
        }
        let has_partner = self.confirmations.partners.contains_key(&namespace);
        if reply.is_err() || !has_partner || planted(Defect::PartnerIsNotWaitedFor) {
            return Some(Output::Reply(request, reply));
        }
        let until = self.confirmations.now + PATIENCE;
        self.confirmations.due.insert((until, request));
        let waiting = Waiting { request, until, reply };
        // What was buffered may just be written. Whether that succeeds is not known yet.
        let is_writing = self.slots.get(&workflow).is_some_and(|slot| matches!(slot.phase, Phase::Committing(_)));
        match is_writing || self.has_buffered(&workflow) {
            true => self.confirmations.buffered.entry(workflow).or_default().push(waiting),
            false => self.wait_for_partner(namespace, waiting),
        }
        self.look_at_confirmations();
        None
    }

    /// A workflow was written: nothing may be left in its buffer.
    pub(super) fn look_at_buffer(&mut self, workflow: &WorkflowKey) {
        let partner = self.confirmations.partners.get(&workflow.namespace);
        let is_older =
            partner.and_then(|partner| partner.before.as_ref()).is_some_and(|(_, old)| old.contains(workflow));
        if !is_older && !self.confirmations.waits_at(workflow) || self.has_buffered(workflow) {
            return;
        }
        let end = self.storage.drawn_end();
        if let Some(partner) = self.confirmations.partners.get_mut(&workflow.namespace)
            && let Some((mark, old)) = &mut partner.before
            && old.remove(workflow)
        {
            *mark = end;
        }
        for waiting in self.confirmations.buffered.remove(workflow).into_iter().flatten() {
            self.wait_for_partner(workflow.namespace, waiting);
        }
    }

    /// A turn has written nothing. Answers may have waited for a write before it that failed.
    pub(super) fn look_at_buffer_again(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if self.confirmations.waits_at(workflow) {
            self.look_at_buffer(workflow);
            self.look_at_confirmations();
            self.pump_soon(now);
        }
    }

    fn wait_for_partner(&mut self, namespace: NamespaceId, waiting: Waiting) {
        let mark = self.storage.drawn_end();
        self.confirmations.sent.entry(namespace).or_default().push_back((mark, waiting));
    }

    /// Whether a run of a workflow has events that are not sent to peers yet.
    fn has_buffered(&self, workflow: &WorkflowKey) -> bool {
        match self.slots.get(workflow).filter(|slot| !slot.runs.is_empty()) {
            Some(slot) => slot.runs.values().any(|run| !run.state.local.buffered.is_empty()),
            None => self.queues.with_a_worker(workflow.namespace).any(|run| run.workflow == *workflow),
        }
    }

    /// Let out the answers of which the partner has everything.
    pub(super) fn look_at_confirmations(&mut self) {
        if self.confirmations.sent.is_empty() {
            return;
        }
        let mut confirmed = Vec::new();
        for (namespace, queue) in &self.confirmations.sent {
            let Some(partner) = self.confirmations.partners.get(namespace) else { continue };
            let is_there = |(mark, _): &&(TaskId, Waiting)| self.has_applied(&partner.name, *namespace, *mark);
            let count = queue.iter().take_while(is_there).count();
            if count > 0 {
                confirmed.push((*namespace, count));
            }
        }
        for (namespace, count) in confirmed {
            let queue = self.confirmations.sent.entry(namespace).or_default();
            for (_, waiting) in queue.drain(..count).collect::<Vec<_>>() {
                self.confirmations.due.remove(&(waiting.until, waiting.request));
                self.storage.say(Output::Reply(waiting.request, waiting.reply));
            }
        }
        self.confirmations.sent.retain(|_, queue| !queue.is_empty());
    }

    /// How the writes of a namespace are confirmed. `None`: it is not known yet.
    pub fn confirmation(&mut self, now: Timestamp, namespace: NamespaceId) -> Option<Confirmation> {
        if !self.queues_read {
            return None;
        }
        let end = self.storage.drawn_end();
        if let Some(partner) = self.confirmations.partners.get(&namespace)
            && partner.before.is_none()
        {
            let keys: BTreeSet<_> = self.queues.with_a_worker(namespace).map(|run| run.workflow.clone()).collect();
            let buffered = keys.into_iter().filter(|key| self.has_buffered(key)).collect();
            if let Some(partner) = self.confirmations.partners.get_mut(&namespace) {
                partner.before = Some((end, buffered));
            }
        }
        let looked = self.confirmations.looked.insert(namespace, end);
        let has = |name: &ClusterName, mark: TaskId| self.has_applied(name, namespace, mark);
        let peers = self.namespaces.get(&namespace).into_iter().flat_map(|record| &record.clusters);
        let near = peers.filter(|name| looked.is_some_and(|mark| has(name, mark))).cloned().collect();
        let partner = self.confirmations.partners.get(&namespace);
        let before = partner.and_then(|partner| Some((&partner.name, partner.before.as_ref()?)));
        let first = self.confirmations.sent.get(&namespace).and_then(|queue| queue.front());
        Some(Confirmation {
            partner: partner.map(|partner| partner.name.clone()),
            is_complete: before.is_some_and(|(name, (mark, old))| old.is_empty() && has(name, *mark)),
            waits: first.map_or(Duration::ZERO, |(_, waiting)| PATIENCE.saturating_sub(waiting.until.since(now))),
            near,
        })
    }

    /// Tell callers to try again whose answers were not confirmed in time. If they do, what they wanted counts once.
    pub(super) fn end_overdue_confirmations(&mut self, now: Timestamp) {
        for request in self.confirmations.take_due(now) {
            self.refuse_unconfirmed(request, "the other cluster that has to confirm it does not answer");
        }
    }

    fn refuse_unconfirmed(&mut self, request: RequestId, why: &str) {
        self.storage.refuse(request, Failure::Unavailable(format!("it is written here, but {why}; try again")));
    }
}

const TAKEN_OVER: &str = "another cluster took over meanwhile";

/// How long an answer waits for a partner. Callers usually wait at least as long.
const PATIENCE: Duration = Duration::from_secs(5);
