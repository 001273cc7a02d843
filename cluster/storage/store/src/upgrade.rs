//! The part of a schema upgrade that SQL cannot do: earlier releases stored search attributes only in visibility
//! records.

use bytes::Bytes;
use replicator_types::ids::{NamespaceId, RunId};

use crate::table::{Columns, Key as _, Malformed, Values, attribute, bytes, run::VisibilityPosition, visibility};

/// A database whose schema is being upgraded.
pub(crate) trait UpgradeTarget {
    /// The keys and search attributes of the visibility records that the query `text` selects.
    async fn records(
        &mut self,
        text: &'static str,
        values: Values,
    ) -> Result<Vec<(visibility::Key, Bytes)>, sqlx::Error>;

    /// Add a row, which may already exist.
    async fn add(&mut self, row: attribute::Row) -> Result<(), sqlx::Error>;
}

/// Backfill the table `attribute`. `text` selects a page of records after a key.
pub(crate) async fn index(target: &mut impl UpgradeTarget, text: &'static str) -> Result<(), sqlx::Error> {
    let (namespace, run) = (NamespaceId::from_bytes([0; 16]), RunId::from_bytes([0; 16]));
    let mut last =
        visibility::Key { namespace, position: VisibilityPosition { closed: i64::MIN, started: i64::MIN }, run };
    loop {
        let mut values = Values::default();
        last.bind(&mut values);
        let records = target.records(text, values).await?;
        let Some((end, _)) = records.last() else { return Ok(()) };
        last = *end;
        for (at, search_attributes) in &records {
            for row in attribute::rows(*at, search_attributes) {
                target.add(row).await?;
            }
        }
    }
}

/// Read `namespace, closed, started, run, search`.
pub(crate) fn record(row: &impl Columns) -> Result<(visibility::Key, Bytes), Malformed> {
    Ok((attribute::read_key(row)?, bytes(row, 4)?))
}

/// Selects a page of records, for databases with numbered placeholders.
pub(crate) const RECORDS: &str = "SELECT namespace, closed, started, run, search FROM visibility \
    WHERE (namespace, closed, started, run) > ($1, $2, $3, $4) AND length(search) > 0 \
    ORDER BY namespace, closed, started, run LIMIT 1000";
