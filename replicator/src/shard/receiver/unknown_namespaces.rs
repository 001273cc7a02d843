//! Peers' tasks of namespaces that are not known here.
//!
//! Usually the namespace's record is on its way, and the tasks wait for it in memory. When there are too many, or it
//! takes too long, they are dropped: they must neither fill the memory nor hold up the stream. That loses nothing,
//! because a shard asks for a full resend of a namespace that it never had (`resyncing.rs`). If it had the namespace before,
//! the shard has just started, and will soon hear of its namespaces. Then the tasks wait, and the window of the stream
//! limits them.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use crate::{ids::NamespaceId, shard::work::Arrival, time::Timestamp};

/// Tasks that wait for the record of their namespace.
#[derive(Debug, Default)]
pub(crate) struct UnknownNamespaces(BTreeMap<NamespaceId, Waiting>);

impl UnknownNamespaces {
    /// A peer sent a task. Answers whether to ask it for the record of the namespace.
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

    /// The namespace has become known: the tasks that waited for it.
    pub(super) fn on_known(&mut self, namespace: NamespaceId) -> Vec<Arrival> {
        self.0.remove(&namespace).map(|waiting| waiting.arrivals).unwrap_or_default()
    }

    /// The namespaces of which tasks have come.
    pub(super) fn namespaces(&self) -> Vec<NamespaceId> {
        self.0.keys().copied().collect()
    }

    /// Whether any task waits.
    pub(super) fn has_waiting(&self) -> bool {
        self.0.values().any(|waiting| !waiting.arrivals.is_empty())
    }

    /// Stop waiting with tasks that are too many or have waited for too long.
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
    /// When the first came.
    since: Timestamp,
    /// When to ask for the record again.
    again: Timestamp,
    /// Whether some were dropped.
    lacks_some: bool,
}

/// Tasks that are dropped.
pub(super) struct Dropped {
    pub(super) arrivals: Vec<Arrival>,
    /// Whether they are the first of their namespace.
    pub(super) are_first: bool,
}

/// Tasks of one namespace that may wait in memory.
const MOST: usize = 256;
/// How long they wait: a record needs a round trip or two.
pub(crate) const LONGEST: Duration = Duration::from_secs(5);
/// How often the record is asked for while tasks come.
const ASK_AGAIN: Duration = Duration::from_millis(200);
