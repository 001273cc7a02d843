//! The receiving end of a stream.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};

use proto::{meridian::replication::v1::LanePosition, temporal::server::api::enums::v1::TaskPriority};

use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, StoreIncarnation, TaskId},
    io::StreamKey,
    placement::VersionMap,
    stream::{
        positions::Received,
        resync::ResyncProgress,
        terms::{Position, Terms},
    },
    tables::Table,
    time::Timestamp,
};

/// The receiver's state for one shard of a peer.
#[derive(Debug)]
pub struct Target {
    /// The stream.
    pub key: StreamKey,
    /// Whether the stream is open.
    pub is_open: bool,
    /// Tasks that were received but are not durable yet.
    pending: BTreeMap<TaskId, PendingTask>,
    /// Number of finished tasks of the current stream.
    done_tasks: u64,
    /// The number of finished tasks last reported to the source.
    reported_done_tasks: u64,
    /// Every task below this id has been received.
    high_watermark: TaskId,
    /// The watermarks of the two lanes, if Temporal sends by priority. Each lane skips the tasks of the other.
    lanes: Option<[TaskId; 2]>,
    /// How far each namespace has got beyond the watermark.
    received: Received,
    /// Whether a task has been finished for which the source waits, although the watermark has not passed it.
    has_awaited_position: bool,
    /// The source waits for the acknowledgement of the tasks below this id.
    awaited_below: TaskId,
    /// The watermark that was last acknowledged.
    acknowledged: TaskId,
    /// The first quarantined task and the namespaces of all quarantined tasks, as last reported on the current stream.
    reported_quarantine: Option<(Option<TaskId>, BTreeSet<NamespaceId>)>,
    /// Namespaces that the peer announced as quiesced. Each takes effect once everything below its watermark is
    /// durable.
    pending_quiesced: BTreeMap<(TaskId, NamespaceId), VersionMap>,
    /// The same, if they were announced ahead of the watermark. Each takes effect once that namespace's tasks below this id are durable.
    quiesced_ahead: BTreeMap<(TaskId, NamespaceId), VersionMap>,
    /// Resync pages, in order. Each takes effect once everything below its watermark is durable.
    pending_resync_pages: VecDeque<(TaskId, ResyncProgress)>,
    /// Namespaces that are quiesced at the peer, and whose tasks are all durable here.
    quiesced: Table<NamespaceId, VersionMap>,
    /// The peer's store incarnation, if it reports one.
    pub store_incarnation: Option<StoreIncarnation>,
    /// If the peer is resending tasks from a backup: the incarnation that wrote them, and the id that they are below.
    pub backup: Option<(StoreIncarnation, TaskId)>,
    /// The highest task of that backup that the current stream has carried.
    last_backup_task: Option<TaskId>,
    /// Whether this stream has named those incarnations. The peer may have been restored since an earlier one did.
    pub has_named_incarnation: bool,
    /// The newest task that has arrived from the incarnation `store_incarnation`.
    pub newest: Option<Position>,
    /// Whether the source continues what this shard has.
    pub continuity: Continuity,
    /// The watermark before a gap whose resync request is not stored yet. Later frames must not acknowledge the gap.
    pub held_at: Option<TaskId>,
    /// The synchronous namespaces that have failed over since the last acknowledgement; `None` before the first.
    pub failed_over: Option<BTreeSet<NamespaceId>>,
    /// When the peer last sent anything.
    pub last_contact: Timestamp,
    /// When the newest received task was written, by the peer's clock.
    pub newest_task_time: Option<Timestamp>,
    /// Whether the last frame had a task that was written long before, so that more are likely to follow.
    pub is_catching_up: bool,
}

/// Whether a source continues what its target has.
#[derive(Debug, Default, PartialEq)]
pub enum Continuity {
    /// The source has written the target's newest task, or states no terms.
    #[default]
    Follows,
    /// The source has stated these terms, and the target has yet to load its record.
    Unchecked(StoreIncarnation, Terms),
    /// The source's terms lack this task. The target takes and acknowledges nothing.
    Mismatch {
        /// The target's newest task.
        newest: Position,
        /// Whether the source was told.
        is_reported: bool,
    },
}

#[derive(Debug)]
struct PendingTask {
    is_on_current_stream: bool,
    written_at: Option<Timestamp>,
    /// `None` if the task cannot be read.
    namespace: Option<NamespaceId>,
}

/// How current a shard's view of a peer is. Anything that the peer wrote later is unknown here.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PeerContact {
    /// Whether the stream from the peer is open.
    pub is_open: bool,
    /// When the stream was last open.
    pub last_contact: Timestamp,
    /// When the newest received task was written, by the peer's clock.
    pub newest_task_time: Option<Timestamp>,
    /// When the oldest task was written that is not applied yet, as far as the stream shows.
    pub behind_since: Option<Timestamp>,
}

impl PeerContact {
    /// Combine the views of two shards, keeping the older contact time. A closed stream takes precedence over an open
    /// one.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let last_contact = match (self.is_open, other.is_open) {
            (true, false) => other.last_contact,
            (false, true) => self.last_contact,
            _ => self.last_contact.min(other.last_contact),
        };
        Self {
            is_open: self.is_open && other.is_open,
            last_contact,
            newest_task_time: self.newest_task_time.max(other.newest_task_time),
            behind_since: self.behind_since.into_iter().chain(other.behind_since).min(),
        }
    }
}

/// A namespace's first pending task. One that cannot be read may belong to any.
fn first_of(first: &BTreeMap<Option<NamespaceId>, TaskId>, namespace: NamespaceId) -> Option<TaskId> {
    [None, Some(namespace)].iter().filter_map(|key| first.get(key).copied()).min()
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
            reported_done_tasks: 0,
            high_watermark: TaskId(0),
            received: Received::default(),
            has_awaited_position: false,
            awaited_below: TaskId(0),
            lanes: None,
            acknowledged: TaskId(0),
            reported_quarantine: None,
            pending_quiesced: BTreeMap::new(),
            quiesced_ahead: BTreeMap::new(),
            pending_resync_pages: VecDeque::new(),
            quiesced: Table::default(),
            store_incarnation: None,
            backup: None,
            last_backup_task: None,
            has_named_incarnation: false,
            newest: None,
            continuity: Continuity::Follows,
            held_at: None,
            failed_over: None,
            last_contact: Timestamp::ZERO,
            newest_task_time: None,
            is_catching_up: false,
        }
    }

    pub(crate) fn table(&mut self) -> &mut Table<NamespaceId, VersionMap> {
        &mut self.quiesced
    }

    /// How current this shard's view of the peer is.
    #[must_use]
    pub fn contact(&self) -> PeerContact {
        let oldest_pending = self.pending.values().find_map(|task| task.written_at);
        PeerContact {
            is_open: self.is_open,
            last_contact: self.last_contact,
            newest_task_time: self.newest_task_time,
            behind_since: oldest_pending.or(self.newest_task_time.filter(|_| self.is_catching_up)),
        }
    }

    /// The stream opened: the source resumes after the last acknowledgement that it received.
    pub fn open(&mut self) {
        self.is_open = true;
        (self.has_named_incarnation, self.failed_over, self.last_backup_task) = (false, None, None);
        (self.high_watermark, self.awaited_below, self.lanes) = (TaskId(0), TaskId(0), None);
        self.acknowledged = TaskId(0);
        self.continuity = Continuity::Follows;
        self.reported_quarantine = None;
        (self.received, self.has_awaited_position) = Default::default();
        self.pending_quiesced.clear();
        self.quiesced_ahead.clear();
        self.pending_resync_pages.clear();
        self.quiesced = Table::default();
        (self.done_tasks, self.reported_done_tasks) = (0, 0);
        // Tasks still being applied stay pending, so that a redelivery is recognised and not acknowledged early.
        self.pending.values_mut().for_each(|task| task.is_on_current_stream = false);
    }

    /// The stream closed.
    pub fn close(&mut self) {
        self.is_open = false;
    }

    /// Record a received task. Returns whether to apply it; a redelivery of a task that is still pending is not
    /// applied.
    pub fn on_task(&mut self, task: TaskId, written_at: Option<Timestamp>) -> bool {
        if self.backup.is_some_and(|(_, end)| task < end) {
            self.last_backup_task = self.last_backup_task.max(Some(task));
        }
        let namespace = self.pending.get(&task).and_then(|known| known.namespace);
        let is_new =
            self.pending.insert(task, PendingTask { is_on_current_stream: true, written_at, namespace }).is_none();
        namespace.into_iter().for_each(|namespace| self.received.on_task(namespace, task));
        is_new
    }

    /// Record the namespace of a task that has just been received.
    pub fn on_namespace(&mut self, task: TaskId, namespace: NamespaceId) {
        self.pending.entry(task).and_modify(|pending| pending.namespace = Some(namespace));
        self.received.on_task(namespace, task);
    }

    /// Record that the namespace is quiesced at the peer, which has sent all that it wrote for it.
    pub fn on_quiesced_ahead(&mut self, namespace: NamespaceId, versions: VersionMap) {
        self.quiesced_ahead.insert((self.received.below(namespace).max(self.high_watermark), namespace), versions);
    }

    /// The positions to acknowledge beside the watermark.
    pub fn take_positions(&mut self) -> Vec<LanePosition> {
        self.has_awaited_position = false;
        let (watermark, first) = (self.low_watermark(), self.first_pending());
        self.received.take_advanced(watermark, |namespace| first_of(&first, namespace))
    }

    /// The first pending task of each namespace.
    fn first_pending(&self) -> BTreeMap<Option<NamespaceId>, TaskId> {
        self.pending.iter().rev().map(|(id, task)| (task.namespace, *id)).fold(
            BTreeMap::new(),
            |mut first, (namespace, id)| {
                first.insert(namespace, id);
                first
            },
        )
    }

    /// Record that every task below `high_watermark` has been received.
    pub fn on_watermark(&mut self, high_watermark: TaskId) {
        self.high_watermark = self.high_watermark.max(high_watermark);
    }

    /// Record that every task of one lane below `high_watermark` has been received.
    pub fn on_lane_watermark(&mut self, lane: TaskPriority, high_watermark: TaskId) {
        let lanes = self.lanes.get_or_insert_default();
        let own = &mut lanes[usize::from(lane == TaskPriority::Low)];
        *own = high_watermark.max(*own);
        self.high_watermark = lanes[0].min(lanes[1]);
    }

    /// Whether the source sends in two lanes.
    #[must_use]
    pub fn has_lanes(&self) -> bool {
        self.lanes.is_some()
    }

    /// Whether the current stream has had a watermark, in each lane.
    #[must_use]
    pub fn has_watermark(&self) -> bool {
        self.high_watermark != TaskId(0)
    }

    /// Record that the namespace is quiesced at the peer. Everything that the peer wrote for it is below the watermark
    /// `high_watermark`.
    pub fn on_quiesced(&mut self, high_watermark: TaskId, namespace: NamespaceId, versions: VersionMap) {
        self.pending_quiesced.insert((high_watermark, namespace), versions);
    }

    /// The store incarnation in which the peer wrote a task, if it reports that.
    #[must_use]
    pub fn incarnation_of(&self, task: TaskId) -> Option<StoreIncarnation> {
        self.backup.filter(|(_, end)| task < *end).map(|(incarnation, _)| incarnation).or(self.store_incarnation)
    }

    /// What an acknowledgement of everything below a watermark says of each incarnation of the peer's store.
    ///
    /// Of a backup's incarnation it says nothing beyond the last task that was received. The lost store has written on after the
    /// backup, and a newer backup may bring those tasks.
    pub fn acknowledged_by_incarnation(
        &self,
        below: TaskId,
    ) -> impl Iterator<Item = (StoreIncarnation, TaskId)> + use<> {
        let of_backup = self.backup.zip(self.last_backup_task).map(|((it, _), last)| (it, below.min(last.next())));
        let is_past_backup = self.backup.is_none_or(|(_, end)| end <= below);
        // No id above the newest task is known to be used, so a task with such an id is never a duplicate.
        let below = self.newest.map_or(below, |newest| below.min(newest.task.next()));
        let of_store = self.store_incarnation.filter(|_| is_past_backup).map(|it| (it, below));
        of_backup.into_iter().chain(of_store)
    }

    /// Record a resync page whose tasks are below the watermark `high_watermark`.
    pub fn on_resync_page(&mut self, high_watermark: TaskId, progress: ResyncProgress) {
        self.pending_resync_pages.push_back((high_watermark, progress));
    }

    /// Returns the resync pages that have become durable here since the last call.
    pub fn take_durable_resync_pages(&mut self) -> Vec<ResyncProgress> {
        let low = self.low_watermark();
        let reached = self.pending_resync_pages.iter().take_while(|(high_watermark, _)| *high_watermark <= low).count();
        let pages = self.pending_resync_pages.drain(..reached).map(|(_, progress)| progress).collect();
        if self.pending_resync_pages.is_empty() {
            self.pending_resync_pages.shrink_to_fit();
        }
        pages
    }

    /// Record that a task is durable, or required no change.
    pub fn on_applied(&mut self, task: TaskId) {
        if let Some(applied) = self.pending.remove(&task).filter(|task| task.is_on_current_stream) {
            self.done_tasks += 1;
            // If nothing is pending below it and the watermark has passed it, the watermark is acknowledged at once anyway.
            let is_held_back = self.high_watermark <= task
                || self
                    .pending
                    .first_key_value()
                    .is_some_and(|(id, first)| *id < task && first.namespace != applied.namespace);
            self.has_awaited_position |=
                is_held_back && applied.namespace.is_some_and(|it| self.received.is_awaited(it, task));
        }
    }

    /// Forgets a pending task without acknowledging it, unless an open stream has delivered it. Returns whether it did.
    pub fn abandon(&mut self, task: TaskId) -> bool {
        let is_abandoned = self.pending.get(&task).is_some_and(|it| !it.is_on_current_stream || !self.is_open);
        if is_abandoned && self.pending.remove(&task).is_some_and(|it| it.is_on_current_stream) {
            self.high_watermark = self.high_watermark.min(task);
            self.quiesced_ahead.clear();
        }
        is_abandoned
    }

    /// Number of finished tasks of the current stream, in any order.
    #[must_use]
    pub fn done_tasks(&self) -> u64 {
        self.done_tasks
    }

    /// Every task below this id is durable here.
    #[must_use]
    pub fn low_watermark(&self) -> TaskId {
        if planted(Defect::WatermarkPassesPendingTask) {
            return self.high_watermark;
        }
        let first_pending = self.pending.first_key_value().map(|(task, _)| *task);
        first_pending.into_iter().chain(self.held_at).fold(self.high_watermark, TaskId::min)
    }

    /// Records that the source has announced a gap. The watermark stays until `held_at` is cleared.
    pub fn on_gap(&mut self) {
        self.held_at = Some(self.low_watermark());
    }

    /// The watermark to acknowledge, if there is progress to report.
    pub fn take_ack(&mut self) -> Option<TaskId> {
        if !self.needs_ack() {
            return None;
        }
        self.acknowledged = self.low_watermark();
        self.reported_done_tasks = self.done_tasks;
        let is_durable = self.pending.first_key_value().is_none_or(|(first, _)| self.acknowledged <= *first);
        assert!(is_durable, "invariant 15: the watermark {:?} passes a task that is not durable", self.acknowledged);
        Some(self.acknowledged)
    }

    /// Records that the source waits for the acknowledgement of everything that it has sent so far.
    pub fn on_awaited(&mut self) {
        self.awaited_below = self.high_watermark;
        self.received.on_awaited();
    }

    /// Whether the watermark has advanced over tasks for whose acknowledgement the source waits.
    #[must_use]
    pub fn is_ack_awaited(&self) -> bool {
        self.acknowledged < self.awaited_below.min(self.low_watermark()) || self.has_awaited_position
    }

    /// Whether there is progress to acknowledge.
    #[must_use]
    pub fn needs_ack(&self) -> bool {
        let has_progress = self.low_watermark() > self.acknowledged || self.done_tasks > self.reported_done_tasks;
        self.is_open && has_progress
    }

    /// Set the first quarantined task and the namespaces that have quarantined tasks. Returns whether
    /// this differs from what was last reported to the source.
    pub fn update_quarantine(&mut self, first: Option<TaskId>, namespaces: &BTreeSet<NamespaceId>) -> bool {
        if self
            .reported_quarantine
            .as_ref()
            .is_some_and(|reported_quarantine| (reported_quarantine.0, &reported_quarantine.1) == (first, namespaces))
        {
            return false;
        }
        self.reported_quarantine = Some((first, namespaces.clone()));
        true
    }

    /// Force the next acknowledgement to be sent even if nothing has changed.
    pub fn force_ack(&mut self) {
        self.reported_quarantine = None;
    }

    /// Returns the quiesced namespaces whose tasks have all become durable here since the last call.
    pub fn take_quiesced(&mut self) -> Vec<(NamespaceId, VersionMap)> {
        let low = self.low_watermark();
        let later = self.pending_quiesced.split_off(&(low.next(), NamespaceId::from_bytes([0; 16])));
        let mut reached = core::mem::replace(&mut self.pending_quiesced, later);
        if !self.quiesced_ahead.is_empty() {
            let first = self.first_pending();
            let is_durable =
                |(below, id): &(TaskId, NamespaceId)| first_of(&first, *id).is_none_or(|first| *below <= first);
            reached.extend(self.quiesced_ahead.extract_if(.., |key, _| is_durable(key)));
        }
        let newly_quiesced = reached.into_iter().map(|((_, namespace), announced)| {
            let versions = self.quiesced.get(&namespace).unwrap_or(&announced).merge(&announced);
            self.quiesced.insert(namespace, versions.clone());
            (namespace, versions)
        });
        newly_quiesced.collect()
    }

    /// The version as of which each workflow is quiesced at the peer. Everything that the peer wrote for it before is here.
    #[must_use]
    pub fn quiesced(&self, namespace: NamespaceId) -> Option<&VersionMap> {
        self.quiesced.get(&namespace)
    }

    /// Whether a task received on an earlier stream is not durable yet.
    #[must_use]
    pub fn has_pending_from_earlier_stream(&self) -> bool {
        self.pending.values().any(|task| !task.is_on_current_stream || !self.is_open)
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
        placement::VersionMap,
        version::FailoverVersion,
    };

    #[test]
    fn the_low_watermark_is_the_first_unfinished_task() {
        let mut target = target();
        for task in [3, 5, 8] {
            assert!(target.on_task(TaskId(task), None));
        }
        target.on_watermark(TaskId(10));
        check(&mut target, 5, Some(3));
        assert_eq!(target.done_tasks(), 1);
        check(&mut target, 3, Some(8));
        check(&mut target, 8, Some(10));
        assert_eq!(target.take_ack(), None);
    }

    #[test]
    fn a_receiver_is_behind_while_tasks_are_pending_or_arrive_late() {
        let (mut target, time) = (target(), |millis| Some(Timestamp::from_millis(millis)));
        target.on_task(TaskId(3), time(30));
        target.on_task(TaskId(5), time(50));
        target.newest_task_time = time(50);
        assert_eq!(target.contact().behind_since, time(30));
        [3, 5].into_iter().for_each(|task| target.on_applied(TaskId(task)));
        assert_eq!(target.contact().behind_since, None);
        target.is_catching_up = true;
        assert_eq!(target.contact().behind_since, time(50));
    }

    #[test]
    fn a_redelivery_after_a_reconnect_is_not_applied_twice_or_acknowledged_early() {
        let mut target = target();
        assert!(target.on_task(TaskId(3), None));
        target.on_watermark(TaskId(4));
        assert!(target.on_task(TaskId(4), None));
        assert!(!target.has_pending_from_earlier_stream());
        target.close();
        assert!(target.has_pending_from_earlier_stream());
        target.open();
        target.on_applied(TaskId(4));
        assert!(target.has_pending_from_earlier_stream());
        assert!(!target.on_task(TaskId(3), None));
        target.on_watermark(TaskId(6));
        assert_eq!((target.take_ack(), target.done_tasks()), (Some(TaskId(3)), 0), "4 was not told on this stream");
        check(&mut target, 3, Some(6));
        assert!(!target.has_pending_from_earlier_stream());
        assert_eq!(target.done_tasks(), 1);
    }

    #[test]
    fn a_namespace_is_quiesced_when_all_earlier_tasks_are_durable() {
        let mut target = target();
        let namespace = NamespaceId::from_bytes([9; 16]);
        target.on_task(TaskId(3), None);
        target.on_watermark(TaskId(5));
        target.on_quiesced(TaskId(5), namespace, VersionMap::uniform(FailoverVersion(2)));
        assert_eq!(target.take_quiesced(), []);
        target.on_applied(TaskId(3));
        assert_eq!(target.take_quiesced(), [(namespace, VersionMap::uniform(FailoverVersion(2)))]);
        assert_eq!(target.take_quiesced(), []);
    }

    #[test]
    fn resync_pages_take_effect_when_they_are_durable() {
        let mut target = target();
        let progress = ResyncProgress {
            namespace: NamespaceId::from_bytes([9; 16]),
            request_number: 1,
            after: None,
            is_complete: true,
            intact_since: None,
            vector: Default::default(),
        };
        target.on_task(TaskId(3), None);
        target.on_watermark(TaskId(5));
        target.on_resync_page(TaskId(5), progress.clone());
        assert_eq!(target.take_durable_resync_pages(), []);
        target.on_applied(TaskId(3));
        assert_eq!(target.take_durable_resync_pages(), [progress]);
    }

    #[test]
    fn the_maximum_watermark_does_not_overflow() {
        let mut target = target();
        let namespace = NamespaceId::from_bytes([9; 16]);
        target.on_watermark(TaskId(i64::MAX));
        target.on_quiesced(TaskId(i64::MAX), namespace, VersionMap::uniform(FailoverVersion(2)));
        target.take_quiesced();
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
