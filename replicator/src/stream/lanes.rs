//! Fair scheduling of replication tasks across namespaces.
//!
//! The queue holds the tasks of all namespaces in a single order. Sent in that order, a quiet namespace would wait
//! behind everything that a busy one wrote earlier. So each namespace has a lane, and lanes are served round-robin with
//! a byte quantum. The tasks of one namespace, and therefore of one workflow, stay in order. Tasks that do not fit into
//! a lane are read again when the lane has drained, so the whole queue is scanned however large one namespace's backlog
//! is.
//!
//! ```text
//!   queue     a1 a2 b1 a3 a4 a5 a6 b2 a7 │ not scanned
//!   lane a    a1 a2 a3 a4 … (the rest is read again after a4)
//!   lane b    b1 b2
//!   sent      a1 b1 a2 b2 a3 …              everything below a2 was sent: the watermark
//! ```

use alloc::collections::{BTreeMap, VecDeque};
use core::ops::Bound;

use super::tail::estimated_size;
use crate::{
    ids::{NamespaceId, TaskId},
    io::BacklogTask,
};

/// The tasks of one stream that were scanned but not yet sent.
#[derive(Debug, Default)]
pub struct Lanes {
    /// The lanes that hold tasks or have spilled tasks to read again.
    lanes: BTreeMap<LaneKey, Lane>,
    /// The lane that was served last.
    last_served: Option<LaneKey>,
    /// Every task up to and including this one was put into a lane, or does not concern the peer.
    scanned: TaskId,
}

/// A lane's namespace. `None` is the single lane used for a peer that accepts tasks only in id order.
pub type LaneKey = Option<NamespaceId>;

#[derive(Debug, Default)]
struct Lane {
    /// Oldest first.
    rows: VecDeque<BacklogTask>,
    /// Estimated size of `rows`, in bytes.
    bytes: usize,
    /// Tasks after this one, up to `scanned`, did not fit and must be read again.
    spilled_after: Option<TaskId>,
    /// How many those are.
    spilled: usize,
    /// Bytes that the lane may still send in this round.
    credit: usize,
}

impl Lanes {
    /// Empty lanes that continue scanning after `scanned`.
    #[must_use]
    pub fn starting_after(scanned: TaskId) -> Self {
        Self { scanned, ..Self::default() }
    }

    /// Every task up to and including this one was scanned.
    #[must_use]
    pub fn scanned(&self) -> TaskId {
        self.scanned
    }

    /// Add the next task for the peer. `out_of_order`: the peer accepts tasks out of order.
    pub fn add(&mut self, row: BacklogTask, out_of_order: bool) {
        self.scanned = self.scanned.max(row.task.key.id);
        // Once all namespaces share one lane, they keep sharing it until it is empty.
        let key = (out_of_order && !self.lanes.contains_key(&None)).then_some(row.task.run.workflow.namespace);
        let lane = self.lanes.entry(key).or_default();
        if lane.spilled_after.is_none() && lane.is_full() {
            lane.spilled_after = lane.rows.back().map(|last_buffered| last_buffered.task.key.id);
        }
        match lane.spilled_after {
            Some(_) => lane.spilled += 1,
            None => lane.push(row),
        }
    }

    /// Mark all tasks up to and including `last` as scanned.
    pub fn skip_to(&mut self, last: TaskId) {
        self.scanned = self.scanned.max(last);
    }

    /// A lane that has only spilled tasks left, and the task after which they start.
    #[must_use]
    pub fn needs_refill(&self) -> Option<(LaneKey, TaskId)> {
        let needs_refill =
            |(id, lane): (&LaneKey, &Lane)| Some((*id, lane.spilled_after.filter(|_| lane.rows.is_empty())?));
        self.lanes.iter().find_map(needs_refill)
    }

    /// Refill a drained lane with tasks that were read again, up to and including `last`. `rows` may include tasks of
    /// other lanes. Returns how many tasks the lane has lost: they were scanned, and no read has found them again.
    pub fn refill(&mut self, key: LaneKey, rows: impl IntoIterator<Item = BacklogTask>, last: TaskId) -> usize {
        let scanned = self.scanned;
        let Some(lane) = self.lanes.get_mut(&key) else { return 0 };
        let Some(after) = lane.spilled_after.take() else { return 0 };
        let is_own = |row: &BacklogTask| key.is_none_or(|namespace| row.task.run.workflow.namespace == namespace);
        let is_spilled = |row: &BacklogTask| after < row.task.key.id && row.task.key.id <= scanned;
        let mut end = last.min(scanned).max(after);
        for row in rows.into_iter().filter(|row| is_own(row) && is_spilled(row)) {
            if lane.is_full() {
                end = TaskId(row.task.key.id.0 - 1);
                break;
            }
            lane.push(row);
            lane.spilled = lane.spilled.saturating_sub(1);
        }
        lane.spilled_after = (end < scanned).then_some(end);
        let lost = if lane.spilled_after.is_none() { core::mem::take(&mut lane.spilled) } else { 0 };
        self.remove_if_empty(key);
        lost
    }

    /// The next task to send.
    pub fn take_next(&mut self) -> Option<BacklogTask> {
        self.take_next_of(|_, _| true)
    }

    /// The same, among the lanes whose first task may be sent.
    pub fn take_next_of(&mut self, may_send: impl Fn(LaneKey, &BacklogTask) -> bool) -> Option<BacklogTask> {
        let key = self.next_lane(may_send)?;
        let lane = self.lanes.get_mut(&key)?;
        let row = lane.rows.pop_front()?;
        lane.bytes -= estimated_size(&row);
        lane.credit = lane.credit.saturating_sub(estimated_size(&row));
        self.remove_if_empty(key);
        Some(row)
    }

    /// The row that [`Self::take_next_of`] returns next.
    pub fn peek_next_of(&mut self, may_send: impl Fn(LaneKey, &BacklogTask) -> bool) -> Option<&BacklogTask> {
        let key = self.next_lane(may_send)?;
        self.lanes.get(&key)?.rows.front()
    }

    fn remove_if_empty(&mut self, key: LaneKey) {
        if self.lanes.get(&key).is_some_and(|lane| lane.rows.is_empty() && lane.spilled_after.is_none()) {
            self.lanes.remove(&key);
        }
    }

    /// The lane to serve: the one served last while it has credit, otherwise the next non-empty lane.
    fn next_lane(&mut self, may_send: impl Fn(LaneKey, &BacklogTask) -> bool) -> Option<LaneKey> {
        let has_rows = |(key, lane): &(&LaneKey, &Lane)| lane.rows.front().is_some_and(|row| may_send(**key, row));
        if let Some(last) = self.last_served
            && self.lanes.get(&last).is_some_and(|lane| lane.credit > 0 && has_rows(&(&last, lane)))
        {
            return Some(last);
        }
        let after = self.last_served.map_or(Bound::Unbounded, Bound::Excluded);
        let following = self.lanes.range((after, Bound::Unbounded)).find(has_rows);
        let next = *following.or_else(|| self.lanes.iter().find(has_rows))?.0;
        self.lanes.get_mut(&next)?.credit = QUANTUM_BYTES;
        self.last_served = Some(next);
        Some(next)
    }

    /// Every task up to and including this one was sent, or does not concern the peer.
    #[must_use]
    pub fn sent(&self) -> TaskId {
        self.sent_of(self.lanes.values())
    }

    /// Every task of a namespace up to and including this one was sent.
    #[must_use]
    pub fn sent_in(&self, namespace: NamespaceId) -> TaskId {
        self.sent_of([None, Some(namespace)].iter().filter_map(|key| self.lanes.get(key)))
    }

    /// The size of the largest first task of a lane, and that of all waiting tasks, in bytes.
    #[must_use]
    pub fn waiting_bytes(&self) -> (usize, usize) {
        let firsts = self.lanes.values().filter_map(|lane| lane.rows.front()).map(estimated_size);
        (firsts.max().unwrap_or(0), self.lanes.values().map(|lane| lane.bytes).sum())
    }

    fn sent_of<'a>(&self, lanes: impl Iterator<Item = &'a Lane>) -> TaskId {
        let first = |lane: &Lane| match lane.rows.front() {
            Some(row) => Some(TaskId(row.task.key.id.0 - 1)),
            None => lane.spilled_after,
        };
        lanes.filter_map(first).min().map_or(self.scanned, |sent| sent.min(self.scanned))
    }

    /// Whether more tasks may be scanned. The total over all lanes is limited.
    #[must_use]
    pub fn has_capacity(&self) -> bool {
        self.lanes.values().map(|lane| lane.rows.len()).sum::<usize>() < MAX_TOTAL_TASKS
    }

    /// Whether no task is waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.lanes.is_empty()
    }
}

impl Lane {
    fn push(&mut self, row: BacklogTask) {
        self.bytes += estimated_size(&row);
        self.rows.push_back(row);
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= MAX_LANE_TASKS || self.bytes >= MAX_LANE_BYTES
    }
}

/// Maximum number of tasks in a lane, and their maximum size excluding the last task. Enough for a few namespaces to
/// fill a frame.
const MAX_LANE_TASKS: usize = 256;
const MAX_LANE_BYTES: usize = 1 << 20;
/// Approximate maximum number of tasks in all lanes together.
const MAX_TOTAL_TASKS: usize = 4096;
/// Bytes that a lane may send per round: a few dozen typical tasks.
const QUANTUM_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use std::{format, string::String, vec::Vec};

    use bytes::Bytes;

    use super::*;
    use crate::{
        ids::{EventId, RunId, RunKey, WorkflowKey},
        task::{HistoryTask, ReplicationTask, TaskKey, TaskKind},
        time::Timestamp,
        version::FailoverVersion,
    };

    /// A task of the namespace named by a letter.
    fn row(namespace: char, id: i64, bytes: usize) -> BacklogTask {
        let workflow = WorkflowKey { namespace: NamespaceId::from_bytes([namespace as u8; 16]), workflow: "w".into() };
        let run = RunKey { workflow, run: RunId::from_bytes([1; 16]) };
        let kind = ReplicationTask::SyncActivity {
            written: Timestamp::ZERO,
            scheduled: EventId(1),
            attributes: Bytes::new(),
            to: None,
        };
        let key = TaskKey { fire_time: Timestamp::ZERO, id: TaskId(id) };
        let task = HistoryTask { key, run, version: FailoverVersion(1), kind: TaskKind::Replication(kind) };
        BacklogTask { task, events: [Bytes::from(std::vec![0; bytes])].into(), new_run_events: None, is_damaged: false }
    }

    fn name(row: &BacklogTask) -> String {
        format!("{}{}", char::from(row.task.run.workflow.namespace.as_bytes()[0]), row.task.key.id.0)
    }

    fn drain(lanes: &mut Lanes) -> String {
        core::iter::from_fn(|| lanes.take_next()).map(|row| name(&row)).collect::<Vec<_>>().join(" ")
    }

    /// Tasks that each use up a whole quantum.
    fn queue(text: &str) -> Vec<BacklogTask> {
        (1..).zip(text.chars()).map(|(id, namespace)| row(namespace, id, QUANTUM_BYTES)).collect()
    }

    #[test]
    fn namespaces_alternate_and_each_keeps_its_order() {
        check("aaaabb", true, "a1 b5 a2 b6 a3 a4");
        check("abcabc", true, "a1 b2 c3 a4 b5 c6");
        check("aaaabb", false, "a1 a2 a3 a4 b5 b6");
    }

    #[track_caller]
    fn check(text: &str, out_of_order: bool, expected: &str) {
        let mut lanes = Lanes::default();
        queue(text).into_iter().for_each(|row| lanes.add(row, out_of_order));
        assert_eq!(drain(&mut lanes), expected);
        assert!(lanes.is_empty());
        assert_eq!(lanes.sent(), TaskId(6));
    }

    #[test]
    fn the_watermark_is_below_the_first_unsent_task() {
        let mut lanes = Lanes::starting_after(TaskId(0));
        queue("aab").into_iter().for_each(|row| lanes.add(row, true));
        lanes.skip_to(TaskId(9));
        let sent: Vec<i64> = (0..4).map(|_| (lanes.sent().0, lanes.take_next()).0).collect();
        assert_eq!(sent, [0, 1, 1, 9]);
    }

    #[test]
    fn a_lane_that_needs_a_refill_forfeits_its_remaining_credit() {
        let mut lanes = Lanes::default();
        // The first task uses up a quantum. The lane drains before its next quantum is used up.
        lanes.add(row('a', 1, QUANTUM_BYTES), true);
        (2..=300).for_each(|id| lanes.add(row('a', id, 0), true));
        assert_eq!(core::iter::from_fn(|| lanes.take_next()).count(), MAX_LANE_TASKS);
        lanes.add(row('b', 301, 0), true);
        assert_eq!(drain(&mut lanes), "b301");
    }

    #[test]
    fn a_busy_namespace_spills_and_a_quiet_one_is_reached() {
        let busy: Vec<BacklogTask> = (1..=1000).map(|id| row('a', id, 1)).collect();
        let mut lanes = Lanes::default();
        busy.iter().cloned().for_each(|row| lanes.add(row, true));
        lanes.add(row('b', 1001, 1), true);
        assert!(lanes.has_capacity());
        let mut sent = Vec::new();
        loop {
            while let Some(row) = lanes.take_next() {
                sent.push(name(&row));
            }
            let Some((key, after)) = lanes.needs_refill() else { break };
            assert_eq!(lanes.sent(), after);
            // Read in pages, as from a store.
            let page: Vec<_> = busy.iter().filter(|row| row.task.key.id > after).take(300).cloned().collect();
            let last = if page.len() < 300 { TaskId(1001) } else { page[299].task.key.id };
            lanes.refill(key, page, last);
        }
        assert!(sent.iter().position(|name| name == "b1001").expect("it was told") < MAX_LANE_TASKS + 1);
        let of_a: Vec<_> = sent.iter().filter(|name| name.starts_with('a')).cloned().collect();
        assert_eq!(of_a, (1..=1000).map(|id| format!("a{id}")).collect::<Vec<_>>());
        assert_eq!(lanes.sent(), TaskId(1001));
    }
}
