//! The shard's interface to its store: ownership, the reads and writes in flight, and the outputs that wait for writes.

mod outbox;
mod ownership;

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};

use self::{outbox::Outbox, ownership::Ownership};
use crate::{
    defects::{Defect, planted},
    ids::{NamespaceId, RangeId, RunId, RunKey, ShardId, TaskId, WorkflowKey},
    io::{Failure, Load, LoadId, Output, Report, RequestId, StreamKey, Transaction, TransactionId},
    shard::in_flight::InFlightWrite,
    task::Category,
    workflow::transaction::task_ids::TaskIds,
};

/// A shard's view of its store.
#[derive(Debug)]
pub(crate) struct Storage {
    shard: ShardId,
    ownership: Ownership,
    writes: BTreeMap<TransactionId, InFlightWrite>,
    /// The reads in flight, except the one that acquires the shard.
    reads: BTreeMap<LoadId, ReadPurpose>,
    outbox: Outbox<Output>,
    /// The last id assigned to a read or write.
    last_id: u64,
    /// The newest write that has committed. The shard had no other owner when that write began.
    last_committed: TransactionId,
    /// Whether the store has refused a write, and taken none since.
    is_failing: bool,
    /// Whether the first page of each queue has been loaded.
    queues_loaded: bool,
}

impl Storage {
    /// Creates the storage of a shard that is not owned yet.
    pub(crate) fn new(shard: ShardId) -> Self {
        Self {
            shard,
            ownership: Ownership::None,
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            outbox: Outbox::default(),
            last_id: 1,
            last_committed: TransactionId(0),
            is_failing: false,
            queues_loaded: false,
        }
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Ownership

    /// Starts acquiring the shard. The result of the read carries its range and its record.
    pub(crate) fn acquire(&mut self, skip_ahead: bool) {
        let load = LoadId(self.next_id());
        self.ownership = Ownership::Acquiring { load, skip_ahead };
        self.emit(Output::Load(load, Load::AcquireShard { skip_ahead }));
    }

    /// If this is the read that acquires the shard, returns whether it skips ahead to a range far above all earlier
    /// ones.
    pub(crate) fn pending_acquire(&self, id: LoadId) -> Option<bool> {
        match self.ownership {
            Ownership::Acquiring { load, skip_ahead } if load == id => Some(skip_ahead),
            _ => None,
        }
    }

    /// Records that the shard is owned under `range`.
    pub(crate) fn become_owned(&mut self, range: RangeId) {
        self.ownership.become_owned(range);
    }

    /// Starts releasing the shard to another host.
    pub(crate) fn begin_release(&mut self) {
        self.ownership.begin_release();
    }

    /// Drops ownership because the shard's state could not be loaded. The shard must be acquired again.
    pub(crate) fn disown(&mut self) {
        self.ownership = Ownership::None;
    }

    /// Whether decisions may be made.
    pub(crate) fn is_owned(&self) -> bool {
        self.ownership.is_owned()
    }

    /// Whether the shard is owned, and has the first page of each queue.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_owned() && self.queues_loaded
    }

    pub(crate) fn queues_loaded(&self) -> bool {
        self.queues_loaded
    }

    pub(crate) fn set_queues_loaded(&mut self, are_loaded: bool) {
        self.queues_loaded = are_loaded;
    }

    /// Whether the shard is owned and is not being released.
    pub(crate) fn is_retained(&self) -> bool {
        matches!(self.ownership, Ownership::Owned { is_releasing: false, .. })
    }

    /// Whether the range is nearly exhausted, and no write is in flight that renewing it could fence.
    pub(crate) fn needs_new_range(&self) -> bool {
        self.ownership.is_exhausted() && self.writes.is_empty()
    }

    /// A lower bound on the ids of the writes that have not begun yet.
    pub(crate) fn next_write(&self) -> TransactionId {
        TransactionId(self.last_id + 1)
    }

    /// Whether this write or a later one has committed, which proves that the shard was still owned then.
    pub(crate) fn has_committed_since(&self, write: TransactionId) -> bool {
        write <= self.last_committed
    }

    /// The range under which the shard is owned.
    pub(crate) fn range(&self) -> Option<RangeId> {
        match &self.ownership {
            Ownership::Owned { range, .. } => Some(*range),
            Ownership::None | Ownership::Acquiring { .. } => None,
        }
    }

    /// The task id allocator, if the shard is owned.
    pub(crate) fn task_ids(&mut self) -> Option<&mut TaskIds> {
        match &mut self.ownership {
            Ownership::Owned { ids, .. } => Some(ids),
            Ownership::None | Ownership::Acquiring { .. } => None,
        }
    }

    /// Every task id that has been allocated is lower than this, whether or not it is durable.
    pub(crate) fn next_task_id(&self) -> TaskId {
        match &self.ownership {
            Ownership::Owned { ids, .. } => ids.peek(),
            Ownership::None | Ownership::Acquiring { .. } => TaskId(0),
        }
    }

    /// The exclusive read limit of the replication queue: every lower id is durable or was never written.
    pub(crate) fn readable_end(&self) -> TaskId {
        let next = self.next_task_id();
        if planted(Defect::StreamSkipsUncommittedTask) {
            return next;
        }
        // A write of only the shard record has no task ids. It neither lowers the limit nor raises it.
        self.writes
            .values()
            .map(|in_flight| in_flight.min_task_id)
            .min()
            .map_or(next, |min_task_id| min_task_id.min(next))
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Reads

    /// Starts a read.
    pub(crate) fn begin_read(&mut self, purpose: ReadPurpose, load: Load) -> LoadId {
        let id = LoadId(self.next_id());
        self.reads.insert(id, purpose);
        self.emit(Output::Load(id, load));
        id
    }

    /// Returns the purpose of a completed read, or `None` if the read was abandoned.
    pub(crate) fn take_read(&mut self, id: LoadId) -> Option<ReadPurpose> {
        self.reads.remove(&id)
    }

    /// Whether nothing but a background activity waits for a read.
    pub(crate) fn is_background_read(&self, id: LoadId) -> bool {
        matches!(
            self.reads.get(&id),
            Some(ReadPurpose::Window { is_urgent: false, .. } | ReadPurpose::TombstonePass(_))
        )
    }

    /// Whether any read or write is in flight.
    pub(crate) fn has_io_in_flight(&self) -> bool {
        !self.reads.is_empty() || !self.writes.is_empty()
    }

    /// Abandons the reads in flight.
    pub(crate) fn abandon_reads(&mut self) {
        self.reads.clear();
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Writes

    /// Returns an empty transaction, if the shard is owned.
    pub(crate) fn new_transaction(&mut self) -> Option<Transaction> {
        let range = self.range()?;
        Some(Transaction::new(TransactionId(self.next_id()), self.shard, range))
    }

    /// Starts a write, together with the effects that depend on its outcome.
    pub(crate) fn begin_write(&mut self, transaction: Transaction, in_flight: InFlightWrite) -> TransactionId {
        assert_eq!(Some(transaction.range), self.range(), "every write is fenced by the shard's current range id");
        let id = transaction.id;
        self.writes.insert(id, in_flight);
        self.outbox.begin(id, Output::Commit(Box::new(transaction)));
        id
    }

    /// The writes in flight.
    pub(crate) fn writes_in_flight(&self) -> impl Iterator<Item = &InFlightWrite> {
        self.writes.values()
    }

    /// A write in flight.
    pub(crate) fn write(&self, id: TransactionId) -> Option<&InFlightWrite> {
        self.writes.get(&id)
    }

    /// Records that the store has refused a write.
    pub(crate) fn on_unavailable(&mut self) {
        self.is_failing = true;
    }

    /// Whether the store has refused a write, and taken none since.
    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Takes a write whose outcome has arrived. Returns `None` if it was abandoned earlier.
    pub(crate) fn take_write(&mut self, id: TransactionId) -> Option<InFlightWrite> {
        self.writes.remove(&id)
    }

    /// Puts back a write whose outcome is inconclusive. It counts as in flight until all writes are abandoned.
    pub(crate) fn put_back_write(&mut self, id: TransactionId, in_flight: InFlightWrite) {
        self.writes.insert(id, in_flight);
    }

    /// Abandons and returns all writes in flight.
    pub(crate) fn take_writes(&mut self) -> BTreeMap<TransactionId, InFlightWrite> {
        core::mem::take(&mut self.writes)
    }

    /// Releases the outputs that waited for a write that is durable.
    pub(crate) fn on_committed(&mut self, id: TransactionId) {
        self.last_committed = self.last_committed.max(id);
        self.is_failing = false;
        self.outbox.on_committed(id);
    }

    /// Returns the outputs that waited for a write that failed or has an unknown outcome. They must not be emitted as
    /// they are.
    pub(crate) fn on_write_failed(&mut self, id: TransactionId) -> Vec<Output> {
        self.outbox.on_write_failed(id)
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Outputs

    /// Emits an output immediately.
    pub(crate) fn emit(&mut self, output: Output) {
        self.outbox.push(output);
    }

    /// Emits a report for operators' metrics and logs.
    pub(crate) fn report(&mut self, report: Report) {
        self.emit(Output::Report(Box::new(report)));
    }

    /// Emits an output once the write is durable.
    pub(crate) fn emit_after_commit(&mut self, id: TransactionId, output: Output) {
        self.outbox.push_after(id, output);
    }

    /// Replies to a request with an error, immediately.
    pub(crate) fn fail_request(&mut self, id: RequestId, failure: Failure) {
        self.emit(Output::Reply(id, Box::new(Err(failure))));
    }

    /// Replies with an error to the requests that wait for a write.
    pub(crate) fn fail_replies_after(&mut self, id: TransactionId, failure: &Failure) {
        for output in self.outbox.take_after(id, |output| matches!(output, Output::Reply(..))) {
            if let Output::Reply(request, _) = output {
                self.fail_request(request, failure.clone());
            }
        }
    }

    /// The next output for the driver.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.outbox.poll()
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

/// The purpose of a read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ReadPurpose {
    /// The workflow of a slot.
    Slot(WorkflowKey),
    /// What the shard needs of a queue before it is ready.
    Queue(Category),
    /// The replication tasks that are newer than the shard record. The shard counts them before it is ready.
    UncountedTasks,
    /// A page for the window of a queue. It is urgent if due timers or workers wait for it.
    Window { category: Category, is_urgent: bool },
    /// A workflow's tombstones in the overflow queue.
    Tombstones(WorkflowKey),
    /// A page of at most this many rows of that queue, to find the expired ones.
    TombstonePass(usize),
    /// A page of that queue for a resync to a peer.
    Removals(StreamKey),
    /// A page of quarantined tasks.
    Quarantine,
    /// Replication tasks that a peer lacks and memory does not hold.
    Backlog(StreamKey),
    /// A page of runs for a resync to a peer.
    Runs(StreamKey),
    /// Events of a run, fetched from a peer.
    PeerHistory(WorkflowKey, RunId),
    /// After a restore: a page of a namespace's runs, or one run as this cluster or a peer has it.
    Sweep(NamespaceId, Option<Box<RunKey>>),
}
