//! One workflow in a shard: its runs, and what waits for them.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
    string::String,
    vec::Vec,
};

use bytes::Bytes;

use crate::{
    history::{HistoryBatch, Stretch, Stretches},
    ids::{EventId, RunId, WorkflowKey},
    io::{Load, LoadId, TransactionId},
    shard::work::{Arrival, Work},
    task::HistoryTask,
    version::Gap,
    workflow::transaction::draft::Run,
};

/// A workflow. Only a ready slot decides; what arrives meanwhile is parked and taken together.
#[derive(Debug, Default)]
pub(crate) struct Slot {
    /// What the slot is waiting for.
    pub(super) phase: Phase,
    /// Loaded runs. Empty unless ready or committing. In boxes, because a map makes room for eleven where there is one.
    pub(super) runs: BTreeMap<RunId, Box<Run>>,
    /// The current run, among `runs` when there is one.
    pub(super) current: Option<RunId>,
    /// Runs that were looked for and do not exist, until the parked work is done.
    pub(super) absent: BTreeSet<RunId>,
    /// A run that the next piece of work turned out to need.
    pub(super) wanted: Option<RunId>,
    /// What waits, oldest first.
    pub(super) parked: VecDeque<Work>,
    /// Events that are being fetched from a peer, by run.
    pub(super) fetching: BTreeMap<RunId, Fetch>,
    /// The gap for which a peer answered last, by run, until its events have closed it.
    pub(super) fetched: BTreeMap<RunId, Gap>,
    /// A stretch of history that is being read, and what of it is here.
    pub(super) reading: Option<Reading>,
    /// Stretches of history that were read for the next piece of work.
    pub(super) read: Stretches,
    /// Whether a read or write failed, and what waits is tried again at the time in the shard's list of retries.
    pub(super) rests: bool,
    /// When it was last of use, as a count of uses.
    pub(super) used: u64,
    /// What it weighed when it was last weighed.
    pub(super) weighed: usize,
}

impl Slot {
    /// The runs that are loaded. During a write they are as they will be if it succeeds.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.runs.values().map(AsRef::as_ref)
    }

    /// Whether a write is under way.
    pub(crate) fn is_writing(&self) -> bool {
        matches!(self.phase, Phase::Committing(_))
    }

    /// Forget what was loaded; it is read again when it is needed. What is parked stays.
    pub(crate) fn unload(&mut self) {
        self.phase = Phase::Empty;
        self.runs.clear();
        self.absent.clear();
        self.wanted = None;
        self.current = None;
        self.reading = None;
        self.read.clear();
    }

    /// About how many bytes it takes, with its place among the others. What is parked or fetched does not count: it is
    /// limited elsewhere.
    pub(crate) fn weight(&self, key: &WorkflowKey) -> usize {
        let runs: usize = self.runs.values().map(|run| run.weight()).sum();
        2 * (size_of::<WorkflowKey>() + size_of::<Self>()) + key.workflow.0.len() + runs
    }

    /// Drop closed runs that others have followed, when there are many: a workflow that continues as new for ever would
    /// have no end of them. They are read again when they are needed.
    pub(super) fn forget_predecessors(&mut self) {
        if self.runs.len() <= MAX_RUNS {
            return;
        }
        let current = self.current;
        let goes_on = |run: &Run| run.state.is_open() || run.callers().next().is_some();
        self.runs.retain(|id, run| Some(*id) == current || goes_on(run));
    }

    /// Whether the slot can be dropped without losing anything.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Ready | Phase::Empty)
            && self.parked.is_empty()
            && self.fetching.is_empty()
            && self.runs.values().all(|run| run.callers().next().is_none())
    }

    /// Whether tasks of peers wait here. Each may tell of the run that followed, too.
    pub(super) fn holds_arrivals(&self) -> bool {
        !self.fetching.is_empty() || self.parked.iter().any(|work| matches!(work, Work::Incoming(_)))
    }

    /// A run that must be read before the next piece of work can be decided.
    pub(super) fn missing_run(&self) -> Option<RunId> {
        self.missing_for(self.parked.front()?)
    }

    /// A run that must be read before this can be decided.
    fn missing_for(&self, work: &Work) -> Option<RunId> {
        work.runs()
            .into_iter()
            .chain(self.wanted)
            .find(|run| !self.runs.contains_key(run) && !self.absent.contains(run))
    }

    /// Ask for a stretch of history that was found missing.
    pub(crate) fn begin_read(&mut self, workflow: &WorkflowKey, stretch: Stretch) -> Load {
        let load = load(workflow, &stretch, stretch.first);
        self.reading = Some(Reading { workflow: workflow.clone(), stretch, batches: Vec::new() });
        load
    }

    /// Some batches of the stretch were read. Answers the next read, if there is more.
    pub(super) fn read_on(&mut self, batches: &[Bytes], next: Option<EventId>) -> Result<Option<Load>, String> {
        let reading = self.reading.as_mut().ok_or("an answer to another question")?;
        for bytes in batches {
            let batch = HistoryBatch::received(bytes.clone()).map_err(|_| "events are no batch")?;
            let expected = reading.batches.last().map_or(reading.stretch.first, |last| last.last().next());
            if batch.first() != expected {
                return Err(format!("events from {expected} are missing"));
            }
            reading.batches.push(batch);
        }
        let end = reading.batches.last().map_or(reading.stretch.first, |last| last.last().next());
        match next {
            Some(next) if next == end && !batches.is_empty() && end < reading.stretch.end => {
                Ok(Some(load(&reading.workflow, &reading.stretch, next)))
            }
            _ if end != reading.stretch.end => Err(format!("events from {end} are missing")),
            _ => {
                let Reading { stretch, batches, .. } = self.reading.take().expect("looked at above");
                self.read.insert(stretch, batches);
                Ok(None)
            }
        }
    }

    /// A write failed: its work is decided again. Tasks of the same run that came later, and wait for a fetch, stay behind.
    pub(super) fn take_back(&mut self, work: Work) {
        match work {
            Work::Incoming(arrival) => {
                let is_later = |waiting: &Arrival| waiting.incoming.run == arrival.incoming.run;
                match self.fetching.values_mut().find(|fetch| fetch.waiting.iter().any(is_later)) {
                    Some(fetch) => fetch.waiting.push_front(*arrival),
                    None => self.parked.push_front(Work::Incoming(arrival)),
                }
            }
            work => self.parked.push_front(work),
        }
    }

    /// A turn was given up: park its work again, in order, and drop the runs that it changed.
    pub(super) fn undo(&mut self, decided: Vec<Work>, behind: Vec<Arrival>) {
        let behind = behind.into_iter().map(|arrival| Work::Incoming(Box::new(arrival)));
        for work in decided.into_iter().chain(behind).rev() {
            self.parked.push_front(work);
        }
        self.unload();
    }

    /// Reads and fetches that are not under way any more: park what waited for them, so that it asks again. Reapplications
    /// stay in their queue, which the shard reads again.
    pub(super) fn forget_fetches(&mut self) {
        self.fetched.clear();
        for fetch in core::mem::take(&mut self.fetching).into_values() {
            for arrival in fetch.waiting.into_iter().rev() {
                self.parked.push_front(Work::Incoming(Box::new(arrival)));
            }
        }
    }
}

/// Events of a run that are being fetched from a peer.
#[derive(Debug)]
pub(super) struct Fetch {
    /// Which of them.
    pub(super) gap: Gap,
    /// The tasks that wait for them, oldest first.
    pub(super) waiting: VecDeque<Arrival>,
    /// Tasks that reapply inputs of losing branches. The fetched events may show that the winner has those already.
    pub(super) reapplications: Vec<HistoryTask>,
}

/// A stretch of history that is being read.
#[derive(Debug)]
pub(super) struct Reading {
    /// The workflow it belongs to.
    pub(super) workflow: WorkflowKey,
    /// All of it.
    stretch: Stretch,
    /// What of it is here.
    pub(super) batches: Vec<HistoryBatch>,
}

/// What a slot is waiting for.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Phase {
    /// Nothing is known of the workflow.
    #[default]
    Empty,
    /// A read is under way.
    Loading(LoadId),
    /// Everything needed is here.
    Ready,
    /// A write is under way; `runs` are as they will be when it succeeds.
    Committing(TransactionId),
}

/// Runs of a workflow in memory.
const MAX_RUNS: usize = 4;

fn load(workflow: &WorkflowKey, stretch: &Stretch, first: EventId) -> Load {
    Load::Branch { workflow: workflow.clone(), branch: stretch.branch.clone(), first, end: stretch.end }
}
