//! Concurrency limits, queueing and retry times for outbound work.
//!
//! Work goes out through a lane, which admits a fixed number of requests at a time. A waiter that finds its lane full is
//! queued, and woken in FIFO order. The dispatcher does not hold requests: a waiter that is woken asks again.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
use core::time::Duration;

use crate::time::Timestamp;

/// Lanes named by `L`, each with at most `LIMIT` requests in flight, and the waiters `W` that want to use them.
#[derive(Debug)]
pub(super) struct Dispatcher<L, W, const LIMIT: usize> {
    /// A lane exists while it has requests in flight or waiters.
    lanes: BTreeMap<L, Lane<W>>,
    /// Waiters that are woken at a fixed time.
    retries: BTreeSet<(Timestamp, W)>,
}

impl<L: Ord, W: Clone + Ord, const LIMIT: usize> Dispatcher<L, W, LIMIT> {
    /// Admits one request to the lane, or queues the waiter and returns `false`.
    pub(super) fn try_acquire(&mut self, now: Timestamp, lane: L, waiter: &W) -> bool {
        let lane = self.lanes.entry(lane).or_insert_with(Lane::new);
        if lane.capacity(LIMIT) > 0 {
            lane.in_flight += 1;
            return true;
        }
        lane.push(waiter.clone());
        lane.recheck.get_or_insert(now + RECHECK_INTERVAL);
        false
    }

    /// A request that was admitted is no longer in flight.
    pub(super) fn release(&mut self, name: &L) {
        let lane = self.lanes.get_mut(name).expect("a request in flight keeps its lane");
        lane.in_flight = lane.in_flight.checked_sub(1).expect("each request is released once");
        self.remove_if_unused(name);
    }

    /// Dequeues the lane's first waiter, if there is capacity for it.
    pub(super) fn next_waiter(&mut self, name: &L) -> Option<W> {
        let waiter = self.lanes.get_mut(name).filter(|lane| lane.capacity(LIMIT) > 0)?.pop();
        self.remove_if_unused(name);
        waiter
    }

    /// The same for the first lane that has both a waiter and capacity.
    pub(super) fn next_waiter_of_any_lane(&mut self) -> Option<W>
    where
        L: Copy,
    {
        let (&name, _) = self.lanes.iter().find(|(_, lane)| !lane.queue.is_empty() && lane.capacity(LIMIT) > 0)?;
        self.next_waiter(&name)
    }

    /// The waiter's request failed, and the lane admits nothing before `until`. A backoff that has begun is not extended.
    /// The waiter is queued when the backoff ends, behind those that have not been tried.
    pub(super) fn back_off(&mut self, lane: L, until: Timestamp, waiter: W) {
        let lane = self.lanes.entry(lane).or_insert_with(Lane::new);
        if lane.failed.is_empty() {
            lane.recheck = Some(until);
        }
        lane.failed.push(waiter);
    }

    /// Wakes the waiter at `time`.
    pub(super) fn retry_at(&mut self, time: Timestamp, waiter: W) {
        self.retries.insert((time, waiter));
    }

    /// Undoes [`Self::retry_at`].
    pub(super) fn cancel_retry(&mut self, time: Timestamp, waiter: W) {
        self.retries.remove(&(time, waiter));
    }

    /// The waiters whose retry is due, then those for which a lane has capacity.
    pub(super) fn take_due(&mut self, now: Timestamp) -> Vec<W> {
        let mut due = Vec::new();
        while self.retries.first().is_some_and(|(time, _)| *time <= now) {
            due.extend(self.retries.pop_first().map(|(_, waiter)| waiter));
        }
        self.lanes.retain(|_, lane| {
            if lane.recheck.is_some_and(|time| time <= now) {
                core::mem::take(&mut lane.failed).into_iter().for_each(|waiter| lane.push(waiter));
                due.extend((0..lane.capacity(LIMIT)).map_while(|_| lane.pop()));
                lane.recheck = (!lane.queue.is_empty()).then(|| now + RECHECK_INTERVAL);
            }
            !lane.is_unused()
        });
        due
    }

    /// When [`Self::take_due`] has to be called next.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        let retry = self.retries.first().map(|(time, _)| *time);
        self.lanes.values().filter_map(|lane| lane.recheck).chain(retry).min()
    }

    fn remove_if_unused(&mut self, name: &L) {
        if self.lanes.get(name).is_some_and(Lane::is_unused) {
            self.lanes.remove(name);
        }
    }
}

impl<L, W, const LIMIT: usize> Default for Dispatcher<L, W, LIMIT> {
    fn default() -> Self {
        Self { lanes: BTreeMap::new(), retries: BTreeSet::new() }
    }
}

#[derive(Debug)]
struct Lane<W> {
    in_flight: usize,
    /// Waiters in FIFO order, each once. `queued` has the same ones, for lookup.
    queue: VecDeque<W>,
    queued: BTreeSet<W>,
    /// Waiters whose requests failed. While there are any, the lane is in backoff, which ends at `recheck`.
    failed: Vec<W>,
    /// When free capacity is offered to the queue. Set whenever the queue is not empty: a waiter that was woken may no
    /// longer need the capacity, and then no release follows that would wake the next one.
    recheck: Option<Timestamp>,
}

impl<W: Clone + Ord> Lane<W> {
    fn new() -> Self {
        Self { in_flight: 0, queue: VecDeque::new(), queued: BTreeSet::new(), failed: Vec::new(), recheck: None }
    }

    fn capacity(&self, limit: usize) -> usize {
        if self.failed.is_empty() { limit - self.in_flight } else { 0 }
    }

    fn push(&mut self, waiter: W) {
        if self.queued.insert(waiter.clone()) {
            self.queue.push_back(waiter);
        }
    }

    fn pop(&mut self) -> Option<W> {
        self.queue.pop_front().inspect(|waiter| _ = self.queued.remove(waiter))
    }

    fn is_unused(&self) -> bool {
        self.in_flight == 0 && self.queue.is_empty() && self.failed.is_empty()
    }
}

/// How often a lane with waiters is checked for free capacity.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;

    type OneAtATime = Dispatcher<char, u8, 1>;

    fn at(milliseconds: u64) -> Timestamp {
        Timestamp::ZERO + Duration::from_millis(milliseconds)
    }

    #[test]
    fn a_full_lane_queues_each_waiter_once_and_delays_no_other_lane() {
        let mut dispatcher = OneAtATime::default();
        assert_eq!([1, 3, 2, 3].map(|waiter| dispatcher.try_acquire(at(0), 'a', &waiter)), [true, false, false, false]);
        assert!(dispatcher.try_acquire(at(0), 'b', &4));
        assert_eq!(dispatcher.next_waiter(&'a'), None);
        dispatcher.release(&'a');
        assert_eq!([(); 3].map(|()| dispatcher.next_waiter(&'a')), [Some(3), Some(2), None]);
        assert_eq!(dispatcher.next_due(), None);
    }

    #[test]
    fn capacity_that_a_woken_waiter_does_not_use_goes_to_the_next() {
        let mut dispatcher = OneAtATime::default();
        assert_eq!([1, 2, 3].map(|waiter| dispatcher.try_acquire(at(0), 'a', &waiter)), [true, false, false]);
        dispatcher.release(&'a');
        assert_eq!(dispatcher.next_waiter(&'a'), Some(2));
        assert_eq!(dispatcher.next_due(), Some(at(100)));
        assert_eq!(dispatcher.take_due(at(100)), [3]);
        assert!(dispatcher.lanes.is_empty());
    }

    #[test]
    fn a_lane_admits_nothing_during_its_backoff() {
        let mut dispatcher = OneAtATime::default();
        dispatcher.back_off('a', at(1_000), 2);
        assert!(!dispatcher.try_acquire(at(0), 'a', &1));
        dispatcher.back_off('a', at(1_500), 3);
        assert_eq!((dispatcher.next_waiter(&'a'), dispatcher.next_due()), (None, Some(at(1_000))));
        assert!(dispatcher.take_due(at(999)).is_empty());
        assert_eq!(dispatcher.take_due(at(1_000)), [1]);
        assert_eq!([(); 3].map(|()| dispatcher.next_waiter(&'a')), [Some(2), Some(3), None]);
        assert!(dispatcher.try_acquire(at(1_000), 'a', &1));
    }

    #[test]
    fn retries_are_due_in_order_unless_cancelled() {
        let mut dispatcher = OneAtATime::default();
        for (time, waiter) in [(30, 1), (10, 2), (20, 3), (40, 4)] {
            dispatcher.retry_at(at(time), waiter);
        }
        dispatcher.cancel_retry(at(20), 3);
        assert_eq!(dispatcher.take_due(at(30)), [2, 1]);
        assert_eq!(dispatcher.next_due(), Some(at(40)));
    }
}
