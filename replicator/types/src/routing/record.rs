//! The stamps of a record's entries, and the merge of two records.
//!
//! Of two entries, the one of the later generation wins. Within a generation builds and task queues are merged as a
//! union, and `fields.rs` chooses the value of each field. Clusters that received the same records therefore agree, and a worker's first poll in
//! one cluster does not undo an operator's change in another.

use alloc::{collections::BTreeMap, string::String};
use core::{cmp::Ordering, mem::take};

use prost::Message;
use proto::{
    meridian::routing::v1::{Build, Deployment, Record, Stamp},
    temporal::api::enums::v1::TaskQueueType,
};

use crate::time::Timestamp;

/// A deployment or a build.
pub trait Entry: Message + Clone + Default {
    /// The entry's stamp.
    fn stamp(&self) -> Stamp;

    /// Creates an empty entry.
    fn empty(generation: u64, created: Option<Timestamp>) -> Self;

    /// Whether the entry was created and not deleted since.
    fn exists(&self) -> bool {
        self.stamp().life % 2 == 1
    }

    /// Creates the entry, unless it exists.
    fn create(&mut self, now: Timestamp) -> &mut Self {
        if !self.exists() {
            *self = Self::empty(self.stamp().life | 1, Some(now));
        }
        self
    }

    /// Deletes the entry. Its stamp is kept, so that no peer resurrects it.
    fn delete(&mut self) {
        if self.exists() {
            *self = Self::empty(self.stamp().life.saturating_add(1), None);
        }
    }

    /// The entry's stamp after a change by an operator.
    fn next_stamp(&self, now: Timestamp) -> Option<Stamp> {
        Some(Stamp { changed: next_change_time(self.stamp().changed, now), ..self.stamp() })
    }
}

macro_rules! entries {
    ($($message:ty),*) => {$(
        impl Entry for $message {
            fn stamp(&self) -> Stamp {
                self.stamp.unwrap_or_default()
            }

            fn empty(life: u64, created: Option<Timestamp>) -> Self {
                Self { stamp: Some(Stamp { life, changed: 0 }), created: created.map(Into::into), ..Self::default() }
            }
        }
    )*};
}
entries!(Deployment, Build);

/// The time of a change: `now`, but strictly later than the previous change.
#[must_use]
pub fn next_change_time(before: i64, now: Timestamp) -> i64 {
    now.0.max(before.saturating_add(1))
}

/// The task queues that the workers of a build have polled.
pub fn queues_of(build: &Build) -> impl Iterator<Item = (TaskQueueType, &str)> {
    build.queues.iter().flat_map(|(name, bits)| {
        let kinds = [TaskQueueType::Workflow, TaskQueueType::Activity, TaskQueueType::Nexus].into_iter();
        kinds.filter(move |kind| bits & 1 << *kind as u32 != 0).map(move |kind| (kind, name.as_str()))
    })
}

/// Merges a peer's entries into ours, each as a whole.
pub(super) fn merge_whole(ours: &mut Record, theirs: Record) {
    let queues = |ours: &mut BTreeMap<String, u32>, theirs: BTreeMap<String, u32>| {
        theirs.into_iter().for_each(|(name, bits)| *ours.entry(name).or_default() |= bits);
    };
    let builds = |ours: &mut _, theirs| merge_entries(ours, theirs, |build: &mut Build| &mut build.queues, queues);
    merge_entries(&mut ours.deployments, theirs.deployments, |deployment| &mut deployment.builds, builds);
    for (name, queues) in theirs.queues {
        let known = ours.queues.entry(name).or_default();
        for (kind, queue) in queues.types {
            keep_later(known.types.entry(kind).or_default(), queue, |queue| queue.changed);
        }
        if let Some(ids) = queues.build_ids {
            keep_later(known.build_ids.get_or_insert_default(), ids, |ids| ids.changed);
        }
    }
    for (id, rule) in theirs.rules {
        keep_later(ours.rules.entry(id).or_default(), rule, |rule| rule.changed);
    }
}

fn keep_later<M: Message>(ours: &mut M, theirs: M, changed: fn(&M) -> i64) {
    if (changed(ours), ours.encode_to_vec()) < (changed(&theirs), theirs.encode_to_vec()) {
        *ours = theirs;
    }
}

/// `parts` selects the part of an entry that is merged as a union rather than replaced.
fn merge_entries<E: Entry, P: Default>(
    all: &mut BTreeMap<String, E>,
    received: BTreeMap<String, E>,
    parts: fn(&mut E) -> &mut P,
    unite: impl Fn(&mut P, P),
) {
    for (name, mut theirs) in received {
        let ours = all.entry(name).or_default();
        match ours.stamp().life.cmp(&theirs.stamp().life) {
            Ordering::Greater => {}
            Ordering::Less => *ours = theirs,
            Ordering::Equal => {
                let mut united = take(parts(ours));
                unite(&mut united, take(parts(&mut theirs)));
                keep_later(ours, theirs, |entry| entry.stamp().changed);
                *parts(ours) = united;
            }
        }
    }
}
