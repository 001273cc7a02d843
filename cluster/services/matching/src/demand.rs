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
/// `due` has exactly one entry for each demand whose `retry_at` is set, under that time.
#[derive(Debug, Default)]
pub(crate) struct RemoteDemand {
    /// Queues without demand have no entry.
    by_queue: BTreeMap<Arc<QueueKey>, BTreeMap<HostId, HostDemand>>,
    due: BTreeSet<(Timestamp, Arc<QueueKey>, HostId)>,
    /// The sequence number of the last redirection.
    sequence: u64,
}

/// `0 ≤ left ≤ count` and `1 ≤ count`; `retry_at` is set exactly while `left < count`.
#[derive(Debug)]
struct HostDemand {
    count: usize,
    /// Pollers that still have to be redirected.
    left: usize,
    /// The sequence number of the last redirection to this host; 0 if there was none.
    served: u64,
    /// When the redirected pollers stop counting against the demand.
    retry_at: Option<Timestamp>,
}

impl RemoteDemand {
    /// Sets a host's poller demand for its partitions of a queue; 0 removes the demand.
    pub(crate) fn put(&mut self, key: &Arc<QueueKey>, host: HostId, count: usize) {
        if count == 0 {
            self.forget(key, host);
            return;
        }
        let demands = self.by_queue.entry(key.clone()).or_default();
        let demand = demands.entry(host).or_insert(HostDemand { count, left: count, served: 0, retry_at: None });
        // A decrease in demand means that as many pollers have arrived.
        let sent = (demand.count - demand.left).saturating_sub(demand.count.saturating_sub(count)).min(count);
        (demand.count, demand.left) = (count, count - sent);
        if sent == 0
            && let Some(retry_at) = demand.retry_at.take()
        {
            self.due.remove(&(retry_at, key.clone(), host));
        }
    }

    /// Whether a host needs pollers for some version of this unversioned queue.
    pub(crate) fn has_any_version(&self, key: &QueueKey) -> bool {
        self.by_queue.range::<QueueKey, _>(key..).next().is_some_and(|(first, _)| first.for_version(None) == *key)
    }

    /// Picks the least recently served host, and how many of up to `max` pollers it gets.
    pub(crate) fn take(&mut self, now: Timestamp, key: &Arc<QueueKey>, max: usize) -> Option<(HostId, usize)> {
        let demands = self.by_queue.get_mut(key)?;
        let open = demands.iter_mut().filter(|(_, demand)| 0 < demand.left);
        let (host, demand) = open.min_by_key(|(host, demand)| (demand.served, **host))?;
        let count = demand.left.min(max);
        demand.left -= count;
        self.sequence += 1;
        demand.served = self.sequence;
        if demand.retry_at.is_none() {
            demand.retry_at = Some(now + REDIRECT_TIMEOUT);
            self.due.insert((now + REDIRECT_TIMEOUT, key.clone(), *host));
        }
        Some((*host, count))
    }

    /// Drops the demand for queues, and of hosts, that are not kept.
    pub(crate) fn retain(&mut self, is_queue_kept: impl Fn(&QueueKey) -> bool, is_host_kept: impl Fn(HostId) -> bool) {
        let all = self.by_queue.iter().flat_map(|(key, demands)| demands.keys().map(|host| (key.clone(), *host)));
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
        let demand =
            self.by_queue.get_mut(&key).and_then(|demands| demands.get_mut(&host)).expect("a due entry has a demand");
        (demand.left, demand.retry_at) = (demand.count, None);
        Some(key)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Timestamp> {
        self.due.first().map(|(moment, ..)| *moment)
    }

    fn forget(&mut self, key: &Arc<QueueKey>, host: HostId) {
        let Some(demands) = self.by_queue.get_mut(key) else { return };
        if let Some(HostDemand { retry_at: Some(retry_at), .. }) = demands.remove(&host) {
            self.due.remove(&(retry_at, key.clone(), host));
        }
        if demands.is_empty() {
            self.by_queue.remove(key);
        }
    }
}

/// After this time a redirected poller has either arrived or is lost. New work may have to wait this long for a poller
/// from another host.
const REDIRECT_TIMEOUT: Duration = Duration::from_millis(50);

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
    fn a_demand_is_served_once() {
        let (mut demands, q) = (RemoteDemand::default(), queue("q"));
        demands.put(&q, A, 3);
        assert_eq!(demands.take(at(0), &q, 2), Some((A, 2)));
        assert_eq!(demands.take(at(0), &q, 2), Some((A, 1)));
        assert_eq!(demands.take(at(0), &q, 2), None);
        assert_eq!(demands.take(at(0), &queue("other"), 2), None);
    }

    #[test]
    fn lost_pollers_are_replaced() {
        let (mut demands, q) = (RemoteDemand::default(), queue("q"));
        demands.put(&q, A, 1);
        assert_eq!(demands.poll_timeout(), None);
        assert_eq!(demands.take(at(0), &q, 9), Some((A, 1)));
        assert_eq!(demands.poll_due(at(49)), None);
        assert_eq!(demands.poll_due(at(50)), Some(q.clone()));
        assert_eq!(demands.poll_due(at(50)), None);
        assert_eq!(demands.take(at(50), &q, 9), Some((A, 1)));
    }

    #[test]
    fn pollers_that_arrived_do_not_count_as_lost() {
        let (mut demands, q) = (RemoteDemand::default(), queue("q"));
        demands.put(&q, A, 4);
        assert_eq!(demands.take(at(0), &q, 3), Some((A, 3)));
        demands.put(&q, A, 2);
        assert_eq!(demands.take(at(0), &q, 9), Some((A, 1)));
        demands.put(&q, A, 0);
        assert_eq!(demands.take(at(0), &q, 9), None);
        assert_eq!(demands.poll_timeout(), None);
        demands.put(&q, A, 1);
        assert_eq!(demands.take(at(0), &q, 9), Some((A, 1)));
        demands.put(&q, A, 5);
        assert_eq!(demands.take(at(0), &q, 9), Some((A, 4)));
    }

    #[test]
    fn hosts_are_served_round_robin() {
        let (mut demands, q) = (RemoteDemand::default(), queue("q"));
        demands.put(&q, A, 100);
        demands.put(&q, B, 2);
        let sent: Vec<_> = (0..5).filter_map(|_| demands.take(at(0), &q, 1)).map(|(host, _)| host).collect();
        assert_eq!(sent, [A, B, A, B, A]);
    }

    #[test]
    fn demand_of_removed_hosts_and_queues_is_dropped() {
        let (mut demands, q) = (RemoteDemand::default(), queue("q"));
        for host in [A, B] {
            demands.put(&q, host, 1);
            demands.put(&queue("other"), host, 1);
        }
        demands.retain(|key| &*key.name == "q", |host| host == B);
        assert_eq!(demands.take(at(0), &queue("other"), 9), None);
        assert_eq!(demands.take(at(0), &q, 9), Some((B, 1)));
        demands.retain(|_| false, |_| true);
        assert_eq!(demands.poll_timeout(), None);
    }
}
