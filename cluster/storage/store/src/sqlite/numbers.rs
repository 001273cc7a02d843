//! Keeps the numbers of rows and batches from being used twice.
//!
//! The rows that are left do not say which numbers were used: `name` and `node_at` may still refer to a row that is lost, and no
//! index finds their highest numbers. So the writer reserves numbers in blocks, and records the end of each block in `counter`.

use sqlx::SqliteConnection;

use super::{counters::put_counter, statement::Script};
use crate::{
    plan::Numbers,
    table::{column, counter::Counter},
};

/// The numbers after which a new writer continues, and those up to which `counter` has a reservation. Reads no whole table.
pub(super) async fn read(connection: &mut SqliteConnection) -> Result<(Numbers, Numbers), sqlx::Error> {
    let query = sqlx::query(SELECT_NUMBERS).bind(Counter::ReservedRow.number()).bind(Counter::ReservedSeq.number());
    let row = query.fetch_one(connection).await?;
    let highest = Numbers { row: column(&row, 0)?, seq: column(&row, 1)? };
    let reserved = Numbers { row: column(&row, 2)?, seq: column(&row, 3)? };
    let used = Numbers { row: possibly_used(highest.row, reserved.row), seq: possibly_used(highest.seq, reserved.seq) };
    Ok((used, reserved))
}

/// Makes a write reserve the next blocks if it uses a number beyond the reservation. Returns the reservation after that write.
pub(super) fn reserve(script: &mut Script, used: Numbers, reserved: Numbers) -> Numbers {
    if used.row <= reserved.row && used.seq <= reserved.seq {
        return reserved;
    }
    let next = Numbers { row: used.row + BLOCK_SIZE, seq: used.seq + BLOCK_SIZE };
    put_counter(script, Counter::ReservedRow, next.row);
    put_counter(script, Counter::ReservedSeq, next.seq);
    next
}

/// The highest number that a row may refer to.
fn possibly_used(highest_stored: i64, reserved: i64) -> i64 {
    // An earlier release reserves nothing, and `counter` can be damaged too. A gap then covers the loss of the newest rows.
    let is_reservation_outdated = reserved < highest_stored;
    if is_reservation_outdated { highest_stored + BLOCK_SIZE } else { reserved }
}

const SELECT_NUMBERS: &str = "SELECT max(ifnull((SELECT max(row) FROM run), 0), ifnull((SELECT max(tree) FROM node_at), 0)), \
    ifnull((SELECT max(seq) FROM node), 0), \
    ifnull((SELECT CAST(value AS INTEGER) FROM counter WHERE counter = ?), 0), \
    ifnull((SELECT CAST(value AS INTEGER) FROM counter WHERE counter = ?), 0)";

/// A restart skips at most this many numbers, unless the reservation is outdated.
const BLOCK_SIZE: i64 = 1 << 16;
