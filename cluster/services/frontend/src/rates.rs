//! Rate limits of calls.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use config::Setting;
use proto::temporal::api::enums::v1::ResourceExhaustedScope as Scope;
use replicator::{ids::NamespaceId, namespace::Namespace, time::Timestamp};

use crate::errors::Error;

/// Returns the current value of a limit for a namespace; `None` if it is not set.
pub type Limits = Arc<dyn Fn(Setting, &str) -> Option<u32> + Send + Sync>;

/// The token buckets of this host. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateLimiter(Arc<Mutex<Buckets>>);

#[derive(Debug, Default)]
struct Buckets {
    host: Bucket,
    /// For operators, who are served even when applications have exhausted their limit.
    operators: Bucket,
    /// For the shards and for the task queues of this host, by their setting.
    services: BTreeMap<Setting, Bucket>,
    namespaces: BTreeMap<(NamespaceId, CallClass), Bucket>,
}

/// The rate limit class of a call.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum CallClass {
    /// A visibility list or count.
    Visibility,
    /// An operator's call.
    Operator,
    /// Any other call.
    Other,
}

/// A token bucket whose burst size is one second's worth of calls.
#[derive(Debug, Default)]
struct Bucket {
    /// When the bucket is full again.
    full_at: i64,
}

impl RateLimiter {
    /// Takes a token for a call. Fails if a limit is exceeded.
    pub(crate) fn take(
        &self,
        limits: &impl Fn(Setting, &str) -> Option<u32>,
        now: Timestamp,
        namespace: Option<&Namespace>,
        class: CallClass,
    ) -> Result<(), Error> {
        let host = limits(Setting::Rps, "");
        if class == CallClass::Operator {
            return self.take_operator(host, now);
        }
        let own = namespace.and_then(|Namespace { id, name, .. }| {
            let visibility_rate = Some(class)
                .filter(|class| *class == CallClass::Visibility)
                .and_then(|_| limits(Setting::VisibilityRps, name));
            match visibility_rate {
                Some(rate) => Some(((*id, CallClass::Visibility), rate)),
                None => Some(((*id, CallClass::Other), limits(Setting::NamespaceRps, name)?)),
            }
        });
        if host.is_none() && own.is_none() {
            return Ok(());
        }
        let mut buckets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The namespace's own limit comes first, so calls beyond it do not use up the capacity of other namespaces.
        if let Some((key, rate)) = own
            && !buckets.namespaces.entry(key).or_default().take(rate, now)
        {
            return Err(Error::TooManyCalls("namespace rate limit exceeded".into(), Scope::Namespace));
        }
        match host {
            Some(rate) if !buckets.host.take(rate, now) => Err(too_many_for_host()),
            _ => Ok(()),
        }
    }

    /// Takes a token for an operator's call. Operators and applications have separate buckets.
    fn take_operator(&self, host: Option<u32>, now: Timestamp) -> Result<(), Error> {
        let Some(rate) = host.map(|rate| (rate / OPERATOR_RATE_DIVISOR).max(MIN_OPERATOR_RPS)) else { return Ok(()) };
        let mut buckets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if buckets.operators.take(rate, now) { Ok(()) } else { Err(too_many_for_host()) }
    }

    /// Takes a token for a call to the service of this host that `setting` limits. Fails if the limit is exceeded.
    pub(crate) fn take_service(&self, limits: &Limits, setting: Setting, now: Timestamp) -> Result<(), Error> {
        let Some(rate) = limits(setting, "") else { return Ok(()) };
        let mut buckets = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if buckets.services.entry(setting).or_default().take(rate, now) { Ok(()) } else { Err(too_many_for_host()) }
    }
}

/// The limits of one frontend. A cluster-wide limit is divided among the frontends, and overrides the per-frontend
/// limit.
pub(crate) fn frontend_limits(limits: &Limits, frontends: impl Fn() -> usize) -> impl Fn(Setting, &str) -> Option<u32> {
    move |setting, namespace| {
        let global = match setting {
            Setting::Rps => limits(Setting::GlobalRps, namespace),
            Setting::NamespaceRps => limits(Setting::GlobalNamespaceRps, namespace),
            _ => None,
        };
        let share = |global: u32| (global / u32::try_from(frontends()).unwrap_or(u32::MAX).max(1)).max(1);
        global.filter(|global| *global > 0).map(share).or_else(|| limits(setting, namespace))
    }
}

fn too_many_for_host() -> Error {
    Error::TooManyCalls("service rate limit exceeded".into(), Scope::System)
}

impl Bucket {
    fn take(&mut self, rate: u32, now: Timestamp) -> bool {
        let interval = SECOND / i64::from(rate.max(1));
        // If the clock goes back, the bucket stays empty for a second at most.
        let full = self.full_at.clamp(now.0, now.0.saturating_add(SECOND)).saturating_add(interval);
        let is_allowed = full - now.0 <= SECOND;
        if is_allowed {
            self.full_at = full;
        }
        is_allowed
    }
}

/// Operators may make a fifth as many calls as applications, as in Temporal.
const OPERATOR_RATE_DIVISOR: u32 = 5;

/// Minimum rate for operators, in calls per second, because one command makes several calls in a burst.
const MIN_OPERATOR_RPS: u32 = 20;

/// In nanoseconds.
const SECOND: i64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::namespace;

    fn limits(host: Option<u32>, loud: Option<u32>) -> Limits {
        Arc::new(move |limit, name| match (limit, name) {
            (Setting::Rps, _) => host,
            (Setting::NamespaceRps, "loud") => loud,
            _ => None,
        })
    }

    fn taken(rates: &RateLimiter, limits: &Limits, at: i64, name: &str) -> usize {
        let namespace = namespace(name);
        (0..100)
            .take_while(|_| {
                rates.take(&frontend_limits(limits, || 3), Timestamp(at), Some(&namespace), CallClass::Other).is_ok()
            })
            .count()
    }

    #[test]
    fn frontends_share_the_limits_of_the_cluster() {
        let limits: Limits = Arc::new(|limit, name| match (limit, name) {
            (Setting::Rps | Setting::NamespaceRps, "" | "loud") => Some(1),
            (Setting::GlobalRps, _) => Some(90),
            (Setting::GlobalNamespaceRps, "loud") => Some(30),
            _ => None,
        });
        let rates = RateLimiter::default();
        assert_eq!([taken(&rates, &limits, 0, "loud"), taken(&rates, &limits, 0, "other")], [10, 20]);
    }

    #[test]
    fn a_burst_of_one_second_is_followed_by_the_steady_rate() {
        let (rates, limits) = (RateLimiter::default(), limits(Some(10), None));
        assert_eq!(taken(&rates, &limits, 0, "a"), 10);
        assert_eq!(taken(&rates, &limits, SECOND / 10 - 1, "b"), 0);
        assert_eq!(taken(&rates, &limits, SECOND / 10, "b"), 1);
        assert_eq!(taken(&rates, &limits, 10 * SECOND, "b"), 10);
        assert_eq!(taken(&rates, &limits, 0, "b"), 0, "a clock that goes back");
    }

    #[test]
    fn a_noisy_namespace_does_not_starve_others() {
        let (rates, limits) = (RateLimiter::default(), limits(Some(10), Some(3)));
        assert_eq!(taken(&rates, &limits, 0, "loud"), 3);
        assert_eq!(taken(&rates, &limits, 0, "quiet"), 7);
    }

    #[test]
    fn visibility_calls_have_their_own_limit_if_one_is_set() {
        let take = |rates: &RateLimiter, limits: &Limits, class| {
            let namespace = namespace("loud");
            (0..100)
                .take_while(|_| {
                    rates.take(&frontend_limits(limits, || 3), Timestamp(0), Some(&namespace), class).is_ok()
                })
                .count()
        };
        let (rates, shared) = (RateLimiter::default(), limits(None, Some(3)));
        assert_eq!((take(&rates, &shared, CallClass::Visibility), take(&rates, &shared, CallClass::Other)), (3, 0));
        let own: Limits = Arc::new(|setting, _| match setting {
            Setting::VisibilityRps => Some(2),
            Setting::NamespaceRps => Some(3),
            _ => None,
        });
        let rates = RateLimiter::default();
        assert_eq!((take(&rates, &own, CallClass::Visibility), take(&rates, &own, CallClass::Other)), (2, 3));
    }

    #[test]
    fn operators_and_applications_take_nothing_from_each_other() {
        let rates = RateLimiter::default();
        let operations = |host| {
            let limits = limits(Some(host), None);
            (0..1000)
                .take_while(|_| {
                    rates.take(&frontend_limits(&limits, || 3), Timestamp(0), None, CallClass::Operator).is_ok()
                })
                .count()
        };
        assert_eq!(taken(&rates, &limits(Some(10), None), 0, "a"), 10);
        assert_eq!(operations(10), 20);
        assert_eq!(taken(&rates, &limits(Some(10), None), SECOND, "a"), 10);
        let rates = RateLimiter::default();
        let limits = limits(Some(1000), None);
        assert_eq!(
            (0..1000)
                .take_while(|_| rates
                    .take(&frontend_limits(&limits, || 3), Timestamp(0), None, CallClass::Operator)
                    .is_ok())
                .count(),
            200
        );
    }

    #[test]
    fn task_queues_have_a_limit_of_their_own() {
        let rates = RateLimiter::default();
        let limits: Limits = Arc::new(|setting, _| (setting == Setting::MatchingRps).then_some(3));
        let allowed =
            (0..100).take_while(|_| rates.take_service(&limits, Setting::MatchingRps, Timestamp(0)).is_ok()).count();
        assert_eq!((allowed, taken(&rates, &limits, 0, "a")), (3, 100));
    }

    #[test]
    fn changed_limits_apply_immediately() {
        let rates = RateLimiter::default();
        assert_eq!(taken(&rates, &limits(Some(2), None), 0, "a"), 2);
        assert_eq!(taken(&rates, &limits(None, None), 0, "a"), 100);
        assert_eq!(taken(&rates, &limits(Some(4), None), 2 * SECOND, "a"), 4);
    }
}
