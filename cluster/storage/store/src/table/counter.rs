//! `counter`: the store's few singleton values.
//!
//! Key: the number of the counter.

use super::{Record, Values};

/// Identifies a counter. The numbers are on-disk format.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Counter {
    /// The notification version, which counts namespace writes.
    Notification = 1,
    /// Id of the last message of the namespace replication queue.
    LastMessage = 2,
    /// The number of starts of this cluster.
    Incarnation = 3,
    /// Id of this cluster: sixteen bytes.
    Cluster = 4,
    /// The store incarnation, counted from 1.
    StoreIncarnation = 5,
    /// A fingerprint of the database, which differs in a copy; 0: unknown.
    Fingerprint = 6,
    /// A second such fingerprint; missing: unknown. Each store defines which of the two takes precedence.
    SecondFingerprint = 7,
    /// The fingerprint of the MariaDB or MySQL primary server.
    ServerFingerprint = 8,
    /// The oldest schema version whose programs can work with these tables; missing: only their own version.
    OldestSchema = 9,
    /// MariaDB's fingerprint that a change of the files' owner leaves alone. It takes precedence over the first two.
    ContentFingerprint = 10,
    /// The highest row number that SQLite's writer has reserved; missing: none.
    ReservedRow = 11,
    /// The same for the numbers of batches.
    ReservedSeq = 12,
}

impl Counter {
    /// The stored number.
    pub(crate) fn number(self) -> i64 {
        self as i64
    }
}

/// A row that holds a number.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Row {
    pub(crate) counter: i64,
    pub(crate) value: i64,
}

impl Record for Row {
    const TABLE: &'static str = "counter";
    const COLUMNS: usize = 2;

    fn bind(self, into: &mut Values) {
        into.add(self.counter).add(self.value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::column;

    #[test]
    fn a_row_is_read_as_written() {
        let counters = [Counter::Notification, Counter::LastMessage, Counter::Incarnation, Counter::Cluster];
        assert_eq!(counters.map(Counter::number), [1, 2, 3, 4]);
        super::super::round_trip::check(Row { counter: Counter::LastMessage.number(), value: -1 }, |row| {
            Ok(Row { counter: column(row, 0)?, value: column(row, 1)? })
        });
    }
}
