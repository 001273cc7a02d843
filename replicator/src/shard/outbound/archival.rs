//! Archival of closed runs.
//!
//! A timer of the run triggers archival. It stays in its queue until the driver has archived the run, so a restart
//! loses nothing. Each namespace has its own lane, so a failing bucket delays no other namespace. A run that fails goes
//! to the end of the lane's queue, so it blocks no other run.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use super::dispatcher::Dispatcher;
use crate::{ids::NamespaceId, io::Output, queue::Queues, task::TaskKey, time::Timestamp};

/// The archival timers that are due.
#[derive(Debug, Default)]
pub(crate) struct Archiving {
    due: BTreeMap<NamespaceId, BTreeMap<TaskKey, State>>,
    dispatcher: Dispatcher<NamespaceId, (NamespaceId, TaskKey), MAX_IN_FLIGHT>,
}

impl Archiving {
    /// An archival timer is due. Returns the attempt, if it begins now.
    pub(crate) fn add(
        &mut self,
        now: Timestamp,
        namespace: NamespaceId,
        key: TaskKey,
        queues: &Queues,
    ) -> Option<Output> {
        let is_new = self.due.get(&namespace).is_none_or(|due| !due.contains_key(&key));
        is_new.then(|| self.begin(now, namespace, key, queues))?
    }

    /// An attempt has ended. Returns `false` if none was in flight.
    pub(crate) fn end(&mut self, now: Timestamp, namespace: NamespaceId, key: TaskKey, is_archived: bool) -> bool {
        if self.due.get(&namespace).and_then(|due| due.get(&key)) != Some(&State::InFlight) {
            return false;
        }
        self.dispatcher.release(&namespace);
        if is_archived {
            self.remove(namespace, key);
        } else {
            self.dispatcher.back_off(namespace, now + BACKOFF, (namespace, key));
            self.due.entry(namespace).or_default().insert(key, State::Queued);
        }
        true
    }

    /// The queued attempts of a namespace for which there is capacity.
    pub(crate) fn resume(&mut self, now: Timestamp, namespace: NamespaceId, queues: &Queues) -> Vec<Output> {
        let mut attempts = Vec::new();
        while let Some((_, key)) = self.dispatcher.next_waiter(&namespace) {
            attempts.extend(self.begin(now, namespace, key, queues));
        }
        attempts
    }

    /// The attempts whose backoff is over.
    pub(crate) fn take_due(&mut self, now: Timestamp, queues: &Queues) -> Vec<Output> {
        let due = self.dispatcher.take_due(now);
        due.into_iter().filter_map(|(namespace, key)| self.begin(now, namespace, key, queues)).collect()
    }

    /// See [`crate::shard::Shard::archival_backlog`].
    pub(crate) fn backlog(&self) -> impl Iterator<Item = (NamespaceId, usize, Timestamp)> {
        self.due.iter().filter_map(|(namespace, due)| Some((*namespace, due.len(), due.keys().next()?.fire_time)))
    }

    pub(crate) fn due_in(&self, namespace: NamespaceId) -> usize {
        self.due.get(&namespace).map_or(0, BTreeMap::len)
    }

    /// When [`Self::take_due`] has to be called next.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        self.dispatcher.next_due()
    }

    fn begin(&mut self, now: Timestamp, namespace: NamespaceId, key: TaskKey, queues: &Queues) -> Option<Output> {
        let Some(task) = queues.timer(key) else {
            // The run is gone. Or the queues are being reloaded, and then the timer becomes due again.
            self.remove(namespace, key);
            return None;
        };
        let is_admitted = self.dispatcher.try_acquire(now, namespace, &(namespace, key));
        self.due.entry(namespace).or_default().insert(key, if is_admitted { State::InFlight } else { State::Queued });
        is_admitted.then(|| Output::Archive(key, task.run.clone()))
    }

    fn remove(&mut self, namespace: NamespaceId, key: TaskKey) {
        if self.due.get_mut(&namespace).is_some_and(|due| due.remove(&key).is_some() && due.is_empty()) {
            self.due.remove(&namespace);
        }
    }
}

#[derive(Debug, Eq, PartialEq)]
enum State {
    Queued,
    InFlight,
}

/// Attempts in flight for one namespace on one shard.
const MAX_IN_FLIGHT: usize = 16;
/// How long a namespace waits after a failure.
const BACKOFF: Duration = Duration::from_secs(1);
