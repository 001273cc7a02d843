//! What becomes of a peer's task.

use alloc::string::String;

use crate::{
    history::HistoryBatch,
    ids::{EventId, RunId},
    task::Removal,
    version::{FailoverVersion, VersionHistory, VersionHistoryItem},
    workflow::transaction::{
        draft::Draft,
        postponed::{Need, Postponed},
    },
};

/// The result of a replication task that could be decided.
#[derive(Clone, Debug, PartialEq)]
pub enum Received {
    /// The task changed the run.
    Applied(Applied),
    /// The run already has the change, or has progressed beyond it.
    Duplicate,
    /// The run must be removed. Holds how far it had progressed in the cluster that removed it first.
    Deleted(Removal),
    /// A peer deleted the run after this event. The run has progressed further here, so it is kept and must be sent
    /// back to the peers.
    Survives(VersionHistoryItem),
}

impl Received {
    /// A change that involves no conflict.
    pub(super) fn applied() -> Self {
        Self::Applied(Applied::default())
    }
}

/// What operators must learn of an applied task.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Applied {
    /// Whether the peer's digest of the run differs from the local one: the same events produced different states.
    /// The mismatch is reported, and the events are kept.
    pub digest_differs: bool,
    /// Set if another branch of the run became current.
    pub conflict: Option<BranchSwitch>,
    /// How much history turned out to be on a losing branch.
    pub lost: LostHistory,
}

/// Why a replication task cannot be decided yet, or at all.
#[derive(Clone, Debug, PartialEq)]
pub enum Obstacle {
    /// A read or a write of this cluster's store must come first.
    Postponed(Postponed),
    /// The events between the two bounds are missing and must be fetched first.
    MissingEvents {
        /// The last event stored here; `None` if the run is unknown.
        after: Option<VersionHistoryItem>,
        /// The first event received; `None` if all later events are missing.
        before: Option<VersionHistoryItem>,
    },
    /// The task would make this cluster terminate an open run, and events that decide that may be in flight. If the task
    /// belongs to a newer run, they are the open run's own close. If it is the removal of the open run, they are the
    /// successor, which may continue its chain.
    FetchBeforeTerminate {
        /// The run to fetch.
        run: RunId,
        /// Its last event stored here, if any.
        after: Option<VersionHistoryItem>,
    },
    /// The task cannot be applied. The draft may be partially modified and must be dropped.
    Refused(String),
}

impl From<Postponed> for Obstacle {
    fn from(until: Postponed) -> Self {
        Self::Postponed(until)
    }
}

impl From<Need> for Obstacle {
    fn from(need: Need) -> Self {
        Self::Postponed(need.into())
    }
}

/// Requires that the peer was asked for a run's events after `after`. It is asked once, because it may have none.
pub(super) fn require_fetched(
    draft: &Draft<'_>,
    run: RunId,
    after: Option<VersionHistoryItem>,
) -> Result<(), Obstacle> {
    let is_fetched = draft.pending.fetched_gaps.get(&run) == Some(&(after, None));
    if is_fetched { Ok(()) } else { Err(Obstacle::FetchBeforeTerminate { run, after }) }
}

/// The amount of history that turned out to be on a non-current branch.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LostHistory {
    /// Number of events.
    pub events: i64,
    /// Their size in bytes.
    pub bytes: i64,
    /// The version of the first event, and the last version of the current branch.
    pub versions: Option<(FailoverVersion, FailoverVersion)>,
}

impl LostHistory {
    pub(super) fn from_batches(batches: &[HistoryBatch], winner: &VersionHistory) -> Self {
        let events = |batch: &HistoryBatch| batch.last().0 - batch.first().0 + 1;
        Self {
            events: batches.iter().map(events).sum(),
            bytes: batches.iter().map(HistoryBatch::size).sum(),
            versions: batches.first().map(|first| (first.version(), winner.last().version)),
        }
    }

    /// The part of `branch`, which has `size` bytes, after its LCA with `winner`. `shared` holds the leading batches of
    /// `winner`.
    pub(super) fn after_lca(
        winner: &VersionHistory,
        branch: &VersionHistory,
        size: i64,
        shared: &[HistoryBatch],
    ) -> Self {
        let last_shared = winner.lowest_common_ancestor(branch).map_or(EventId::NONE, |item| item.event_id);
        let versions = branch.version_of(last_shared.next()).map(|first| (first, winner.last().version));
        let shared = shared.iter().filter(|batch| batch.last() <= last_shared).map(HistoryBatch::size).sum::<i64>();
        Self { events: branch.last().event_id.0 - last_shared.0, bytes: size - shared, versions }
    }
}

/// A change of a run's current branch.
#[derive(Clone, Debug, PartialEq)]
pub struct BranchSwitch {
    /// The new current branch.
    pub winner: VersionHistory,
    /// The previous current branch.
    pub loser: VersionHistory,
}
