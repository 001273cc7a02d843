//! The workflow cache, and the turns in which a workflow's parked work is decided.
//!
//! Workflows are looked up by key, accounted in bytes, and evicted when the cache exceeds its limit. An evicted
//! workflow is in the store, and is reloaded on demand. A slot with I/O in flight, parked work or waiting callers is
//! never evicted. It still counts towards the limit, so other slots are evicted in its place.

mod admission;
mod deciding;
mod fetching;
mod loading;
mod parking;
mod redirections;
mod removing;
mod slot;
mod turn;
mod waiting;

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map},
    vec::Vec,
};

use crate::{
    ids::{NamespaceId, WorkflowKey},
    time::Timestamp,
};

pub(crate) use self::slot::Slot;

/// The workflows of a shard that are in memory.
#[derive(Debug)]
pub(crate) struct Workflows {
    slots: BTreeMap<WorkflowKey, Slot>,
    /// All workflows, least recently used first.
    by_use: BTreeMap<u64, WorkflowKey>,
    /// The most recently closed workflows, oldest first.
    finished: VecDeque<WorkflowKey>,
    /// The access counter that orders the slots.
    uses: u64,
    /// The sum of the slots' last estimated sizes, in bytes.
    weight: usize,
    /// The limit on that sum.
    limit: usize,
    /// The number of evicted slots.
    evicted: u64,
    /// Workflows whose read or write failed, ordered by retry time.
    retries: BTreeSet<(Timestamp, WorkflowKey)>,
}

impl Workflows {
    /// Creates an empty cache.
    pub(crate) fn new() -> Self {
        Self {
            slots: BTreeMap::new(),
            by_use: BTreeMap::new(),
            finished: VecDeque::new(),
            uses: 0,
            weight: 0,
            limit: LIMIT,
            evicted: 0,
            retries: BTreeSet::new(),
        }
    }

    /// Returns a workflow's slot, if it is in memory.
    pub(crate) fn get(&self, key: &WorkflowKey) -> Option<&Slot> {
        self.slots.get(key)
    }

    /// Returns a workflow's slot mutably, if it is in memory.
    fn get_mut(&mut self, key: &WorkflowKey) -> Option<&mut Slot> {
        self.slots.get_mut(key)
    }

    /// Returns a workflow's slot, creating it if necessary, and marks it as most recently used.
    fn at(&mut self, key: &WorkflowKey) -> &mut Slot {
        self.uses += 1;
        let slot = self.slots.entry(key.clone()).or_default();
        self.by_use.remove(&slot.used);
        self.by_use.insert(self.uses, key.clone());
        slot.used = self.uses;
        slot
    }

    /// All slots, in key order.
    pub(crate) fn iter(&self) -> btree_map::Iter<'_, WorkflowKey, Slot> {
        self.slots.iter()
    }

    /// The slots of a namespace. There may be thousands, of which only some have work.
    pub(crate) fn of_namespace(&self, namespace: NamespaceId) -> impl Iterator<Item = (&WorkflowKey, &Slot)> {
        let first = WorkflowKey { namespace, workflow: "".into() };
        self.slots.range(first..).take_while(move |(key, _)| key.namespace == namespace)
    }

    /// The number of slots.
    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The estimated size of all slots, in bytes.
    pub(crate) fn weight(&self) -> usize {
        self.weight
    }

    /// The number of evicted slots.
    pub(crate) fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Sets the size limit, in bytes.
    pub(crate) fn limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Updates a slot's estimated size after its loaded state has changed.
    fn weigh(&mut self, key: &WorkflowKey) {
        if let Some(slot) = self.slots.get_mut(key) {
            let weight = slot.weight(key);
            self.weight = self.weight - slot.weighed + weight;
            slot.weighed = weight;
        }
    }

    /// Evicts the least recently used slots until the cache is within its limit, and returns their keys. The number of
    /// slots that are examined is bounded. Those that are busy or pinned move to the end, so the next call examines
    /// others.
    fn evict(&mut self, looks: usize, stays: impl Fn(&WorkflowKey, &Slot) -> bool) -> Vec<WorkflowKey> {
        let mut dropped = Vec::new();
        for _ in 0..looks.min(self.slots.len()) {
            if self.weight <= self.limit {
                break;
            }
            let Some((_, key)) = self.by_use.pop_first() else { break };
            let Some(slot) = self.slots.get(&key) else { continue };
            if slot.is_idle() && !stays(&key, slot) {
                self.weight -= slot.weighed;
                self.slots.remove(&key);
                self.evicted += 1;
                dropped.push(key);
            } else {
                // Touching the slot moves it to the end.
                self.at(&key);
            }
        }
        dropped
    }

    /// Handles a write of a workflow. Callers fetch a closed workflow's result soon and then rarely access it again, so
    /// only the last few closed workflows stay cached, regardless of free capacity.
    pub(crate) fn on_written(&mut self, key: &WorkflowKey) {
        let is_over = |slot: &Slot| slot.runs.values().all(|run| !run.state.is_open());
        if !self.slots.get(key).is_some_and(is_over) {
            return;
        }
        self.finished.push_back(key.clone());
        if FINISHED < self.finished.len()
            && let Some(oldest) = self.finished.pop_front()
            && self.slots.get(&oldest).is_some_and(|slot| slot.is_idle() && is_over(slot))
        {
            self.remove(&oldest);
        }
    }

    /// Drops the loaded state of all slots. Parked work stays.
    pub(crate) fn unload(&mut self) {
        for slot in self.slots.values_mut() {
            slot.forget_fetches();
            slot.unload();
        }
        let idle: Vec<_> = self.slots.iter().filter(|(_, slot)| slot.is_idle()).map(|(key, _)| key.clone()).collect();
        for key in idle {
            self.remove(&key);
        }
        let rest: Vec<_> = self.slots.keys().cloned().collect();
        rest.iter().for_each(|key| self.weigh(key));
    }

    /// Removes a slot from the cache.
    fn remove(&mut self, key: &WorkflowKey) {
        if let Some(slot) = self.slots.remove(key) {
            self.weight -= slot.weighed;
            self.by_use.remove(&slot.used);
        }
    }
}

/// The number of closed workflows that stay in memory.
const FINISHED: usize = 128;
/// The default size limit of a shard's workflow cache, in bytes.
const LIMIT: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::{slot::Phase, *};
    use crate::shard::work::Work;
    use std::{format, vec};

    #[test]
    fn what_was_not_of_use_for_longest_is_forgotten_first() {
        let mut slots = of(4);
        slots.at(&key(0));
        slots.limit(2 * slots.weight() / 4);
        slots.evict(usize::MAX, |_, _| false);
        assert_eq!(names(&slots), ["0", "3"]);
        assert_eq!(slots.evicted(), 2);
    }

    #[test]
    fn what_waits_is_not_forgotten_and_does_not_keep_others() {
        let mut slots = of(4);
        slots.at(&key(1)).phase = Phase::Committing(crate::io::TransactionId(7));
        let run = crate::ids::RunKey { workflow: key(0), run: crate::ids::RunId::from_bytes([0; 16]) };
        slots.at(&key(0)).parked.push_back(Work::Moved(run));
        slots.at(&key(2));
        slots.at(&key(3));
        slots.limit(0);
        slots.evict(2, |_, _| false);
        assert_eq!(slots.evicted(), 0, "the two that were looked at wait");
        slots.evict(2, |_, _| false);
        assert_eq!(names(&slots), ["0", "1"]);
        slots.evict(usize::MAX, |_, _| false);
        assert_eq!(names(&slots), ["0", "1"]);
        assert_eq!(slots.by_use.len(), 2);
    }

    #[test]
    fn nothing_weighs_when_nothing_is_there() {
        let mut slots = of(3);
        slots.at(&key(1)).phase = Phase::Ready;
        slots.weigh(&key(1));
        slots.unload();
        assert_eq!((slots.len(), slots.weight(), slots.by_use.len()), (0, 0, 0));
    }

    #[test]
    fn only_the_last_workflows_that_are_over_stay() {
        let mut slots = of(FINISHED + 2);
        (0..FINISHED + 2).for_each(|number| slots.on_written(&key(number)));
        assert_eq!((slots.len(), slots.get(&key(1)).is_some()), (FINISHED, false));
    }

    fn of(count: usize) -> Workflows {
        let mut slots = Workflows::new();
        for number in 0..count {
            slots.at(&key(number)).phase = Phase::Ready;
            slots.weigh(&key(number));
        }
        slots
    }

    fn key(number: usize) -> WorkflowKey {
        WorkflowKey { namespace: NamespaceId::from_bytes([1; 16]), workflow: format!("{number}").as_str().into() }
    }

    fn names(slots: &Workflows) -> vec::Vec<&str> {
        slots.iter().map(|(key, _)| &*key.workflow.0).collect()
    }
}
