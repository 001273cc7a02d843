//! Holds, as changes of a namespace's data, for the command line and the console.

use std::{collections::BTreeMap, fmt, time::Duration};

use replicator_types::{namespace::Hold, time::Timestamp};

/// A hold would end before it has taken effect.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TooShort;

impl fmt::Display for TooShort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a hold lasts at least one second")
    }
}

/// When a hold of this length ends; `None` if only a release ends it.
///
/// # Errors
///
/// [`TooShort`].
pub fn end(length: Option<Duration>, now: Timestamp) -> Result<Option<Timestamp>, TooShort> {
    match length {
        Some(length) if length < MIN_LENGTH => Err(TooShort),
        length => Ok(length.map(|length| now + length)),
    }
}

/// The entries that hold these task queues. `None` stands for the whole namespace.
pub fn set<'a>(
    task_queues: impl IntoIterator<Item = Option<&'a str>>,
    until: Option<Timestamp>,
    reason: &str,
) -> BTreeMap<String, String> {
    let entry = |task_queue: Option<&str>| (Hold::key(task_queue), Hold { task_queue, until, reason }.to_value());
    task_queues.into_iter().map(entry).collect()
}

/// The entries that end the holds of these task queues.
pub fn release<'a>(task_queues: impl IntoIterator<Item = Option<&'a str>>) -> BTreeMap<String, String> {
    task_queues.into_iter().map(|task_queue| (Hold::key(task_queue), String::new())).collect()
}

const MIN_LENGTH: Duration = Duration::from_secs(1);
