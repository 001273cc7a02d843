//! The log of failovers: which entries belong to a name, and how copies merge.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use metadata::Namespaces;
use proto::meridian::timeline::v1::{FailoverEntry, FailoverLog};
use replicator::time::Timestamp;

use crate::document::Replicated;

/// The log for readers that go by names. It lacks the failovers of a deleted namespace whose name another namespace has now.
#[must_use]
pub fn by_name(mut log: Arc<FailoverLog>, namespaces: &Namespaces) -> Arc<FailoverLog> {
    let is_of_predecessor = |entry: &FailoverEntry| {
        let current = namespaces.get(&entry.namespace).filter(|_| !entry.namespace_id.is_empty());
        current.is_some_and(|current| current.id.to_string() != entry.namespace_id)
    };
    if log.entries.iter().any(is_of_predecessor) {
        Arc::make_mut(&mut log).entries.retain(|entry| !is_of_predecessor(entry));
    }
    log
}

impl Replicated for FailoverLog {
    const NAME: &'static str = "failover log";

    fn merge_copy(&mut self, other: Self) {
        let mut all = BTreeMap::<_, FailoverEntry>::new();
        let entries = Vec::from_iter(std::mem::take(&mut self.entries).into_iter().chain(other.entries));
        // An entry without the ID of its namespace belongs to the earliest account of that failover that has an ID.
        let mut named = Vec::from_iter(entries.iter().filter(|entry| !entry.namespace_id.is_empty()));
        named.sort_by_key(|entry| Reverse((entry.time.map(Timestamp::from), &entry.namespace_id)));
        let namespace_ids = BTreeMap::from_iter(named.iter().map(|entry| (key(entry).1, entry.namespace_id.clone())));
        for mut entry in entries {
            if entry.namespace_id.is_empty() {
                entry.namespace_id = namespace_ids.get(&key(&entry).1).cloned().unwrap_or_default();
            }
            let key = key(&entry);
            let merged = all.remove(&key).map_or_else(|| entry.clone(), |known| merge(known, &entry));
            all.insert(key, merged);
        }
        self.entries = all.into_values().collect();
        self.entries.sort_by_key(|entry| entry.time.map(Timestamp::from));
        self.entries.drain(..self.entries.len().saturating_sub(MAX_ENTRIES));
    }
}

/// A namespace's name, a failover version, and the workflow IDs that moved. Moves of different IDs can have the same version.
type Move = (String, i64, Vec<Vec<u8>>);

/// Identifies a failover, by the ID of its namespace and by the move.
#[must_use]
pub fn key(entry: &FailoverEntry) -> (String, Move) {
    let ids = entry.ids.iter().map(prost::Message::encode_to_vec).collect();
    (entry.namespace_id.clone(), (entry.namespace.clone(), entry.failover_version, ids))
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
