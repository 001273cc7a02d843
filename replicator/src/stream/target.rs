//! The receiving end of a stream.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};

use crate::{
    defects::{Defect, planted},
    ids::{Life, NamespaceId, TaskId},
    io::StreamKey,
    stream::seeds::Progress,
    time::Timestamp,
    version::FailoverVersion,
};

/// The receiver's state for one shard of a peer.
#[derive(Debug)]
pub struct Target {
    /// The stream.
    pub key: StreamKey,
    /// Whether the stream is open.
    pub is_open: bool,
    /// Tasks that were received but are not durable yet, and whether each arrived on the current stream.
    pending: BTreeMap<TaskId, bool>,
    /// Number of finished tasks of the current stream.
    done_tasks: u64,
    /// The number of finished tasks last reported to the source.
    acked_done: u64,
    /// Every task below this id has been received.
    high: TaskId,
    /// The watermark that was last acknowledged.
    acknowledged: TaskId,
    /// The first quarantined task and the namespaces of all quarantined tasks, as last reported on the current stream.
    held: Option<(TaskId, BTreeSet<NamespaceId>)>,
    /// Namespaces that the peer announced as quiesced. Each takes effect once everything below its watermark is
    /// durable.
    settled: BTreeMap<(TaskId, NamespaceId), FailoverVersion>,
    /// Resync pages, in order. Each takes effect once everything below its watermark is durable.
    seeded: VecDeque<(TaskId, Progress)>,
    /// Namespaces that are quiesced at the peer, and whose tasks are all durable here.
    done: BTreeMap<NamespaceId, FailoverVersion>,
    /// The peer's store incarnation, if it reports one.
    pub life: Option<Life>,
    /// When the peer last sent anything.
    pub heard: Timestamp,
    /// When the newest received task was written, by the peer's clock.
    pub newest: Option<Timestamp>,
}

/// How current a shard's view of a peer is. Anything that the peer wrote later is unknown here.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Heard {
    /// Whether the stream from the peer is open.
    pub is_open: bool,
    /// When the stream was last open.
    pub at: Timestamp,
    /// When the newest received task was written, by the peer's clock.
    pub newest: Option<Timestamp>,
}

impl Heard {
    /// Combine the views of two shards, keeping the older contact time. A closed stream takes precedence over an open
    /// one.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let at = match (self.is_open, other.is_open) {
            (true, false) => other.at,
            (false, true) => self.at,
            _ => self.at.min(other.at),
        };
        Self { is_open: self.is_open && other.is_open, at, newest: self.newest.max(other.newest) }
    }
}

impl Target {
    /// A stream on which nothing has been received.
    #[must_use]
    pub fn new(key: StreamKey) -> Self {
        Self {
            key,
            is_open: false,
            pending: BTreeMap::new(),
            done_tasks: 0,
            acked_done: 0,
            high: TaskId(0),
            acknowledged: TaskId(0),
            held: None,
            settled: BTreeMap::new(),
            seeded: VecDeque::new(),
            done: BTreeMap::new(),
            life: None,
            heard: Timestamp::ZERO,
            newest: None,
        }
    }

    /// How current this shard's view of the peer is.
    #[must_use]
    pub fn heard(&self) -> Heard {
        Heard { is_open: self.is_open, at: self.heard, newest: self.newest }
    }

    /// The stream opened: the source resumes after the last acknowledgement that it received.
    pub fn open(&mut self) {
        self.is_open = true;
        self.high = TaskId(0);
        self.acknowledged = TaskId(0);
        self.held = None;
        self.settled.clear();
        self.seeded.clear();
        self.done.clear();
        (self.done_tasks, self.acked_done) = (0, 0);
        // Tasks still being applied stay pending, so that a redelivery is recognised and not acknowledged early.
        self.pending.values_mut().for_each(|is_of_this_stream| *is_of_this_stream = false);
    }

    /// The stream closed.
    pub fn close(&mut self) {
        self.is_open = false;
    }

    /// Record a received task. Returns whether to apply it; a redelivery of a task that is still pending is not
    /// applied.
    pub fn on_task(&mut self, task: TaskId) -> bool {
        self.pending.insert(task, true).is_none()
    }

    /// Record that every task below `high` has been received.
    pub fn on_watermark(&mut self, high: TaskId) {
        self.high = self.high.max(high);
    }

    /// Record that the namespace is quiesced at the peer. Everything that the peer wrote for it is below the watermark
    /// `high`.
    pub fn on_settled(&mut self, high: TaskId, namespace: NamespaceId, version: FailoverVersion) {
        self.settled.insert((high, namespace), version);
    }

    /// Record a resync page whose tasks are below the watermark `high`.
    pub fn on_seeded(&mut self, high: TaskId, progress: Progress) {
        self.seeded.push_back((high, progress));
    }

    /// Returns the resync pages that have become durable here since the last call.
    pub fn take_seeded(&mut self) -> Vec<Progress> {
        let low = self.low();
        let reached = self.seeded.iter().take_while(|(high, _)| *high <= low).count();
        self.seeded.drain(..reached).map(|(_, progress)| progress).collect()
    }

    /// Record that a task is durable, or required no change.
    pub fn on_applied(&mut self, task: TaskId) {
        if self.pending.remove(&task) == Some(true) {
            self.done_tasks += 1;
        }
    }

    /// Number of finished tasks of the current stream, in any order.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.done_tasks
    }

    /// Every task below this id is durable here.
    #[must_use]
    pub fn low(&self) -> TaskId {
        if planted(Defect::HeardIsAcknowledged) {
            return self.high;
        }
        self.pending.first_key_value().map_or(self.high, |(task, _)| (*task).min(self.high))
    }

    /// The watermark to acknowledge, if there is progress to report.
    pub fn take_ack(&mut self) -> Option<TaskId> {
        self.owes_ack().then(|| {
            (self.acknowledged, self.acked_done) = (self.low(), self.done_tasks);
            self.acknowledged
        })
    }

    /// Whether there is progress to acknowledge.
    #[must_use]
    pub fn owes_ack(&self) -> bool {
        let is_news = self.low() > self.acknowledged || self.done_tasks > self.acked_done;
        self.is_open && is_news && !planted(Defect::NothingIsAcknowledged)
    }

    /// Set the first quarantined task (zero if none) and the namespaces that have quarantined tasks. Returns whether
    /// this differs from what was last reported to the source.
    pub fn hold(&mut self, first: TaskId, namespaces: &BTreeSet<NamespaceId>) -> bool {
        if self.held.as_ref().is_some_and(|held| (held.0, &held.1) == (first, namespaces)) {
            return false;
        }
        self.held = Some((first, namespaces.clone()));
        true
    }

    /// Force the next acknowledgement to be sent even if nothing has changed.
    pub fn repeat_ack(&mut self) {
        self.held = None;
    }

    /// Returns the quiesced namespaces whose tasks have all become durable here since the last call.
    pub fn take_settled(&mut self) -> Vec<(NamespaceId, FailoverVersion)> {
        let low = self.low();
        let later = self.settled.split_off(&(low.next(), NamespaceId::from_bytes([0; 16])));
        let reached = core::mem::replace(&mut self.settled, later);
        let news: Vec<_> = reached.into_iter().map(|((_, namespace), version)| (namespace, version)).collect();
        self.done.extend(news.iter().copied());
        news
    }

    /// Whether the namespace is quiesced at the peer as of `version` or later, and everything that the peer wrote for
    /// it is here.
    #[must_use]
    pub fn has_settled(&self, namespace: NamespaceId, version: FailoverVersion) -> bool {
        self.done.get(&namespace).is_some_and(|done| *done >= version)
    }

    /// Whether a task received on an earlier stream is not durable yet.
    #[must_use]
    pub fn owes_earlier(&self) -> bool {
        self.pending.values().any(|is_of_this_stream| !is_of_this_stream || !self.is_open)
    }

    /// Number of tasks that were received but are not durable yet.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ids::{ClusterId, ShardId},
        io::StreamRole,
    };

    #[test]
    fn the_low_watermark_is_the_first_unfinished_task() {
        let mut target = target();
        for task in [3, 5, 8] {
            assert!(target.on_task(TaskId(task)));
        }
        target.on_watermark(TaskId(10));
        check(&mut target, 5, Some(3));
        assert_eq!(target.done(), 1);
        check(&mut target, 3, Some(8));
        check(&mut target, 8, Some(10));
        assert_eq!(target.take_ack(), None);
    }

    #[test]
    fn a_repetition_after_a_reconnect_is_not_applied_twice_and_not_acknowledged_early() {
        let mut target = target();
        assert!(target.on_task(TaskId(3)));
        target.on_watermark(TaskId(4));
        assert!(target.on_task(TaskId(4)));
        assert!(!target.owes_earlier());
        target.close();
        assert!(target.owes_earlier());
        target.open();
        target.on_applied(TaskId(4));
        assert!(target.owes_earlier());
        assert!(!target.on_task(TaskId(3)));
        target.on_watermark(TaskId(6));
        assert_eq!((target.take_ack(), target.done()), (Some(TaskId(3)), 0), "4 was not told on this stream");
        check(&mut target, 3, Some(6));
        assert!(!target.owes_earlier());
        assert_eq!(target.done(), 1);
    }

    #[test]
    fn a_namespace_is_settled_when_all_before_it_is_durable() {
        let mut target = target();
        let namespace = NamespaceId::from_bytes([9; 16]);
        target.on_task(TaskId(3));
        target.on_watermark(TaskId(5));
        target.on_settled(TaskId(5), namespace, FailoverVersion(2));
        assert_eq!(target.take_settled(), []);
        target.on_applied(TaskId(3));
        assert_eq!(target.take_settled(), [(namespace, FailoverVersion(2))]);
        assert_eq!(target.take_settled(), []);
    }

    #[test]
    fn seeds_count_when_they_are_durable() {
        let mut target = target();
        let progress =
            Progress { namespace: NamespaceId::from_bytes([9; 16]), question: 1, after: None, is_complete: true };
        target.on_task(TaskId(3));
        target.on_watermark(TaskId(5));
        target.on_seeded(TaskId(5), progress.clone());
        assert_eq!(target.take_seeded(), []);
        target.on_applied(TaskId(3));
        assert_eq!(target.take_seeded(), [progress]);
    }

    #[test]
    fn the_highest_watermark_is_a_watermark() {
        let mut target = target();
        let namespace = NamespaceId::from_bytes([9; 16]);
        target.on_watermark(TaskId(i64::MAX));
        target.on_settled(TaskId(i64::MAX), namespace, FailoverVersion(2));
        target.take_settled();
        assert_eq!(target.take_ack(), Some(TaskId(i64::MAX)));
    }

    #[track_caller]
    fn check(target: &mut Target, applied: i64, ack: Option<i64>) {
        target.on_applied(TaskId(applied));
        assert_eq!(target.take_ack(), ack.map(TaskId), "after {applied}");
    }

    fn target() -> Target {
        let key = StreamKey { cluster: ClusterId(2), shard: ShardId(1), role: StreamRole::Target };
        let mut target = Target::new(key);
        target.open();
        target
    }
}
