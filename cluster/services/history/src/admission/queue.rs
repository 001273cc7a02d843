//! Who gets the next slot: the namespace that holds the fewest, and within it the most important call.

use std::{collections::BTreeMap, time::Duration};

use replicator::ids::NamespaceId;
use tokio::{sync::oneshot, time::Instant};

/// The importance of a call within its namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Priority {
    /// Work that finishes workflows.
    Finish,
    /// Signals, updates and reads.
    Normal,
    /// New executions.
    Start,
}

#[derive(Default)]
pub(super) struct FairQueue {
    /// The namespaces that hold slots or wait for some.
    tenants: BTreeMap<NamespaceId, Tenant>,
    held: usize,
    waiting: usize,
    last_number: u64,
}

/// Identifies a call that holds slots or waits for them.
pub(super) struct Ticket {
    namespace: NamespaceId,
    priority: Priority,
    number: u64,
    slots: usize,
}

#[derive(Default)]
struct Tenant {
    held: usize,
    /// By priority.
    lanes: [Lane; 3],
    /// Until when its task queues count as backlogged.
    backlog_until: Option<Instant>,
}

#[derive(Default)]
struct Lane {
    /// In the order of arrival.
    waiters: BTreeMap<u64, Waiter>,
    slots: usize,
}

struct Waiter {
    since: Instant,
    slots: usize,
    turn: oneshot::Sender<()>,
}

impl FairQueue {
    pub(super) fn held(&self) -> usize {
        self.held
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    pub(super) fn report_backlog(&mut self, namespace: NamespaceId, until: Instant) {
        self.tenants.entry(namespace).and_modify(|tenant| tenant.backlog_until = Some(until));
    }

    /// Whether a namespace has a backlog of tasks, and is among those that load this host. A backlog alone may be due to
    /// its workers.
    pub(super) fn has_backlog(&self, namespace: NamespaceId, now: Instant) -> bool {
        let is_heavy = |tenant: &Tenant| MIN_HEAVY_SLOTS.max(self.held / self.tenants.len()) <= tenant.held;
        self.tenants.get(&namespace).is_some_and(|tenant| Some(now) < tenant.backlog_until && is_heavy(tenant))
    }

    /// Returns `None` if the call is shed. If it must wait, it gets the channel that announces its turn.
    pub(super) fn enter(
        &mut self,
        now: Instant,
        limit: usize,
        namespace: NamespaceId,
        priority: Priority,
        slots: usize,
    ) -> Option<(Ticket, Option<oneshot::Receiver<()>>)> {
        self.last_number += 1;
        let ticket = Ticket { namespace, priority, number: self.last_number, slots };
        let tenant = self.tenants.entry(namespace).or_default();
        if self.waiting == 0 && self.held < limit {
            tenant.held += slots;
            self.held += slots;
            return Some((ticket, None));
        }
        let lane = &mut tenant.lanes[priority as usize];
        // Workers have a bounded number of tasks, and a rejection would waste what they have done.
        let is_standing = priority != Priority::Finish && lane.oldest().is_some_and(|since| since + BURST < now);
        if is_standing && MIN_LANE_SLOTS.max(limit) <= lane.slots || MAX_LANE_SLOTS <= lane.slots {
            return None;
        }
        let (turn, announcement) = oneshot::channel();
        lane.waiters.insert(ticket.number, Waiter { since: now, slots, turn });
        lane.slots += slots;
        self.waiting += 1;
        self.grant(limit);
        Some((ticket, Some(announcement)))
    }

    /// Returns a call's slots, or takes it out of the queue.
    pub(super) fn leave(&mut self, ticket: &Ticket, limit: usize) {
        let tenant = self.tenants.get_mut(&ticket.namespace).expect("a ticket keeps its tenant");
        let lane = &mut tenant.lanes[ticket.priority as usize];
        if lane.waiters.remove(&ticket.number).is_some() {
            lane.slots -= ticket.slots;
            self.waiting -= 1;
        } else {
            tenant.held -= ticket.slots;
            self.held -= ticket.slots;
        }
        if tenant.held == 0 && tenant.next().is_none() {
            self.tenants.remove(&ticket.namespace);
        }
        self.grant(limit);
    }

    /// A namespace gets its share even beyond the limit, because another may hold all slots for long, as in a handover.
    fn grant(&mut self, limit: usize) {
        while 0 < self.waiting {
            let share = limit.div_ceil(self.tenants.len());
            let candidates = self.tenants.values_mut().filter_map(|tenant| Some((tenant.next()?, tenant)));
            let ((_, lane), tenant) =
                candidates.min_by_key(|((due, _), tenant)| (tenant.held, *due)).expect("a call waits");
            if limit <= self.held && share <= tenant.held {
                return;
            }
            let (_, waiter) = tenant.lanes[lane].waiters.pop_first().expect("the lane has a call");
            tenant.lanes[lane].slots -= waiter.slots;
            tenant.held += waiter.slots;
            self.held += waiter.slots;
            self.waiting -= 1;
            // A caller that has just gone returns the slots with its ticket.
            let _ = waiter.turn.send(());
        }
    }
}

impl Tenant {
    /// When its next call is due, and in which lane.
    fn next(&self) -> Option<(Instant, usize)> {
        (0..self.lanes.len()).filter_map(|lane| Some((self.lanes[lane].oldest()? + HANDICAPS[lane], lane))).min()
    }
}

impl Lane {
    fn oldest(&self) -> Option<Instant> {
        self.waiters.first_key_value().map(|(_, waiter)| waiter.since)
    }
}

/// For how long a call of each priority is overtaken. A backlog of tasks must not starve signals, but may stop starts.
const HANDICAPS: [Duration; 3] = [Duration::ZERO, Duration::from_millis(100), Duration::from_secs(60)];

/// A queue whose oldest call is younger than this is a burst, and is absorbed.
const BURST: Duration = Duration::from_millis(250);

const MIN_HEAVY_SLOTS: usize = 8;
const MIN_LANE_SLOTS: usize = 64;
const MAX_LANE_SLOTS: usize = 4_096;
