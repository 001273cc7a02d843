//! Peers' tasks of namespaces that are not known here.
//!
//! Usually the namespace record is about to arrive, and the tasks wait for it in memory. If there are too many, or the
//! record takes too long, they are dropped: they must neither exhaust memory nor block the stream. That loses nothing,
//! because the shard first stores that the namespace needs a resync (`missed.rs`). If the shard record has a resync of the
//! namespace, the shard has just started and will soon receive its namespaces. In that case the tasks wait, bounded by the
//! stream's window.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use crate::{ids::NamespaceId, shard::work::InboundTask, time::Timestamp};

/// Tasks that wait for the record of their namespace.
#[derive(Debug, Default)]
pub(crate) struct UnknownNamespaces(BTreeMap<NamespaceId, WaitingTasks>);

impl UnknownNamespaces {
    /// Adds a peer's task. Returns whether to request the namespace record from the peer.
    pub(super) fn add(&mut self, now: Timestamp, namespace: NamespaceId, inbound: InboundTask) -> bool {
        let fresh = || WaitingTasks { tasks: Vec::new(), since: now, refresh_at: now, has_dropped: false };
        let waiting = self.0.entry(namespace).or_insert_with(fresh);
        waiting.tasks.push(inbound);
        let should_refresh = waiting.refresh_at <= now;
        if should_refresh {
            waiting.refresh_at = now + REFRESH_INTERVAL;
        }
        should_refresh
    }

    /// Returns the tasks that were waiting for a namespace that has become known.
    pub(super) fn on_known(&mut self, namespace: NamespaceId) -> Vec<InboundTask> {
        self.0.remove(&namespace).map(|waiting| waiting.tasks).unwrap_or_default()
    }

    /// The namespaces for which tasks have arrived.
    pub(super) fn namespaces(&self) -> Vec<NamespaceId> {
        self.0.keys().copied().collect()
    }

    /// Whether any task waits.
    pub(super) fn has_waiting(&self) -> bool {
        self.0.values().any(|waiting| !waiting.tasks.is_empty())
    }

    /// Whether too many of the namespace's tasks wait, or they have waited for too long.
    pub(super) fn is_over_limit(&self, now: Timestamp, namespace: NamespaceId) -> bool {
        self.0.get(&namespace).filter(|waiting| !waiting.tasks.is_empty()).is_some_and(|waiting| {
            waiting.tasks.len() > MAX_WAITING_TASKS || now >= waiting.since + UNKNOWN_NAMESPACE_TIMEOUT
        })
    }

    /// Drops the namespace's tasks.
    pub(super) fn drop_tasks(&mut self, namespace: NamespaceId) -> Option<DroppedTasks> {
        self.0.get_mut(&namespace).map(|waiting| DroppedTasks {
            tasks: core::mem::take(&mut waiting.tasks),
            is_first_drop: !core::mem::replace(&mut waiting.has_dropped, true),
        })
    }
}

/// The tasks of one namespace.
#[derive(Debug)]
pub(super) struct WaitingTasks {
    /// Tasks that wait, oldest first.
    tasks: Vec<InboundTask>,
    /// When the first task arrived.
    since: Timestamp,
    /// When to request the record again.
    refresh_at: Timestamp,
    /// Whether any tasks have been dropped.
    has_dropped: bool,
}

/// Tasks that are dropped.
pub(super) struct DroppedTasks {
    pub(super) tasks: Vec<InboundTask>,
    /// Whether this is the first time that tasks of the namespace are dropped.
    pub(super) is_first_drop: bool,
}

/// The maximum number of one namespace's tasks that wait in memory.
const MAX_WAITING_TASKS: usize = 256;
/// How long tasks wait. Fetching a record takes one or two round trips.
pub(crate) const UNKNOWN_NAMESPACE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the record is requested while tasks keep arriving.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
