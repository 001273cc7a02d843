//! Synchronous replication: holds a reply until another cluster has the write that it acknowledges.
//!
//! A namespace may have a *synchronous replica*: a cluster that must have every write before it is acknowledged to a
//! caller. A reply is then held until the replica has acknowledged everything that was written before it. Events that
//! are buffered behind a started workflow task are not replicated yet, so the reply also waits until they are flushed.

use alloc::{collections::BTreeSet, format, vec::Vec};
use core::time::Duration;

use super::confirmations::{Partner, Waiting};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, TaskId, WorkflowKey},
    io::{Failure, Output, RequestId},
    namespace::Namespace,
    shard::{Shard, status::Confirmation, workflows::Slot},
    time::Timestamp,
    version::ClusterName,
};

impl Shard {
    /// Updates the namespace's synchronous replica from its record.
    pub(in crate::shard) fn note_partner(&mut self, namespace: &Namespace) {
        let id = namespace.id;
        let is_active = namespace.is_active_in(self.topology.current());
        if is_active {
            self.failover.confirmations.deposed.remove(&id);
        }
        match namespace.partner.as_ref().filter(|_| is_active) {
            Some(name) if self.failover.confirmations.partners.get(&id).is_some_and(|known| known.name == *name) => {}
            Some(name) => {
                let partner = Partner { name: name.clone(), before: None };
                self.failover.confirmations.partners.insert(id, partner);
            }
            None if self.failover.confirmations.partners.remove(&id).is_none() => {}
            None => {
                if !is_active {
                    self.failover.confirmations.deposed.insert(id);
                }
                for waiting in self.failover.confirmations.take(id) {
                    match is_active {
                        true => self.storage.say(Output::Reply(waiting.request, waiting.reply)),
                        // The new active cluster may not have the write.
                        false => self.refuse_unconfirmed(waiting.request, TAKEN_OVER),
                    }
                }
            }
        }
    }

    /// Returns the output, unless it is a reply that must wait for the synchronous replica.
    pub(in crate::shard) fn hold_unconfirmed(&mut self, output: Output) -> Option<Output> {
        let Output::Reply(request, reply) = output else { return Some(output) };
        let Some(workflow) = self.failover.confirmations.asked.remove(&request) else {
            return Some(Output::Reply(request, reply));
        };
        let namespace = workflow.namespace;
        if reply.is_ok() && self.failover.confirmations.deposed.contains(&namespace) {
            self.refuse_unconfirmed(request, TAKEN_OVER);
            return None;
        }
        let has_partner = self.failover.confirmations.partners.contains_key(&namespace);
        if reply.is_err() || !has_partner || planted(Defect::PartnerIsNotWaitedFor) {
            return Some(Output::Reply(request, reply));
        }
        let until = self.failover.confirmations.now + PATIENCE;
        self.failover.confirmations.due.insert((until, request));
        let waiting = Waiting { request, until, reply };
        // The write in flight may be flushing the buffer, and may still fail.
        let is_writing = self.workflows.get(&workflow).is_some_and(Slot::is_writing);
        match is_writing || self.has_buffered(&workflow) {
            true => self.failover.confirmations.buffered.entry(workflow).or_default().push(waiting),
            false => self.wait_for_partner(namespace, waiting),
        }
        self.look_at_confirmations();
        None
    }

    /// Checks after a write whether the workflow's event buffer is empty. If so, its replies start waiting for the
    /// replica's acknowledgement.
    pub(in crate::shard) fn look_at_buffer(&mut self, workflow: &WorkflowKey) {
        let partner = self.failover.confirmations.partners.get(&workflow.namespace);
        let is_older =
            partner.and_then(|partner| partner.before.as_ref()).is_some_and(|(_, old)| old.contains(workflow));
        if !is_older && !self.failover.confirmations.waits_at(workflow) || self.has_buffered(workflow) {
            return;
        }
        let end = self.storage.drawn_end();
        if let Some(partner) = self.failover.confirmations.partners.get_mut(&workflow.namespace)
            && let Some((mark, old)) = &mut partner.before
            && old.remove(workflow)
        {
            *mark = end;
        }
        for waiting in self.failover.confirmations.buffered.remove(workflow).into_iter().flatten() {
            self.wait_for_partner(workflow.namespace, waiting);
        }
    }

    /// Checks the buffer after a turn that wrote nothing. Replies may have been waiting for an earlier write that
    /// failed.
    pub(in crate::shard) fn look_at_buffer_again(&mut self, now: Timestamp, workflow: &WorkflowKey) {
        if self.failover.confirmations.waits_at(workflow) {
            self.look_at_buffer(workflow);
            self.look_at_confirmations();
            self.pump_soon(now);
        }
    }

    fn wait_for_partner(&mut self, namespace: NamespaceId, waiting: Waiting) {
        let mark = self.storage.drawn_end();
        self.failover.confirmations.sent.entry(namespace).or_default().push_back((mark, waiting));
    }

    /// Whether a run of the workflow has buffered events, which are not replicated yet.
    fn has_buffered(&self, workflow: &WorkflowKey) -> bool {
        match self.workflows.get(workflow).filter(|slot| slot.runs().next().is_some()) {
            Some(slot) => slot.runs().any(|run| !run.state.local.buffered.is_empty()),
            None => self.queues.with_a_worker(workflow.namespace).any(|run| run.workflow == *workflow),
        }
    }

    /// Emits the held replies whose writes the synchronous replica has applied.
    pub(super) fn look_at_confirmations(&mut self) {
        if self.failover.confirmations.sent.is_empty() {
            return;
        }
        let mut confirmed = Vec::new();
        for (namespace, queue) in &self.failover.confirmations.sent {
            let Some(partner) = self.failover.confirmations.partners.get(namespace) else { continue };
            let is_there = |(mark, _): &&(TaskId, Waiting)| self.has_applied(&partner.name, *namespace, *mark);
            let count = queue.iter().take_while(is_there).count();
            if count > 0 {
                confirmed.push((*namespace, count));
            }
        }
        for (namespace, count) in confirmed {
            let queue = self.failover.confirmations.sent.entry(namespace).or_default();
            for (_, waiting) in queue.drain(..count).collect::<Vec<_>>() {
                self.failover.confirmations.due.remove(&(waiting.until, waiting.request));
                self.storage.say(Output::Reply(waiting.request, waiting.reply));
            }
        }
        self.failover.confirmations.sent.retain(|_, queue| !queue.is_empty());
    }

    /// Returns the namespace's synchronous replication status, or `None` if it is not known yet.
    pub fn confirmation(&mut self, now: Timestamp, namespace: NamespaceId) -> Option<Confirmation> {
        if !self.queues_read {
            return None;
        }
        let end = self.storage.drawn_end();
        if let Some(partner) = self.failover.confirmations.partners.get(&namespace)
            && partner.before.is_none()
        {
            let keys: BTreeSet<_> = self.queues.with_a_worker(namespace).map(|run| run.workflow.clone()).collect();
            let buffered = keys.into_iter().filter(|key| self.has_buffered(key)).collect();
            if let Some(partner) = self.failover.confirmations.partners.get_mut(&namespace) {
                partner.before = Some((end, buffered));
            }
        }
        let looked = self.failover.confirmations.looked.insert(namespace, end);
        let has = |name: &ClusterName, mark: TaskId| self.has_applied(name, namespace, mark);
        let peers = self.namespaces.get(&namespace).into_iter().flat_map(|record| &record.clusters);
        let near = peers.filter(|name| looked.is_some_and(|mark| has(name, mark))).cloned().collect();
        let partner = self.failover.confirmations.partners.get(&namespace);
        let before = partner.and_then(|partner| Some((&partner.name, partner.before.as_ref()?)));
        let first = self.failover.confirmations.sent.get(&namespace).and_then(|queue| queue.front());
        Some(Confirmation {
            partner: partner.map(|partner| partner.name.clone()),
            is_complete: before.is_some_and(|(name, (mark, old))| old.is_empty() && has(name, *mark)),
            waits: first.map_or(Duration::ZERO, |(_, waiting)| PATIENCE.saturating_sub(waiting.until.since(now))),
            near,
        })
    }

    /// Fails the replies that were not confirmed in time with a retryable error. A retried request takes effect only
    /// once.
    pub(in crate::shard) fn end_overdue_confirmations(&mut self, now: Timestamp) {
        for request in self.failover.confirmations.take_due(now) {
            self.refuse_unconfirmed(request, "the synchronous replica did not confirm it in time");
        }
    }

    fn refuse_unconfirmed(&mut self, request: RequestId, why: &str) {
        self.storage.refuse(
            request,
            Failure::Unavailable(format!("the write is durable in this cluster, but {why}; try again")),
        );
    }
}

const TAKEN_OVER: &str = "another cluster has taken over the namespace";
/// How long a reply is held for a synchronous replica. Callers' deadlines are usually at least as long.
const PATIENCE: Duration = Duration::from_secs(5);
