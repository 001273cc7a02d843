//! Lists and counts of runs.

pub mod filter;
pub(crate) mod index;
mod public;
pub mod token;

use std::fmt;

use bytes::Bytes;
use replicator_types::io::VisibilityRecord;

pub use self::{index::fields, public::info};
use crate::errors::Unavailable;

/// The maximum and default page size.
pub const MAX_PAGE_SIZE: usize = 1000;

/// The maximum size of a page's memos and search attributes, unless its first record has more. Many clients accept no more than
/// 4 MiB, and the other fields of a full page take some of that.
pub const MAX_PAGE_BYTES: usize = 3 << 20;

/// How many records with payloads of these sizes a page has room for. The first always fits.
pub(crate) fn fitting(sizes: impl IntoIterator<Item = usize>) -> usize {
    let totals = sizes.into_iter().scan(0, |total, size| {
        *total += size;
        Some(*total)
    });
    totals.take_while(|total| *total <= MAX_PAGE_BYTES).count().max(1)
}

/// A page of a list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Page {
    /// The runs.
    pub records: Vec<VisibilityRecord>,
    /// The next page token; empty on the last page.
    pub next: Bytes,
}

impl Page {
    /// Build a page from the first records of a list. Records beyond `size` or [`MAX_PAGE_BYTES`] show that there is
    /// another page.
    #[must_use]
    pub fn of(mut records: Vec<VisibilityRecord>, size: usize, query: &filter::Query) -> Self {
        let size = size.min(fitting(records.iter().map(|it| it.memo.len() + it.search_attributes.len())));
        let more = records.len() > size;
        records.truncate(size);
        let next = records.last().filter(|_| more).map(|last| token::encode(last, query)).unwrap_or_default();
        Self { records, next }
    }
}

/// The result of a count.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Count {
    /// Runs that match.
    pub total: i64,
    /// By `temporal.api.enums.v1.WorkflowExecutionStatus`, ascending, if the query asked for groups.
    pub groups: Option<Vec<(i32, i64)>>,
}

/// Why a list or count failed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum VisibilityError {
    /// The query or token is invalid; retrying does not help. The text names the problem.
    InvalidArgument(String),
    /// A transient failure; retry.
    Unavailable(Unavailable),
}

impl fmt::Display for VisibilityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidArgument(text) => f.write_str(text),
            Self::Unavailable(cause) => cause.fmt(f),
        }
    }
}

impl std::error::Error for VisibilityError {}

/// The effective page size for a requested size.
#[must_use]
pub fn page_size(requested: usize) -> usize {
    if (1..=MAX_PAGE_SIZE).contains(&requested) { requested } else { MAX_PAGE_SIZE }
}
