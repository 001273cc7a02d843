//! One workflow in a shard: its loaded runs and its parked work.

use crate::io::RequestId;
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::String,
    vec::Vec,
};

use bytes::Bytes;

use crate::{
    history::{EventRange, HistoryBatch, LoadedRanges},
    ids::{EventId, RunId, WorkflowKey},
    io::{Load, LoadId, TransactionId},
    shard::work::{InboundOrigin, InboundTask, Work},
    task::HistoryTask,
    version::Gap,
    workflow::{
        resets::scan::{Scan, Scanned, Scans},
        transaction::draft::Run,
    },
};

/// A cached workflow. Only a ready slot decides; work that arrives meanwhile is parked and decided as a batch.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    /// What the slot is waiting for.
    pub(super) phase: Phase,
    /// The loaded runs. Empty unless the slot is ready or committing. Boxed, because a map node reserves space for
    /// eleven entries even when it holds one.
    pub(super) runs: BTreeMap<RunId, Box<Run>>,
    /// The current run, among `runs` when there is one.
    pub(super) current: Option<RunId>,
    /// Runs that were looked up and do not exist. Remembered until the parked work is done.
    pub(super) absent: BTreeSet<RunId>,
    /// A run that the next work item turned out to need.
    pub(super) needed_run: Option<RunId>,
    /// The run that the last read asked for. Other work may have moved to the front since.
    pub(super) requested_run: Option<RunId>,
    /// The parked work, oldest first.
    pub(super) parked: VecDeque<Work>,
    /// Events that are being fetched from a peer, by run.
    pub(super) fetching: BTreeMap<RunId, Fetch>,
    /// For each run, the gap of the last completed fetch, until its events have filled it.
    pub(super) fetched: BTreeMap<RunId, Gap>,
    /// The event range that is being read, with the batches read so far.
    pub(super) range_read: Option<RangeRead>,
    /// The event ranges that were read for the next work item.
    pub(super) loaded_ranges: LoadedRanges,
    /// The scans that were made for it.
    pub(super) scans: Scans,
    /// Whether a read or write failed, and the parked work waits for its time in the shard's retry list.
    pub(super) is_backing_off: bool,
    /// Whether the write in flight is a repair, after which nothing is loaded.
    pub(super) is_being_repaired: bool,
    /// The value of the access counter when the slot was last used.
    pub(super) last_access: u64,
    /// The slot's last estimated size, in bytes.
    pub(super) accounted_size: usize,
}

impl Slot {
    /// The loaded runs. During a write they show the state after that write.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.runs.values().map(AsRef::as_ref)
    }

    /// Whether a write is in flight.
    pub(crate) fn is_writing(&self) -> bool {
        matches!(self.phase, Phase::Committing(_))
    }

    /// Drops the loaded state, which is reloaded on demand. Parked work stays.
    pub(crate) fn unload(&mut self) {
        (self.phase, self.is_being_repaired) = (Phase::Empty, false);
        self.runs.clear();
        self.absent.clear();
        self.needed_run = None;
        self.current = None;
        self.range_read = None;
        self.loaded_ranges.clear();
        self.scans.clear();
    }

    /// The slot's estimated size in bytes, including its cache entry. Parked work and fetched events are not counted:
    /// they are bounded elsewhere.
    pub(crate) fn estimated_size(&self, key: &WorkflowKey) -> usize {
        let runs: usize = self.runs.values().map(|run| run.estimated_size()).sum();
        2 * (size_of::<WorkflowKey>() + size_of::<Self>()) + key.workflow.0.len() + runs
    }

    /// Drops closed predecessor runs when there are many, because a workflow that keeps continuing as new would
    /// accumulate them without bound. They are reloaded on demand.
    pub(crate) fn evict_predecessors(&mut self) {
        if self.runs.len() <= MAX_RUNS {
            return;
        }
        let current = self.current;
        let is_in_use = |run: &Run| run.state.is_open() || run.callers().next().is_some();
        self.runs.retain(|id, run| Some(*id) == current || is_in_use(run));
    }

    /// Whether the slot can be dropped without losing anything.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Ready | Phase::Empty)
            && self.parked.is_empty()
            && self.fetching.is_empty()
            && self.runs.values().all(|run| run.callers().next().is_none())
    }

    /// Whether peers' tasks are pending here. Each task may also carry its run's successor.
    pub(crate) fn has_inbound_tasks(&self) -> bool {
        !self.fetching.is_empty() || self.parked.iter().any(|work| matches!(work, Work::Incoming(_)))
    }

    /// A run that must be loaded before the next work item can be decided.
    pub(super) fn missing_run(&self) -> Option<RunId> {
        self.missing_run_for(self.parked.front()?)
    }

    /// A run that must be loaded before `work` can be decided.
    fn missing_run_for(&self, work: &Work) -> Option<RunId> {
        work.required_runs()
            .into_iter()
            .chain(self.needed_run)
            .find(|run| !self.runs.contains_key(run) && !self.absent.contains(run))
    }

    /// Starts reading an event range, and returns its first read.
    pub(crate) fn begin_range_read(&mut self, workflow: &WorkflowKey, range: EventRange) -> Load {
        self.begin_reading(workflow, range, Reader::Batches(Vec::new()))
    }

    /// Starts a scan, and returns its first read.
    pub(crate) fn begin_scan(&mut self, workflow: &WorkflowKey, scan: Scan) -> Load {
        self.begin_reading(workflow, scan.range.clone(), Reader::Scan(Box::new(Scanned::new(workflow, scan))))
    }

    fn begin_reading(&mut self, workflow: &WorkflowKey, range: EventRange, reader: Reader) -> Load {
        let load = range_load(workflow, &range, range.first);
        self.range_read = Some(RangeRead { workflow: workflow.clone(), next: range.first, range, reader });
        load
    }

    /// Appends batches of the range that is being read. Returns the next read if the range is incomplete.
    pub(super) fn continue_range_read(
        &mut self,
        batches: &[Bytes],
        next: Option<EventId>,
    ) -> Result<Option<Load>, String> {
        let reading = self.range_read.as_mut().ok_or("an answer to another question")?;
        for bytes in batches {
            let batch = HistoryBatch::from_bytes(bytes.clone()).map_err(|_| "events are no batch")?;
            if batch.first() != reading.next {
                return Err(format!("events from {} are missing", reading.next));
            }
            reading.next = batch.last().next();
            match &mut reading.reader {
                Reader::Batches(batches) => batches.push(batch),
                Reader::Scan(scanned) => scanned.add_batch(&batch),
            }
        }
        let end = reading.next;
        match next {
            Some(next) if next == end && !batches.is_empty() && end < reading.range.end => {
                Ok(Some(range_load(&reading.workflow, &reading.range, next)))
            }
            _ if end != reading.range.end => Err(format!("events from {end} are missing")),
            _ => {
                let RangeRead { range, reader, .. } = self.range_read.take().expect("checked above");
                match reader {
                    Reader::Batches(batches) => drop(self.loaded_ranges.insert(range, batches)),
                    Reader::Scan(scanned) => drop(self.scans.insert(scanned.scan().clone(), scanned)),
                }
                Ok(None)
            }
        }
    }

    /// Forgets the fetches whose events are still parked. A task that overtakes them would conclude that the peer has none.
    pub(super) fn forget_unapplied_fetches(&mut self) {
        for work in &self.parked {
            if let Work::Incoming(inbound) = work
                && matches!(inbound.origin, InboundOrigin::Fetched(_))
            {
                self.fetched.remove(&inbound.incoming.run.run);
            }
        }
    }

    /// Drops the parked tasks that `abandon` selects, with the events that were fetched for them. No stream tracks those events, so
    /// a restored sender's resync would not wait for them, and only this cluster would ever have them.
    pub(super) fn abandon_inbound_tasks(&mut self, mut abandon: impl FnMut(&InboundTask) -> bool) {
        let mut runs = BTreeSet::new();
        self.parked.retain(|work| {
            let Work::Incoming(inbound) = work else { return true };
            let is_abandoned = abandon(inbound);
            runs.extend(is_abandoned.then_some(inbound.incoming.run.run));
            !is_abandoned
        });
        if !runs.is_empty() {
            self.forget_unapplied_fetches();
        }
        let is_orphaned =
            |inbound: &InboundTask| matches!(inbound.origin, InboundOrigin::Fetched(run) if runs.contains(&run));
        self.parked.retain(|work| !matches!(work, Work::Incoming(inbound) if is_orphaned(inbound)));
    }

    /// Parks work behind all other.
    pub(crate) fn park(&mut self, work: Work) {
        self.parked.push_back(work);
    }

    pub(crate) fn parked_count(&self) -> usize {
        self.parked.len()
    }

    /// Removes and returns the parked work that matches.
    pub(super) fn take_parked(&mut self, is_taken: fn(&Work) -> bool) -> VecDeque<Work> {
        let (taken, rest) = core::mem::take(&mut self.parked).into_iter().partition(is_taken);
        self.parked = rest;
        taken
    }

    /// Removes and returns the parked requests.
    pub(super) fn take_requests(&mut self) -> Vec<RequestId> {
        let requests = self.take_parked(|work| matches!(work, Work::Request(..)));
        requests.iter().filter_map(|work| if let Work::Request(id, _) = work { Some(*id) } else { None }).collect()
    }

    /// Requeues work whose write failed. Later tasks of the same run that wait for a fetch stay behind it.
    pub(super) fn requeue(&mut self, work: Work) {
        match work {
            Work::Incoming(inbound) => {
                let is_later = |waiting: &InboundTask| waiting.incoming.run == inbound.incoming.run;
                match self.fetching.values_mut().find(|fetch| fetch.waiting.iter().any(is_later)) {
                    Some(fetch) => fetch.waiting.push_front(*inbound),
                    None => self.parked.push_front(Work::Incoming(inbound)),
                }
            }
            work => self.parked.push_front(work),
        }
    }

    /// Abandons the fetches in flight, and parks the tasks that waited for them so that they fetch again.
    /// Reapplications stay in their queue, which the shard reloads.
    pub(super) fn abandon_fetches(&mut self) {
        self.fetched.clear();
        for fetch in core::mem::take(&mut self.fetching).into_values() {
            for inbound in fetch.waiting.into_iter().rev() {
                self.parked.push_front(Work::Incoming(Box::new(inbound)));
            }
        }
    }
}

/// Events of a run that are being fetched from a peer.
#[derive(Debug)]
pub(super) struct Fetch {
    /// The events to fetch.
    pub(super) gap: Gap,
    /// The tasks that wait for the events, oldest first.
    pub(super) waiting: VecDeque<InboundTask>,
    /// Tasks that reapply inputs of losing branches. The fetched events may show that the winner already has those
    /// inputs.
    pub(super) reapplications: Vec<HistoryTask>,
}

/// An event range that is being read.
#[derive(Debug)]
pub(super) struct RangeRead {
    /// The workflow that the range belongs to.
    pub(super) workflow: WorkflowKey,
    /// The whole range.
    range: EventRange,
    /// The first event that has not been read.
    next: EventId,
    reader: Reader,
}

/// What becomes of the batches of a range.
#[derive(Debug)]
enum Reader {
    /// All are kept.
    Batches(Vec<HistoryBatch>),
    /// Each is dropped once the scan has seen it.
    Scan(Box<Scanned>),
}

/// What a slot is waiting for.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Phase {
    /// Nothing is loaded.
    #[default]
    Empty,
    /// A read is in flight.
    Loading(LoadId),
    /// Everything needed is loaded.
    Ready,
    /// A write is in flight; `runs` show the state after that write.
    Committing(TransactionId),
}

/// The number of a workflow's runs in memory above which predecessors are dropped.
const MAX_RUNS: usize = 4;

fn range_load(workflow: &WorkflowKey, range: &EventRange, first: EventId) -> Load {
    Load::Branch { workflow: workflow.clone(), branch: range.branch.clone(), first, end: range.end }
}
