//! Closed runs on their way to the archives.
//!
//! A timer of the run says when. It stays in its queue until the driver has archived the run, so a restart loses nothing.
//! Each namespace has a limit of its own, so a bucket that refuses delays no other namespace.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{ops::Bound, time::Duration};

use super::{Shard, work::Work};
use crate::{ids::NamespaceId, io::Output, task::TaskKey, time::Timestamp};

/// The timers for archival that are due, by namespace.
#[derive(Debug, Default)]
pub(super) struct Archiving(BTreeMap<NamespaceId, Lane>);

#[derive(Debug, Default)]
struct Lane {
    waiting: BTreeSet<TaskKey>,
    under_way: BTreeSet<TaskKey>,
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

impl Archiving {
    /// When a rest ends.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.0.values().filter_map(|lane| lane.rests_until).min()
    }
}

impl Shard {
    /// The answer to [`Output::Archive`]. A run that was not archived is asked for again.
    pub fn handle_archived(&mut self, now: Timestamp, namespace: NamespaceId, key: TaskKey, is_archived: bool) {
        let Some(lane) = self.archiving.0.get_mut(&namespace) else { return };
        lane.under_way.remove(&key);
        if !is_archived {
            lane.waiting.insert(key);
            lane.rests_until.get_or_insert(now + REST);
        } else if let Some(task) = self.queues.timer(key).cloned() {
            self.park(now, task.run.workflow.clone(), Work::Task(Box::new(task)));
        }
        self.archive_more(namespace);
    }

    /// How many runs of each namespace are due for the archives and not there yet, and since when the oldest is.
    pub fn unarchived(&self) -> impl Iterator<Item = (NamespaceId, usize, Timestamp)> {
        self.archiving.0.iter().filter_map(|(namespace, lane)| {
            let oldest = lane.waiting.first().into_iter().chain(lane.under_way.first()).min()?;
            Some((*namespace, lane.waiting.len() + lane.under_way.len(), oldest.fire_time))
        })
    }

    /// A timer for archival is due.
    pub(super) fn archive(&mut self, namespace: NamespaceId, key: TaskKey) {
        let lane = self.archiving.0.entry(namespace).or_default();
        if !lane.under_way.contains(&key) {
            lane.waiting.insert(key);
        }
        self.archive_more(namespace);
    }

    /// Go on where a rest is over.
    pub(super) fn archive_rested(&mut self, now: Timestamp) {
        let rested = |(namespace, lane): (&NamespaceId, &mut Lane)| {
            lane.rests_until.take_if(|until| *until <= now).map(|_| *namespace)
        };
        for namespace in self.archiving.0.iter_mut().filter_map(rested).collect::<Vec<_>>() {
            self.archive_more(namespace);
        }
    }

    fn archive_more(&mut self, namespace: NamespaceId) {
        let Some(lane) = self.archiving.0.get_mut(&namespace) else { return };
        while let Some(key) = lane.next() {
            // Otherwise the run is gone. Or the queues are being read again, and then the timer is due again.
            if let Some(task) = self.queues.timer(key) {
                lane.under_way.insert(key);
                self.storage.say(Output::Archive(key, task.run.clone()));
            }
        }
        if lane.waiting.is_empty() && lane.under_way.is_empty() {
            self.archiving.0.remove(&namespace);
        }
    }
}

/// Runs of one namespace that a shard has under way.
const MOST: usize = 16;

/// How long a namespace waits after a failure.
const REST: Duration = Duration::from_secs(1);
