//! Locates replicated events in a run's version histories: they extend a branch, fork a new one, are duplicates, or
//! come after a gap.

use crate::{
    defects::{Defect, planted},
    history::HistoryBatch,
    ids::EventId,
    version::{FailoverVersion, VersionHistories, VersionHistory, VersionHistoryItem},
};

/// Where the batches of a replication task belong.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Preparation {
    /// The batches continue an existing branch.
    Append {
        /// Index of the branch.
        branch: usize,
        /// Number of leading batches that are already stored.
        skip: usize,
    },
    /// The batches diverge in the middle of an existing branch.
    Fork {
        /// Index of the branch to fork.
        from: usize,
        /// The lowest common ancestor (LCA): the last event that both branches share.
        after: VersionHistoryItem,
        /// Number of leading batches that are already stored.
        skip: usize,
    },
    /// All batches are already stored.
    Duplicate,
    /// Events before the batches are missing. Both bounds are exclusive.
    Gap {
        /// The last event of the incoming branch that is stored here.
        after: VersionHistoryItem,
        /// The first event received.
        before: VersionHistoryItem,
    },
}

/// Why batches can never be applied.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PrepareError {
    /// The incoming branch has no common ancestor with any local branch.
    Unrelated,
    /// A batch starts at or before the LCA and ends after it, so the two clusters batched the events differently.
    Overlap,
    /// The batches would create a second branch with the same version, although only one cluster writes under a
    /// version.
    SameVersion,
}

/// The event ids and version of a batch, without its contents.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BatchSpan {
    /// First event.
    pub first: EventId,
    /// Last event.
    pub last: EventId,
    /// Version of all events in the batch.
    pub version: FailoverVersion,
}

impl From<&HistoryBatch> for BatchSpan {
    fn from(batch: &HistoryBatch) -> Self {
        Self { first: batch.first(), last: batch.last(), version: batch.version() }
    }
}

/// Locate contiguous batches, which lie on the branch described by `incoming`, among the local branches.
///
/// # Errors
///
/// [`PrepareError`] if the batches fit nowhere.
pub fn prepare(
    local: &VersionHistories,
    incoming: &VersionHistory,
    batches: impl Iterator<Item = BatchSpan> + Clone,
) -> Result<Preparation, PrepareError> {
    let (branch, lca) = local.lowest_common_ancestor(incoming).ok_or(PrepareError::Unrelated)?;
    // The LCA only compares versions. Branches that share a version must also share everything before it.
    let up_to = |versions: &VersionHistory| versions.contains(lca).then(|| versions.truncated(lca));
    if up_to(&local.all()[branch].versions).is_none_or(|ours| Some(ours) != up_to(incoming)) {
        return Err(PrepareError::SameVersion);
    }
    let skip = batches.clone().take_while(|batch| batch.last <= lca.event_id).count();
    let Some(last) = batches.clone().last() else { return Ok(Preparation::Duplicate) };
    let Some(next) = batches.clone().nth(skip) else { return Ok(Preparation::Duplicate) };
    if next.first <= lca.event_id {
        return Err(PrepareError::Overlap);
    }
    if next.first > lca.event_id.next() && !planted(Defect::MissingEventsAreNotFetched) {
        let before = VersionHistoryItem { event_id: next.first, version: next.version };
        return Ok(Preparation::Gap { after: lca, before });
    }
    let appends = local.all()[branch].versions.last() == lca;
    let is_current = appends && branch == local.current_index();
    // A non-current branch that ends with the current branch's version would be a second branch with that version.
    if !is_current && last.version == local.current().versions.last().version {
        return Err(PrepareError::SameVersion);
    }
    Ok(if appends {
        Preparation::Append { branch, skip }
    } else {
        Preparation::Fork { from: branch, after: lca, skip }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        entropy::Entropy,
        history::Branch,
        version::{
            histories::BranchHistory,
            history::notation::{branch, item},
        },
    };
    use std::{
        format,
        string::{String, ToString},
        vec::Vec,
    };

    #[test]
    fn batches_that_continue_a_branch_are_appended() {
        check("3@1", "5@1", "4-5@1", "append 0");
        check("3@1", "3@1 5@2", "4-4@2 5-5@2", "append 0");
        check("3@1 5@2 | 3@1 6@3", "3@1 8@2", "6-8@2", "append 0");
        check("3@1 5@2 | 3@1 6@3", "3@1 5@2 7@12", "6-7@12", "append 0");
    }

    #[test]
    fn stored_batches_are_duplicates() {
        check("5@1", "5@1", "4-5@1", "duplicate");
        check("5@1", "3@1", "1-3@1", "duplicate");
        check("3@1 5@2 | 3@1 6@3", "3@1 5@2", "4-5@2", "duplicate");
        check("3@1 5@2 | 3@1 6@3", "3@1 7@3", "4-6@3", "duplicate");
    }

    #[test]
    fn leading_stored_batches_are_skipped() {
        check("3@1", "5@1", "2-2@1 3-3@1 4-5@1", "append 0 skip 2");
        check("5@1", "3@1 6@2", "3-3@1 4-4@2 5-6@2", "fork 0 at 3@1 skip 1");
    }

    #[test]
    fn a_gap_covers_exactly_the_missing_events() {
        check("3@1", "9@1", "7-9@1", "gap 3@1 to 7@1");
        check("5@1", "3@1 9@2", "6-9@2", "gap 3@1 to 6@2");
        check("3@1 5@2 | 3@1 6@3", "3@1 9@2", "8-9@2", "gap 5@2 to 8@2");
    }

    #[test]
    fn diverged_batches_fork_at_the_lca() {
        check("5@1", "3@1 4@2", "4-4@2", "fork 0 at 3@1");
        check("3@1 5@2 7@12 | 3@1 6@3", "3@1 4@2 5@13", "5-5@13", "fork 0 at 4@2");
        check("2@1 4@2", "2@1 3@2 4@3", "4-4@3", "fork 0 at 3@2");
    }

    #[test]
    fn a_second_branch_of_one_version_is_refused() {
        check("3@1 5@3", "2@1 4@3", "3-4@3", "SameVersion");
        check("4@1 6@3 | 4@1 5@2", "4@1 5@2 6@3", "6-6@3", "SameVersion");
        check("3@1 5@3", "3@1 4@2 8@3", "5-8@3", "SameVersion");
    }

    #[test]
    fn overlapping_and_unrelated_batches_are_refused() {
        check("5@1", "3@1 7@2", "3-4@2", "Overlap");
        check("5@1", "5@2", "1-5@2", "Unrelated");
    }

    /// Branches are written as `3@1 5@2 | 3@1 6@3`, and the one with the highest version is current. Batches are
    /// written as `4-5@2 6-6@2`.
    #[track_caller]
    fn check(known: &str, incoming: &str, batches: &str, expected: &str) {
        let mut entropy = Entropy::new(3);
        let root = Branch::root(entropy.run_id(), &mut entropy);
        let known: Vec<_> =
            known.split('|').map(|items| BranchHistory { branch: root.clone(), versions: branch(items) }).collect();
        let current = (0..known.len()).max_by_key(|index| known[*index].versions.last().version).unwrap();
        let known = VersionHistories::from_parts(known, current).unwrap();
        let span = |text: &str| {
            let (first, last) = text.split_once('-').unwrap();
            let end = item(last);
            BatchSpan { first: EventId(first.parse().unwrap()), last: end.event_id, version: end.version }
        };
        let batches: Vec<BatchSpan> = batches.split_whitespace().map(span).collect();
        let skipped = |skip: usize| if skip == 0 { String::new() } else { format!(" skip {skip}") };
        let found = match prepare(&known, &branch(incoming), batches.into_iter()) {
            Ok(Preparation::Append { branch, skip }) => format!("append {branch}{}", skipped(skip)),
            Ok(Preparation::Fork { from, after, skip }) => format!("fork {from} at {after}{}", skipped(skip)),
            Ok(Preparation::Duplicate) => "duplicate".to_string(),
            Ok(Preparation::Gap { after, before }) => format!("gap {after} to {before}"),
            Err(error) => format!("{error:?}"),
        };
        assert_eq!(found, expected);
    }
}
