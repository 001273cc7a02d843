//! Gives out the permits for replication tasks that nobody waits for ([`replicator::stream::pacing`]).
//!
//! The bytes in flight to a peer are limited to those that have arrived there in the last [`QUEUE_TIME`]. On an idle link that limit
//! multiplies with every round trip. On a full link it is what the link carries in that time, so no task waits longer behind them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use replicator::ids::ClusterId;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

/// The links of a host, which all its shards share.
#[derive(Default)]
pub(crate) struct Permits(Mutex<BTreeMap<ClusterId, Arc<Link>>>);

#[derive(Default)]
struct Link {
    /// Held by the stream whose turn it is. The others get theirs in the order of their requests.
    turn: tokio::sync::Mutex<()>,
    has_room: Notify,
    traffic: Mutex<Traffic>,
}

#[derive(Default)]
struct Traffic {
    /// The permits that are out, by number: when each was given, and for how many bytes.
    in_flight: BTreeMap<u64, (Instant, usize)>,
    next: u64,
    /// When bytes have arrived lately, and how many.
    arrived: VecDeque<(Instant, usize)>,
}

/// The right to have some bytes in flight. Dropping it frees their room.
pub(crate) struct Permit {
    link: Arc<Link>,
    number: u64,
}

impl Permits {
    /// Waits until the link to a peer has room.
    pub(crate) fn acquire(&self, peer: ClusterId, bytes: usize) -> impl Future<Output = Permit> + use<> {
        let link = Arc::clone(lock(&self.0).entry(peer).or_default());
        async move {
            let _turn = link.turn.lock().await;
            loop {
                let admitted = lock(&link.traffic).admit(bytes, Instant::now());
                if let Some(number) = admitted {
                    return Permit { link: Arc::clone(&link), number };
                }
                _ = timeout(QUEUE_TIME, link.has_room.notified()).await;
            }
        }
    }
}

impl Traffic {
    fn admit(&mut self, bytes: usize, now: Instant) -> Option<u64> {
        self.forget_old(now);
        let in_flight: usize = self.in_flight.values().map(|(_, bytes)| bytes).sum();
        let limit = self.arrived.iter().map(|(_, bytes)| bytes).sum::<usize>().max(MIN_BYTES);
        (in_flight < limit).then(|| {
            self.next += 1;
            self.in_flight.insert(self.next, (now, bytes));
            self.next
        })
    }

    fn forget_old(&mut self, now: Instant) {
        self.in_flight.retain(|_, (given, _)| now < *given + MAX_FLIGHT_TIME);
        let old = self.arrived.partition_point(|(at, _)| *at + QUEUE_TIME <= now);
        self.arrived.drain(..old);
    }
}

impl Permit {
    /// Records that the bytes have arrived.
    pub(crate) fn delivered(self) {
        let (mut traffic, now) = (lock(&self.link.traffic), Instant::now());
        traffic.forget_old(now);
        let bytes = traffic.in_flight.remove(&self.number).map(|(_, bytes)| (now, bytes));
        traffic.arrived.extend(bytes);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        lock(&self.link.traffic).in_flight.remove(&self.number);
        self.link.has_room.notify_one();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Longer than the round trip of any link on earth, and well below the time after which a synchronous replica counts as late.
const QUEUE_TIME: Duration = Duration::from_millis(600);

/// The limit of an idle link.
const MIN_BYTES: usize = 192 << 10;

/// A stream that has stalled must not keep the room from the others.
const MAX_FLIGHT_TIME: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends permits of 100 kB over a link of this rate and a round trip of 100 ms, for ten seconds. Returns the bytes that have
    /// arrived each second, and the longest time that a permit was in flight.
    fn carry(bytes_per_second: u64) -> (u64, Duration) {
        let (began, bytes, mut traffic) = (Instant::now(), 100_000, Traffic::default());
        let (mut now, mut busy_until, mut flying) = (began, began, VecDeque::new());
        let (mut arrived, mut longest) = (0, Duration::ZERO);
        while now < began + Duration::from_secs(10) {
            while let Some(number) = traffic.admit(bytes as usize, now) {
                busy_until = busy_until.max(now) + Duration::from_nanos(bytes * 1_000_000_000 / bytes_per_second);
                flying.push_back((number, now, busy_until + Duration::from_millis(100)));
            }
            let (number, given, arrival) = flying.pop_front().unwrap();
            (now, arrived, longest) = (arrival, arrived + bytes, longest.max(arrival - given));
            traffic.in_flight.remove(&number);
            traffic.arrived.push_back((now, bytes as usize));
        }
        (arrived / 10, longest)
    }

    #[test]
    fn a_link_of_any_width_is_filled_and_its_queue_stays_short() {
        for rate in [500_000, 1_000_000, 50_000_000] {
            let (carried, longest) = carry(rate);
            assert!(rate * 9 / 10 < carried && longest < Duration::from_secs(1), "{rate}: {carried}, {longest:?}");
        }
    }
}
