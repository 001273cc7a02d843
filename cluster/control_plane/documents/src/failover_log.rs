//! How copies of the log of failovers merge.

use std::collections::BTreeMap;

use proto::meridian::timeline::v1::{FailoverEntry, FailoverLog};
use replicator::time::Timestamp;

use crate::document::Replicated;

impl Replicated for FailoverLog {
    const NAME: &'static str = "failover log";

    fn merge_copy(&mut self, other: Self) {
        let mut all = BTreeMap::<_, FailoverEntry>::new();
        for entry in std::mem::take(&mut self.entries).into_iter().chain(other.entries) {
            let key = key(&entry);
            let merged = all.remove(&key).map_or_else(|| entry.clone(), |known| merge(known, &entry));
            all.insert(key, merged);
        }
        self.entries = all.into_values().collect();
        self.entries.sort_by_key(|entry| entry.time.map(Timestamp::from));
        self.entries.drain(..self.entries.len().saturating_sub(MAX_ENTRIES));
    }
}

/// Identifies a failover. Moves of different workflow IDs can have the same version.
#[must_use]
pub fn key(entry: &FailoverEntry) -> (String, i64, Vec<Vec<u8>>) {
    (entry.namespace.clone(), entry.failover_version, entry.ids.iter().map(prost::Message::encode_to_vec).collect())
}

/// Combines two accounts of a failover. Each field only grows, or is set once.
pub fn merge(one: FailoverEntry, other: &FailoverEntry) -> FailoverEntry {
    let times = |all: [Option<prost_types::Timestamp>; 2]| all.into_iter().flatten().map(Timestamp::from);
    let longer =
        |all: [Option<prost_types::Duration>; 2]| all.into_iter().flatten().max_by_key(|it| (it.seconds, it.nanos));
    FailoverEntry {
        time: times([one.time, other.time]).min().map(Into::into),
        writes_paused: longer([one.writes_paused, other.writes_paused]),
        outage: longer([one.outage, other.outage]),
        is_settled: one.is_settled || other.is_settled,
        is_automatic: one.is_automatic || other.is_automatic,
        is_lossless: one.is_lossless || other.is_lossless,
        is_temporary: one.is_temporary || other.is_temporary,
        late_tasks: one.late_tasks.max(other.late_tasks),
        first_late_write: times([one.first_late_write, other.first_late_write]).min().map(Into::into),
        last_late_write: times([one.last_late_write, other.last_late_write]).max().map(Into::into),
        from_cluster: one.from_cluster.clone().max(other.from_cluster.clone()),
        from_database: one.from_database.clone().max(other.from_database.clone()),
        author: one.author.clone().max(other.author.clone()),
        ..one
    }
}

/// The log keeps this many of the latest failovers.
pub const MAX_ENTRIES: usize = 3_000;
