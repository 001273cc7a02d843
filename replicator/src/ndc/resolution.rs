//! Applies replicated events to one run: they extend the current branch, backfill another branch, or make another
//! branch current.

use alloc::{
    format,
    string::{String, ToString},
    vec::Vec,
};

use super::preparation::{Preparation, Span, Unfit, prepare};
use crate::{
    defects::{Defect, planted},
    entropy::Entropy,
    history::{HistoryBatch, Stretch, Stretches, event},
    ids::EventId,
    version::{VersionHistory, VersionHistoryItem},
    workflow::{conflicts::reapplied::is_input, transaction::draft::Run},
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
    Backfill(Place),
    /// The batches belong to a branch with a higher version, which becomes current.
    Switch(Place),
}

/// The non-current branch that receives the batches, and which of them it lacks.
#[derive(Clone, Debug, PartialEq)]
pub struct Place {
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
    let place = match prepare(histories, versions, batches.iter().map(Span::from)) {
        Ok(Preparation::Duplicate) => return Ok(Resolution::Duplicate),
        Ok(Preparation::Gap { after, before }) => return Ok(Resolution::Gap { after, before }),
        Ok(Preparation::Append { branch, skip }) if branch == histories.current_index() => {
            return Ok(Resolution::Extend { skip });
        }
        Ok(Preparation::Append { branch, skip }) => Place { branch, fork: None, skip },
        Ok(Preparation::Fork { from, after, skip }) => Place { branch: from, fork: Some(after), skip },
        Err(unfit) => return Err(unfit.to_string()),
    };
    let told = batches.last().map(HistoryBatch::version);
    let ours = histories.current().versions.last().version;
    let wins = told.is_some_and(|told| (told > ours) != planted(Defect::LowerBranchWins));
    Ok(if wins { Resolution::Switch(place) } else { Resolution::Backfill(place) })
}

/// Apply batches to the current branch.
///
/// # Errors
///
/// The reason why the batches cannot be applied. The run is then partially modified.
pub fn extend(run: &mut Run, batches: &[HistoryBatch]) -> Result<(), String> {
    for batch in batches {
        run.follow(batch.clone()).map_err(|error| format!("{error}"))?;
    }
    Ok(())
}

/// Append batches to a non-current branch. No mutable state is kept for such a branch, so the events are stored but not
/// applied. `read` must contain the range returned by [`tail`].
pub fn backfill(run: &mut Run, place: &Place, batches: &[HistoryBatch], read: &Stretches, entropy: &mut Entropy) {
    let index = open(run, place, entropy);
    if place.fork.is_some() {
        let behind = tail(run, place).and_then(|tail| read.get(&tail)).map(Vec::as_slice).unwrap_or_default();
        run.state.local.contents.fork(place.branch, index, behind);
    }
    for batch in batches.iter().skip(place.skip) {
        let item = VersionHistoryItem { event_id: batch.last(), version: batch.version() };
        let before = run.state.histories.all()[index].versions.last().event_id;
        let owed = &mut run.state.local.owed;
        // A batch without inputs needs no reapplication. Record that here, so that the batch need not be read back.
        if owed.paid().get(index) == Some(&before) && !holds_input(batch) {
            owed.pay(index, batch.last());
        }
        run.state.histories.append_to(index, item);
        run.changes.backfill.push((index, batch.clone()));
    }
    run.changes.passive = true;
    run.changes.changed = true;
}

/// The stored events that [`backfill`] needs: everything after the fork point on the forked branch.
#[must_use]
pub fn tail(run: &Run, place: &Place) -> Option<Stretch> {
    let history = &run.state.histories.all()[place.branch];
    let (first, end) = (place.fork?.event_id.next(), history.versions.last().event_id.next());
    (first < end).then(|| Stretch { branch: history.branch.clone(), first, end })
}

fn holds_input(batch: &HistoryBatch) -> bool {
    let mut all = batch.events().iter().filter_map(|event| event.attributes.as_ref());
    all.any(|attributes| is_input(attributes) || event::of_operation(attributes).is_some())
}

/// The stored events that [`switch`] needs to rebuild the mutable state: the whole branch so far.
#[must_use]
pub fn base(run: &Run, place: &Place) -> Stretch {
    let history = &run.state.histories.all()[place.branch];
    let last = place.fork.unwrap_or_else(|| history.versions.last());
    Stretch { branch: history.branch.clone(), first: EventId::FIRST, end: last.event_id.next() }
}

/// Make a branch current, rebuild the mutable state from it, and apply the batches. `read` must contain the range
/// returned by [`base`]. `is_followed`: the run had closed, and another run followed it.
///
/// # Errors
///
/// The reason why the batches cannot be applied. The run is then partially modified.
pub fn switch(
    run: &mut Run,
    place: &Place,
    batches: &[HistoryBatch],
    read: &Stretches,
    is_followed: bool,
    entropy: &mut Entropy,
) -> Result<(), String> {
    let base = read.get(&base(run, place)).ok_or("the events of the branch were not read")?;
    let index = open(run, place, entropy);
    run.state.local.contents.make(index, base);
    run.switch(index, base, is_followed)?;
    extend(run, batches.get(place.skip..).unwrap_or_default())
}

/// Returns the index of the target branch, forking it if needed. A new fork has nothing to reapply before the fork
/// point.
fn open(run: &mut Run, place: &Place, entropy: &mut Entropy) -> usize {
    let Some(after) = place.fork else { return place.branch };
    let index = run.state.histories.fork(place.branch, after, entropy);
    run.state.local.owed.pay(index, after.event_id);
    index
}

impl core::fmt::Display for Unfit {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Unrelated => "the run has another history here from its first event on",
            Self::Overlap => "a batch begins before and ends behind where the branches diverged",
            Self::SameVersion => "it would make a second branch under a version that has one",
        })
    }
}
