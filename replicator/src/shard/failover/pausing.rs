//! Handover of a namespace: what this shard pauses, and when it reports that the target cluster has caught up.
//!
//! While writes are paused, requests and timers stay parked at their workflow, in order. Peers' tasks are still
//! applied, and reads are served. Events that were buffered behind started workflow tasks are flushed. Once no write is
//! in flight, the next task id is recorded as a watermark: every task of the namespace has a lower id, whatever other
//! namespaces write meanwhile. When the target cluster has acknowledged every stream up to the watermark, the shard
//! reports the namespace as drained, once.
//!
//! Writes resume when the namespace record says so, when the namespace is active elsewhere, or when the expiry time in
//! the record has passed. So they resume even if the initiator of the pause is gone.

use alloc::{format, vec::Vec};
use core::time::Duration;

use super::handovers::Held;
use crate::{
    ids::NamespaceId,
    io::{Failure, HandoverProgress, Output},
    namespace::Namespace,
    shard::{
        Shard,
        in_flight::{Drain, InFlight},
    },
    time::Timestamp,
    version::ClusterName,
};

impl Shard {
    /// Starts watching a handover to the cluster `to`. The shard reports when that cluster has nearly caught up.
    pub fn watch_handover(&mut self, namespace: NamespaceId, to: ClusterName) {
        self.failover.handovers.approaching.insert(namespace, to);
        self.look_at_handovers();
    }

    /// Pauses or resumes writes according to the namespace record. Returns whether a pause has just ended.
    pub(in crate::shard) fn note_pause(&mut self, now: Timestamp, namespace: &Namespace) -> bool {
        let id = namespace.id;
        let is_active = namespace.is_active_in(self.topology.current());
        let pause = namespace.replication_state.pause().filter(|pause| is_active && now < pause.until);
        let Some(pause) = pause else {
            self.failover.handovers.approaching.retain(|approaching, _| is_active || *approaching != id);
            return self.failover.handovers.held.remove(&id).is_some();
        };
        self.failover.handovers.pauses += 1;
        if let Some(held) = self.failover.handovers.held.get_mut(&id) {
            if held.pause.to != pause.to {
                (held.number, held.is_drained) = (self.failover.handovers.pauses, false);
            }
            held.pause = pause.clone();
            return false;
        }
        let (number, pause) = (self.failover.handovers.pauses, pause.clone());
        let held = Held { number, pause, patience: now + PATIENCE, mark: None, is_drained: false };
        self.failover.handovers.held.insert(id, held);
        self.write_buffered(now, id);
        false
    }

    /// Ends the pauses that have expired, and fails the requests that have been parked for too long.
    pub(in crate::shard) fn end_overdue_pauses(&mut self, now: Timestamp) {
        let over = self.failover.handovers.held.iter().filter(|(_, held)| held.pause.until <= now).map(|(id, _)| *id);
        for id in over.collect::<Vec<_>>() {
            self.failover.handovers.held.remove(&id);
            self.advance_all(now, id);
        }
        let mut tired = Vec::new();
        for (id, held) in self.failover.handovers.held.iter_mut().filter(|(_, held)| held.patience <= now) {
            held.patience = now + PATIENCE;
            tired.push(*id);
        }
        for id in tired {
            self.send_away(id);
        }
    }

    /// Reports the progress of the handovers.
    pub(in crate::shard) fn look_at_handovers(&mut self) {
        self.look_at_confirmations();
        if self.failover.handovers.approaching.is_empty() && self.failover.handovers.held.is_empty() {
            return;
        }
        let near =
            self.failover.handovers.approaching.iter().filter(|(id, to)| self.is_near(to, **id)).map(|(id, _)| *id);
        for id in near.collect::<Vec<_>>() {
            self.failover.handovers.approaching.remove(&id);
            self.storage.say(Output::Handover(id, HandoverProgress::Near));
        }
        if !self.is_ready() {
            return;
        }
        // A resync writes tasks above any watermark that was recorded earlier.
        let resent: Vec<NamespaceId> = (self.failover.handovers.held.iter())
            .filter(|(id, held)| held.pause.to.as_ref().is_some_and(|to| self.is_seeding(to, **id)))
            .map(|(id, _)| *id)
            .collect();
        for id in &resent {
            self.failover.handovers.held.entry(*id).and_modify(|held| held.mark = None);
        }
        let is_quiet_in = |id: &NamespaceId| !resent.contains(id) && self.workflows.is_quiet_in(*id);
        let quiet = self.failover.handovers.held.iter().filter(|(id, held)| held.mark.is_none() && is_quiet_in(id));
        let quiet: Vec<_> = quiet.map(|(id, _)| *id).collect();
        let end = self.storage.drawn_end();
        for id in quiet {
            self.failover.handovers.held.entry(id).and_modify(|held| held.mark = Some(end));
        }
        let drained =
            self.failover.handovers.held.iter().filter(|(id, held)| !held.is_drained && self.has_all(**id, held));
        let drained: Vec<_> = drained.map(|(id, held)| Drain { namespace: *id, pause: held.number }).collect();
        for drain in &drained {
            self.failover.handovers.held.entry(drain.namespace).and_modify(|held| held.is_drained = true);
        }
        match self.has_rivals {
            true => self.prove_drained(drained),
            false => self.on_drain_proved(&drained),
        }
    }

    /// Another host may have taken the shard and be writing for these namespaces. Only a fenced write proves that none
    /// has.
    fn prove_drained(&mut self, drained: Vec<Drain>) {
        if drained.is_empty() {
            return;
        }
        let Some(transaction) = self.storage.transaction() else { return };
        self.storage.write(transaction, InFlight { drained, ..InFlight::without_ids() });
    }

    /// Reports these namespaces as drained, unless their pause has ended meanwhile. Another pause may have begun since.
    pub(in crate::shard) fn on_drain_proved(&mut self, drained: &[Drain]) {
        for drain in drained {
            if self.failover.handovers.held.get(&drain.namespace).is_some_and(|held| held.number == drain.pause) {
                self.storage.say(Output::Handover(drain.namespace, HandoverProgress::Drained));
            }
        }
    }

    /// Handles the failure of the write that was to prove ownership.
    pub(in crate::shard) fn on_drain_not_proved(&mut self, drained: &[Drain]) {
        for drain in drained {
            let held = self.failover.handovers.held.get_mut(&drain.namespace).filter(|held| held.number == drain.pause);
            if let Some(held) = held {
                held.is_drained = false;
            }
        }
    }

    fn has_all(&self, id: NamespaceId, held: &Held) -> bool {
        let (Some(mark), Some(to)) = (held.mark, &held.pause.to) else { return false };
        self.has_acknowledged(to, id, mark)
    }

    /// Fails the namespace's parked requests with a retryable error. All other work stays parked.
    fn send_away(&mut self, id: NamespaceId) {
        let name = self.namespaces.get(&id).map(|namespace| namespace.name.clone()).unwrap_or_default();
        for request in self.workflows.take_requests_in(id) {
            let text = format!("namespace {name} is being handed over to another cluster; try again");
            self.storage.refuse(request, Failure::Unavailable(text));
        }
    }
}

/// How long a request stays parked during a handover. Callers' deadlines are usually at least as long.
const PATIENCE: Duration = Duration::from_secs(3);
