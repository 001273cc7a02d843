//! Peers' tasks of namespaces that are not known here.
//!
//! Usually the namespace record is about to arrive, and the tasks wait for it in memory. If there are too many, or the
//! record takes too long, they are dropped: they must neither exhaust memory nor block the stream. That loses nothing,
//! because a shard requests a resync of any namespace that it has never had (`resyncing.rs`). If it has had the
//! namespace before, the shard has just started and will soon receive its namespaces. In that case the tasks wait,
//! bounded by the stream's window.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use crate::{ids::NamespaceId, shard::work::Arrival, time::Timestamp};

/// Tasks that wait for the record of their namespace.
#[derive(Debug, Default)]
pub(crate) struct UnknownNamespaces(BTreeMap<NamespaceId, Waiting>);

impl UnknownNamespaces {
    /// Adds a peer's task. Returns whether to request the namespace record from the peer.
    pub(super) fn add(&mut self, now: Timestamp, namespace: NamespaceId, arrival: Arrival) -> bool {
        let fresh = || Waiting { arrivals: Vec::new(), since: now, again: now, lacks_some: false };
        let waiting = self.0.entry(namespace).or_insert_with(fresh);
        waiting.arrivals.push(arrival);
        let asks = waiting.again <= now;
        if asks {
            waiting.again = now + ASK_AGAIN;
        }
        asks
    }

    /// Returns the tasks that were waiting for a namespace that has become known.
    pub(super) fn on_known(&mut self, namespace: NamespaceId) -> Vec<Arrival> {
        self.0.remove(&namespace).map(|waiting| waiting.arrivals).unwrap_or_default()
    }

    /// The namespaces for which tasks have arrived.
    pub(super) fn namespaces(&self) -> Vec<NamespaceId> {
        self.0.keys().copied().collect()
    }

    /// Whether any task waits.
    pub(super) fn has_waiting(&self) -> bool {
        self.0.values().any(|waiting| !waiting.arrivals.is_empty())
    }

    /// Drops the namespace's tasks if there are too many or they have waited for too long.
    pub(super) fn drop_overdue(&mut self, now: Timestamp, namespace: NamespaceId) -> Option<Dropped> {
        let waiting = self.0.get_mut(&namespace)?;
        let is_enough = waiting.arrivals.len() > MOST || now >= waiting.since + LONGEST;
        (is_enough && !waiting.arrivals.is_empty()).then(|| Dropped {
            arrivals: core::mem::take(&mut waiting.arrivals),
            are_first: !core::mem::replace(&mut waiting.lacks_some, true),
        })
    }
}

/// The tasks of one namespace.
#[derive(Debug)]
pub(super) struct Waiting {
    /// Tasks that wait, oldest first.
    arrivals: Vec<Arrival>,
    /// When the first task arrived.
    since: Timestamp,
    /// When to request the record again.
    again: Timestamp,
    /// Whether any tasks have been dropped.
    lacks_some: bool,
}

/// Tasks that are dropped.
pub(super) struct Dropped {
    pub(super) arrivals: Vec<Arrival>,
    /// Whether this is the first time that tasks of the namespace are dropped.
    pub(super) are_first: bool,
}

/// The maximum number of one namespace's tasks that wait in memory.
const MOST: usize = 256;
/// How long tasks wait. Fetching a record takes one or two round trips.
pub(crate) const LONGEST: Duration = Duration::from_secs(5);
/// How often the record is requested while tasks keep arriving.
const ASK_AGAIN: Duration = Duration::from_millis(200);
