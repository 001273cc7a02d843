//! A namespace is being handed over: what this shard holds back, and when it reports that the new side has everything.
//!
//! While writes are held back, requests and timers wait at their workflow, in order. What peers send is still applied,
//! and reads are answered. Events that were buffered behind started workflow tasks are written. Once no write is under
//! way, the next task id is noted as a mark: everything of the namespace has a lower id, whatever other namespaces
//! write meanwhile. When the new side has acknowledged every stream up to the mark, the shard reports that, once.
//!
//! Writes go on when the namespace's record says so, when the namespace is active elsewhere, or when the time in the
//! record is over. So they go on even if whoever asked for the pause is gone.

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
    /// A namespace is to be handed over to this cluster: report when it is near.
    pub fn watch_handover(&mut self, namespace: NamespaceId, to: ClusterName) {
        self.failover.handovers.approaching.insert(namespace, to);
        self.look_at_handovers();
    }

    /// Hold writes back, or stop doing so, as the record of a namespace says. Answers whether a pause has just ended.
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

    /// End pauses whose time is over, and answer requests that have waited for too long.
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

    /// Report what has changed about namespaces that are being handed over.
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
        // A full resend writes tasks above a mark that was noted before.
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

    /// Another host may have taken the shard and write for these namespaces. Only a write of ours proves that none has.
    fn prove_drained(&mut self, drained: Vec<Drain>) {
        if drained.is_empty() {
            return;
        }
        let Some(transaction) = self.storage.transaction() else { return };
        self.storage.write(transaction, InFlight { drained, ..InFlight::without_ids() });
    }

    /// The new side has everything of these namespaces. Meanwhile the pause may have ended and another one begun.
    pub(in crate::shard) fn on_drain_proved(&mut self, drained: &[Drain]) {
        for drain in drained {
            if self.failover.handovers.held.get(&drain.namespace).is_some_and(|held| held.number == drain.pause) {
                self.storage.say(Output::Handover(drain.namespace, HandoverProgress::Drained));
            }
        }
    }

    /// The proof failed.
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

    /// Tell waiting requests to try again. Everything else waits on.
    fn send_away(&mut self, id: NamespaceId) {
        let name = self.namespaces.get(&id).map(|namespace| namespace.name.clone()).unwrap_or_default();
        for request in self.workflows.take_requests_in(id) {
            let text = format!("namespace {name} is being handed over to another cluster; try again");
            self.storage.refuse(request, Failure::Unavailable(text));
        }
    }
}

/// How long a request waits for a handover. Callers usually wait at least as long.
const PATIENCE: Duration = Duration::from_secs(3);
