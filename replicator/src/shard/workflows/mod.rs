//! The workflow cache, and the turns in which a workflow's parked work is decided.
//!
//! Workflows are looked up by key, accounted in bytes, and evicted when the cache exceeds its limit. An evicted
//! workflow is in the store, and is reloaded on demand. A slot with I/O in flight, parked work or waiting callers is
//! never evicted. It still counts towards the limit, so other slots are evicted in its place.

mod admission;
mod deciding;
mod fetching;
mod loading;
mod pacing;
mod rejecting;
mod removing;
mod slot;
mod turn;
mod waiting;

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map},
    vec::Vec,
};

pub(crate) use self::{
    deciding::{AdmissionContext, Turn},
    loading::ReadOutcome,
    rejecting::{Cause, Rejection},
    slot::Slot,
    turn::{FollowUp, Step},
};
use crate::{
    ids::{NamespaceId, WorkflowKey},
    shard::work::InboundTask,
    time::Timestamp,
};

/// The workflows of a shard that are in memory.
#[derive(Debug)]
pub(crate) struct Workflows {
    slots: BTreeMap<WorkflowKey, Slot>,
    /// All workflows, least recently used first.
    lru: BTreeMap<u64, WorkflowKey>,
    /// The most recently closed workflows, oldest first.
    recently_closed: VecDeque<WorkflowKey>,
    /// The access counter that orders the slots.
    access_count: u64,
    /// The sum of the slots' last estimated sizes, in bytes.
    estimated_size: usize,
    /// The limit on that sum.
    limit: usize,
    /// The number of evicted slots.
    evicted: u64,
    /// Workflows whose read or write failed, ordered by retry time.
    retries: BTreeSet<(Timestamp, WorkflowKey)>,
    /// Workflows that are being read or written for tasks of the queues.
    background: BTreeSet<WorkflowKey>,
}

impl Workflows {
    /// Creates an empty cache.
    pub(crate) fn new() -> Self {
        Self {
            slots: BTreeMap::new(),
            lru: BTreeMap::new(),
            recently_closed: VecDeque::new(),
            access_count: 0,
            estimated_size: 0,
            limit: DEFAULT_SIZE_LIMIT,
            evicted: 0,
            retries: BTreeSet::new(),
            background: BTreeSet::new(),
        }
    }

    /// Returns a workflow's slot, if it is in memory.
    pub(crate) fn get(&self, key: &WorkflowKey) -> Option<&Slot> {
        self.slots.get(key)
    }

    /// Returns a workflow's slot mutably, if it is in memory.
    pub(crate) fn get_mut(&mut self, key: &WorkflowKey) -> Option<&mut Slot> {
        self.slots.get_mut(key)
    }

    /// Returns a workflow's slot, creating it if necessary, and marks it as most recently used.
    fn touch(&mut self, key: &WorkflowKey) -> &mut Slot {
        self.access_count += 1;
        let slot = self.slots.entry(key.clone()).or_default();
        self.lru.remove(&slot.last_access);
        self.lru.insert(self.access_count, key.clone());
        slot.last_access = self.access_count;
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
    pub(crate) fn estimated_size(&self) -> usize {
        self.estimated_size
    }

    /// The number of evicted slots.
    pub(crate) fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Sets the size limit, in bytes.
    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Updates a slot's estimated size after its loaded state has changed.
    pub(crate) fn update_size(&mut self, key: &WorkflowKey) {
        if let Some(slot) = self.slots.get_mut(key) {
            let estimated_size = slot.estimated_size(key);
            self.estimated_size = self.estimated_size - slot.accounted_size + estimated_size;
            slot.accounted_size = estimated_size;
        }
    }

    /// Evicts the least recently used slots until the cache is within its limit, and returns their keys. The number of
    /// slots that are examined is bounded. Those that are busy or pinned move to the end, so the next call examines
    /// others.
    pub(crate) fn evict(
        &mut self,
        max_examined: usize,
        is_pinned: impl Fn(&WorkflowKey, &Slot) -> bool,
    ) -> Vec<WorkflowKey> {
        let mut evicted_keys = Vec::new();
        for _ in 0..max_examined.min(self.slots.len()) {
            if self.estimated_size <= self.limit {
                break;
            }
            let Some((_, key)) = self.lru.pop_first() else { break };
            let Some(slot) = self.slots.get(&key) else { continue };
            if slot.is_idle() && !is_pinned(&key, slot) {
                self.estimated_size -= slot.accounted_size;
                self.slots.remove(&key);
                self.evicted += 1;
                evicted_keys.push(key);
            } else {
                // Touching the slot moves it to the end.
                self.touch(&key);
            }
        }
        evicted_keys
    }

    /// Handles a write of a workflow. Callers fetch a closed workflow's result soon and then rarely access it again, so
    /// only the last few closed workflows stay cached, regardless of free capacity.
    pub(crate) fn on_written(&mut self, key: &WorkflowKey) {
        let is_closed = |slot: &Slot| slot.runs.values().all(|run| !run.state.is_open());
        if !self.slots.get(key).is_some_and(is_closed) {
            return;
        }
        self.recently_closed.push_back(key.clone());
        if MAX_RECENTLY_CLOSED < self.recently_closed.len()
            && let Some(oldest) = self.recently_closed.pop_front()
            && self.slots.get(&oldest).is_some_and(|slot| slot.is_idle() && is_closed(slot))
        {
            self.remove(&oldest);
        }
    }

    /// Drops the loaded state of all slots. Parked work stays.
    pub(crate) fn unload_all(&mut self) {
        for slot in self.slots.values_mut() {
            slot.abandon_fetches();
            slot.unload();
        }
        let idle: Vec<_> = self.slots.iter().filter(|(_, slot)| slot.is_idle()).map(|(key, _)| key.clone()).collect();
        for key in idle {
            self.remove(&key);
        }
        let rest: Vec<_> = self.slots.keys().cloned().collect();
        rest.iter().for_each(|key| self.update_size(key));
    }

    /// Drops the parked tasks of peers that `abandon` selects.
    pub(super) fn abandon_inbound_tasks(&mut self, mut abandon: impl FnMut(&InboundTask) -> bool) {
        for key in self.with_parked_work() {
            let slot = self.slots.get_mut(&key).expect("it has parked work");
            slot.abandon_inbound_tasks(&mut abandon);
            if slot.is_idle() { self.remove(&key) } else { self.update_size(&key) }
        }
    }

    /// Removes a slot from the cache.
    fn remove(&mut self, key: &WorkflowKey) {
        if let Some(slot) = self.slots.remove(key) {
            self.estimated_size -= slot.accounted_size;
            self.lru.remove(&slot.last_access);
        }
    }
}

/// The number of closed workflows that stay in memory.
const MAX_RECENTLY_CLOSED: usize = 128;
/// The default size limit of a shard's workflow cache, in bytes.
const DEFAULT_SIZE_LIMIT: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use std::{format, vec};

    use super::{slot::Phase, *};

    #[test]
    fn the_least_recently_used_slot_is_evicted_first() {
        let mut slots = cache_with(4);
        slots.touch(&key(0));
        slots.set_limit(2 * slots.estimated_size() / 4);
        slots.evict(usize::MAX, |_, _| false);
        assert_eq!(names(&slots), ["0", "3"]);
        assert_eq!(slots.evicted(), 2);
    }

    #[test]
    fn busy_slots_are_not_evicted_and_do_not_block_eviction() {
        let mut slots = cache_with(4);
        slots.touch(&key(1)).phase = Phase::Committing(crate::io::TransactionId(7));
        let run = crate::ids::RunKey { workflow: key(0), run: crate::ids::RunId::from_bytes([0; 16]) };
        slots.touch(&key(0)).parked.push_back(crate::shard::work::Work::FlushBuffer(run));
        slots.touch(&key(2));
        slots.touch(&key(3));
        slots.set_limit(0);
        slots.evict(2, |_, _| false);
        assert_eq!(slots.evicted(), 0, "the two that were looked at wait");
        slots.evict(2, |_, _| false);
        assert_eq!(names(&slots), ["0", "1"]);
        slots.evict(usize::MAX, |_, _| false);
        assert_eq!(names(&slots), ["0", "1"]);
        assert_eq!(slots.lru.len(), 2);
    }

    #[test]
    fn an_empty_cache_has_size_zero() {
        let mut slots = cache_with(3);
        slots.touch(&key(1)).phase = Phase::Ready;
        slots.update_size(&key(1));
        slots.unload_all();
        assert_eq!((slots.len(), slots.estimated_size(), slots.lru.len()), (0, 0, 0));
    }

    #[test]
    fn only_recently_closed_workflows_stay_cached() {
        let mut slots = cache_with(MAX_RECENTLY_CLOSED + 2);
        (0..MAX_RECENTLY_CLOSED + 2).for_each(|number| slots.on_written(&key(number)));
        assert_eq!((slots.len(), slots.get(&key(1)).is_some()), (MAX_RECENTLY_CLOSED, false));
    }

    fn cache_with(count: usize) -> Workflows {
        let mut slots = Workflows::new();
        for number in 0..count {
            slots.touch(&key(number)).phase = Phase::Ready;
            slots.update_size(&key(number));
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
