//! Sets of workflow IDs: a cluster's share, or what a move selects.

use alloc::{format, string::String, vec::Vec};
use core::{fmt, ops::Range};

use super::{BUCKETS, IdMap, Position};
use crate::ids::WorkflowId;

/// A set of workflow IDs.
pub type IdSet = IdMap<bool>;

impl IdSet {
    /// Every ID.
    pub const ALL: Self = Self::uniform(true);
    /// No ID.
    pub const NONE: Self = Self::uniform(false);

    /// The IDs that begin with a prefix and fall into the first `percent` buckets.
    #[must_use]
    pub fn select(prefix: &str, percent: u32) -> Self {
        Self::from_fn([(prefix, percent)].into_iter(), |id, bucket| id.starts_with(prefix) && bucket < percent)
    }

    /// Whether a workflow is in the set.
    #[must_use]
    pub fn contains(&self, workflow: &WorkflowId) -> bool {
        *self.get(workflow)
    }

    /// Whether it has every ID.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.as_uniform() == Some(&true)
    }

    /// Whether it has no ID.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.as_uniform() == Some(&false)
    }

    /// The position of some of its IDs, if it has any.
    #[must_use]
    pub fn first(&self) -> Option<Position<'_>> {
        self.ranges().find(|(.., is_included)| **is_included).map(|(prefix, it, _)| Position::Bucket(prefix, it.start))
    }

    /// Whether the sets have an ID in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        !self.intersection(other).is_empty()
    }

    /// Whether it has every ID of the other set.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        other.without(self).is_empty()
    }

    /// The IDs of either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.zip(other, |ours, theirs| *ours || *theirs)
    }

    /// The IDs of both sets.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.zip(other, |ours, theirs| *ours && *theirs)
    }

    /// The IDs that the other set lacks.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        self.zip(other, |ours, theirs| *ours && !theirs)
    }

    /// All other IDs.
    #[must_use]
    pub fn complement(&self) -> Self {
        self.map(|is_included| !is_included)
    }
}

/// For example `prefix "eu-", 5 % of other IDs`, or `all IDs except prefix "eu-"`.
impl fmt::Display for IdSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<(&str, Range<u32>, &bool)> = self.ranges().collect();
        let (mut included, mut excluded) = (Vec::<(&str, usize)>::new(), Vec::new());
        for row in ranges.chunk_by(|one, other| one.0 == other.0) {
            match (row[0].0, row.iter().filter(|range| *range.2).map(|range| range.1.len()).sum()) {
                ("", 0) => {}
                (prefix, 0) => excluded.push(format!("prefix {prefix:?}")),
                part => included.push(part),
            }
        }
        included.sort_by_key(|(prefix, _)| prefix.is_empty());
        let rest = if included.len() == 1 { "all IDs" } else { "other IDs" };
        let parts = Vec::from_iter(included.into_iter().map(|(prefix, percent)| {
            let ids = if prefix.is_empty() { String::from(rest) } else { format!("prefix {prefix:?}") };
            if percent == BUCKETS as usize { ids } else { format!("{percent} % of {ids}") }
        }));
        match (parts.is_empty(), excluded.is_empty()) {
            (true, _) => f.write_str("no ID"),
            (false, true) => f.write_str(&parts.join(", ")),
            (false, false) => write!(f, "{} except {}", parts.join(", "), excluded.join(", ")),
        }
    }
}
