//! Draws the history branches of a run as a tree.
//!
//! The drawing needs no events: a version history gives the version of each event on its branch, and branches share
//! events as far as their version histories agree. `4@b` is event 4, written by the cluster `b`. If the cluster is
//! not known, the version stands for it: `4@2`.

use std::{cmp::Ordering, fmt};

use serde::Serialize;

use crate::writers::Writers;

/// The last event written under a version.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
pub struct Item {
    /// The last event that was written under the version.
    pub event_id: i64,
    /// The failover version.
    pub version: i64,
}

/// The version history of one branch. Event IDs increase from item to item.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct VersionHistory(pub Vec<Item>);

/// The branches of a run, and which of them is current.
#[derive(Debug)]
pub struct Tree<'a> {
    /// All branches of the run.
    pub branches: &'a [VersionHistory],
    /// The index of the current branch.
    pub current: usize,
    /// The clusters by which events are labeled.
    pub writers: &'a Writers,
}

/// An event range shared by a set of branches, and the subtrees that follow it.
struct Node {
    /// The formatted events.
    text: String,
    /// The subtrees after the fork; empty if a branch ends here.
    parts: Vec<Node>,
    is_current: bool,
}

impl fmt::Display for VersionHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items: Vec<_> = self.0.iter().map(|item| format!("{}@{}", item.event_id, item.version)).collect();
        write!(f, "[{}]", items.join(" "))
    }
}

impl VersionHistory {
    /// The last event that this branch and another have in common; 0 if there is none.
    pub fn common(&self, other: &Self) -> i64 {
        let mut common = 0;
        for (ours, theirs) in self.0.iter().zip(&other.0) {
            if ours.version != theirs.version {
                break;
            }
            common = ours.event_id.min(theirs.event_id);
            if ours.event_id != theirs.event_id {
                break;
            }
        }
        common
    }

    fn last(&self) -> i64 {
        self.0.last().map_or(0, |item| item.event_id)
    }

    /// The version of an event on this branch.
    pub fn version(&self, event: i64) -> Option<i64> {
        self.0.iter().find(|item| event <= item.event_id).map(|item| item.version)
    }

    /// Format the events after `after` up to `last`, abbreviating long ranges.
    fn format_events(&self, after: i64, last: i64, writers: &Writers) -> String {
        let mut events = Vec::new();
        let mut first = after + 1;
        for item in &self.0 {
            let end = item.event_id.min(last);
            let event = |id: i64| writers.event(id, item.version);
            match (end - first + 1).cmp(&MAX_UNABBREVIATED_EVENTS) {
                Ordering::Greater => events.extend([event(first), "..".to_owned(), event(end)]),
                _ => events.extend((first..=end).map(event)),
            }
            first = first.max(end + 1);
        }
        events.join(" ── ")
    }
}

impl fmt::Display for Tree<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<_> = (0..self.branches.len()).collect();
        if let Some(root) = self.node(&all, 0) {
            root.lines().iter().try_for_each(|line| writeln!(f, "{line}"))?;
        }
        Ok(())
    }
}

impl Tree<'_> {
    /// Build the subtree for branches that agree up to and including event `after`.
    fn node(&self, group: &[usize], after: i64) -> Option<Node> {
        let first = &self.branches[*group.first()?];
        let common = group.iter().map(|index| first.common(&self.branches[*index])).min().unwrap_or(0).max(after);
        let mut parts = Vec::new();
        let mut next: Vec<(Option<i64>, Vec<usize>)> = Vec::new();
        for index in group {
            let branch = &self.branches[*index];
            let version = branch.version(common + 1);
            match next.iter_mut().find(|(other, _)| *other == version && version.is_some()) {
                Some((_, group)) => group.push(*index),
                None => next.push((version, vec![*index])),
            }
        }
        // A single branch has no fork.
        if 1 < group.len() {
            parts = next.iter().filter_map(|(_, group)| self.node(group, common)).collect();
        }
        let is_current = parts.is_empty() && group.contains(&self.current);
        let end = if parts.is_empty() { first.last() } else { common };
        let text = if after < end { first.format_events(after, end, self.writers) } else { "(ends here)".to_owned() };
        Some(Node { text, parts, is_current })
    }
}

impl Node {
    fn lines(&self) -> Vec<String> {
        if self.parts.is_empty() {
            let mark = if self.is_current { "   current" } else { "" };
            return vec![format!("{}{mark}", self.text)];
        }
        let indent = " ".repeat(self.text.chars().count());
        let last = self.parts.len() - 1;
        let mut lines = Vec::new();
        for (index, part) in self.parts.iter().enumerate() {
            for (row, line) in part.lines().into_iter().enumerate() {
                let stem = if index == 0 && row == 0 { &self.text } else { &indent };
                let fork = match (row, index) {
                    (0, 0) => " ─┬─ ",
                    (0, index) if index == last => "  └─ ",
                    (0, _) => "  ├─ ",
                    (_, index) if index == last => "     ",
                    _ => "  │  ",
                };
                lines.push(format!("{stem}{fork}{line}"));
            }
        }
        lines
    }
}

/// Ranges of more than this many events with the same version are abbreviated.
const MAX_UNABBREVIATED_EVENTS: i64 = 6;

#[cfg(test)]
mod tests {
    use super::*;

    /// `[2@1 3@2]`
    fn history(text: &str) -> VersionHistory {
        let items = text.trim_matches(['[', ']']).split(' ').map(|item| {
            let (event_id, version) = item.split_once('@').unwrap();
            Item { event_id: event_id.parse().unwrap(), version: version.parse().unwrap() }
        });
        VersionHistory(items.collect())
    }

    #[track_caller]
    fn check(branches: &[&str], current: usize, expected: &[&str]) {
        let branches: Vec<_> = branches.iter().map(|text| history(text)).collect();
        let tree = Tree { branches: &branches, current, writers: &Writers::default() }.to_string();
        assert_eq!(tree.lines().collect::<Vec<_>>(), expected, "\n{tree}");
    }

    #[test]
    fn one_branch() {
        check(&["[1@1]"], 0, &["1@1   current"]);
        check(&["[3@1 5@2]"], 0, &["1@1 ── 2@1 ── 3@1 ── 4@2 ── 5@2   current"]);
    }

    #[test]
    fn long_ranges_are_abbreviated() {
        check(&["[6@1 13@2]"], 0, &["1@1 ── 2@1 ── 3@1 ── 4@1 ── 5@1 ── 6@1 ── 7@2 ── .. ── 13@2   current"]);
        check(&["[50000@1]"], 0, &["1@1 ── .. ── 50000@1   current"]);
    }

    #[test]
    fn a_conflict() {
        check(
            &["[2@1 4@2]", "[2@1 3@2 4@3]"],
            1,
            &[
                "1@1 ── 2@1 ── 3@2 ─┬─ 4@2", //
                "                   └─ 4@3   current",
            ],
        );
    }

    #[test]
    fn conflicts_after_conflicts() {
        check(
            &["[2@1 4@2]", "[2@1 3@2 4@3 6@4]", "[2@1 3@2 4@3 5@13]", "[1@1 2@21]"],
            3,
            &[
                "1@1 ─┬─ 2@1 ── 3@2 ─┬─ 4@2",
                "     │              └─ 4@3 ─┬─ 5@4 ── 6@4",
                "     │                      └─ 5@13",
                "     └─ 2@21   current",
            ],
        );
        check(
            &["[1@1 2@2]", "[1@1 2@3]", "[1@1 2@14]"],
            2,
            &[
                "1@1 ─┬─ 2@2", //
                "     ├─ 2@3",
                "     └─ 2@14   current",
            ],
        );
    }

    #[test]
    fn a_branch_that_is_the_beginning_of_another() {
        check(
            &["[2@1]", "[3@1]"],
            1,
            &[
                "1@1 ── 2@1 ─┬─ (ends here)", //
                "            └─ 3@1   current",
            ],
        );
        check(
            &["[2@1]", "[2@1]"],
            0,
            &[
                "1@1 ── 2@1 ─┬─ (ends here)   current", //
                "            └─ (ends here)",
            ],
        );
    }

    #[test]
    fn nothing() {
        check(&[], 0, &[]);
    }

    #[test]
    fn notation() {
        assert_eq!(history("[2@1 3@2]").to_string(), "[2@1 3@2]");
    }
}
