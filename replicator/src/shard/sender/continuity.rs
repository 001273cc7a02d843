//! Carries the count and the terms of the shard's replication tasks from one owner to the next, and states them to peers.

use core::time::Duration;

use bytes::Bytes;
use proto::meridian::{persistence::v1::ShardRecord, replication::v1::StreamExtension};

use super::Sender;
use crate::{
    ids::{ClusterId, TaskId},
    shard::{metadata::Metadata, storage::Storage},
    stream::{
        scan::Scan,
        terms::{Position, Term},
        written::WrittenTasks,
    },
    time::Timestamp,
};

/// Who has had the shard before the range that was just acquired.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Predecessor {
    /// This host, whose memory is therefore newer than the record.
    ThisHost,
    /// Another host or process, or nobody.
    OtherHost,
    /// The store that a backup was taken from. Every peer gets a gap, so nothing of its queue needs a proof.
    LostStore,
}

impl Sender {
    /// Begins the term of a range whose first task id is `first`.
    pub(crate) fn begin_term(&mut self, term: Term, first: TaskId, record: &ShardRecord, predecessor: Predecessor) {
        let (written, stored) = (&mut self.queue.written, record.written.as_ref().map(WrittenTasks::from_stored));
        let base_before = written.base();
        match (predecessor, stored) {
            (Predecessor::ThisHost, _) => {}
            (Predecessor::OtherHost, Some(stored)) if written.continues(&stored) => written.on_writes_abandoned(),
            (Predecessor::OtherHost, Some(stored)) => *written = stored,
            (Predecessor::OtherHost, None) | (Predecessor::LostStore, _) => {
                *written = WrittenTasks::after(TaskId(first.0 - 1));
            }
        }
        written.begin_term(term);
        if written.base() != base_before {
            self.sources.values_mut().for_each(|source| source.scan = Scan::after(written.base()));
        }
    }

    /// Records that writes were abandoned whose outcome is unknown.
    pub(crate) fn on_writes_abandoned(&mut self) {
        self.queue.written.on_writes_abandoned();
    }

    /// The id after which the queue may have tasks that are not counted yet, if it may have any.
    pub(crate) fn uncounted_after(&self) -> Option<TaskId> {
        self.queue.written.unread_after()
    }

    /// Counts a page of those tasks.
    pub(crate) fn count_stored(&mut self, tasks: impl Iterator<Item = TaskId>, is_last_page: bool) {
        tasks.for_each(|task| self.queue.written.on_row(task));
        if is_last_page {
            self.queue.written.on_rows_read();
        }
    }

    /// Counts the tasks below which no write is in flight.
    pub(in crate::shard) fn settle(&mut self, storage: &Storage) {
        self.queue.written.settle(storage.readable_end());
    }

    /// Whether this shard has written a task that a peer has received.
    pub(crate) fn has_written(&self, position: Position) -> bool {
        self.queue.written.terms().contains(position)
    }

    /// Whether the stored record makes each stream of the next owner read a row. Otherwise nobody would notice that the queue has lost
    /// its newest rows, so the next task must be written together with the record.
    pub(crate) fn has_anchor(&self) -> bool {
        self.has_anchor
    }

    /// Whether only the queue would know of a task that is written now. A peer that receives the task would notice its loss.
    pub(crate) fn lacks_witness(&self, now: Timestamp) -> bool {
        let is_unheard = self.unacknowledged_since.is_some_and(|since| MAX_UNWITNESSED <= now.since(since));
        is_unheard || !self.sources.values().any(|source| source.is_open)
    }

    /// What a frame to a cluster says of the tasks that this shard has written. It says nothing before the queue is loaded.
    pub(super) fn statement(&self, to: ClusterId, meta: &Metadata, storage: &Storage) -> StreamExtension {
        let Some(incarnation) = meta.store_incarnation.filter(|_| storage.is_ready()) else {
            return StreamExtension::default();
        };
        let terms = (!meta.topology.is_temporal(to)).then(|| self.queue.written.terms().into());
        StreamExtension { life: Bytes::copy_from_slice(incarnation.as_bytes()), terms, ..StreamExtension::default() }
    }

    /// States the terms on every open stream, so that a peer compares them with its position although nothing is written.
    pub(in crate::shard) fn state_terms(&self, meta: &Metadata, storage: &mut Storage) {
        for key in self.open_streams().into_iter().filter(|key| !meta.topology.is_temporal(key.cluster)) {
            let frame = self.announcement((key.cluster, key.shard), self.statement(key.cluster, meta, storage));
            storage.emit(frame.expect("the stream is open"));
        }
    }
}

/// Longer than a round trip, and shorter than the time after which a cluster goes on without its replica.
const MAX_UNWITNESSED: Duration = Duration::from_millis(500);
