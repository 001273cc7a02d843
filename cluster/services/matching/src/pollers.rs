//! The recent pollers of a queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use proto::temporal::api::{common::v1::WorkerVersionCapabilities, deployment::v1::WorkerDeploymentOptions};
use replicator_types::time::Timestamp;

/// What a poller reports about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Poller {
    /// The poller's identity.
    pub identity: String,
    /// The requested limit of activities per second for the whole queue; zero pauses the queue.
    pub max_tasks_per_second: Option<f64>,
    /// The fraction of that limit for this host's partitions, from 0 to 1; `None` means all of it.
    pub share: Option<f64>,
    /// The worker's deployment.
    pub deployment: Option<WorkerDeploymentOptions>,
    /// The worker's version, as reported by workers without deployments.
    pub version: Option<WorkerVersionCapabilities>,
    /// For the poller of a sticky queue: the normal queue to fall back to, whose host also owns the sticky queue.
    pub normal: Option<String>,
}

/// A poller and when it was last seen.
#[derive(Clone, Debug, PartialEq)]
pub struct SeenPoller {
    /// When it last polled.
    pub last_access: Timestamp,
    /// What the poller reported.
    pub poller: Poller,
}

/// The pollers of one queue, by identity.
///
/// `by_age` has exactly one entry for each entry of `by_identity`; there are at most [`MAX_POLLERS`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Pollers {
    by_identity: BTreeMap<Arc<str>, SeenPoller>,
    by_age: BTreeSet<(Timestamp, Arc<str>)>,
}

impl Pollers {
    /// Records a poll.
    pub(crate) fn record(&mut self, now: Timestamp, poller: Poller) {
        let (identity, before) = match self.by_identity.remove_entry(poller.identity.as_str()) {
            Some((identity, before)) => (identity, Some(before)),
            None => (Arc::from(poller.identity.as_str()), None),
        };
        if let Some(before) = before {
            self.by_age.remove(&(before.last_access, identity.clone()));
        }
        self.by_age.insert((now, identity.clone()));
        self.by_identity.insert(identity, SeenPoller { last_access: now, poller });
        while MAX_POLLERS < self.by_age.len() {
            self.forget_oldest();
        }
        self.forget_old(now);
    }

    /// The recently seen pollers, by identity.
    pub(crate) fn list(&mut self, now: Timestamp) -> Vec<SeenPoller> {
        self.forget_old(now);
        self.by_identity.values().cloned().collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.by_age.len()
    }

    fn forget_old(&mut self, now: Timestamp) {
        while self.by_age.first().is_some_and(|(seen, _)| POLLER_TTL < now.since(*seen)) {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let (_, identity) = self.by_age.pop_first().expect("only called when there is one");
        self.by_identity.remove(&identity);
    }
}

/// How long a poller is remembered.
const POLLER_TTL: Duration = Duration::from_secs(300);

/// Clients choose identities, so their number must be bounded here.
const MAX_POLLERS: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    fn poller(identity: &str) -> Poller {
        Poller { identity: identity.into(), ..Poller::default() }
    }

    fn identities(pollers: &mut Pollers, now: Timestamp) -> Vec<String> {
        pollers.list(now).into_iter().map(|seen| seen.poller.identity).collect()
    }

    #[test]
    fn a_poller_is_remembered_for_five_minutes_after_it_was_last_seen() {
        let at = |second: i64| Timestamp::from_millis(second * 1000);
        let mut pollers = Pollers::default();
        pollers.record(at(0), poller("old"));
        pollers.record(at(0), poller("new"));
        pollers.record(at(100), poller("new"));
        assert_eq!(identities(&mut pollers, at(300)), ["new", "old"]);
        assert_eq!(identities(&mut pollers, at(301)), ["new"]);
        assert_eq!(identities(&mut pollers, at(401)), [""; 0]);
    }

    #[test]
    fn the_oldest_poller_is_evicted() {
        let mut pollers = Pollers::default();
        for n in 0..=MAX_POLLERS as i64 {
            pollers.record(Timestamp(n), poller(&n.to_string()));
        }
        let left = identities(&mut pollers, Timestamp(0));
        assert_eq!(left.len(), MAX_POLLERS);
        assert!(!left.contains(&"0".to_owned()));
    }
}
