//! The three parts of a namespace that may be split: the workflow IDs that begin with `1-`, with `2-`, and the others.

use replicator::placement::{BUCKETS, IdSet};

pub(super) const PARTS: usize = 3;

/// The workflow IDs of a part. Part 0 is home.
pub(super) fn ids_of(part: usize) -> IdSet {
    match part {
        0 => ids_of(1).union(&ids_of(2)).complement(),
        part => IdSet::select(&in_part(part, ""), BUCKETS),
    }
}

/// The part of a workflow.
pub(super) fn part_of(id: &str) -> usize {
    (1..PARTS).find(|part| id.starts_with(&in_part(*part, ""))).unwrap_or(0)
}

/// An ID in a part. `name` must be in part 0.
pub(super) fn in_part(part: usize, name: &str) -> String {
    if part == 0 { name.into() } else { format!("{part}-{name}") }
}
