//! A list or count in a database: the statement, and the page from its rows.

use replicator_types::ids::NamespaceId;

use super::{Count, Page, VisibilityError, filter::Query, page_size, token};
use crate::{
    select::{self, Dialect, Statement},
    table::{Column as _, Columns, Malformed, visibility::Row},
};

/// A list.
#[derive(Debug)]
pub(crate) struct Listing<'q> {
    query: &'q Query,
    size: usize,
}

impl<'q> Listing<'q> {
    /// The page that a token leads to. `first`: see [`select::narrowest`].
    pub(crate) fn new(
        dialect: &'static Dialect,
        namespace: NamespaceId,
        query: &'q Query,
        size: usize,
        token: &[u8],
        first: Option<usize>,
    ) -> Result<(Self, Statement), VisibilityError> {
        let size = page_size(size);
        let after = token::decode(token, query).map_err(VisibilityError::InvalidArgument)?;
        let statement = select::list(dialect, namespace, query, size, after.as_ref(), first);
        Ok((Self { query, size }, statement.map_err(VisibilityError::InvalidArgument)?))
    }

    /// The page from these rows. There may be one more row, which shows that there is another page.
    pub(crate) fn page(&self, rows: Vec<Row>) -> Page {
        Page::of(rows.into_iter().map(|row| *row.0).collect(), self.size, self.query)
    }
}

/// A count.
#[derive(Debug)]
pub(crate) struct Counting {
    in_groups: bool,
}

impl Counting {
    /// A count, in groups if the query says so.
    pub(crate) fn new(
        dialect: &'static Dialect,
        namespace: NamespaceId,
        query: &Query,
        first: Option<usize>,
    ) -> Result<(Self, Statement), VisibilityError> {
        let statement = select::count(dialect, namespace, query, first).map_err(VisibilityError::InvalidArgument)?;
        Ok((Self { in_groups: query.group_by.is_some() }, statement))
    }

    /// Read a row: `status, count`, or the place of a condition and a count.
    pub(crate) fn read(row: &impl Columns) -> Result<(i32, i64), Malformed> {
        Ok((i32::required(row, 0)?, i64::required(row, 1)?))
    }

    /// The count that these rows make.
    pub(crate) fn count(&self, rows: Vec<(i32, i64)>) -> Count {
        let total = rows.iter().map(|(_, count)| count).sum();
        Count { total, groups: self.in_groups.then_some(rows) }
    }
}
