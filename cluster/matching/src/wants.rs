//! The poller demand of other hosts.
//!
//! Each host of a cluster owns its own partitions of a task queue. A host that has work but no poller announces to the
//! others how many pollers it needs: its *demand*. Hosts with idle pollers redirect them there. A demand stands until
//! its host changes it. Redirected pollers count against it for a short time. If the demand remains after that, they
//! were lost in transit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use replicator_types::time::Timestamp;

use crate::key::QueueKey;

/// Identifies one process incarnation of a host.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct HostId(pub u128);

/// The poller demand of other hosts.
///
/// `due` has exactly one entry for each demand whose `again` is set, under that time.
#[derive(Debug, Default)]
pub(crate) struct Wants {
    /// Queues without demand have no entry.
    by_queue: BTreeMap<Arc<QueueKey>, BTreeMap<HostId, Want>>,
    due: BTreeSet<(Timestamp, Arc<QueueKey>, HostId)>,
    /// The sequence number of the last redirection.
    turns: u64,
}

/// `0 ≤ left ≤ count` and `1 ≤ count`; `again` is set exactly while `left < count`.
#[derive(Debug)]
struct Want {
    count: usize,
    /// Pollers that still have to be redirected.
    left: usize,
    /// The sequence number of the last redirection to this host; 0 if there was none.
    served: u64,
    /// When the redirected pollers stop counting against the demand.
    again: Option<Timestamp>,
}

impl Wants {
    /// Sets a host's poller demand for its partitions of a queue; 0 removes the demand.
    pub(crate) fn put(&mut self, key: &Arc<QueueKey>, host: HostId, count: usize) {
        if count == 0 {
            self.forget(key, host);
            return;
        }
        let wants = self.by_queue.entry(key.clone()).or_default();
        let want = wants.entry(host).or_insert(Want { count, left: count, served: 0, again: None });
        // A decrease in demand means that as many pollers have arrived.
        let sent = (want.count - want.left).saturating_sub(want.count.saturating_sub(count)).min(count);
        (want.count, want.left) = (count, count - sent);
        if sent == 0
            && let Some(again) = want.again.take()
        {
            self.due.remove(&(again, key.clone(), host));
        }
    }

    /// Picks the least recently served host, and how many of up to `most` pollers it gets.
    pub(crate) fn take(&mut self, now: Timestamp, key: &Arc<QueueKey>, most: usize) -> Option<(HostId, usize)> {
        let wants = self.by_queue.get_mut(key)?;
        let open = wants.iter_mut().filter(|(_, want)| 0 < want.left);
        let (host, want) = open.min_by_key(|(host, want)| (want.served, **host))?;
        let count = want.left.min(most);
        want.left -= count;
        self.turns += 1;
        want.served = self.turns;
        if want.again.is_none() {
            want.again = Some(now + ON_THE_WAY);
            self.due.insert((now + ON_THE_WAY, key.clone(), *host));
        }
        Some((*host, count))
    }

    /// Drops the demand for queues, and of hosts, that are not kept.
    pub(crate) fn keep(&mut self, is_queue_kept: impl Fn(&QueueKey) -> bool, is_host_kept: impl Fn(HostId) -> bool) {
        let all = self.by_queue.iter().flat_map(|(key, wants)| wants.keys().map(|host| (key.clone(), *host)));
        let gone: Vec<_> = all.filter(|(key, host)| !is_queue_kept(key) || !is_host_kept(*host)).collect();
        for (key, host) in gone {
            self.forget(&key, host);
        }
    }

    /// Returns a queue with a demand whose redirected pollers did not arrive in time.
    pub(crate) fn poll_due(&mut self, now: Timestamp) -> Option<Arc<QueueKey>> {
        if now < self.poll_timeout()? {
            return None;
        }
        let (_, key, host) = self.due.pop_first().expect("seen");
        let want =
            self.by_queue.get_mut(&key).and_then(|wants| wants.get_mut(&host)).expect("a due entry has a demand");
        (want.left, want.again) = (want.count, None);
        Some(key)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        self.due.first().map(|(moment, ..)| *moment)
    }

    fn forget(&mut self, key: &Arc<QueueKey>, host: HostId) {
        let Some(wants) = self.by_queue.get_mut(key) else { return };
        if let Some(Want { again: Some(again), .. }) = wants.remove(&host) {
            self.due.remove(&(again, key.clone(), host));
        }
        if wants.is_empty() {
            self.by_queue.remove(key);
        }
    }
}

/// After this time a redirected poller has either arrived or is lost. New work may have to wait this long for a poller
/// from another host.
const ON_THE_WAY: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use replicator_types::ids::NamespaceId;
    use uuid::Uuid;

    use super::*;
    use crate::key::QueueKind;

    const A: HostId = HostId(1);
    const B: HostId = HostId(2);

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_millis(millis)
    }

    fn queue(name: &str) -> Arc<QueueKey> {
        Arc::new(QueueKey::new(NamespaceId(Uuid::nil()), QueueKind::Workflow, name))
    }

    #[test]
    fn a_want_is_served_once() {
        let (mut wants, q) = (Wants::default(), queue("q"));
        wants.put(&q, A, 3);
        assert_eq!(wants.take(at(0), &q, 2), Some((A, 2)));
        assert_eq!(wants.take(at(0), &q, 2), Some((A, 1)));
        assert_eq!(wants.take(at(0), &q, 2), None);
        assert_eq!(wants.take(at(0), &queue("other"), 2), None);
    }

    #[test]
    fn what_does_not_arrive_is_sent_again() {
        let (mut wants, q) = (Wants::default(), queue("q"));
        wants.put(&q, A, 1);
        assert_eq!(wants.poll_timeout(), None);
        assert_eq!(wants.take(at(0), &q, 9), Some((A, 1)));
        assert_eq!(wants.poll_due(at(49)), None);
        assert_eq!(wants.poll_due(at(50)), Some(q.clone()));
        assert_eq!(wants.poll_due(at(50)), None);
        assert_eq!(wants.take(at(50), &q, 9), Some((A, 1)));
    }

    #[test]
    fn what_arrived_is_not_taken_for_lost() {
        let (mut wants, q) = (Wants::default(), queue("q"));
        wants.put(&q, A, 4);
        assert_eq!(wants.take(at(0), &q, 3), Some((A, 3)));
        wants.put(&q, A, 2);
        assert_eq!(wants.take(at(0), &q, 9), Some((A, 1)));
        wants.put(&q, A, 0);
        assert_eq!(wants.take(at(0), &q, 9), None);
        assert_eq!(wants.poll_timeout(), None);
        wants.put(&q, A, 1);
        assert_eq!(wants.take(at(0), &q, 9), Some((A, 1)));
        wants.put(&q, A, 5);
        assert_eq!(wants.take(at(0), &q, 9), Some((A, 4)));
    }

    #[test]
    fn everybody_has_a_turn() {
        let (mut wants, q) = (Wants::default(), queue("q"));
        wants.put(&q, A, 100);
        wants.put(&q, B, 2);
        let sent: Vec<_> = (0..5).filter_map(|_| wants.take(at(0), &q, 1)).map(|(host, _)| host).collect();
        assert_eq!(sent, [A, B, A, B, A]);
    }

    #[test]
    fn whoever_is_gone_wants_nothing() {
        let (mut wants, q) = (Wants::default(), queue("q"));
        for host in [A, B] {
            wants.put(&q, host, 1);
            wants.put(&queue("other"), host, 1);
        }
        wants.keep(|key| &*key.name == "q", |host| host == B);
        assert_eq!(wants.take(at(0), &queue("other"), 9), None);
        assert_eq!(wants.take(at(0), &q, 9), Some((B, 1)));
        wants.keep(|_| false, |_| true);
        assert_eq!(wants.poll_timeout(), None);
    }
}
