//! Reads a history one batch at a time, and keeps only what a reset needs: the state at the cut, and the inputs after it.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::ops::Add;

use bytes::Bytes;
use prost::Message;

use super::{
    selection::{Selection, is_change, time_of},
    work::Work,
};
use crate::{
    history::{
        EventRange, HistoryBatch,
        event::{self, EventType, HistoryEvent},
    },
    ids::{EventId, RunId, RunKey, WorkflowKey},
    time::Timestamp,
    workflow::{MutableState, state::apply::ApplyError},
};

/// What to read, and what to keep of it.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Scan {
    /// The events. Unless the cut is at their start, they begin with the first of the run.
    pub range: EventRange,
    /// Where they are divided.
    pub cut: Cut,
    /// Which of those after the cut are inputs.
    pub selection: Selection,
    /// Whether the state and the inputs are kept.
    pub purpose: Purpose,
}

/// Where a history is divided. A cut never divides a batch.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Cut {
    /// Before all events of the range.
    AtStart,
    /// Before the batch with this event.
    Before(EventId),
    /// After the last batch that was written by this time; but after the first workflow task was scheduled, and before the close.
    At(Timestamp),
}

/// What a scan is for.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Purpose {
    /// Only sizes and counts are kept.
    Plan,
    /// The state at the cut is rebuilt, and the inputs are kept.
    Use,
}

/// The finished scans. A scan that is missing here must be made before a decision that needs it.
pub type Scans = BTreeMap<Scan, Box<Scanned>>;

/// What a scan has found so far.
#[derive(Debug)]
pub struct Scanned {
    workflow: WorkflowKey,
    scan: Scan,
    prefix: Prefix,
    tail: Tail,
    /// The encoded inputs, oldest first.
    inputs: Vec<Bytes>,
    /// All events of the range.
    total: Size,
}

/// The events before the cut.
#[derive(Debug)]
pub struct Prefix {
    end: EventId,
    /// When the last batch was written.
    time: Timestamp,
    pub(super) size: Size,
    pub(super) has_task: bool,
    /// `None` if there are no events, or in a plan.
    state: Option<Result<MutableState, ApplyError>>,
    /// The events that are inputs of any kind.
    pub(super) inputs: BTreeSet<EventId>,
}

/// What is known of the events after the cut.
#[derive(Clone, Debug)]
pub(super) struct Tail {
    /// That of the inputs.
    pub(super) size: Size,
    /// Whether there is more than a workflow task that has not ended.
    pub(super) has_changes: bool,
    /// Only for a rewind.
    pub(super) work: Option<Work>,
}

/// The measures of a history that have a limit.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Size {
    pub(super) events: i64,
    pub(super) bytes: i64,
}

/// The run ID of the state at a cut, until a new run takes that state.
pub(in crate::workflow) const UNNAMED_RUN: RunId = RunId::from_bytes([0; 16]);

impl Scan {
    /// Rebuilds the state after the events that a peer's reset run shares with its base run.
    #[must_use]
    pub fn of_shared_events(range: EventRange) -> Self {
        Self { cut: Cut::Before(range.end), range, selection: Selection::NOTHING, purpose: Purpose::Use }
    }
}

impl Scanned {
    /// A scan that has seen no batch yet.
    #[must_use]
    pub fn new(workflow: &WorkflowKey, scan: Scan) -> Self {
        let prefix = Prefix {
            end: scan.range.first,
            time: Timestamp::ZERO,
            size: Size::default(),
            has_task: false,
            state: None,
            inputs: BTreeSet::new(),
        };
        let work = scan.selection.rewind.as_ref().map(|rewind| Work::new(rewind.to));
        let tail = Tail { size: Size::default(), has_changes: false, work };
        Self { workflow: workflow.clone(), scan, prefix, tail, inputs: Vec::new(), total: Size::default() }
    }

    /// Takes the next batch of the range.
    pub fn add_batch(&mut self, batch: &HistoryBatch) {
        let size = Size { events: batch.last().0 - batch.first().0 + 1, bytes: batch.size() };
        self.total = self.total + size;
        if !self.precedes_cut(batch) {
            let (scan, cut) = (&self.scan, self.prefix.end);
            let inputs = batch.events().iter().flat_map(|event| self.tail.add(event, &scan.selection, cut));
            let kept = inputs.filter(|_| scan.purpose == Purpose::Use);
            // Encoding copies the payloads, which would otherwise keep the whole page in memory.
            return self.inputs.extend(kept.map(|event| Bytes::from(event.encode_to_vec())));
        }
        let prefix = &mut self.prefix;
        (prefix.end, prefix.time, prefix.size) = (batch.last().next(), write_time(batch), prefix.size + size);
        for event in batch.events() {
            prefix.has_task |= event.event_type() == EventType::WorkflowTaskScheduled;
            self.tail.work.iter_mut().for_each(|work| work.add_shared(event));
        }
        if self.scan.purpose == Purpose::Use {
            self.rebuild(batch);
        }
    }

    fn precedes_cut(&self, batch: &HistoryBatch) -> bool {
        let closes_run = || batch.events().iter().any(|it| it.attributes.as_ref().is_some_and(event::closes_run));
        self.prefix.end == batch.first()
            && match self.scan.cut {
                Cut::AtStart => false,
                Cut::Before(event) => batch.last() < event,
                Cut::At(time) => (write_time(batch) <= time || !self.prefix.has_task) && !closes_run(),
            }
    }

    /// Applies a batch to the state at the cut.
    fn rebuild(&mut self, batch: &HistoryBatch) {
        let mut events = batch.events().iter();
        let inputs = events.clone().filter(|it| it.attributes.as_ref().is_some_and(event::is_bufferable));
        self.prefix.inputs.extend(inputs.map(event::id));
        let before = self.prefix.state.take().unwrap_or_else(|| {
            let run = RunKey { workflow: self.workflow.clone(), run: UNNAMED_RUN };
            let first = events.next().expect("no batch is empty");
            MutableState::from_start_event(run, self.scan.range.branch.clone(), String::new(), first)
        });
        self.prefix.state = Some(before.and_then(|mut state| {
            events.try_for_each(|event| state.apply(event, batch.first()))?;
            state.local.history_size += batch.size();
            state.local.external_payloads.add(batch);
            state.local.branch_checksums.add(0, batch);
            Ok(state)
        }));
    }

    /// What was asked for.
    #[must_use]
    pub fn scan(&self) -> &Scan {
        &self.scan
    }

    /// The events before the cut.
    #[must_use]
    pub fn prefix(&self) -> &Prefix {
        &self.prefix
    }

    pub(super) fn tail(&self) -> &Tail {
        &self.tail
    }

    pub(super) fn total(&self) -> Size {
        self.total
    }

    /// The selected events after the cut, oldest first.
    pub fn inputs(&self) -> impl Iterator<Item = HistoryEvent> {
        self.inputs.iter().map(|bytes| HistoryEvent::decode(bytes.clone()).expect("the scan has encoded it"))
    }

    /// Goes on with events that are not stored yet. Returns the tail with them, and the inputs among them.
    pub(super) fn continued<'e>(&self, events: impl Iterator<Item = &'e HistoryEvent>) -> (Tail, Vec<HistoryEvent>) {
        let mut tail = self.tail.clone();
        let inputs = events.flat_map(|event| tail.add(event, &self.scan.selection, self.prefix.end)).collect();
        (tail, inputs)
    }
}

impl Prefix {
    /// The first event after the cut.
    #[must_use]
    pub fn end(&self) -> EventId {
        self.end
    }

    /// When the last batch before the cut was written.
    #[must_use]
    pub fn time(&self) -> Timestamp {
        self.time
    }

    /// The state at the cut.
    pub(in crate::workflow) fn state(&self) -> Option<&Result<MutableState, ApplyError>> {
        self.state.as_ref()
    }
}

impl Tail {
    /// Takes the next event, and returns what is reapplied because of it. The outcome of an activity comes with its start.
    fn add(&mut self, event: &HistoryEvent, selection: &Selection, cut: EventId) -> Vec<HistoryEvent> {
        self.has_changes |= is_change(event);
        let mut inputs = self.work.as_mut().map(|work| work.add_dropped(event, cut)).unwrap_or_default();
        if event.attributes.as_ref().is_some_and(|it| selection.takes(it, time_of(event), cut)) {
            inputs.push(event.clone());
        }
        for input in &inputs {
            let bytes = i64::try_from(input.encoded_len()).expect("a length in memory fits");
            self.size = self.size + Size { events: 1, bytes: bytes + ORIGIN_LINK_BYTES };
        }
        inputs
    }
}

impl Add for Size {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { events: self.events + other.events, bytes: self.bytes + other.bytes }
    }
}

/// Buffered events, and the starts of activities, have earlier times than the batch that they are written with.
fn write_time(batch: &HistoryBatch) -> Timestamp {
    batch.events().iter().map(time_of).max().unwrap_or(Timestamp::ZERO)
}

/// About what a reapplied event gains by the link to its origin.
const ORIGIN_LINK_BYTES: i64 = 128;
