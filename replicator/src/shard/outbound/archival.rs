//! Closed runs on their way to the archives.
//!
//! A timer of the run says when. It stays in its queue until the driver has archived the run, so a restart loses nothing.
//! Each namespace has a limit of its own, so a bucket that refuses delays no other namespace.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{ops::Bound, time::Duration};

use crate::{ids::NamespaceId, io::Output, queue::Queues, task::TaskKey, time::Timestamp};

/// The timers for archival that are due, by namespace.
#[derive(Debug, Default)]
pub(super) struct Archiving(BTreeMap<NamespaceId, Lane>);

impl Archiving {
    /// A timer for archival is due.
    pub(super) fn add(&mut self, namespace: NamespaceId, key: TaskKey) {
        let lane = self.0.entry(namespace).or_default();
        if !lane.under_way.contains(&key) {
            lane.waiting.insert(key);
        }
    }

    /// An attempt is over. Answers whether the namespace has anything to archive.
    pub(super) fn end(&mut self, now: Timestamp, namespace: NamespaceId, key: TaskKey, is_archived: bool) -> bool {
        let Some(lane) = self.0.get_mut(&namespace) else { return false };
        lane.under_way.remove(&key);
        if !is_archived {
            lane.waiting.insert(key);
            lane.rests_until.get_or_insert(now + REST);
        }
        true
    }

    /// The attempts of a namespace that begin now.
    pub(super) fn begin(&mut self, namespace: NamespaceId, queues: &Queues) -> Vec<Output> {
        let mut attempts = Vec::new();
        let Some(lane) = self.0.get_mut(&namespace) else { return attempts };
        while let Some(key) = lane.next() {
            // Otherwise the run is gone. Or the queues are being read again, and then the timer is due again.
            if let Some(task) = queues.timer(key) {
                lane.under_way.insert(key);
                attempts.push(Output::Archive(key, task.run.clone()));
            }
        }
        if lane.waiting.is_empty() && lane.under_way.is_empty() {
            self.0.remove(&namespace);
        }
        attempts
    }

    /// The namespaces whose backoff is over.
    pub(super) fn take_due(&mut self, now: Timestamp) -> Vec<NamespaceId> {
        let due = |(namespace, lane): (&NamespaceId, &mut Lane)| {
            lane.rests_until.take_if(|until| *until <= now).map(|_| *namespace)
        };
        self.0.iter_mut().filter_map(due).collect()
    }

    /// See [`crate::shard::Shard::unarchived`].
    pub(super) fn backlog(&self) -> impl Iterator<Item = (NamespaceId, usize, Timestamp)> {
        self.0.iter().filter_map(|(namespace, lane)| {
            let oldest = lane.waiting.first().into_iter().chain(lane.under_way.first()).min()?;
            Some((*namespace, lane.waiting.len() + lane.under_way.len(), oldest.fire_time))
        })
    }

    /// When a rest ends.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.0.values().filter_map(|lane| lane.rests_until).min()
    }
}

#[derive(Debug, Default)]
struct Lane {
    waiting: BTreeSet<TaskKey>,
    pub(super) under_way: BTreeSet<TaskKey>,
    /// The last one that began. Those after it come first, so runs that always fail hold up no others.
    last: Option<TaskKey>,
    /// Nothing begins before this time, because something failed.
    rests_until: Option<Timestamp>,
}

impl Lane {
    fn next(&mut self) -> Option<TaskKey> {
        if self.rests_until.is_some() || MOST <= self.under_way.len() {
            return None;
        }
        let later = (self.last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let key = *self.waiting.range(later).next().or(self.waiting.first())?;
        self.last = self.waiting.take(&key);
        self.last
    }
}

/// Runs of one namespace that a shard has under way.
const MOST: usize = 16;
/// How long a namespace waits after a failure.
const REST: Duration = Duration::from_secs(1);
