//! The rate limits that an operator has set for a task queue. All worker versions share them.

use std::{collections::BTreeMap, sync::Arc};

use proto::temporal::api::taskqueue::v1::{RateLimitConfig, TaskQueueConfig};
use replicator_types::time::Timestamp;

use crate::{
    backlog::Rank,
    limiter::{Limiter, Permit},
};

/// This host's share of those limits.
#[derive(Debug, Default)]
pub(crate) struct Throttle {
    /// The limit for all tasks. It overrides the limit that workers request.
    pub(crate) queue_limiter: Option<Limiter>,
    /// The rate limit of a fairness key of weight 1.
    rate_per_key: Option<f64>,
    /// The limiters of fairness keys that had tasks recently.
    keys: BTreeMap<Arc<str>, Limiter>,
    /// Above this number of keys, those with full buckets are evicted, since they equal new ones.
    eviction_threshold: usize,
    /// This host's share, from 0 to 1.
    share: Option<f64>,
}

impl Throttle {
    /// Applies a configuration. The host has a `share` of its cluster's fraction. Without a `share`, the previous one is kept.
    pub(crate) fn set(&mut self, now: Timestamp, config: &TaskQueueConfig, share: Option<f64>, cluster_fraction: f64) {
        self.share = share.or(self.share);
        let share = self.share.unwrap_or(1.0) * cluster_fraction;
        let part = |limit: &Option<RateLimitConfig>| {
            let rate = f64::from(limit.as_ref()?.rate_limit?.requests_per_second) * share;
            (rate.is_finite() && 0.0 <= rate).then_some(rate)
        };
        self.rate_per_key = part(&config.fairness_keys_rate_limit_default);
        match part(&config.queue_rate_limit) {
            Some(rate) => self.queue_limiter.get_or_insert_with(|| Limiter::new(rate, now)).set(rate, now),
            None => self.queue_limiter = None,
        }
    }

    /// Whether the rate limit of a task's fairness key allows its dispatch.
    pub(crate) fn permit(&mut self, now: Timestamp, rank: &Rank) -> Permit {
        let Some(rate) = self.rate_per_key.map(|rate_per_key| rate_per_key * f64::from(rank.weight)) else {
            return Permit::Now;
        };
        if self.eviction_threshold < self.keys.len() {
            self.keys.retain(|_, limiter| !limiter.is_full(now));
            self.eviction_threshold = 2 * self.keys.len();
        }
        let limiter = self.keys.entry(rank.key.clone()).or_insert_with(|| Limiter::new(rate, now));
        limiter.set(rate, now);
        limiter.take(now)
    }
}
