//! The shard and its store: whether the shard is ours, what is being read and written, and the outputs that wait for
//! writes.

mod outbox;
mod ownership;

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};

use self::{outbox::Outbox, ownership::Ownership};
use crate::{
    defects::{Defect, planted},
    ids::{RangeId, RunId, ShardId, TaskId, WorkflowKey},
    io::{Failure, Load, LoadId, Output, RequestId, StreamKey, Transaction, TransactionId},
    shard::in_flight::InFlight,
    task::Category,
    workflow::transaction::draft::TaskIds,
};

/// A shard's side of its store.
#[derive(Debug)]
pub(crate) struct Storage {
    shard: ShardId,
    ownership: Ownership,
    writes: BTreeMap<TransactionId, InFlight>,
    /// But for the read of the shard's own record.
    reads: BTreeMap<LoadId, Wanted>,
    outbox: Outbox<Output>,
    /// Numbers reads and writes.
    last_id: u64,
}

impl Storage {
    /// The shard is not owned yet.
    pub(crate) fn new(shard: ShardId) -> Self {
        Self {
            shard,
            ownership: Ownership::None,
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
            outbox: Outbox::default(),
            last_id: 1,
        }
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Ownership

    /// Ask for the shard. The answer to the read brings its range and its record.
    pub(crate) fn acquire(&mut self, leaps: bool) {
        let load = LoadId(self.next_id());
        self.ownership = Ownership::Acquiring { load, leaps };
        self.say(Output::Load(load, Load::AcquireShard { leaps }));
    }

    /// Whether a read was to bring the shard, and if so, whether the new range was to be far above all others.
    pub(crate) fn was_to_acquire(&self, id: LoadId) -> Option<bool> {
        match self.ownership {
            Ownership::Acquiring { load, leaps } if load == id => Some(leaps),
            _ => None,
        }
    }

    /// The shard is ours under `range`.
    pub(crate) fn become_owned(&mut self, range: RangeId) {
        self.ownership.become_owned(range);
    }

    /// The shard is being given to another host.
    pub(crate) fn leave(&mut self) {
        self.ownership.leave();
    }

    /// What ownership brought could not be read: the shard has to be acquired again.
    pub(crate) fn disown(&mut self) {
        self.ownership = Ownership::None;
    }

    /// Whether decisions may be made.
    pub(crate) fn is_owned(&self) -> bool {
        self.ownership.is_owned()
    }

    /// Whether the shard is ours and is not being given to another host.
    pub(crate) fn is_kept(&self) -> bool {
        matches!(self.ownership, Ownership::Owned { is_leaving: false, .. })
    }

    /// Whether a new range is wanted, and nothing is under way that the old one could fence.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.ownership.is_exhausted() && self.writes.is_empty()
    }

    /// The range under which the shard is ours.
    pub(crate) fn range(&self) -> Option<RangeId> {
        match &self.ownership {
            Ownership::Owned { range, .. } => Some(*range),
            Ownership::None | Ownership::Acquiring { .. } => None,
        }
    }

    /// Where new tasks get their ids, if the shard is ours.
    pub(crate) fn ids(&mut self) -> Option<&mut TaskIds> {
        match &mut self.ownership {
            Ownership::Owned { ids, .. } => Some(ids),
            Ownership::None | Ownership::Acquiring { .. } => None,
        }
    }

    /// Every id that was drawn so far is lower, whether or not it is durable.
    pub(crate) fn drawn_end(&self) -> TaskId {
        match &self.ownership {
            Ownership::Owned { ids, .. } => ids.peek(),
            Ownership::None | Ownership::Acquiring { .. } => TaskId(0),
        }
    }

    /// Every id below is durable or was never written: so far the replication queue may be read.
    pub(crate) fn readable_end(&self) -> TaskId {
        let next = self.drawn_end();
        if planted(Defect::InFlightIsPassedOver) {
            return next;
        }
        // A write of the shard's record alone has no task ids, and holds nothing back. It does not raise the end
        // either.
        self.writes.values().map(|flight| flight.lowest).min().map_or(next, |lowest| lowest.min(next))
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Reads

    /// Begin a read.
    pub(crate) fn read(&mut self, wanted: Wanted, load: Load) -> LoadId {
        let id = LoadId(self.next_id());
        self.reads.insert(id, wanted);
        self.say(Output::Load(id, load));
        id
    }

    /// What the answer to a read is for; `None` if nobody waits for it any more.
    pub(crate) fn take_read(&mut self, id: LoadId) -> Option<Wanted> {
        self.reads.remove(&id)
    }

    /// Nobody waits for the reads that are under way.
    pub(crate) fn forget_reads(&mut self) {
        self.reads.clear();
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Writes

    /// A transaction that does nothing yet, if the shard is ours.
    pub(crate) fn transaction(&mut self) -> Option<Transaction> {
        let range = self.range()?;
        Some(Transaction::of(TransactionId(self.next_id()), self.shard, range))
    }

    /// Begin a write. `flight` says what follows from its outcome.
    pub(crate) fn write(&mut self, transaction: Transaction, flight: InFlight) -> TransactionId {
        assert_eq!(Some(transaction.range), self.range(), "every write is fenced by the shard's current range id");
        let id = transaction.id;
        self.writes.insert(id, flight);
        self.outbox.begin(id, Output::Commit(Box::new(transaction)));
        id
    }

    /// Writes under way.
    pub(crate) fn writes(&self) -> impl Iterator<Item = &InFlight> {
        self.writes.values()
    }

    /// A write has an outcome; `None` if it was given up before.
    pub(crate) fn take_write(&mut self, id: TransactionId) -> Option<InFlight> {
        self.writes.remove(&id)
    }

    /// The outcome says too little: the write counts as under way until all are given up.
    pub(crate) fn put_back(&mut self, id: TransactionId, flight: InFlight) {
        self.writes.insert(id, flight);
    }

    /// Give all writes up.
    pub(crate) fn take_writes(&mut self) -> BTreeMap<TransactionId, InFlight> {
        core::mem::take(&mut self.writes)
    }

    /// A write is durable: let out what waited for it.
    pub(crate) fn on_committed(&mut self, id: TransactionId) {
        self.outbox.on_committed(id);
    }

    /// A write failed, or its outcome is unknown: what waited for it must be answered differently.
    pub(crate) fn on_rejected(&mut self, id: TransactionId) -> Vec<Output> {
        self.outbox.on_rejected(id)
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Outputs

    /// Let an output out now.
    pub(crate) fn say(&mut self, output: Output) {
        self.outbox.push(output);
    }

    /// Let an output out when a write is durable.
    pub(crate) fn say_after(&mut self, id: TransactionId, output: Output) {
        self.outbox.push_after(id, output);
    }

    /// Tell a caller now that its request failed.
    pub(crate) fn refuse(&mut self, id: RequestId, failure: Failure) {
        self.say(Output::Reply(id, Box::new(Err(failure))));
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

/// What a read was for.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Wanted {
    /// The workflow of a slot.
    Slot(WorkflowKey),
    /// A queue, read in pages after a restart.
    Queue(Category),
    /// Replication tasks that a peer lacks and memory does not hold.
    Backlog(StreamKey),
    /// Runs for a full resend to a peer.
    Runs(StreamKey),
    /// Events of a run that a peer has.
    PeerHistory(WorkflowKey, RunId),
}
