//! The parts of a namespace: three ranges of hash buckets, which an operator may move separately.

use std::ops::Range;

use replicator::placement::{BUCKETS, IdSet, Position};

use super::Plan;

pub(super) const PARTS: usize = 3;

impl Plan {
    /// The parts that are checked. Unless namespaces are split, one stands for all.
    pub(super) fn parts(&self) -> Range<usize> {
        0..if self.splits { PARTS } else { 1 }
    }
}

/// The workflow IDs of a part.
pub(super) fn ids_of(part: usize) -> IdSet {
    IdSet::select("", first_bucket(part + 1)).without(&IdSet::select("", first_bucket(part)))
}

/// One of them.
pub(super) fn position_of(part: usize) -> Position<'static> {
    Position::Bucket("", first_bucket(part))
}

fn first_bucket(part: usize) -> u32 {
    BUCKETS * part as u32 / PARTS as u32
}
