//! Sums of what a rewind does. Every list in them has a bound.

use prost::Message;
use proto::meridian::rewind::v1::{Activities, Effects, Workflow};

/// Adds `more`, and keeps at most `max_names` entries in each list of workflows.
pub(super) fn add(sum: &mut Effects, more: &Effects, max_names: usize) {
    add_counts(sum, more, 1);
    sum.late_starts.extend(more.late_starts.iter().take(max_names.saturating_sub(sum.late_starts.len())).cloned());
    sum.failures.extend(more.failures.iter().take(max_names.saturating_sub(sum.failures.len())).cloned());
    let mut size = if more.workflows.is_empty() { 0 } else { size_of_list(&sum.workflows) };
    let fits = |workflow: &&Workflow| {
        size += workflow.encoded_len();
        size <= MAX_LIST_BYTES
    };
    sum.workflows.extend(more.workflows.iter().take_while(fits).cloned());
}

pub(super) fn size_of_list(workflows: &[Workflow]) -> usize {
    workflows.iter().map(Message::encoded_len).sum()
}

/// Takes back the counts of what was planned and has not happened.
pub(super) fn subtract(sum: &mut Effects, undone: &Effects) {
    add_counts(sum, undone, -1);
    sum.activities.retain(|it| 0 < it.finished || 0 < it.unfinished);
    let is_undone = std::collections::BTreeSet::from_iter(undone.workflows.iter().map(|it| &it.workflow_id));
    sum.workflows.retain(|it| !is_undone.contains(&it.workflow_id));
}

fn add_counts(sum: &mut Effects, more: &Effects, sign: i64) {
    let add = |sum: &mut i64, more: i64| *sum = sum.saturating_add(sign * more).max(0);
    add(&mut sum.reset, more.reset);
    add(&mut sum.restarted, more.restarted);
    add(&mut sum.terminated, more.terminated);
    add(&mut sum.kept, more.kept);
    add(&mut sum.discarded, more.discarded);
    add(&mut sum.already_rewound, more.already_rewound);
    add(&mut sum.failed, more.failed);
    add(&mut sum.stopped, more.stopped);
    add(&mut sum.cancelled, more.cancelled);
    add(&mut sum.paused, more.paused);
    add(&mut sum.reopened, more.reopened);
    add(&mut sum.foreign_children, more.foreign_children);
    for more in &more.activities {
        let entry = activities_of(sum, &more.activity_type);
        add(&mut entry.finished, more.finished);
        add(&mut entry.unfinished, more.unfinished);
        add(&mut entry.scheduled_earlier, more.scheduled_earlier);
    }
}

/// The entry of a type or, if there is no room for it, the entry without a type.
fn activities_of<'a>(sum: &'a mut Effects, activity_type: &str) -> &'a mut Activities {
    let all = &mut sum.activities;
    let find = |all: &[Activities], name: &str| {
        all.binary_search_by_key(&(name.is_empty(), name), |it| (it.activity_type.is_empty(), &it.activity_type))
    };
    let has_room = all.len() < MAX_ACTIVITY_TYPES || find(all, activity_type).is_ok();
    let name = if has_room { activity_type } else { "" };
    let index = find(all, name).unwrap_or_else(|index| {
        all.insert(index, Activities { activity_type: name.into(), ..Activities::default() });
        index
    });
    &mut all[index]
}

const MAX_ACTIVITY_TYPES: usize = 100;

/// Of the list of a page's workflows.
const MAX_LIST_BYTES: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_and_names_beyond_the_bounds_are_only_counted() {
        let mut sum = Effects::default();
        for number in 0..MAX_ACTIVITY_TYPES + 5 {
            let mut one = Effects { kept: 1, late_starts: vec![format!("w{number}")], ..Effects::default() };
            one.activities.push(Activities {
                activity_type: format!("type{number:03}"),
                finished: 1,
                ..Default::default()
            });
            add(&mut sum, &one, 2);
        }
        assert_eq!((sum.kept, &sum.late_starts[..]), (105, &["w0", "w1"].map(String::from)[..]));
        assert_eq!(sum.activities.len(), MAX_ACTIVITY_TYPES + 1);
        assert_eq!(sum.activities.last(), Some(&Activities { finished: 5, ..Activities::default() }));
    }
}
