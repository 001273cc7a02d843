//! A namespace is being handed over: what this shard holds back, and when it reports that the new side has everything.
//!
//! While writes are held back, requests and timers wait at their workflow, in order. What peers send is still applied,
//! and reads are answered. Events that were buffered behind started workflow tasks are written. Once no write is under
//! way, the next task id is noted as a mark: everything of the namespace has a lower id, whatever other namespaces
//! write meanwhile. When the new side has acknowledged every stream up to the mark, the shard reports that, once.
//!
//! Writes go on when the namespace's record says so, when the namespace is active elsewhere, or when the time in the
//! record is over. So they go on even if whoever asked for the pause is gone.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    vec::Vec,
};
use core::time::Duration;

use super::{
    Shard,
    flight::InFlight,
    slot::{Phase, Slot},
    work::Work,
};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, RunKey, TaskId},
    io::{Call, Failure, HandoverProgress, Output},
    namespace::{Namespace, Pause},
    stream::Source,
    time::Timestamp,
    version::ClusterName,
};

/// Namespaces that are being handed over.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// The new side of each, until this shard has reported that it is near.
    approaching: BTreeMap<NamespaceId, ClusterName>,
    /// Namespaces whose writes are held back.
    held: BTreeMap<NamespaceId, Held>,
    /// Pauses so far; numbers them.
    pauses: u64,
}

/// One pause of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Drain {
    namespace: NamespaceId,
    pause: u64,
}

/// A pause of a namespace's writes.
#[derive(Debug)]
struct Held {
    /// Names this pause among those of the shard.
    number: u64,
    /// For whom and until when.
    pause: Pause,
    /// When waiting requests are answered with "try again", so that none waits longer than its caller.
    patience: Timestamp,
    /// Everything that was written for the namespace has a lower id. `None` while a write is under way.
    mark: Option<TaskId>,
    /// Whether it was reported that the new side has everything.
    is_drained: bool,
}

impl Handovers {
    /// Whether writes of the namespace are held back.
    pub(super) fn holds(&self, namespace: NamespaceId) -> bool {
        self.held.contains_key(&namespace)
    }

    /// Whether a handover waits for peers to acknowledge.
    pub(super) fn is_urgent(&self) -> bool {
        self.held.values().any(|held| !held.is_drained)
    }

    /// When something is due.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.held.values().map(|held| held.pause.until.min(held.patience)).min()
    }

    /// The shard was lost: the outcome of the writes under way is unknown.
    pub(super) fn forget_marks(&mut self) {
        self.held.values_mut().for_each(|held| held.mark = None);
    }
}

impl Shard {
    /// A namespace is to be handed over to this cluster: report when it is near.
    pub fn watch_handover(&mut self, namespace: NamespaceId, to: ClusterName) {
        self.handovers.approaching.insert(namespace, to);
        self.look_at_handovers();
    }

    /// Hold writes back, or stop doing so, as the record of a namespace says. Answers whether a pause has just ended.
    pub(super) fn note_pause(&mut self, now: Timestamp, namespace: &Namespace) -> bool {
        let id = namespace.id;
        let is_active = namespace.is_active_in(self.topology.current());
        let pause = namespace.replication_state.pause().filter(|pause| is_active && now < pause.until);
        let Some(pause) = pause else {
            self.handovers.approaching.retain(|approaching, _| is_active || *approaching != id);
            return self.handovers.held.remove(&id).is_some();
        };
        self.handovers.pauses += 1;
        if let Some(held) = self.handovers.held.get_mut(&id) {
            if held.pause.to != pause.to {
                (held.number, held.is_drained) = (self.handovers.pauses, false);
            }
            held.pause = pause.clone();
            return false;
        }
        let (number, pause) = (self.handovers.pauses, pause.clone());
        let held = Held { number, pause, patience: now + PATIENCE, mark: None, is_drained: false };
        self.handovers.held.insert(id, held);
        self.write_buffered(now, id);
        false
    }

    /// Write the events that are buffered behind started workflow tasks: until then they are not sent to peers. A run
    /// that is not in memory is found by the timeout of its workflow task.
    pub(super) fn write_buffered(&mut self, now: Timestamp, id: NamespaceId) {
        if planted(Defect::KeptBackIsForgotten) {
            return;
        }
        let mut kept_back: BTreeSet<RunKey> = BTreeSet::new();
        for (_, slot) in self.slots_of(id) {
            let runs = slot.runs.values().filter(|run| !run.state.local.buffered.is_empty());
            kept_back.extend(runs.map(|run| run.state.run.clone()));
        }
        // While a write is under way, the run is as it will be if that succeeds.
        let is_certain = |slot: &Slot| !matches!(slot.phase, Phase::Committing(_));
        let is_known = |run: &&RunKey| {
            self.slots.get(&run.workflow).is_some_and(|slot| is_certain(slot) && slot.runs.contains_key(&run.run))
        };
        kept_back.extend(self.queues.with_a_worker(id).filter(|run| !is_known(run)).cloned());
        for run in kept_back {
            self.park(now, run.workflow.clone(), Work::Moved(run));
        }
    }

    /// End pauses whose time is over, and answer requests that have waited for too long.
    pub(super) fn end_overdue_pauses(&mut self, now: Timestamp) {
        let over = self.handovers.held.iter().filter(|(_, held)| held.pause.until <= now).map(|(id, _)| *id);
        for id in over.collect::<Vec<_>>() {
            self.handovers.held.remove(&id);
            self.advance_all(now, id);
        }
        let mut tired = Vec::new();
        for (id, held) in self.handovers.held.iter_mut().filter(|(_, held)| held.patience <= now) {
            held.patience = now + PATIENCE;
            tired.push(*id);
        }
        for id in tired {
            self.send_away(id);
        }
    }

    /// Every workflow of the namespace may go on.
    pub(super) fn advance_all(&mut self, now: Timestamp, id: NamespaceId) {
        for key in self.parked_slots_of(id) {
            self.advance(now, &key);
        }
    }

    /// Report what has changed about namespaces that are being handed over.
    pub(super) fn look_at_handovers(&mut self) {
        self.look_at_confirmations();
        if self.handovers.approaching.is_empty() && self.handovers.held.is_empty() {
            return;
        }
        let near = self.handovers.approaching.iter().filter(|(id, to)| self.is_near(to, **id)).map(|(id, _)| *id);
        for id in near.collect::<Vec<_>>() {
            self.handovers.approaching.remove(&id);
            self.storage.say(Output::Handover(id, HandoverProgress::Near));
        }
        if !self.is_ready() {
            return;
        }
        // A full resend writes tasks above a mark that was noted before.
        let resent: Vec<NamespaceId> = (self.handovers.held.iter())
            .filter(|(id, held)| held.pause.to.as_ref().is_some_and(|to| self.is_seeding(to, **id)))
            .map(|(id, _)| *id)
            .collect();
        for id in &resent {
            self.handovers.held.entry(*id).and_modify(|held| held.mark = None);
        }
        let is_quiet_in = |id: &NamespaceId| !resent.contains(id) && self.is_quiet_in(*id);
        let quiet = self.handovers.held.iter().filter(|(id, held)| held.mark.is_none() && is_quiet_in(id));
        let quiet: Vec<_> = quiet.map(|(id, _)| *id).collect();
        let end = self.storage.drawn_end();
        for id in quiet {
            self.handovers.held.entry(id).and_modify(|held| held.mark = Some(end));
        }
        let drained = self.handovers.held.iter().filter(|(id, held)| !held.is_drained && self.has_all(**id, held));
        let drained: Vec<_> = drained.map(|(id, held)| Drain { namespace: *id, pause: held.number }).collect();
        for drain in &drained {
            self.handovers.held.entry(drain.namespace).and_modify(|held| held.is_drained = true);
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
    pub(super) fn on_drain_proved(&mut self, drained: &[Drain]) {
        for drain in drained {
            if self.handovers.held.get(&drain.namespace).is_some_and(|held| held.number == drain.pause) {
                self.storage.say(Output::Handover(drain.namespace, HandoverProgress::Drained));
            }
        }
    }

    /// The proof failed.
    pub(super) fn on_drain_not_proved(&mut self, drained: &[Drain]) {
        for drain in drained {
            let held = self.handovers.held.get_mut(&drain.namespace).filter(|held| held.number == drain.pause);
            if let Some(held) = held {
                held.is_drained = false;
            }
        }
    }

    /// Whether no write is under way here for a namespace, and no buffered events are still to be written.
    pub(super) fn is_quiet_in(&self, id: NamespaceId) -> bool {
        self.slots_of(id).all(|(_, slot)| Self::is_quiet(slot))
    }

    /// Whether a cluster will have everything of a namespace in a moment.
    fn is_near(&self, to: &ClusterName, id: NamespaceId) -> bool {
        let mut streams = self.sources_to(to).peekable();
        let is_near = |source: &Source| {
            self.replication.floor() <= source.acked && source.is_within(NEAR, self.replication.memory_floor())
        };
        self.is_ready() && streams.peek().is_some() && streams.all(is_near) && !self.is_seeding(to, id)
    }

    /// Whether a cluster is getting a full resend of a namespace, or was out of it and has to ask for one. Then its
    /// acknowledgements do not show that it has everything.
    pub(super) fn is_seeding(&self, to: &ClusterName, id: NamespaceId) -> bool {
        self.topology.id_of(to).is_some_and(|cluster| {
            self.memberships.was_out(cluster, id)
                || self.seeders.namespaces_to(cluster).any(|namespace| namespace == id)
        })
    }

    fn has_all(&self, id: NamespaceId, held: &Held) -> bool {
        let (Some(mark), Some(to)) = (held.mark, &held.pause.to) else { return false };
        let mut streams = self.sources_to(to).peekable();
        streams.peek().is_some() && streams.all(|source| source.has_all(id, mark))
    }

    fn sources_to(&self, to: &ClusterName) -> impl Iterator<Item = &Source> {
        let cluster = self.topology.id_of(to);
        self.sources.values().filter(move |source| Some(source.key.cluster) == cluster)
    }

    /// Tell waiting requests to try again. Everything else waits on.
    fn send_away(&mut self, id: NamespaceId) {
        let name = self.namespaces.get(&id).map(|namespace| namespace.name.clone()).unwrap_or_default();
        for key in self.parked_slots_of(id) {
            let Some(slot) = self.slots.get_mut(&key) else { continue };
            let (requests, rest): (VecDeque<_>, VecDeque<_>) =
                core::mem::take(&mut slot.parked).into_iter().partition(|work| matches!(work, Work::Request(..)));
            slot.parked = rest;
            for work in requests {
                if let Work::Request(request, _) = work {
                    let text = format!("namespace {name} is being handed over to another cluster; try again");
                    self.storage.refuse(request, Failure::Unavailable(text));
                }
            }
        }
    }
}

/// Whether work goes on while writes of its namespace are held back: replication in both directions, buffered events,
/// and reads.
pub(super) fn goes_on(work: &Work) -> bool {
    match work {
        Work::Incoming(_) | Work::Moved(..) | Work::Seed(..) | Work::Look => true,
        Work::Request(_, request) => {
            matches!(
                request.call,
                Call::View | Call::Describe | Call::DescribeActivityExecution | Call::DescribeOperation
            )
        }
        Work::Task(_) | Work::Called(..) | Work::Delivered(..) | Work::Call(_) => false,
    }
}

/// A peer is near when no stream has more unacknowledged tasks than this. It applies them in a fraction of a second.
const NEAR: usize = 1024;
/// How long a request waits for a handover. Callers usually wait at least as long.
const PATIENCE: Duration = Duration::from_secs(3);
