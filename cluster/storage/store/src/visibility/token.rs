//! Page tokens of lists.
//!
//! A token holds the sort keys of the last run of a page, so the next page begins after that run, whatever was added or
//! removed in the meantime. It is valid only for the same sort order.
//!
//! ```text
//!   1 · close time (8) · start time (8) · run id (16) · for each ORDER BY: attribute and direction (1) · value
//!   value: eight bytes of a number, or two bytes of length and text
//! ```

use bytes::{BufMut as _, Bytes, BytesMut};
use replicator_types::{ids::RunId, io::VisibilityRecord, time::Timestamp};

use super::filter::{Attribute, Order, Query, Value};

const FORMAT: u8 = 1;

/// The run after which a page begins.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct After {
    /// Its close time; the maximum timestamp for open runs.
    pub closed: i64,
    /// Its start time.
    pub started: i64,
    /// Its id.
    pub run: RunId,
    /// Its `ORDER BY` keys, which take precedence over the fields above.
    pub keys: Vec<Value>,
}

impl After {
    /// The position of a record in the order of a query.
    #[must_use]
    pub fn new(record: &VisibilityRecord, query: &Query) -> Self {
        Self {
            closed: record.close_time.unwrap_or(Timestamp::MAX).0,
            started: record.start_time.0,
            run: record.run.run,
            keys: query.order_by.iter().map(|order| order.key(record)).collect(),
        }
    }
}

/// The token of a page that ends with `last`.
#[must_use]
pub fn encode(last: &VisibilityRecord, query: &Query) -> Bytes {
    let after = After::new(last, query);
    let mut token = BytesMut::new();
    token.put_u8(FORMAT);
    token.put_i64(after.closed);
    token.put_i64(after.started);
    token.put_slice(after.run.as_bytes());
    for (order, key) in query.order_by.iter().zip(&after.keys) {
        token.put_u8(order_tag(order));
        match key {
            Value::Number(number) => token.put_i64(*number),
            Value::Text(text) => {
                // Ids and names are at most a thousand bytes.
                token.put_u16(u16::try_from(text.len()).unwrap_or(u16::MAX));
                token.put_slice(text.as_bytes());
            }
        }
    }
    token.freeze()
}

/// Decode a token; `None` for an empty token, which means the first page.
///
/// # Errors
///
/// A message if the bytes are not a token of a query with this sort order.
pub fn decode(token: &[u8], query: &Query) -> Result<Option<After>, String> {
    if token.is_empty() {
        return Ok(None);
    }
    read(token, query)
        .map(Some)
        .ok_or_else(|| "invalid page token: it does not belong to a list with this query".to_owned())
}

fn read(token: &[u8], query: &Query) -> Option<After> {
    let (&[FORMAT], rest) = token.split_first_chunk()? else { return None };
    let (closed, rest) = rest.split_first_chunk()?;
    let (started, rest) = rest.split_first_chunk()?;
    let (run, mut rest) = rest.split_first_chunk()?;
    let mut keys = Vec::new();
    for order in &query.order_by {
        let (&[found], after) = rest.split_first_chunk()?;
        if found != order_tag(order) {
            return None;
        }
        rest = if order.attribute.is_text() {
            let (length, after) = after.split_first_chunk()?;
            let (text, after) = after.split_at_checked(u16::from_be_bytes(*length).into())?;
            keys.push(Value::Text(std::str::from_utf8(text).ok()?.to_owned()));
            after
        } else {
            let (number, after) = after.split_first_chunk()?;
            keys.push(Value::Number(i64::from_be_bytes(*number)));
            after
        };
    }
    rest.is_empty().then(|| After {
        closed: i64::from_be_bytes(*closed),
        started: i64::from_be_bytes(*started),
        run: RunId::from_bytes(*run),
        keys,
    })
}

/// Attribute and direction in one byte. An attribute that only some runs have is encoded as its type, so that the
/// values match it.
fn order_tag(order: &Order) -> u8 {
    let attribute = match &order.attribute {
        Attribute::Column(column) => *column as u8,
        Attribute::Field(field) => 0x40 | field.kind as u8,
    };
    attribute | if order.descending { 0x80 } else { 0 }
}
