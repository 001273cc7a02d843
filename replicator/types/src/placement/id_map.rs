//! A value for every workflow ID.

use alloc::{collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use core::ops::Range;

use crate::{activity, batch, fingerprint::fingerprint32, ids::WorkflowId, nexus, schedule};

/// The number of hash buckets, so that one is a per cent of the IDs.
pub const BUCKETS: u32 = 100;

/// A value for every workflow ID, by its longest prefix in the map and its hash bucket.
///
/// The form is canonical: maps with equal values are equal. One with a single value allocates and hashes nothing.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct IdMap<T>(Form<T>);

#[derive(Clone, Debug, Eq, PartialEq)]
enum Form<T> {
    Uniform(T),
    /// Sorted. The empty prefix is among them, and each prefix begins with bucket 0.
    Entries(Arc<[Entry<T>]>),
}

/// One workflow ID, or IDs that no map tells apart.
#[derive(Clone, Copy, Debug)]
pub enum Position<'a> {
    /// This ID.
    Workflow(&'a WorkflowId),
    /// The IDs of a hash bucket whose longest prefix in any map is this one.
    Bucket(&'a str, u32),
}

impl Position<'_> {
    /// Stands for whatever has no workflow ID.
    pub const HOME: Self = Self::Bucket("", BUCKETS - 1);
}

/// Applies up to the next entry of its prefix.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Entry<T> {
    pub(super) prefix: String,
    pub(super) first_bucket: u32,
    pub(super) value: T,
}

impl<T> IdMap<T> {
    /// The map that has one value for all IDs.
    pub const fn uniform(value: T) -> Self {
        Self(Form::Uniform(value))
    }

    /// The value of all IDs, if they have the same.
    pub fn as_uniform(&self) -> Option<&T> {
        if let Form::Uniform(value) = &self.0 { Some(value) } else { None }
    }

    /// The value of a workflow. Batch jobs are at home, so that one cluster runs them one at a time.
    pub fn get(&self, workflow: &WorkflowId) -> &T {
        match &self.0 {
            Form::Uniform(value) => value,
            Form::Entries(_) if workflow.as_str().starts_with(batch::PREFIX) => self.home(),
            Form::Entries(entries) => look_up(entries, callers_id(workflow), bucket_of(workflow)),
        }
    }

    /// The value for whatever has no workflow ID.
    pub fn home(&self) -> &T {
        self.at("", BUCKETS - 1)
    }

    /// The value at a position.
    pub fn value_at(&self, position: Position<'_>) -> &T {
        match position {
            Position::Workflow(workflow) => self.get(workflow),
            Position::Bucket(prefix, bucket) => self.at(prefix, bucket),
        }
    }

    /// The values of the entries. There is at least one.
    pub fn values(&self) -> impl Iterator<Item = &T> + Clone {
        self.as_uniform().into_iter().chain(self.entries().iter().map(|entry| &entry.value))
    }

    /// Each entry's prefix, buckets and value, in order.
    pub fn ranges(&self) -> impl Iterator<Item = (&str, Range<u32>, &T)> {
        let entries = self.entries();
        let ranges = entries.iter().enumerate().map(|(index, entry)| {
            let next = entries.get(index + 1).filter(|next| next.prefix == entry.prefix);
            (entry.prefix.as_str(), entry.first_bucket..next.map_or(BUCKETS, |next| next.first_bucket), &entry.value)
        });
        self.as_uniform().map(|value| ("", 0..BUCKETS, value)).into_iter().chain(ranges)
    }

    /// Applies a function to the value of each ID.
    pub fn map<V: PartialEq>(&self, convert: impl Fn(&T) -> V) -> IdMap<V> {
        self.zip(&IdMap::uniform(()), |value, ()| convert(value))
    }

    /// Combines the values that two maps have for each ID.
    pub fn zip<U, V: PartialEq>(&self, other: &IdMap<U>, combine: impl Fn(&T, &U) -> V) -> IdMap<V> {
        if let Some((ours, theirs)) = self.as_uniform().zip(other.as_uniform()) {
            return IdMap::uniform(combine(ours, theirs));
        }
        let starts = self.entries().iter().map(Entry::start).chain(other.entries().iter().map(Entry::start));
        IdMap::from_fn(starts, |prefix, bucket| combine(self.at(prefix, bucket), other.at(prefix, bucket)))
    }

    fn at(&self, id: &str, bucket: u32) -> &T {
        self.as_uniform().unwrap_or_else(|| look_up(self.entries(), id, bucket))
    }

    /// None if the map is uniform.
    pub(super) fn entries(&self) -> &[Entry<T>] {
        if let Form::Entries(entries) = &self.0 { entries } else { &[] }
    }
}

impl<T: PartialEq> IdMap<T> {
    /// The map of a function whose value changes only at these prefixes and buckets.
    pub(super) fn from_fn<'a>(starts: impl Iterator<Item = (&'a str, u32)>, value_at: impl Fn(&str, u32) -> T) -> Self {
        let (prefixes, buckets): (BTreeSet<_>, BTreeSet<_>) = starts.chain([("", 0)]).unzip();
        let mut entries = Vec::new();
        for prefix in prefixes {
            let mut row = Vec::from_iter(buckets.range(..BUCKETS).map(|bucket| (*bucket, value_at(prefix, *bucket))));
            if prefix.is_empty() || row.iter().any(|(bucket, value)| value != look_up(&entries, prefix, *bucket)) {
                row.dedup_by(|one, other| one.1 == other.1);
                entries.extend(row.into_iter().map(|(first_bucket, value)| Entry {
                    prefix: prefix.into(),
                    first_bucket,
                    value,
                }));
            }
        }
        match <[_; 1]>::try_from(entries) {
            Ok([only]) => Self::uniform(only.value),
            Err(entries) => Self(Form::Entries(entries.into())),
        }
    }

    /// The map of entries from outside; `None` unless they are sorted and cover every ID.
    pub(super) fn from_entries(entries: &[Entry<T>]) -> Option<Self>
    where
        T: Clone,
    {
        let follows = |before: &Entry<T>, next: &Entry<T>| {
            before.start() < next.start()
                && next.first_bucket < BUCKETS
                && (next.first_bucket == 0 || before.prefix == next.prefix)
        };
        let is_valid =
            entries.len() <= MAX_ENTRIES && entries.first()?.start() == ("", 0) && entries.is_sorted_by(follows);
        is_valid
            .then(|| Self::from_fn(entries.iter().map(Entry::start), |id, bucket| look_up(entries, id, bucket).clone()))
    }
}

impl<T: Default> Default for IdMap<T> {
    fn default() -> Self {
        Self::uniform(T::default())
    }
}

impl<T> Entry<T> {
    fn start(&self) -> (&str, u32) {
        (&self.prefix, self.first_bucket)
    }
}

/// Of the prefixes of an ID, the longest sorts last.
fn look_up<'a, T>(entries: &'a [Entry<T>], id: &str, bucket: u32) -> &'a T {
    let candidates = &entries[..entries.partition_point(|entry| entry.start() <= (id, bucket))];
    let entry = candidates.iter().rfind(|entry| entry.first_bucket <= bucket && id.starts_with(&entry.prefix));
    &entry.expect("the first entry covers every ID").value
}

/// The hash bucket of a workflow. This is a stored format. The salt makes it independent of the workflow's shard, and
/// of the ramps of worker versions.
#[must_use]
pub fn bucket_of(workflow: &WorkflowId) -> u32 {
    fingerprint32(["meridian.placement.bucket/", callers_id(workflow)].concat().as_bytes()) % BUCKETS
}

/// Schedules, standalone activities and standalone operations are placed by the ID that their caller chose.
fn callers_id(workflow: &WorkflowId) -> &str {
    let id = workflow.as_str();
    [schedule::PREFIX, activity::PREFIX, nexus::PREFIX]
        .iter()
        .find_map(|reserved| id.strip_prefix(reserved))
        .unwrap_or(id)
}

/// Bounds the work of parsing. Requests keep a map far smaller, so that merges of concurrent moves fit too.
const MAX_ENTRIES: usize = 4_096;
