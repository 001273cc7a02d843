//! Applies replicated events to one run: they extend the current branch, backfill another branch, or make another
//! branch current.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};

use super::{
    RunClock, effects,
    preparation::{BatchSpan, Preparation, PrepareError, prepare},
};
use crate::{
    defects::{Defect, planted},
    entropy::Entropy,
    history::{EventRange, HistoryBatch, LoadedRanges, event},
    ids::EventId,
    version::{VersionHistory, VersionHistoryItem},
    workflow::MutableState,
    workflow::transaction::{changes::CloseStep, draft::Run},
};

/// How to apply the batches of a replication task to an existing run.
#[derive(Clone, Debug, PartialEq)]
pub enum Resolution {
    /// All batches are already stored.
    Duplicate,
    /// Events before the batches are missing. Both bounds are exclusive.
    Gap {
        /// The last event that is stored here.
        after: VersionHistoryItem,
        /// The first event received.
        before: VersionHistoryItem,
    },
    /// The batches extend the current branch.
    Extend {
        /// Number of leading batches that are already stored.
        skip: usize,
    },
    /// The batches belong to a non-current branch, which stays non-current.
    Backfill(TargetBranch),
    /// The batches belong to a branch with a higher version, which becomes current.
    Switch(TargetBranch),
}

impl Resolution {
    /// The stored events that must be read before anything of the run is changed.
    #[must_use]
    pub fn required_range(&self, run: &Run) -> Option<EventRange> {
        match self {
            Self::Duplicate | Self::Gap { .. } | Self::Extend { .. } => None,
            Self::Backfill(target) => range_after_fork(run, target),
            Self::Switch(target) => Some(rebuild_range(run, target)),
        }
    }
}

/// The non-current branch that receives the batches, and which of them it lacks.
#[derive(Clone, Debug, PartialEq)]
pub struct TargetBranch {
    /// Index of the branch, or of the branch to fork.
    pub branch: usize,
    /// If a fork is needed, the LCA after which it starts.
    pub fork: Option<VersionHistoryItem>,
    /// Number of leading batches that are already stored.
    pub skip: usize,
}

/// Decide how batches apply to a run.
///
/// # Errors
///
/// The reason why the batches can never be applied.
pub fn resolve(run: &Run, versions: &VersionHistory, batches: &[HistoryBatch]) -> Result<Resolution, String> {
    let histories = &run.state.histories;
    let target = match prepare(histories, versions, batches.iter().map(BatchSpan::from)) {
        Ok(Preparation::Duplicate) => return Ok(Resolution::Duplicate),
        Ok(Preparation::Gap { after, before }) => return Ok(Resolution::Gap { after, before }),
        Ok(Preparation::Append { branch, skip }) if branch == histories.current_index() => {
            return Ok(Resolution::Extend { skip });
        }
        Ok(Preparation::Append { branch, skip }) => TargetBranch { branch, fork: None, skip },
        Ok(Preparation::Fork { from, after, skip }) => TargetBranch { branch: from, fork: Some(after), skip },
        Err(error) => return Err(error.to_string()),
    };
    let incoming_version = batches.last().map(HistoryBatch::version);
    let current_version = histories.current().versions.last().version;
    let wins = incoming_version
        .is_some_and(|incoming_version| (incoming_version > current_version) != planted(Defect::LowerVersionWins));
    Ok(if wins { Resolution::Switch(target) } else { Resolution::Backfill(target) })
}

/// Whether a batch and the stored events come from two histories that share a version. That happens if the writer's copy of the run has gone
/// back in time. The task ids of one version only rise. So a true duplicate is not newer than the last event of its version, and a true
/// successor is not older. Nor does one version have two branches.
#[must_use]
pub fn is_written_again(state: &MutableState, versions: &VersionHistory, batches: &[HistoryBatch]) -> bool {
    let stored = &state.histories.current().versions;
    let is_newer_duplicate = |batch: &HistoryBatch| {
        let (first, clock) = (batch.first(), RunClock::after_batch(batch));
        clock.version == stored.last().version
            && stored.version_of(first) == versions.version_of(first)
            && batch.last() <= stored.last().event_id
            && state.last_event_task_id < clock.task
    };
    let is_older_successor = |batch: &HistoryBatch| {
        let clock = RunClock::after_batch(batch);
        clock.version == stored.last().version
            && versions.contains(stored.last())
            && stored.last().event_id < batch.last()
            && clock.task < state.last_event_task_id
    };
    let is_second_branch_of_version = stored.items().windows(2).any(|own| {
        versions.items().windows(2).any(|theirs| own[1].version == theirs[1].version && own[0] != theirs[0])
    });
    let has_wrong_task_id = batches.iter().any(|batch| is_newer_duplicate(batch) || is_older_successor(batch));
    !state.is_imported() && (is_second_branch_of_version || has_wrong_task_id)
}

/// Apply batches to the current branch.
///
/// # Errors
///
/// The reason why the batches cannot be applied. The run is then partially modified.
pub fn extend(run: &mut Run, batches: &[HistoryBatch]) -> Result<(), String> {
    for batch in batches {
        if run.state.last_write_version() < RunClock::after_batch(batch).version {
            run.unhide();
        }
        run.apply_replicated(batch.clone()).map_err(|error| format!("{error}"))?;
    }
    Ok(())
}

/// Append batches to a non-current branch. No mutable state is kept for such a branch, so the events are stored but not
/// applied. `read` must contain the range returned by [`range_after_fork`].
pub fn backfill(
    run: &mut Run,
    target: &TargetBranch,
    batches: &[HistoryBatch],
    read: &LoadedRanges,
    entropy: &mut Entropy,
) {
    let index = get_or_fork_branch(run, target, entropy);
    if target.fork.is_some() {
        let after_fork =
            range_after_fork(run, target).and_then(|tail| read.get(&tail)).map(Vec::as_slice).unwrap_or_default();
        run.state.local.branch_checksums.fork(target.branch, index, after_fork);
    }
    for batch in batches.iter().skip(target.skip) {
        let item = VersionHistoryItem { event_id: batch.last(), version: batch.version() };
        let before = run.state.histories.all()[index].versions.last().event_id;
        let pending = &mut run.state.local.pending_reapplications;
        // A batch without inputs and effects needs no settling. Record that here, so that the batch need not be read back.
        if pending.reapplied_through().get(index) == Some(&before) && !batch.events().iter().any(effects::must_settle) {
            pending.set_reapplied_through(index, batch.last());
        }
        run.state.histories.append_to(index, item);
        run.changes.backfill.push((index, batch.clone()));
        if batch.events().iter().filter_map(|it| it.attributes.as_ref()).any(event::closes_run) {
            run.changes.request(CloseStep::Rearchive);
        }
    }
    run.changes.note_replicated();
}

/// The stored events that [`backfill`] needs: everything after the fork point on the forked branch.
#[must_use]
pub fn range_after_fork(run: &Run, target: &TargetBranch) -> Option<EventRange> {
    let history = &run.state.histories.all()[target.branch];
    let (first, end) = (target.fork?.event_id.next(), history.versions.last().event_id.next());
    (first < end).then(|| EventRange { branch: history.branch.clone(), first, end })
}

/// The stored events that [`switch_branch`] needs to rebuild the mutable state: the whole branch so far.
#[must_use]
pub fn rebuild_range(run: &Run, target: &TargetBranch) -> EventRange {
    let history = &run.state.histories.all()[target.branch];
    let last = target.fork.unwrap_or_else(|| history.versions.last());
    EventRange { branch: history.branch.clone(), first: EventId::FIRST, end: last.event_id.next() }
}

/// Make a branch current, rebuild the mutable state from it, and apply the batches. `read` must contain the range
/// returned by [`rebuild_range`]. `is_followed`: the run had closed, and another run followed it.
///
/// # Errors
///
/// The reason why the batches cannot be applied. The run is then partially modified.
pub fn switch_branch(
    run: &mut Run,
    target: &TargetBranch,
    batches: &[HistoryBatch],
    read: &LoadedRanges,
    is_followed: bool,
    entropy: &mut Entropy,
) -> Result<(), String> {
    let base = read.get(&rebuild_range(run, target)).ok_or("the events of the branch were not read")?;
    let index = get_or_fork_branch(run, target, entropy);
    run.state.local.branch_checksums.recompute(index, base);
    run.rebuild_from_branch(index, base, is_followed)?;
    run.changes.note_replicated();
    extend(run, batches.get(target.skip..).unwrap_or_default())
}

/// Returns the index of the target branch, forking it if needed. A new fork has nothing to reapply before the fork
/// point.
fn get_or_fork_branch(run: &mut Run, target: &TargetBranch, entropy: &mut Entropy) -> usize {
    let Some(after) = target.fork else { return target.branch };
    let index = run.state.histories.fork(target.branch, after, entropy);
    run.state.local.pending_reapplications.set_reapplied_through(index, after.event_id);
    index
}

impl core::fmt::Display for PrepareError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Unrelated => "the run has another history here from its first event on",
            Self::Overlap => "a batch begins before and ends behind where the branches diverged",
            Self::SameVersion => "it would make a second branch under a version that has one",
        })
    }
}
