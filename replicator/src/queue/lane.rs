//! A lane: the range of the transfer queue in which the tasks for one task queue, priority and worker version lie.
//!
//! The position of a task is a hash of that destination, followed by its pass (`fairness.rs`). A lane normally has one
//! window. It has several if a ramp splits its tasks between versions, if only some are in this cluster's share,
//! or if two destinations have the same hash, so
//! that tasks which nobody takes never hide the others.

use alloc::{collections::BTreeSet, vec::Vec};

use super::fairness::Passes;
use crate::{
    ids::{NamespaceId, WorkflowKey},
    placement::IdSet,
    routing::{Routing, Routings, fairness_weight, percentile},
    task::{Offer, TaskKey},
    time::Timestamp,
};

/// Identifies a lane. Zero is the range of the tasks that the shard executes itself.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct LaneId(i64);

impl LaneId {
    pub(super) const LOCAL: Self = Self(0);

    pub(super) fn for_offer(namespace: NamespaceId, offer: &Offer) -> Self {
        Self(i64::from(offer.destination_hash(namespace)) + 1)
    }

    pub(super) fn of(key: TaskKey) -> Self {
        Self(key.fire_time.0 >> PASS_BITS)
    }

    /// Tasks whose pass is too high share the last position, in the order of their ids. A lane's passes start again
    /// when it is empty.
    pub(super) fn position(self, pass: u64) -> Timestamp {
        Timestamp(self.0 << PASS_BITS | i64::try_from(pass).unwrap_or(MAX_PASS).min(MAX_PASS))
    }

    /// Precedes the keys of the lane.
    pub(super) fn start(self) -> TaskKey {
        Self(self.0 - 1).end()
    }

    /// Follows the keys of the lane.
    pub(super) fn end(self) -> TaskKey {
        TaskKey::last_at(self.position(u64::MAX))
    }
}

pub(super) fn pass_of(key: TaskKey) -> u64 {
    (key.fire_time.0 & MAX_PASS).unsigned_abs()
}

/// The weight of an offer's fairness key.
pub(super) fn weight_of(routings: &Routings, namespace: NamespaceId, offer: &Offer) -> f32 {
    let (kind, queue) = offer.queue.normal();
    fairness_weight(offer.directive.priority.as_ref(), Routing::of(routings, namespace).config(kind, queue))
}

/// A lane that has tasks, or has not been read to its end.
#[derive(Debug)]
pub(super) struct Lane {
    /// The windows account for the tasks up to this key. The rest is read in the background.
    pub(super) counted: TaskKey,
    pub(super) windows: Vec<Window>,
    pub(super) passes: Passes,
}

impl Lane {
    pub(super) fn new(counted: TaskKey) -> Self {
        Self { counted, windows: Vec::new(), passes: Passes::default() }
    }

    /// The window of a task, which is created if there is none.
    pub(super) fn window_for(
        &mut self,
        routings: &Routings,
        share: IdSet,
        workflow: &WorkflowKey,
        offer: &Offer,
    ) -> &mut Window {
        let index = self.windows.iter().position(|window| window.takes(workflow, offer)).unwrap_or_else(|| {
            let ramps = ramps_of(routings, workflow.namespace, offer);
            let passed_ramps = passed_ramps(&ramps, workflow);
            let ids = if share.contains(&workflow.workflow) { share } else { share.complement() };
            let (namespace, sample, held) = (workflow.namespace, destination_of(offer), BTreeSet::new());
            self.windows.push(Window {
                namespace,
                sample,
                ramps,
                passed_ramps,
                ids,
                held,
                horizon: None,
                stored: 0,
                reported: 0,
                anchor: None,
            });
            self.windows.len() - 1
        });
        &mut self.windows[index]
    }
}

/// The tasks of a lane that the same workers take.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) namespace: NamespaceId,
    /// Has the destination of the tasks.
    sample: Offer,
    /// The percentages of the task queue's ramps, and how many of them lie below the workflows of this window.
    ramps: Vec<f32>,
    passed_ramps: usize,
    /// This cluster's share of a split namespace, or the rest of it.
    ids: IdSet,
    /// The tasks in memory.
    pub(super) held: BTreeSet<TaskKey>,
    /// Tasks after this key may be only in the store. `None`: all that the lane has counted are held.
    pub(super) horizon: Option<TaskKey>,
    /// How many are only in the store. A task that is deleted while it is being counted may be missed, so nothing but
    /// statistics depends on this.
    pub(super) stored: u64,
    /// The number that was last reported to matching, and the task with which matching keeps it.
    pub(super) reported: u64,
    pub(super) anchor: Option<TaskKey>,
}

impl Window {
    pub(super) fn takes(&self, workflow: &WorkflowKey, offer: &Offer) -> bool {
        self.has_workflow(workflow) && self.sample.has_same_destination(offer)
    }

    pub(super) fn has_workflow(&self, workflow: &WorkflowKey) -> bool {
        self.namespace == workflow.namespace
            && self.ids.contains(&workflow.workflow)
            && self.passed_ramps == passed_ramps(&self.ramps, workflow)
    }

    /// Whether the ramps are still those by which the window's tasks were chosen.
    pub(super) fn is_current(&self, routings: &Routings) -> bool {
        self.ramps == ramps_of(routings, self.namespace, &self.sample)
    }

    /// Holds a new task, or leaves it in the store. Matching cannot be asked to give a task back, so one that belongs
    /// before those that are held may exceed the capacity, up to twice.
    pub(super) fn admit(&mut self, key: TaskKey, capacity: usize) -> bool {
        let overtakes = self.held.last().is_some_and(|last| key < *last);
        let capacity = if overtakes { 2 * capacity } else { capacity };
        if self.horizon.is_none_or(|horizon| key <= horizon) && self.held.len() < capacity {
            return self.held.insert(key);
        }
        let before = key.previous();
        self.horizon = Some(self.horizon.map_or(before, |horizon| horizon.min(before)));
        self.stored += 1;
        false
    }

    /// The key after which to read, if the window is half empty.
    pub(super) fn needs_page(&self, capacity: usize) -> Option<TaskKey> {
        self.horizon.filter(|_| self.held.len() <= capacity / 2)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty() && self.horizon.is_none()
    }
}

/// An offer without its fairness key, which does not belong to the destination.
fn destination_of(offer: &Offer) -> Offer {
    let mut destination = offer.clone();
    let priority = destination.directive.priority.get_or_insert_default();
    (priority.fairness_key, priority.fairness_weight) = Default::default();
    destination
}

fn ramps_of(routings: &Routings, namespace: NamespaceId, offer: &Offer) -> Vec<f32> {
    let (kind, queue) = offer.queue.normal();
    Routing::of(routings, namespace).ramp_percentages(kind, queue)
}

fn passed_ramps(ramps: &[f32], workflow: &WorkflowKey) -> usize {
    ramps.iter().filter(|percentage| f64::from(**percentage) <= percentile(workflow.workflow.as_str())).count()
}

/// On-disk format.
const PASS_BITS: u32 = 30;
const MAX_PASS: i64 = (1 << PASS_BITS) - 1;
