//! A run's history branches as a picture: the current branch in the first row, and each losing one below it from its fork on.

use std::collections::BTreeSet;

use askama::Template;
use reports::tree::VersionHistory;

#[derive(Template)]
#[template(path = "branches.html")]
pub(super) struct Branches {
    ranges: Vec<Range>,
    width: usize,
    height: usize,
}

/// Events of one branch and one version.
#[derive(Debug)]
struct Range {
    first: i64,
    last: i64,
    version: i64,
    x: usize,
    y: usize,
    /// The end of the range before it.
    after: Option<(usize, usize)>,
    is_current: bool,
    is_tip: bool,
}

impl Branches {
    /// The first branch is the current one.
    pub(super) fn of(branches: &[VersionHistory]) -> Self {
        // Each branch forks from the earlier one with which it shares most.
        let fork = |row: usize| {
            (0..row)
                .rev()
                .map(|other| (branches[row].common(&branches[other]), other))
                .max_by_key(|(common, _)| *common)
        };
        let forks = Vec::from_iter((0..branches.len()).map(|row| fork(row).unwrap_or((0, 0))));
        let mut ranges = Vec::<Range>::new();
        for (row, (branch, (shared, parent))) in branches.iter().zip(&forks).enumerate() {
            let splits = forks.iter().filter(|(_, parent)| *parent == row).map(|(common, _)| *common);
            let ends =
                BTreeSet::from_iter(branch.0.iter().map(|item| item.event_id).chain(splits).filter(|end| shared < end));
            let mut after =
                ranges.iter().find(|it| it.last == *shared && it.y == parent * ROW).map(|it| (it.x + BOX, it.y));
            let mut first = shared + 1;
            for last in &ends {
                let (x, y) = (after.map_or(0, |(x, _)| x + GAP), row * ROW);
                let version = branch.version(*last).unwrap_or_default();
                ranges.push(Range {
                    first,
                    last: *last,
                    version,
                    x,
                    y,
                    after,
                    is_current: row == 0,
                    is_tip: ends.last() == Some(last),
                });
                (first, after) = (last + 1, Some((x + BOX, y)));
            }
        }
        Self {
            width: ranges.iter().map(|it| it.x + BOX + LABEL).max().unwrap_or(0),
            height: branches.len() * ROW,
            ranges,
        }
    }
}

const BOX: usize = 120;
const GAP: usize = 30;
const LABEL: usize = 70;
const ROW: usize = 60;

#[cfg(test)]
mod tests {
    use reports::tree::Item;

    use super::*;

    #[test]
    fn a_losing_branch_starts_at_its_fork() {
        let branch = |items: &[(i64, i64)]| {
            VersionHistory(items.iter().map(|&(event_id, version)| Item { event_id, version }).collect())
        };
        let picture = Branches::of(&[branch(&[(5, 1), (9, 12)]), branch(&[(3, 1), (4, 2)]), branch(&[(7, 1)])]);
        let ranges = Vec::from_iter(
            picture.ranges.iter().map(|it| (it.first, it.last, it.version, it.x / (BOX + GAP), it.y / ROW)),
        );
        assert_eq!(ranges, [(1, 3, 1, 0, 0), (4, 5, 1, 1, 0), (6, 9, 12, 2, 0), (4, 4, 2, 1, 1), (6, 7, 1, 2, 2)]);
    }
}
