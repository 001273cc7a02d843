//! A list or count in a SQL database: builds the statement, and the result from its rows.

use std::collections::BTreeMap;

use replicator_types::ids::NamespaceId;

use crate::{
    select::{self, Dialect, Payloads, SMALL_PAYLOAD_BYTES, Statement},
    table::{Column as _, Columns, Malformed, Record, visibility::Row},
    visibility::{Count, Page, VisibilityError, filter::Query, page_size, token},
};

/// A list.
#[derive(Debug)]
pub(crate) struct Listing<'q> {
    query: &'q Query,
    size: usize,
}

impl<'q> Listing<'q> {
    /// Build the statement for the page that a token refers to. `first`: see [`select::most_selective`].
    pub(crate) fn new(
        dialect: &'static Dialect,
        namespace: NamespaceId,
        query: &'q Query,
        size: usize,
        token: &[u8],
        first: Option<usize>,
        payloads: Payloads,
    ) -> Result<(Self, Statement), VisibilityError> {
        let size = page_size(size);
        let after = token::decode(token, query).map_err(VisibilityError::InvalidArgument)?;
        let statement = select::list(dialect, namespace, query, size, after.as_ref(), first, payloads);
        Ok((Self { query, size }, statement.map_err(VisibilityError::InvalidArgument)?))
    }

    /// Reads a row of a statement for small payloads: their size, and the record if they are small.
    pub(crate) fn read_small(row: &impl Columns) -> Result<(usize, Option<Row>), Malformed> {
        let size = usize::try_from(i64::required(row, <Row as Record>::COLUMNS)?).unwrap_or(usize::MAX);
        Ok((size, (size <= SMALL_PAYLOAD_BYTES).then(|| Row::read(row)).transpose()?))
    }

    /// Build the page from these rows. An extra row shows that there is another page.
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
    /// Build the statement for a count, grouped if the query has `GROUP BY`.
    pub(crate) fn new(
        dialect: &'static Dialect,
        namespace: NamespaceId,
        query: &Query,
        first: Option<usize>,
    ) -> Result<(Self, Statement), VisibilityError> {
        let statement = select::count(dialect, namespace, query, first).map_err(VisibilityError::InvalidArgument)?;
        Ok((Self { in_groups: query.group_by.is_some() }, statement))
    }

    /// Read a row: `status, count`, or the index of a condition and a count.
    pub(crate) fn read(row: &impl Columns) -> Result<(i32, i64), Malformed> {
        Ok((i32::required(row, 0)?, i64::required(row, 1)?))
    }

    /// Build the count from these rows.
    pub(crate) fn count(&self, rows: Vec<(i32, i64)>) -> Count {
        let total = rows.iter().map(|(_, count)| count).sum();
        let mut groups = BTreeMap::new();
        rows.into_iter().for_each(|(status, count)| *groups.entry(status).or_default() += count);
        groups.retain(|_, count| *count != 0);
        Count { total, groups: self.in_groups.then(|| groups.into_iter().collect()) }
    }
}
