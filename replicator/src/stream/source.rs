//! The sending end of a stream.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use proto::meridian::replication::v1::LanePosition;

use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, TaskId},
    io::{BacklogTask, Limit, LoadId, StreamKey, TransactionId},
    placement::VersionMap,
    stream::{
        lanes::{self, Lanes},
        pacing::{Pacer, Pacing},
        positions::Unfinished,
        scan::Scan,
        tail::estimated_size,
        window::{self, Window},
        written::Count,
    },
    time::Timestamp,
};

/// The sender's state for one shard of a peer.
///
/// It holds positions in the shard's task id sequence: `acked ≤ sent`, and everything up to `acked` is durable at the
/// peer.
#[derive(Debug)]
pub struct Source {
    /// The stream.
    pub key: StreamKey,
    /// Whether the stream is open.
    pub is_open: bool,
    /// Every task up to and including this one is durable at the peer, or does not concern it.
    pub acked: TaskId,
    /// Every task up to and including this one was sent on the current stream.
    pub sent: TaskId,
    /// Tasks after `acked` that were scanned but not yet sent.
    pub lanes: Lanes,
    /// Whether the queue has had every task that the shard has written.
    pub scan: Scan,
    /// Set while the scan is broken.
    pub mismatch: Option<Mismatch>,
    /// Sent but unacknowledged tasks, with their sizes in bytes.
    unacked: BTreeMap<TaskId, usize>,
    /// Total size of `unacked`, in bytes.
    unacked_bytes: usize,
    /// Those of them that no position of their namespace has passed either.
    unfinished: Unfinished,
    /// The permits for tasks that nobody waits for.
    pacer: Pacer,
    /// The bytes that a namespace may have in flight without a permit.
    unpaced_bytes: usize,
    /// Number of tasks sent on the current stream.
    sent_tasks: u64,
    /// Number of tasks of the current stream that the peer has finished, if it reports that.
    done_tasks: Option<u64>,
    /// How many tasks may be in flight.
    window: Window,
    /// The read of older tasks that is in flight, if any.
    pending_read: Option<PendingRead>,
    /// When the peer last sent anything.
    pub last_contact: Timestamp,
    /// The shard's next task id when the stream was last closed, or the stream's position at its last gap; zero if that is
    /// not known yet.
    pub next_task_at_close: TaskId,
    /// Whether the shard record may say that the stream is closed. Another owner would then assume that the peer has no
    /// later run.
    pub is_recorded_as_closed: bool,
    /// Whether the peer is missing deleted tasks and has not been resynced yet.
    pub needs_resync: bool,
    /// Whether it has missed any since this host acquired the shard, or during a recovery that is still running.
    pub has_announced_gap: bool,
    /// The shard's next task id when it last resynced a run to the peer; zero if it has not.
    pub last_resync: TaskId,
    /// The first task that the peer has quarantined.
    pub first_quarantined: Option<TaskId>,
    /// The namespaces of all tasks that the peer has quarantined; `None` until it reports them.
    pub quarantined_namespaces: Option<BTreeSet<NamespaceId>>,
    /// Quiesced namespaces, each to be announced once every task below its task id has been sent.
    pub unannounced_quiesced: Vec<(TaskId, NamespaceId, VersionMap)>,
    /// Those of them that were announced ahead of the watermark.
    announced_ahead: BTreeSet<(TaskId, NamespaceId)>,
    /// Namespaces that the peer has left and rejoined, as announced to it on the current stream.
    pub announced_rejoins: BTreeSet<NamespaceId>,
}

/// A scan that has found too few rows. Another host may have acquired the shard and deleted them, so a write must first prove ownership.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Mismatch {
    /// The shard's count when the rows were read.
    pub written: Count,
    /// This write, or a later one, is the proof.
    pub proof: TransactionId,
}

/// A read of older tasks from the store.
#[derive(Clone, Copy, Debug, PartialEq)]
struct PendingRead {
    id: LoadId,
    /// The shard's count at the readable end when the read was issued: every task up to there was either committed before
    /// the read or never will be.
    written: Count,
    /// The lane being refilled; `None` if the tasks have not been scanned before.
    refill_lane: Option<lanes::LaneKey>,
}

impl Source {
    /// A peer that has acknowledged tasks up to and including `acked`. The shard counts its tasks after `base`.
    #[must_use]
    pub fn new(key: StreamKey, acked: TaskId, base: TaskId) -> Self {
        Self {
            key,
            is_open: false,
            acked,
            sent: acked,
            lanes: Lanes::starting_after(acked),
            scan: Scan::after(base),
            mismatch: None,
            unacked: BTreeMap::new(),
            unacked_bytes: 0,
            unfinished: Unfinished::default(),
            pacer: Pacer::default(),
            unpaced_bytes: 0,
            sent_tasks: 0,
            done_tasks: None,
            window: Window::default(),
            pending_read: None,
            last_contact: Timestamp::ZERO,
            next_task_at_close: TaskId(0),
            is_recorded_as_closed: false,
            needs_resync: false,
            has_announced_gap: false,
            last_resync: TaskId(0),
            first_quarantined: None,
            quarantined_namespaces: None,
            unannounced_quiesced: Vec::new(),
            announced_ahead: BTreeSet::new(),
            announced_rejoins: BTreeSet::new(),
        }
    }

    /// The stream opened: resume after the last acknowledged task. `streams`: how many there are between the clusters.
    pub fn open(&mut self, now: Timestamp, streams: u32) {
        self.window = Window::open(now, streams);
        self.is_open = true;
        (self.sent_tasks, self.done_tasks) = (0, None);
        self.pacer = Pacer::default();
        self.unpaced_bytes = (UNPACED_BYTES / streams.max(1) as usize).max(MIN_UNPACED_BYTES);
        self.announced_ahead.clear();
        self.announced_rejoins.clear();
        self.rewind();
        self.last_contact = now;
    }

    /// Resume after the last acknowledged task, because unacknowledged tasks may never arrive.
    pub fn rewind(&mut self) {
        if !planted(Defect::ReopenedStreamLeavesGap) {
            self.sent = self.acked;
        }
        self.lanes = Lanes::starting_after(self.sent);
        self.scan.rewind();
        self.mismatch = None;
        self.unacked.clear();
        self.unacked_bytes = 0;
        self.unfinished = Unfinished::default();
        self.pending_read = None;
    }

    /// The last task that the peer is proved to have, with all earlier ones. Its acknowledgement alone would also pass over a
    /// task that the queue has lost.
    #[must_use]
    pub fn confirmed(&self) -> TaskId {
        self.acked.min(self.scan.proved())
    }

    /// The queue must keep the tasks after this one for the peer.
    #[must_use]
    pub fn resumes_after(&self) -> TaskId {
        self.acked.min(self.scan.resumes_after())
    }

    /// The task after which the next rows must be scanned.
    #[must_use]
    pub fn scans_after(&self) -> TaskId {
        self.lanes.scanned().min(self.scan.counted_through())
    }

    /// Whether tasks that the peer lacks were deleted, or tasks that the scan must count again. All tasks up to and including `floor` are deleted.
    #[must_use]
    pub fn has_gap(&self, floor: TaskId) -> bool {
        self.sent.min(self.scan.counted_through()) < floor
    }

    /// Whether the peer has a gap, or may lack a lost task, and has not stored its request for a resync yet.
    #[must_use]
    pub fn has_unacknowledged_gap(&self, floor: TaskId) -> bool {
        self.resumes_after() < floor || self.scan.is_broken() || self.scan.awaits_gap()
    }

    /// Skip all tasks that were `written`, and wait for the peer to acknowledge the gap.
    pub fn skip_gap(&mut self, written: Count) {
        let last = written.through;
        self.scan.skip_to(written);
        (self.needs_resync, self.has_announced_gap) = (true, true);
        self.next_task_at_close = self.next_task_at_close.max(self.lanes.scanned());
        self.unacked.entry(last).or_insert(0);
        self.sent = last;
        self.lanes = Lanes::starting_after(last);
    }

    /// The task that [`Self::take_next`] returns next.
    pub fn peek_next(&mut self, priorities: &Priorities<'_>) -> Option<&BacklogTask> {
        let gate = Gate::of(priorities, self.reached_limit(), &self.pacer, (&self.unfinished, self.unpaced_bytes));
        self.lanes.peek_next_of(|lane, row| gate.lets_pass(lane, row))
    }

    /// The next task that may be sent.
    pub fn take_next(&mut self, priorities: &Priorities<'_>) -> Option<BacklogTask> {
        let gate = Gate::of(priorities, self.reached_limit(), &self.pacer, (&self.unfinished, self.unpaced_bytes));
        let row = self.lanes.take_next_of(|lane, row| gate.lets_pass(lane, row))?;
        if gate.needs_permit(row.task.run.workflow.namespace, &row) {
            self.pacer.spend(estimated_size(&row));
        }
        Some(row)
    }

    /// Records a task that was taken from `lanes` and sent, with its size in bytes.
    pub fn on_task_sent(&mut self, namespace: NamespaceId, task: TaskId, bytes: usize) {
        assert!(self.is_open, "task {task:?} is sent on a closed stream");
        // A read that began before a gap may send a task again.
        self.unacked_bytes -= self.unacked.insert(task, bytes).unwrap_or(0);
        self.unacked_bytes += bytes;
        self.unfinished.on_sent(namespace, task, bytes);
        self.sent_tasks += 1;
    }

    /// Handles the permit that the stream has requested.
    pub fn on_permit(&mut self) {
        self.pacer.on_granted();
    }

    /// Ends a round of sending. Returns the request for the next permit, if tasks wait for one.
    pub fn end_round(&mut self, priorities: &Priorities<'_>) -> Option<Pacing> {
        let is_held = priorities.is_paced && self.accepts_out_of_order() && self.has_window();
        let (largest, all) = if is_held { self.lanes.waiting_bytes() } else { (0, 0) };
        self.pacer.end_round(self.sent_tasks, all.min(PERMIT_BYTES).max(largest))
    }

    /// Returns, one by one, the permits whose tasks have arrived.
    pub fn take_delivered(&mut self) -> Option<Pacing> {
        self.pacer.take_delivered(self.done_tasks?)
    }

    /// The quiesced namespaces whose tasks have all been sent, while those of others have not. Each is returned once.
    pub fn take_quiesced_ahead(&mut self) -> Vec<(NamespaceId, VersionMap)> {
        let waiting = &self.unannounced_quiesced;
        self.announced_ahead.retain(|announced| waiting.iter().any(|(end, id, _)| (*end, *id) == *announced));
        let sent = waiting.iter().filter(|(end, id, _)| *end <= self.lanes.sent_in(*id).next() && !self.needs_resync);
        let new = sent.filter(|(end, id, _)| self.announced_ahead.insert((*end, *id)));
        new.map(|(_, id, versions)| (*id, versions.clone())).collect()
    }

    /// Records that tasks have left `lanes`, or were skipped.
    pub fn advance_sent(&mut self) {
        // Otherwise the gap would count as acknowledged before the peer has heard of it.
        assert!(!self.scan.is_broken(), "invariant 15: only a gap passes over a lost task");
        self.sent = self.sent.max(self.lanes.sent());
        self.ack_if_idle();
        self.check_positions();
    }

    /// Whether the peer accepts tasks out of order. Any peer that reports its number of finished tasks does.
    #[must_use]
    pub fn accepts_out_of_order(&self) -> bool {
        self.done_tasks.is_some()
    }

    /// If nothing is unacknowledged, everything that was sent or skipped counts as acknowledged.
    fn ack_if_idle(&mut self) {
        if self.unacked.is_empty() {
            self.acked = self.acked.max(self.sent);
        }
        self.scan.on_acknowledged(self.acked);
    }

    /// The stream closed. `end` is the shard's next task id.
    pub fn close(&mut self, end: TaskId) {
        if self.is_open {
            self.next_task_at_close = end;
        }
        self.is_open = false;
        self.pending_read = None;
    }

    /// Whether the peer may have an open copy of a run that was first written at task id `created` and closed at `closed`.
    #[must_use]
    pub fn may_have_open(&self, created: TaskId, closed: TaskId) -> bool {
        // While the stream is open, the peer may have every task that was scanned.
        let maybe_sent =
            if self.is_open { self.next_task_at_close.max(self.lanes.scanned()) } else { self.next_task_at_close };
        let has_close = closed <= self.confirmed() && self.first_quarantined.is_none_or(|first| closed < first);
        !has_close && created <= maybe_sent || self.needs_resync && created <= self.next_task_at_close
    }

    /// Whether the peer has applied every task below `end`.
    #[must_use]
    pub fn has_applied_below(&self, end: TaskId) -> bool {
        let is_quarantined = self.first_quarantined.is_some_and(|first| first < end);
        end <= self.confirmed().next() && !is_quarantined && !self.needs_resync
    }

    /// Whether the peer has all tasks of a namespace below `end`, and has quarantined none of them.
    #[must_use]
    pub fn has_all(&self, namespace: NamespaceId, end: TaskId, proof: Proof) -> bool {
        let is_quarantined = match &self.quarantined_namespaces {
            Some(namespaces) => namespaces.contains(&namespace),
            None => self.first_quarantined.is_some(),
        };
        // A gap has no namespace.
        let is_lane_finished = || {
            let is_all_sent = !self.needs_resync && end <= self.lanes.sent_in(namespace).next();
            is_all_sent && self.unfinished.first(namespace).is_none_or(|first| end <= first)
        };
        let is_acknowledged = end <= self.acked.next() || proof == Proof::Position && is_lane_finished();
        is_acknowledged && end <= self.scan.proved().next() && !is_quarantined
    }

    /// Handles the positions of an acknowledgement, before its watermark.
    pub fn on_positions(&mut self, positions: &[LanePosition]) {
        for LanePosition { namespace_id, below_task_id } in positions {
            let Ok(namespace) = namespace_id[..].try_into().map(NamespaceId::from_bytes) else { continue };
            let finished = self.unfinished.on_position(namespace, TaskId(*below_task_id));
            // However long another namespace holds the watermark back, `unacked` must not fill up. Its last task stays, because
            // only the watermark acknowledges.
            let last = self.unacked.last_key_value().map(|(task, _)| *task);
            for task in finished.into_iter().filter(|task| Some(*task) != last) {
                self.unacked_bytes -= self.unacked.remove(&task).unwrap_or(0);
            }
        }
    }

    /// Handle the peer's acknowledgement that everything below `low` is durable there. Returns whether that advances
    /// `acked`.
    ///
    /// A watermark above `sent` is invalid and is clamped to it. `done`: the number of tasks of this stream that the
    /// peer has finished, in any order.
    pub fn on_ack(&mut self, now: Timestamp, low: TaskId, done: Option<u64>) -> bool {
        self.last_contact = now;
        self.done_tasks = done.max(self.done_tasks);
        self.window.on_progress(now, done.unwrap_or(0), self.sent_tasks);
        let acked = TaskId(low.0.saturating_sub(1)).min(self.sent);
        let advanced = acked > self.acked;
        self.acked = self.acked.max(acked);
        while let Some(first) = self.unacked.first_entry() {
            if *first.key() > self.acked {
                break;
            }
            self.unacked_bytes -= first.remove();
        }
        self.ack_if_idle();
        self.unfinished.on_watermark(self.acked.next());
        self.check_positions();
        advanced
    }

    /// Invariant 15: whatever the peer claims, no task counts as acknowledged before it was sent.
    fn check_positions(&self) {
        assert!(self.acked <= self.sent, "invariant 15: acknowledged {:?}, but sent only {:?}", self.acked, self.sent);
        assert!(!self.unacked.is_empty() || self.unacked_bytes == 0, "bytes are in flight without a task");
    }

    /// Record a store read of uncached tasks, either to refill one lane or to scan new tasks.
    pub fn begin_read(&mut self, id: LoadId, written: Count, refill_lane: Option<lanes::LaneKey>) {
        self.pending_read = Some(PendingRead { id, written, refill_lane });
    }

    /// Complete a read. Returns the count up to which its result is complete; beyond that, the store may have returned
    /// some tasks but not earlier ones. Returns `None` if the result belongs to a stale read.
    pub fn end_read(&mut self, id: LoadId) -> Option<(Count, Option<lanes::LaneKey>)> {
        self.pending_read
            .take_if(|pending_read| pending_read.id == id)
            .map(|pending_read| (pending_read.written, pending_read.refill_lane))
    }

    /// Whether a read is in flight.
    #[must_use]
    pub fn is_reading(&self) -> bool {
        self.pending_read.is_some()
    }

    /// Whether the stream is open, everything up to `floor` has been sent, no task is waiting in a lane, and at most
    /// `tasks` tasks are unacknowledged.
    #[must_use]
    pub fn is_lag_within(&self, tasks: usize, floor: TaskId) -> bool {
        let nothing_waits = self.pending_read.is_none() && self.lanes.is_empty() && floor <= self.sent;
        self.is_open && nothing_waits && self.unacked.len() <= tasks
    }

    /// The same for one namespace: the others may have tasks that wait to be sent.
    #[must_use]
    pub fn is_lag_of_namespace_within(&self, namespace: NamespaceId, tasks: usize, floor: TaskId) -> bool {
        let nothing_waits = self.lanes.sent_in(namespace) == self.lanes.scanned() && floor <= self.lanes.scanned();
        self.is_open && self.accepts_out_of_order() && !self.needs_resync && nothing_waits && self.in_flight() <= tasks
    }

    /// Whether any task may be sent. A namespace for which somebody waits may exceed the window, which others may have filled.
    #[must_use]
    pub fn may_send(&self, priorities: &Priorities<'_>) -> bool {
        let has_reserve = self.in_flight() < 2 * self.window.tasks() && self.unacked.len() < 2 * MAX_UNACKED_TASKS;
        let may_exceed =
            priorities.is_any_awaited && self.accepts_out_of_order() && self.unacked_bytes < 4 * WINDOW_BYTES;
        self.has_window() || self.is_open && may_exceed && has_reserve
    }

    /// Whether the flow control window allows sending more. The window protects a slow peer, which must buffer what is
    /// sent.
    #[must_use]
    pub fn has_window(&self) -> bool {
        self.is_open && self.reached_limit().is_none()
    }

    /// The limit that blocks sending, if any, and the time of the last contact with the peer.
    #[must_use]
    pub fn blocked_by(&self) -> Option<(Limit, Timestamp)> {
        self.reached_limit().filter(|_| self.is_open).map(|limit| (limit, self.last_contact))
    }

    /// The window limit that has been reached, if any. One slow task holds back the watermark but must not block all
    /// other tasks, so if the peer reports how many it has finished, only the unfinished ones count. Their size is
    /// estimated proportionally.
    fn reached_limit(&self) -> Option<Limit> {
        let (unacked, in_flight) = (self.unacked.len(), self.in_flight());
        if in_flight >= self.window.tasks() || unacked >= MAX_UNACKED_TASKS {
            return Some(Limit::Tasks);
        }
        let bytes = self.unacked_bytes.checked_div(unacked).unwrap_or(0).saturating_mul(in_flight);
        (bytes >= WINDOW_BYTES).then_some(Limit::Bytes)
    }

    fn in_flight(&self) -> usize {
        let unfinished = self.done_tasks.and_then(|done| usize::try_from(self.sent_tasks.saturating_sub(done)).ok());
        unfinished.unwrap_or(usize::MAX).min(self.unacked.len())
    }
}

/// What shows that a peer has the tasks of a namespace.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Proof {
    /// The stream's watermark. The tasks below it are never sent again, which an erasure relies on.
    Watermark,
    /// The namespace's own position too, which no other namespace holds back.
    Position,
}

/// Which namespaces go first.
pub struct Priorities<'a> {
    /// Whether a confirmation or a handover waits for the tasks of a namespace.
    pub is_awaited: &'a dyn Fn(NamespaceId) -> bool,
    /// Whether one does at present.
    pub is_any_awaited: bool,
    /// Whether the other namespaces need permits.
    pub is_paced: bool,
}

/// Decides which lanes may send their next task.
struct Gate<'a> {
    priorities: &'a Priorities<'a>,
    has_window: bool,
    has_permit: bool,
    unfinished: &'a Unfinished,
    unpaced_bytes: usize,
}

impl<'a> Gate<'a> {
    fn of(
        priorities: &'a Priorities<'a>,
        reached: Option<Limit>,
        pacer: &Pacer,
        (unfinished, unpaced_bytes): (&'a Unfinished, usize),
    ) -> Self {
        Self { priorities, has_window: reached.is_none(), has_permit: pacer.may_send(), unfinished, unpaced_bytes }
    }

    fn lets_pass(&self, lane: lanes::LaneKey, row: &BacklogTask) -> bool {
        match lane {
            Some(namespace) if (self.priorities.is_awaited)(namespace) => true,
            Some(namespace) => self.has_window && (self.has_permit || !self.needs_permit(namespace, row)),
            None => self.has_window,
        }
    }

    /// A namespace that writes little needs none, so that it can catch up before it has a synchronous replica.
    fn needs_permit(&self, namespace: NamespaceId, row: &BacklogTask) -> bool {
        self.priorities.is_paced
            && !(self.priorities.is_awaited)(namespace)
            && self.unpaced_bytes < self.unfinished.bytes(namespace) + estimated_size(row)
    }
}

/// The bytes that a permit covers, unless one task is larger.
const PERMIT_BYTES: usize = 128 << 10;
/// The bytes that a namespace may have in flight without a permit, on all streams to a peer together, and on one at least.
const UNPACED_BYTES: usize = 128 << 10;
const MIN_UNPACED_BYTES: usize = 2 << 10;

/// Maximum size of the tasks in flight to one shard of a peer, in bytes.
pub const WINDOW_BYTES: usize = 16 << 20;
/// Maximum number of unacknowledged tasks tracked behind a slow task.
const MAX_UNACKED_TASKS: usize = 32 * window::MIN_TASKS;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ids::{ClusterId, ShardId},
        io::StreamRole,
    };

    fn send(source: &mut Source, tasks: impl IntoIterator<Item = i64>, bytes: usize) {
        tasks.into_iter().for_each(|task| source.on_task_sent(NamespaceId::from_bytes([1; 16]), TaskId(task), bytes));
        source.advance_sent();
    }

    /// No task of these tests is counted.
    const UNCOUNTED: TaskId = TaskId(1 << 20);

    #[test]
    fn a_position_confirms_its_namespace_while_another_holds_the_watermark_back() {
        let key = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Source };
        let (mut source, [bulk, shop]) =
            (Source::new(key, TaskId(0), UNCOUNTED), [1, 2].map(|it| NamespaceId::from_bytes([it; 16])));
        source.open(Timestamp(0), 1);
        source.lanes.skip_to(TaskId(3));
        [(bulk, 1), (shop, 2), (shop, 3)].into_iter().for_each(|(id, task)| source.on_task_sent(id, TaskId(task), 1));
        source.advance_sent();
        source.on_positions(&[LanePosition { namespace_id: shop.as_bytes().to_vec().into(), below_task_id: 3 }]);
        source.on_ack(Timestamp(1), TaskId(1), Some(1));
        let has = |id, end, proof| source.has_all(id, TaskId(end), proof);
        assert!(has(shop, 3, Proof::Position) && !has(shop, 3, Proof::Watermark));
        assert!(!has(shop, 4, Proof::Position) && !has(bulk, 2, Proof::Position));
        assert_eq!(source.acked, TaskId(0));
    }

    #[test]
    fn a_quarantined_task_holds_back_only_what_includes_it() {
        let key = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Source };
        let source = Source { first_quarantined: Some(TaskId(5)), ..Source::new(key, TaskId(9), UNCOUNTED) };
        assert!(source.has_applied_below(TaskId(5)) && !source.has_applied_below(TaskId(6)));
    }

    #[test]
    fn an_ack_never_goes_back_and_never_beyond_what_was_sent() {
        let key = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Source };
        let mut source = Source::new(key, TaskId(10), UNCOUNTED);
        source.open(Timestamp(0), 1);
        source.lanes.skip_to(TaskId(20));
        send(&mut source, [15, 18], 1);
        for (low, acked, advanced) in
            [(i64::MIN, 10, false), (11, 10, false), (16, 15, true), (12, 15, false), (99, 20, true)]
        {
            assert_eq!(source.on_ack(Timestamp(1), TaskId(low), None), advanced, "low watermark {low}");
            assert_eq!(source.acked, TaskId(acked));
        }
        source.close(TaskId(99));
        source.open(Timestamp(2), 1);
        assert_eq!(source.sent, TaskId(20));
    }

    /// Sends `tasks` tasks of `bytes` bytes each. The peer finishes `done` of them, but not the first.
    #[track_caller]
    fn check_window(tasks: i64, bytes: usize, done: Option<u64>, expected: Option<Limit>) {
        let key = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Source };
        let mut source = Source::new(key, TaskId(0), UNCOUNTED);
        source.open(Timestamp(0), 1);
        source.lanes.skip_to(TaskId(tasks));
        send(&mut source, 1..=tasks, bytes);
        source.on_ack(Timestamp(7), TaskId(1), done);
        assert_eq!(source.blocked_by(), expected.map(|limit| (limit, Timestamp(7))));
        assert_eq!(source.has_window(), expected.is_none());
    }

    #[test]
    fn the_window_bounds_what_a_peer_must_buffer() {
        check_window(2047, 1, None, None);
        check_window(2048, 1, None, Some(Limit::Tasks));
        check_window(2048, 1, Some(2047), None);
        check_window(16, 1 << 20, None, Some(Limit::Bytes));
        check_window(16, 1 << 20, Some(8), None);
        check_window(32 * 2048, 1, Some(32 * 2048 - 1), Some(Limit::Tasks));
    }

    #[test]
    fn a_peer_may_have_a_run_open_whose_close_fell_into_a_gap_of_an_open_stream() {
        let key = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Source };
        let mut source = Source::new(key, TaskId(10), UNCOUNTED);
        source.open(Timestamp(0), 1);
        source.lanes.skip_to(TaskId(20));
        send(&mut source, [15], 1);
        source.skip_gap(Count { through: TaskId(30), tasks: 0 });
        source.on_ack(Timestamp(1), TaskId(31), None);
        assert!(source.may_have_open(TaskId(14), TaskId(25)));
        assert!(!source.may_have_open(TaskId(21), TaskId(25)));
    }

    #[test]
    fn a_gap_is_closed_when_the_peer_acknowledges_it() {
        let key = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Source };
        let mut source = Source::new(key, TaskId(10), UNCOUNTED);
        source.open(Timestamp(0), 1);
        assert!(!source.has_gap(TaskId(10)) && source.has_gap(TaskId(11)));
        source.skip_gap(Count { through: TaskId(30), tasks: 0 });
        source.lanes.skip_to(TaskId(35));
        source.advance_sent();
        assert_eq!(source.acked, TaskId(10), "the peer does not know of it yet");
        source.on_ack(Timestamp(1), TaskId(31), None);
        assert_eq!((source.acked, source.has_gap(TaskId(30))), (TaskId(35), false));
    }

    #[test]
    fn a_read_of_an_earlier_stream_is_ignored() {
        let key = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Source };
        let mut source = Source::new(key, TaskId(10), UNCOUNTED);
        source.open(Timestamp(0), 1);
        source.lanes.skip_to(TaskId(15));
        send(&mut source, [15], 1);
        source.begin_read(LoadId(1), Count { through: TaskId(30), tasks: 0 }, None);
        source.close(TaskId(99));
        source.open(Timestamp(1), 1);
        assert_eq!((source.sent, source.end_read(LoadId(1))), (TaskId(10), None));
        source.begin_read(LoadId(2), Count { through: TaskId(40), tasks: 0 }, None);
        assert_eq!(source.end_read(LoadId(1)), None);
        assert!(source.is_reading(), "the second read is still under way");
        assert_eq!(source.end_read(LoadId(2)), Some((Count { through: TaskId(40), tasks: 0 }, None)));
        assert!(!source.is_reading());
    }
}
