//! The tasks that wait for workers.
//!
//! Matching gets the tasks in the windows of the [lanes](super::lane), and the number of those behind them. When workers
//! have taken half of a window, it is refilled. So matching holds no more than the shards do, and never asks for more.
//!
//! A new owner of the shard first *discovers* the lanes, with at most one read for each. Then it counts the rest of their
//! tasks in the background.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    sync::Arc,
    vec::Vec,
};

use super::{
    fairness::Passes,
    lane::{Lane, LaneId, Window, pass_of, weight_of},
    limits::QueueLimits,
    reader::Page,
};
use crate::{
    ids::{NamespaceId, WorkflowKey},
    io::{Dispatch, Output, StoredBacklog},
    placement::IdSet,
    routing::Routings,
    task::{HistoryTask, Offer, TaskKey},
    time::Timestamp,
};

/// The lanes of a shard.
#[derive(Debug)]
pub struct Backlogs {
    lanes: BTreeMap<LaneId, Lane>,
    /// Every lane up to this key that has tasks is in `lanes`.
    discovered: TaskKey,
    /// The tasks of all windows.
    held: BTreeMap<TaskKey, HistoryTask>,
    /// Those that matching has yet to get.
    unoffered: BTreeSet<TaskKey>,
    /// Tasks that matching has, and must give up.
    withdrawn: Vec<Output>,
    /// Lanes whose number of stored tasks matching may not have.
    unreported: BTreeSet<LaneId>,
    /// Lanes with a window that may need a page, and lanes that have not been counted to their end.
    draining: BTreeSet<LaneId>,
    uncounted: BTreeSet<LaneId>,
    /// The lane that was read last. Lanes take turns.
    last_read: LaneId,
    routings: Arc<Routings>,
    /// This cluster's shares of the namespaces that are split.
    shares: BTreeMap<NamespaceId, IdSet>,
}

impl Default for Backlogs {
    fn default() -> Self {
        let (lanes, held, unoffered, withdrawn, unreported, draining, uncounted, routings, shares) = Default::default();
        let (discovered, last_read) = (LaneId::LOCAL.end(), LaneId::LOCAL);
        Self {
            lanes,
            discovered,
            held,
            unoffered,
            withdrawn,
            unreported,
            draining,
            uncounted,
            last_read,
            routings,
            shares,
        }
    }
}

/// Chooses the positions of one transaction's offers.
#[derive(Debug)]
pub struct Placement<'a> {
    backlogs: &'a Backlogs,
    /// How many it has placed, by lane and fairness key.
    placed: BTreeMap<(LaneId, String), u32>,
}

impl Placement<'_> {
    /// The position of a new offer in the transfer queue.
    pub fn place(&mut self, namespace: NamespaceId, offer: &Offer) -> Timestamp {
        let (id, key) = (LaneId::for_offer(namespace, offer), offer.fairness_key());
        let placed = self.placed.entry((id, key.into())).or_default();
        let earlier = core::mem::replace(placed, *placed + 1);
        let weight = weight_of(&self.backlogs.routings, namespace, offer);
        let peek = |passes: &Passes| passes.peek(key, weight, earlier);
        id.position(self.backlogs.lanes.get(&id).map_or_else(|| peek(&Passes::default()), |lane| peek(&lane.passes)))
    }
}

impl Backlogs {
    /// Begins to place the offers of a transaction.
    #[must_use]
    pub fn placement(&self) -> Placement<'_> {
        Placement { backlogs: self, placed: BTreeMap::new() }
    }

    /// Drops everything that was read from the store.
    pub(super) fn clear(&mut self) {
        *self = Self { routings: self.routings.clone(), shares: core::mem::take(&mut self.shares), ..Self::default() };
    }

    /// Sets the worker deployments. A lane whose ramps have changed is read again.
    pub(super) fn set_routings(&mut self, routings: Arc<Routings>) {
        if Arc::ptr_eq(&self.routings, &routings) {
            return;
        }
        self.routings = routings;
        self.reset_lanes(|window, routings| !window.is_current(routings));
    }

    /// Sets this cluster's share of a namespace. If that divides its tasks differently, its lanes are read again.
    pub(super) fn set_share(&mut self, namespace: NamespaceId, share: IdSet) {
        let share = share.as_uniform().is_none().then_some(share);
        if self.shares.remove(&namespace) != share {
            self.reset_lanes(|window, _| window.namespace == namespace);
        }
        self.shares.extend(share.map(|share| (namespace, share)));
    }

    /// Takes back from matching the tasks of these workflows, which the cluster has executed until now. Matching would go on counting
    /// them in its backlogs, although another cluster does, or although they are counted as stored once their lanes are read again.
    pub(super) fn withdraw(&mut self, namespace: NamespaceId, ids: &IdSet) {
        let is_selected =
            |task: &&HistoryTask| task.run.workflow.namespace == namespace && ids.contains(&task.run.workflow.workflow);
        let offers = self.held.values().filter(is_selected).filter_map(Dispatch::of);
        self.withdrawn.extend(offers.map(|offer| Output::Withdraw(offer.run, offer.scheduled)));
    }

    fn reset_lanes(&mut self, is_outdated: impl Fn(&Window, &Routings) -> bool) {
        for (id, lane) in &mut self.lanes {
            if !lane.windows.iter().any(|window| is_outdated(window, &self.routings)) {
                continue;
            }
            for key in lane.windows.drain(..).flat_map(|window| window.held) {
                self.held.remove(&key);
            }
            *lane = Lane::new(id.start());
            self.uncounted.insert(*id);
        }
    }

    /// Adds a task that a committed write has stored. It is ignored if it has yet to be counted.
    pub(super) fn add(&mut self, task: HistoryTask, limits: QueueLimits) {
        let id = LaneId::of(task.key);
        if id.end() <= self.discovered {
            self.lanes.entry(id).or_insert_with(|| Lane::new(id.end()));
        }
        let capacity = self.capacity(limits);
        let Some(lane) = self.lanes.get_mut(&id).filter(|lane| task.key <= lane.counted) else { return };
        let (Some(offer), workflow) = (task.offer(), &task.run.workflow) else { return };
        if lane.windows.is_empty() {
            lane.passes.on_served(pass_of(task.key));
        }
        let weight = weight_of(&self.routings, workflow.namespace, offer);
        lane.passes.on_stored(offer.fairness_key(), weight, pass_of(task.key));
        let share = self.shares.get(&workflow.namespace).cloned().unwrap_or(IdSet::ALL);
        if lane.window_for(&self.routings, share, workflow, offer).admit(task.key, capacity) {
            self.unoffered.insert(task.key);
            self.held.insert(task.key, task);
        } else {
            self.unreported.insert(id);
            self.draining.insert(id);
        }
    }

    /// Removes a task of a workflow that a committed write has deleted.
    pub(super) fn remove(&mut self, key: TaskKey, workflow: Option<&WorkflowKey>) {
        let id = LaneId::of(key);
        let Some(lane) = self.lanes.get_mut(&id).filter(|lane| key <= lane.counted) else { return };
        self.unoffered.remove(&key);
        if self.held.remove(&key).is_some() {
            lane.passes.on_served(pass_of(key));
            lane.windows.iter_mut().for_each(|window| _ = window.held.remove(&key));
        } else if let Some(window) = lane.windows.iter_mut().find(|it| workflow.is_some_and(|of| it.has_workflow(of))) {
            window.stored = window.stored.saturating_sub(1);
        }
        self.on_changed(id);
    }

    /// Drops what is empty, and notes what needs a read or a report.
    fn on_changed(&mut self, id: LaneId) {
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        lane.windows.retain(|window| !window.is_empty());
        if lane.windows.iter().any(|window| window.horizon.is_some() || 0 < window.reported) {
            self.unreported.insert(id);
            self.draining.insert(id);
        }
        if lane.counted < id.end() {
            self.uncounted.insert(id);
        } else {
            self.uncounted.remove(&id);
            if lane.windows.is_empty() {
                self.lanes.remove(&id);
            }
        }
    }

    /// How many tasks a window may hold. Each may have one, however many the shard holds.
    fn capacity(&self, limits: QueueLimits) -> usize {
        if self.held.len() < limits.tasks { limits.window } else { 1 }
    }

    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    /// Makes all of a namespace's tasks in memory be offered again.
    pub(super) fn offer_again(&mut self, namespace: NamespaceId) {
        for (id, lane) in &mut self.lanes {
            for window in lane.windows.iter_mut().filter(|window| window.namespace == namespace) {
                self.unoffered.extend(&window.held);
                window.anchor = None;
                self.unreported.insert(*id);
            }
        }
    }

    /// Whether [`Self::take_outputs`] may return anything.
    pub(super) fn has_outputs(&self) -> bool {
        !self.unoffered.is_empty() || !self.unreported.is_empty() || !self.withdrawn.is_empty()
    }

    /// Takes what matching has yet to get. Tasks that it may not get now wait for [`Self::offer_again`]. Those that a
    /// write in flight deletes wait for the next call.
    pub(super) fn take_outputs(
        &mut self,
        may_offer: impl Fn(&HistoryTask) -> bool,
        is_being_deleted: impl Fn(&HistoryTask) -> bool,
    ) -> Vec<Output> {
        let due = self.unoffered.extract_if(.., |key| !self.held.get(key).is_some_and(&is_being_deleted));
        let mut due: Vec<&HistoryTask> = due.filter_map(|key| self.held.get(&key)).filter(|it| may_offer(it)).collect();
        due.sort_by_key(|task| task.key.id);
        let mut outputs = core::mem::take(&mut self.withdrawn);
        outputs.extend(due.into_iter().filter_map(Dispatch::of).map(Output::Dispatch));
        let is_offered = |key: &TaskKey| !self.unoffered.contains(key) && self.held.get(key).is_some_and(&may_offer);
        self.unreported.retain(|id| {
            let mut is_pending = false;
            for window in self.lanes.get_mut(id).into_iter().flat_map(|lane| &mut lane.windows) {
                let anchor = window.anchor.filter(|key| window.held.contains(key));
                if window.stored == window.reported && (anchor.is_some() || window.stored == 0) {
                    continue;
                }
                let key = anchor.or_else(|| window.held.iter().copied().find(is_offered));
                let Some(task) = key.and_then(|key| Dispatch::of(self.held.get(&key)?)) else {
                    is_pending |= window.held.iter().any(|key| self.unoffered.contains(key));
                    continue;
                };
                let (count, change) = (window.stored, window.stored.wrapping_sub(window.reported).cast_signed());
                outputs.push(Output::StoredBacklog(Box::new(StoredBacklog { task, count, change })));
                (window.reported, window.anchor) = (count, key.filter(|_| 0 < count));
            }
            is_pending
        });
        outputs
    }

    /// The key after which workers wait for a page.
    pub(super) fn needs_page(&mut self, limits: QueueLimits) -> Option<TaskKey> {
        if self.discovered < TaskKey::MAX {
            return Some(self.discovered);
        }
        let capacity = self.capacity(limits);
        while let Some(id) = next_after(&self.draining, self.last_read) {
            self.last_read = id;
            let windows = self.lanes.get(&id).into_iter().flat_map(|lane| &lane.windows);
            match windows.filter_map(|window| window.needs_page(capacity)).min() {
                Some(after) => return Some(after),
                None => self.draining.remove(&id),
            };
        }
        None
    }

    /// The key after which tasks have yet to be counted, and whether their lane has none in memory.
    pub(super) fn needs_count(&mut self) -> Option<(TaskKey, bool)> {
        self.last_read = next_after(&self.uncounted, self.last_read)?;
        self.lanes.get(&self.last_read).map(|lane| (lane.counted, lane.windows.iter().all(|it| it.horizon.is_none())))
    }

    /// Takes any page of the transfer queue.
    pub(super) fn on_page(&mut self, page: &Page, limits: QueueLimits) {
        let (first, last) = (LaneId::of(page.after), LaneId::of(page.through));
        if page.continues(self.discovered) {
            let found = page.between(self.discovered, page.through).map(|task| LaneId::of(task.key));
            for id in found.chain((page.through < TaskKey::MAX).then_some(last)) {
                self.lanes.entry(id).or_insert_with(|| Lane::new(id.start()));
            }
            self.discovered = last.end();
        }
        for id in Vec::from_iter(self.lanes.range(first..=last).map(|(id, _)| *id)) {
            self.refill(id, page, limits);
            if let Some(lane) = self.lanes.get_mut(&id).filter(|lane| page.continues(lane.counted)) {
                let through = page.through.min(id.end());
                let after = core::mem::replace(&mut lane.counted, through);
                page.between(after, through).for_each(|task| self.add(task.clone(), limits));
            }
            self.on_changed(id);
        }
    }

    /// Moves a page's tasks into the windows of a lane that end in the page.
    fn refill(&mut self, id: LaneId, page: &Page, limits: QueueLimits) {
        let capacity = self.capacity(limits);
        let Some(lane) = self.lanes.get_mut(&id) else { return };
        for window in &mut lane.windows {
            let Some(after) = window.horizon.filter(|horizon| page.continues(*horizon)) else { continue };
            window.horizon = Some(page.through).filter(|through| *through < lane.counted);
            for task in page.between(after, page.through.min(lane.counted)) {
                let is_taken = task.offer().is_some_and(|offer| window.takes(&task.run.workflow, offer));
                if !is_taken || window.held.contains(&task.key) {
                    continue;
                }
                if capacity <= window.held.len() {
                    window.horizon = Some(task.key.previous());
                    break;
                }
                window.held.insert(task.key);
                window.stored = window.stored.saturating_sub(1);
                self.unoffered.insert(task.key);
                self.held.insert(task.key, task.clone());
            }
            window.stored = window.horizon.map_or(0, |_| window.stored);
        }
    }
}

/// The lane that follows `last`, or the first.
fn next_after(lanes: &BTreeSet<LaneId>, last: LaneId) -> Option<LaneId> {
    lanes.range(last..).find(|id| **id != last).or(lanes.first()).copied()
}
