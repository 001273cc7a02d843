//! `document`: cluster-level state other than runs, each one blob as its owner encoded it.
//!
//! Key: the document's name.

use bytes::Bytes;

use super::{Columns, Malformed, Record, Values, bytes, column};

/// A stored document.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Document {
    pub(crate) name: String,
    /// Counts the document's writes.
    pub(crate) version: i64,
    pub(crate) record: Bytes,
}

impl Record for Document {
    const TABLE: &'static str = "document";
    const COLUMNS: usize = 3;

    fn bind(self, into: &mut Values) {
        into.add(self.name).add(self.version).add(self.record);
    }
}

/// Read `name, version, record`.
pub(crate) fn read(row: &impl Columns) -> Result<Document, Malformed> {
    Ok(Document { name: column(row, 0)?, version: column(row, 1)?, record: bytes(row, 2)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_read_as_written() {
        let row = Document { name: "quorum".into(), version: 2, record: Bytes::from_static(b"record") };
        super::super::round_trip::check(row, read);
    }
}
