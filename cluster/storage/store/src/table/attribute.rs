//! `attribute`: the search attributes of runs, for visibility queries.
//!
//! Key: the run's key in `visibility`, then the attribute name and one of its values, as encoded by
//! [`crate::visibility::index`]. An index has the same columns with name and value first, so a page of the runs with a
//! given value is one index range, in list order.
//!
//! A run whose only attribute says that its workers are unversioned has no rows: see [`DEFAULT_ATTRIBUTES`].

use bytes::Bytes;
use replicator_types::ids::{NamespaceId, RunId};

use super::{Columns, Malformed, Record, Values, column, id_bytes, run::VisibilityPosition, visibility};
use crate::visibility::index;

/// The key prefix of all attributes of one run.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct RunPrefix(pub(crate) visibility::Key);

impl super::Key for RunPrefix {
    const TABLE: &'static str = Row::TABLE;
    const KEY: &'static str = "(namespace, closed, started, run)";
    const COLUMNS: usize = 4;

    fn bind(&self, into: &mut Values) {
        self.0.bind(into);
    }
}

/// A row.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Row {
    pub(crate) at: visibility::Key,
    pub(crate) name: String,
    pub(crate) value: Bytes,
}

impl Record for Row {
    const TABLE: &'static str = "attribute";
    const COLUMNS: usize = 6;

    fn bind(self, into: &mut Values) {
        super::Key::bind(&self.at, into);
        into.add(self.name).add(self.value);
    }
}

/// Read `namespace, closed, started, run`.
pub(crate) fn read_key(row: &impl Columns) -> Result<visibility::Key, Malformed> {
    Ok(visibility::Key {
        namespace: NamespaceId::from_bytes(id_bytes(row, 0)?),
        position: VisibilityPosition { closed: column(row, 1)?, started: column(row, 2)? },
        run: RunId::from_bytes(id_bytes(row, 3)?),
    })
}

/// The rows of a run, given the search attributes of its visibility record.
pub(crate) fn rows(at: visibility::Key, search_attributes: &Bytes) -> Vec<Row> {
    if *search_attributes == DEFAULT_ATTRIBUTES {
        return Vec::new();
    }
    index::entries(search_attributes).into_iter().map(|(name, value)| Row { at, name, value }).collect()
}

/// Search attributes that consist only of `BuildIds: ["unversioned"]`. Where one run has them, nearly all do. An index
/// would not be selective, so filters compare the record with these bytes instead. They are on-disk format.
pub(crate) const DEFAULT_ATTRIBUTES: &[u8] =
    b"\x0a\x4a\x0a\x08BuildIds\x12\x3e\x0a\x16\x0a\x08encoding\x12\x0ajson/plain\
      \x0a\x13\x0a\x04type\x12\x0bKeywordList\x12\x0f[\"unversioned\"]";

#[cfg(test)]
mod tests {
    use super::{super::bytes, *};
    use proto::temporal::api::common::v1::SearchAttributes;
    use uuid::Uuid;

    #[test]
    fn plain_attributes_are_those_that_the_core_writes() {
        let marks = replicator_types::search::value::keywords(["unversioned"].into_iter());
        let attributes = SearchAttributes { indexed_fields: [("BuildIds".into(), marks)].into() };
        assert_eq!(prost::Message::encode_to_vec(&attributes), DEFAULT_ATTRIBUTES);
    }

    #[test]
    fn a_row_is_read_as_written() {
        let at = visibility::Key {
            namespace: NamespaceId(Uuid::from_u128(1)),
            position: VisibilityPosition { closed: i64::MAX, started: 5 },
            run: RunId(Uuid::from_u128(2)),
        };
        let row = Row { at, name: "Colour".into(), value: Bytes::from_static(b"\x02red") };
        super::super::round_trip::check(row, |row| {
            Ok(Row { at: read_key(row)?, name: column(row, 4)?, value: bytes(row, 5)? })
        });
    }
}
