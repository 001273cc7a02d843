//! What the other clusters of a split namespace mean for its queues here: they use a part of each rate limit, and their workers keep
//! sticky queues alive.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use replicator_types::{ids::NamespaceId, routing::Routing, time::Timestamp};

use super::TaskQueues;
use crate::key::{QueueKey, QueueKind};

/// The state of a split namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct Sharing {
    /// This cluster's fraction of each rate limit, by unversioned queue.
    pub rate_fractions: BTreeMap<QueueKey, f64>,
    /// The fraction for any other queue.
    pub default_rate_fraction: f64,
    /// The sticky queues whose workers poll in a cluster that lends them to this one.
    pub borrowed_sticky_queues: BTreeSet<Arc<str>>,
}

impl TaskQueues {
    /// Sets the state of a namespace; `None` if it is not split.
    pub fn set_sharing(&mut self, now: Timestamp, namespace: NamespaceId, sharing: Option<Sharing>) {
        if self.sharings.get(&namespace) == sharing.as_ref() {
            return;
        }
        let before = match sharing {
            Some(sharing) => self.sharings.insert(namespace, sharing),
            None => self.sharings.remove(&namespace),
        };
        let was_borrowed =
            |key: &QueueKey| before.as_ref().is_some_and(|it| it.borrowed_sticky_queues.contains(&key.name));
        for key in self.queues_of(namespace) {
            if key.kind == QueueKind::Sticky && was_borrowed(&key) && !self.is_polled(now, &key) {
                self.abandon_sticky_queue(now, &key);
            }
            let fraction = self.rate_fraction(&key);
            self.queue(&key).set_cluster_fraction(now, fraction);
            self.configure(now, &key);
            self.queue(&key).backlog.wake(Timestamp::MAX);
            self.pump(now, &key);
        }
    }

    /// For each rate-limited queue of a namespace, how much of its limit this host would use, from 0 to 1. Each version has an entry.
    pub fn rate_demands(&mut self, now: Timestamp, namespace: NamespaceId) -> Vec<(QueueKey, f64)> {
        let mut demands = Vec::new();
        for key in self.queues_of(namespace) {
            let config = Routing::of(&self.routings, namespace).config(key.kind.into(), &key.name);
            let configured = config.and_then(|it| it.queue_rate_limit.as_ref()?.rate_limit);
            let limits_keys = config.and_then(|it| it.fairness_keys_rate_limit_default.as_ref()?.rate_limit).is_some();
            let queue = self.queue(&key);
            let limit = configured.map(|it| f64::from(it.requests_per_second)).or(queue.requested_rate_limit());
            let used = queue.dispatch_rate(now);
            let demand = match limit {
                None if !limits_keys => continue,
                _ if queue.is_held_back(now) => 1.0,
                Some(limit) if !limits_keys && 0.0 < limit => (HEADROOM * used / limit).min(1.0),
                // The use of the limits of single fairness keys is not known.
                _ => f64::from(u8::from(0.0 < used)),
            };
            demands.push((key.for_version(None), demand));
        }
        demands
    }

    /// This cluster's fraction of the rate limits of a queue.
    pub(super) fn rate_fraction(&self, key: &QueueKey) -> f64 {
        let Some(sharing) = self.sharings.get(&key.namespace) else { return 1.0 };
        sharing.rate_fractions.get(&key.for_version(None)).copied().unwrap_or(sharing.default_rate_fraction)
    }

    /// Whether the queue is the sticky queue of a worker whose poll another cluster lends as soon as work waits for it.
    pub(super) fn is_borrowed(&self, key: &QueueKey) -> bool {
        key.kind == QueueKind::Sticky
            && self.sharings.get(&key.namespace).is_some_and(|it| it.borrowed_sticky_queues.contains(&key.name))
    }

    fn queues_of(&self, namespace: NamespaceId) -> Vec<Arc<QueueKey>> {
        let first = QueueKey::new(namespace, QueueKind::Workflow, "");
        let keys = self.queues.range::<QueueKey, _>(&first..).map(|(key, _)| key);
        keys.take_while(|key| key.namespace == namespace).cloned().collect()
    }
}

/// A queue that its limit does not hold back asks for this multiple of its recent rate, so that it has room to grow.
const HEADROOM: f64 = 1.25;
