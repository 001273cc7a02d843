//! What remains of a removed run: the removal that is replicated to peers, and the local tombstone.

use alloc::{string::ToString, vec::Vec};

use bytes::Bytes;
use prost::Message as _;
use proto::{
    meridian::replication::v1 as ours,
    temporal::{
        api::history::v1::{History, HistoryEvent},
        server::api::history::v1 as wire,
    },
};

use crate::{
    history::HistoryBatch,
    ids::{ClusterId, EventId, RunId, TaskId},
    version::{FailoverVersion, VersionHistory, VersionHistoryItem},
};

/// A run that was removed.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Removal {
    /// The versions of the branch that was current.
    pub versions: VersionHistory,
    /// Whether the run was closed and its retention had expired. If so, no cluster runs it again, even one that has
    /// more of its events. Otherwise a caller deleted it, and a cluster that has more of its events keeps it, because
    /// their writer did not know of the deletion.
    pub is_expired: bool,
    /// The run that was current when this one was removed after its retention.
    pub successor: Option<RunId>,
    /// If a caller deleted the run while it was the current one: the task id of its last event.
    pub current_task_id: Option<TaskId>,
    /// Whether a caller has deleted the run, and it is only hidden so far. Its events can still be fetched.
    pub is_hidden: bool,
}

impl Removal {
    /// A deletion of which only the run's last event is known.
    #[must_use]
    pub fn from_last_event(last: VersionHistoryItem) -> Self {
        Self::from_versions(VersionHistory::new(last))
    }

    /// A deletion of which only the versions of the run's events are known.
    #[must_use]
    pub fn from_versions(versions: VersionHistory) -> Self {
        Self { versions, is_expired: false, successor: None, current_task_id: None, is_hidden: false }
    }

    /// The last event of the run.
    #[must_use]
    pub fn last(&self) -> VersionHistoryItem {
        self.versions.last()
    }

    /// Whether the removal covers this event of the run, so that the event does not affect it.
    #[must_use]
    pub fn covers(&self, event: VersionHistoryItem) -> bool {
        // Only one cluster writes under a version, so this is the order of writing.
        let order = |item: VersionHistoryItem| (item.version, item.event_id);
        self.is_expired || order(event) <= order(self.last())
    }

    /// Converts to the message form, with the run id.
    #[must_use]
    pub fn to_wire(&self, run: RunId) -> ours::Removed {
        let items = items(self.versions.items());
        ours::Removed {
            run_id: run.to_string(),
            version_history_items: items,
            is_over: self.is_expired,
            is_gone: false,
            is_hidden: self.is_hidden,
            successor_run_id: self.successor.map(|run| run.to_string()).unwrap_or_default(),
            current_task_id: self.current_task_id.map(|task| task.0),
        }
    }

    /// Read the message form; `None` when it is malformed.
    #[must_use]
    pub fn from_wire(removed: &ours::Removed) -> Option<(RunId, Self)> {
        let versions = versions(&removed.version_history_items, None)?;
        let successor = match &*removed.successor_run_id {
            "" => None,
            run => Some(RunId::parse(run).ok()?),
        };
        let current_task_id = removed.current_task_id.map(TaskId);
        Some((
            RunId::parse(&removed.run_id).ok()?,
            Self { versions, is_expired: removed.is_over, successor, current_task_id, is_hidden: removed.is_hidden },
        ))
    }
}

/// Marks a removed run, so that late tasks from peers do not resurrect it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Tombstone {
    /// The run at the time of its removal.
    pub removal: Removal,
    /// Clusters that may have an older copy of it, and have not received the removal yet.
    pub awaits: Vec<ClusterId>,
}

/// Two branches of a run that cannot be merged, because one was removed before they met.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ExpiredBranch {
    /// The peer's branch.
    pub remote: VersionHistory,
    /// This cluster's branch.
    pub local: VersionHistory,
    /// The events that this cluster has dropped, as a serialized `History`. Empty if it has dropped none.
    pub salvaged: Bytes,
}

impl ExpiredBranch {
    /// Every store takes a row of this size.
    pub const MAX_SALVAGED_BYTES: i64 = 4 << 20;

    /// `None` unless each of the two branches has events that the other lacks.
    #[must_use]
    pub fn between(remote: &VersionHistory, local: &VersionHistory) -> Option<Self> {
        let has_forked = !local.contains(remote.last()) && !remote.contains(local.last());
        has_forked.then(|| Self { remote: remote.clone(), local: local.clone(), salvaged: Bytes::new() })
    }

    /// Keeps events with the record, unless they are too large for a row.
    #[must_use]
    pub fn with_events(self, batches: &[HistoryBatch]) -> Self {
        let fits = batches.iter().map(HistoryBatch::size).sum::<i64>() <= Self::MAX_SALVAGED_BYTES;
        // Concatenated messages are one message with the events of all.
        let bytes = batches.iter().filter(|_| fits).flat_map(|batch| batch.bytes().iter().copied());
        Self { salvaged: bytes.collect(), ..self }
    }

    /// The record of signals that were buffered behind a branch, and that no history has. They have no event ids.
    #[must_use]
    pub fn of_buffered(branch: &VersionHistory, mut events: Vec<HistoryEvent>) -> Self {
        events.iter_mut().for_each(|event| event.event_id = EventId::NONE.0);
        let bytes = History { events }.encode_to_vec();
        let fits = i64::try_from(bytes.len()).is_ok_and(|size| size <= Self::MAX_SALVAGED_BYTES);
        Self { remote: branch.clone(), local: branch.clone(), salvaged: if fits { bytes.into() } else { Bytes::new() } }
    }

    /// The last event that both branches have.
    #[must_use]
    pub fn shared(&self) -> Option<VersionHistoryItem> {
        self.remote.lowest_common_ancestor(&self.local)
    }
}

/// Version history items in their message form.
pub(super) fn items(items: &[VersionHistoryItem]) -> Vec<wire::VersionHistoryItem> {
    let item =
        |item: &VersionHistoryItem| wire::VersionHistoryItem { event_id: item.event_id.0, version: item.version.0 };
    items.iter().map(item).collect()
}

/// Parses version history items, followed by `last`; `None` if they are not a valid version history.
pub(super) fn versions(items: &[wire::VersionHistoryItem], last: Option<VersionHistoryItem>) -> Option<VersionHistory> {
    let item = |item: &wire::VersionHistoryItem| VersionHistoryItem {
        event_id: EventId(item.event_id),
        version: FailoverVersion(item.version),
    };
    VersionHistory::from_items(items.iter().map(item).chain(last).collect()).ok()
}
