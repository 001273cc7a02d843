//! Rewrites a damaged run, from what is intact of it or from a peer's copy.
//!
//! A repair is one transaction, on the condition that the run and the current-run pointer are as they were found. It writes the
//! record, every item and the visibility record, and replaces every task. It replicates nothing.
//!
//! Events are never overwritten. They are written to new branches, and the old branches stay until the run is erased: a run that a
//! reset created may share them, and replication tasks may still refer to them.

use alloc::{boxed::Box, string::String, vec::Vec};

use super::conflicts::verdict::Verdict;
use super::{
    ClosedDraft, MutableState,
    conflicts::{buffered_events::request_id, rebuild::replay},
    nexus::lost_handlers,
    state::{
        checked::{ItemChecksums, Outline},
        execution::Phase,
        mutable_state::FirstWrite,
    },
    tasks::{outstanding::OutstandingTasks, task_generation::Scope},
    transaction::task_ids::TaskIds,
};
use crate::{
    entropy::Entropy,
    history::{
        Branch, HistoryBatch, content,
        event::{Attributes, HistoryEvent},
    },
    ids::{EventId, RecordVersion, RunId, RunKey, TaskId},
    io::{CurrentWrite, HistoryWrite, ItemKey, Notification, RunChange, RunWrite, VisibilityRecord, VisibilityWrite},
    namespace::NamespaceSnapshot,
    queue::Backlogs,
    task::{Category, TaskKey},
    time::Timestamp,
    version::{VersionHistories, VersionHistoryItem, histories::BranchHistory},
};

/// A request to rewrite a run.
#[derive(Clone, Debug)]
pub struct Repair {
    /// The run.
    pub run: RunKey,
    /// What the store had of it.
    pub found: Found,
    /// What the store gets instead. `None`: an operator discards the run.
    pub content: Option<Content>,
}

/// The rows of a run before its repair.
#[derive(Clone, Debug, Default)]
pub struct Found {
    /// The version of its record, if it has one.
    pub record: Option<RecordVersion>,
    /// What the record says, if it is intact.
    pub outline: Option<Outline>,
    /// The run that the current-run pointer names.
    pub current: Option<RunId>,
    /// The keys of its items.
    pub items: Vec<ItemKey>,
    /// Its tasks that an intact state does not name.
    pub tasks: Vec<(Category, TaskKey)>,
    /// Its branches that an intact record does not name.
    pub branches: Vec<Branch>,
    /// Its visibility record, if that is all that is left of it.
    pub listed: Option<Box<VisibilityRecord>>,
    /// Its intact batches, if an operator gives its history up for a copy that contradicts it or ends earlier.
    pub given_up: Option<Vec<HistoryBatch>>,
    /// The run that a reset has made from those batches. It has missed the signals that only the copy has.
    pub reset_run: Option<RunId>,
}

/// A run that matches its checksums.
#[derive(Clone, Debug)]
pub struct Content {
    /// Its state.
    pub state: MutableState,
    /// Whose state that is.
    pub source: Source,
    /// All batches of each of its branches. `None`: the stored ones are intact, which only the own state can know.
    pub events: Option<Vec<Vec<HistoryBatch>>>,
    /// Whether it becomes the current run, if it is not.
    pub becomes_current: bool,
}

/// Where the state of a repaired run comes from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Source {
    /// This store's own record and items.
    Own,
    /// Those of a peer that has [all that this cluster has acknowledged](super::copies).
    Peer,
}

/// What a repair reads of its shard.
pub(crate) struct Context<'a> {
    pub(crate) now: Timestamp,
    pub(crate) ids: &'a mut TaskIds,
    pub(crate) entropy: &'a mut Entropy,
    pub(crate) backlogs: &'a Backlogs,
    /// The run in the shard's cache, which damage in the store has not reached.
    pub(crate) cached: Option<&'a MutableState>,
    /// When a closed run is archived, if this cluster archives it.
    pub(crate) archive_at: Option<Timestamp>,
    pub(crate) namespaces: &'a NamespaceSnapshot,
    /// Whether the workflow is active in this cluster.
    pub(crate) is_active: bool,
}

impl Repair {
    /// The writes of the repair, or why there must be none.
    pub(crate) fn into_writes(self, mut context: Context<'_>) -> Result<ClosedDraft, String> {
        let Self { run, mut found, content } = self;
        if let Some(cached) = context.cached {
            found.outline = Some(Outline::of(cached));
            found.tasks.extend(cached.outstanding());
            found.branches.extend(cached.local.replaced_branches.iter().cloned());
        }
        let named = found.outline.iter().flat_map(|outline| outline.histories.all());
        found.branches.extend(named.map(|history| history.branch.clone()));
        let Some(mut content) = content else { return Ok(discard(run, found)) };
        let given_up = found.given_up.take().map(|batches| signals_of(&batches, found.outline.take()));
        content.check_events(&run, &found)?;
        let missed_by_reset = match (&given_up, found.reset_run) {
            (Some(known), Some(_)) if context.is_active => content.signals_other_than(known),
            _ => Vec::new(),
        };
        if let Some(own) = found.outline.as_ref().filter(|own| content.has_bypassed_buffer_of(own)) {
            content.go_back_to(own)?;
        }
        content.adapt_phase(found.current == Some(run.run))?;

        let Content { mut state, source, events, becomes_current } = content;
        let mut writes = ClosedDraft::default();
        let archive_at = match source {
            Source::Own => {
                found.tasks.extend(state.outstanding());
                state.local.outstanding.archive.map(|task| task.fire_time)
            }
            Source::Peer => {
                state.adopt(found.outline.take(), context.ids.peek());
                given_up.into_iter().for_each(|signals| state.keep_given_up_signals(signals));
                state.keep_for_delivery(missed_by_reset, state.next_event_id());
                context.archive_at.filter(|_| !state.is_open() && state.local.hidden.is_none())
            }
        };
        // The result of a child or of a handler may have come in events that are lost, or while the run was missing.
        if state.execution.is_running() {
            state.pending_externals.recheck_children();
            if context.is_active {
                lost_handlers::recheck_all(
                    &mut state,
                    &context.namespaces[&run.workflow.namespace],
                    context.namespaces,
                );
            }
        }
        if let Some(events) = events {
            writes.history = state.move_to_new_branches(&events, core::mem::take(&mut found.branches), context.entropy);
        }
        writes.withdrawn = offered_events(&state).map(|scheduled| (run.clone(), scheduled)).collect();
        writes.tasks = state.replace_tasks(archive_at, &mut context);
        writes.completed = distinct(found.tasks);
        match state.local.hidden {
            Some(_) => writes.hidden.push((run.clone(), state.local.history_size.unsigned_abs())),
            None => writes.visibility.push(state.visibility()),
        }
        let next = if becomes_current { Some(run.run) } else { found.current };
        let is_current = next == Some(run.run);
        writes.current =
            is_current.then(|| CurrentWrite { workflow: run.workflow.clone(), expected: found.current, next });
        let (next_event_id, is_open) = (state.next_event_id(), state.is_open());
        writes.notifications.push(Notification { run: run.clone(), next_event_id, is_open, closed_as: None });
        writes.runs.push(RunWrite { run, expected: found.record, change: state.put_whole(found.record, found.items) });
        Ok(writes)
    }
}

impl Content {
    /// Whether this is the copy of a peer that has taken the run over while this cluster had buffered events.
    fn has_bypassed_buffer_of(&self, own: &Outline) -> bool {
        let (end, theirs) = (own.histories.current().versions.last(), &self.state.histories);
        let was_flushed = theirs.containing(VersionHistoryItem { event_id: end.event_id.next(), ..end }).is_some();
        self.source == Source::Peer
            && !own.buffered.is_empty()
            && theirs.current().versions.last() != end
            && !was_flushed
    }

    /// Rebuilds the run as this cluster had it, from the copy's events. The shard then flushes the buffer to a branch of its own, from
    /// which the inputs are reapplied, and applies the peer's later events as usual.
    fn go_back_to(&mut self, own: &Outline) -> Result<(), String> {
        const REFUSAL: &str = "the copy has gone on without events that this cluster has buffered";
        let (copy, [own_branch]) = (&self.state, own.histories.all()) else { return Err(REFUSAL.into()) };
        let end = own_branch.versions.last();
        let index = copy.histories.all().iter().position(|it| it.versions.contains(end)).ok_or(REFUSAL)?;
        let mut batches = self.events.take().ok_or(REFUSAL)?.swap_remove(index);
        batches.retain(|batch| batch.last() <= end.event_id);
        let start_request_id = copy.execution.start.request_id.clone();
        let mut state =
            replay(copy.run.clone(), own_branch.branch.clone(), start_request_id, &batches).map_err(|_| REFUSAL)?;
        // A retry of a workflow task has no events, so it cannot be rebuilt.
        let is_task_running = state.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some());
        if !is_task_running || state.histories.current().versions != own_branch.versions {
            return Err(REFUSAL.into());
        }
        (state.reset_request_id, state.chain) = (copy.reset_request_id.clone(), copy.chain.clone());
        state.local.history_size = batches.iter().map(HistoryBatch::size).sum();
        state.local.external_payloads = batches.iter().sum();
        (self.state, self.events) = (state, Some([batches].into()));
        Ok(())
    }

    /// The signals of the current branch that are not among these.
    fn signals_other_than(&self, known: &[HistoryEvent]) -> Vec<HistoryEvent> {
        let current = self.events.as_ref().map_or(&[][..], |all| &all[self.state.histories.current_index()]);
        let mut signals = signals_of(current, None);
        signals.retain(|signal| known.iter().all(|other| request_id(other) != request_id(signal)));
        signals
    }

    fn check_events(&self, run: &RunKey, found: &Found) -> Result<(), String> {
        assert_eq!(self.state.run, *run, "the content is that of the run");
        assert!(self.source == Source::Own || self.events.is_some(), "a peer's branches are not in this store");
        let outline = Outline::of(&self.state);
        if found.outline.as_ref().is_some_and(|own| !outline.has_all_events_of(own)) {
            return Err("the copy lacks events that this cluster has".into());
        }
        let branches = outline.histories.all();
        let is_whole = |(index, batches): (usize, &Vec<HistoryBatch>)| {
            let follow = |next: EventId, it: &HistoryBatch| (it.first() == next).then(|| it.last().next());
            batches.iter().try_fold(EventId::FIRST, follow) == Some(branches[index].versions.last().event_id.next())
                && outline.has_checksum(index, content::sum(batches))
        };
        if self.events.as_ref().is_some_and(|all| all.len() != branches.len() || !all.iter().enumerate().all(is_whole))
        {
            return Err("the copy's events do not match the checksum".into());
        }
        Ok(())
    }

    /// A peer's zombie has lost to a run that this cluster lacks. That run can be placed only once this one can be read.
    fn adapt_phase(&mut self, is_current: bool) -> Result<(), String> {
        match (&self.state.execution.phase, self.becomes_current || is_current) {
            (Phase::Running, false) => return Err("the copy is running, but another run is current here".into()),
            (Phase::Zombie, true) if self.source == Source::Own => {
                return Err("it is a zombie, and its workflow's current run".into());
            }
            (Phase::Zombie, true) => {
                self.state.execution.phase = Phase::Running;
                self.state.local.verdict = Verdict::NotLost;
            }
            _ => {}
        }
        Ok(())
    }
}

impl MutableState {
    /// Makes a running run the zombie that its peers take it for, after a later run has become current beside it. The active cluster
    /// then abandons it, and reapplies its inputs.
    pub fn lose_to_later_run(&mut self) {
        assert!(self.execution.is_running(), "only a running run needs the pointer");
        self.execution.phase = Phase::Zombie;
    }

    /// Turns a peer's state into this cluster's. `own`: what is intact of this cluster's record.
    fn adopt(&mut self, own: Option<Outline>, next_task_id: TaskId) {
        let theirs = core::mem::take(&mut self.local.buffered);
        theirs.iter().flat_map(|event| &event.attributes).for_each(|event| self.set_end_buffered(event, false));
        // The peer flushes its own buffer. Only what it has sent can be expected here.
        self.keep_for_delivery(theirs.into_iter().filter(|event| event.task_id != 0), self.next_event_id());
        if let Some(own) = own {
            self.restore_buffers(own);
        }
        let local = &mut self.local;
        (local.sticky, local.changed_below) = (None, next_task_id);
        local.first_write = FirstWrite::Unknown;
        local.close_replication_task_id = TaskId(0);
        local.replaced_branches.clear();
    }

    /// Delivers again the signals that only the events that were given up had.
    fn keep_given_up_signals(&mut self, mut signals: Vec<HistoryEvent>) {
        signals.retain(|signal| self.lacks(signal));
        self.keep_for_delivery(signals, self.next_event_id());
    }

    fn restore_buffers(&mut self, own: Outline) {
        let own_end = own.histories.current().versions.last();
        let is_task_running = self.workflow_task.pending.as_ref().is_some_and(|task| task.started.is_some());
        if is_task_running && own_end == self.histories.current().versions.last() {
            self.local.peer_events.retain(|copy| !own.buffered.iter().any(|event| is_same_event(event, copy)));
            own.buffered
                .iter()
                .flat_map(|event| &event.attributes)
                .for_each(|event| self.set_end_buffered(event, true));
            self.local.buffered = own.buffered;
        } else {
            self.keep_for_delivery(own.buffered, own_end.event_id.next());
        }
        for event in own.peer_events {
            let follows = EventId(event.event_id);
            self.keep_for_delivery([event], follows);
        }
    }

    /// Keeps events that were buffered before the event `next`, like those that a peer sends.
    fn keep_for_delivery(&mut self, events: impl IntoIterator<Item = HistoryEvent>, next: EventId) {
        for event in events {
            if !self.local.peer_events.iter().any(|kept| is_same_event(kept, &event)) {
                self.local.peer_events.push(HistoryEvent { event_id: next.0, ..event });
            }
        }
    }

    /// Gives each version history a branch of its own, and returns the writes of all batches.
    fn move_to_new_branches(
        &mut self,
        events: &[Vec<HistoryBatch>],
        replaced: Vec<Branch>,
        entropy: &mut Entropy,
    ) -> Vec<HistoryWrite> {
        let (mut histories, mut writes) = (Vec::new(), Vec::new());
        for (index, (old, batches)) in self.histories.all().iter().zip(events).enumerate() {
            let branch = Branch::root(old.branch.tree, entropy);
            writes.extend(batches.iter().map(|batch| HistoryWrite {
                tree: branch.tree,
                branch: branch.id,
                node: batch.first(),
                next: batch.last().next(),
                // Nothing competes for the nodes of a new branch, so any ids will do that increase, and are below all task ids.
                transaction: TaskId(batch.first().0),
                previous: TaskId(0),
                events: batch.bytes().clone(),
            }));
            self.local.branch_checksums.recompute(index, batches);
            histories.push(BranchHistory { branch, versions: old.versions.clone() });
        }
        let histories = VersionHistories::from_parts(histories, self.histories.current_index());
        self.histories = histories.expect("the versions are unchanged");
        self.local.last_append = TaskId(0);
        self.local.replaced_branches =
            distinct([core::mem::take(&mut self.local.replaced_branches), replaced].concat());
        writes
    }

    /// Forgets all tasks, and generates those that the state needs.
    fn replace_tasks(
        &mut self,
        archive_at: Option<Timestamp>,
        context: &mut Context<'_>,
    ) -> Vec<crate::task::HistoryTask> {
        self.local.outstanding = OutstandingTasks::default();
        for scheduled in Vec::from_iter(self.activities.table.keys().copied()) {
            self.activities.table.get_mut(&scheduled).expect("a key of the table").task = None;
        }
        let diff = self.generate_tasks(context.now, Scope::All, context.ids, context.backlogs);
        match archive_at {
            Some(time) => self.schedule_archival(time, context.ids, context.backlogs, diff).added,
            None => diff.added,
        }
    }

    /// The write that leaves the store with exactly this state's rows.
    fn put_whole(&mut self, stored: Option<RecordVersion>, mut stored_items: Vec<ItemKey>) -> RunChange {
        self.take_changed_items();
        let mut upserts = Vec::from_iter(self.collections().flat_map(|collection| collection.rows()));
        upserts.push(self.start_item());
        upserts.sort();
        stored_items.retain(|key| upserts.binary_search_by(|(kept, _)| kept.cmp(key)).is_err());
        self.local.record_version = RecordVersion(stored.map_or(1, |version| version.0.saturating_add(1)));
        self.local.digest = self.digest();
        let state = self.sealed_record(&ItemChecksums::of(&upserts));
        RunChange::Put { record: self.local.record_version, state, upserts, deletes: stored_items }
    }
}

/// A signal is valid on any branch, so it is delivered again although its history is given up.
fn signals_of(batches: &[HistoryBatch], outline: Option<Outline>) -> Vec<HistoryEvent> {
    let buffered = outline.into_iter().flat_map(|it| it.buffered.into_iter().chain(it.peer_events));
    let events = batches.iter().flat_map(HistoryBatch::events).cloned().chain(buffered);
    events.filter(|it| matches!(it.attributes, Some(Attributes::WorkflowExecutionSignaledEventAttributes(_)))).collect()
}

/// The scheduled events whose tasks matching may have.
fn offered_events(state: &MutableState) -> impl Iterator<Item = EventId> {
    state.workflow_task.pending.iter().map(|task| task.scheduled).chain(state.activities.table.keys().copied())
}

/// A store deletes only the rows of a run that has a record. So a run without one first gets an empty record, and is discarded again.
fn discard(run: RunKey, found: Found) -> ClosedDraft {
    if found.record.is_none() {
        let (record, state) = (RecordVersion(1), bytes::Bytes::new());
        let change = RunChange::Put { record, state, upserts: Vec::new(), deletes: Vec::new() };
        let visibility = Vec::from_iter(found.listed.map(VisibilityWrite::Put));
        return ClosedDraft {
            runs: [RunWrite { run, expected: None, change }].into(),
            visibility,
            ..Default::default()
        };
    }
    let is_current = found.current == Some(run.run);
    let current =
        is_current.then(|| CurrentWrite { workflow: run.workflow.clone(), expected: found.current, next: None });
    let change = RunChange::Delete { branches: distinct(found.branches) };
    let runs = [RunWrite { run, expected: found.record, change }].into();
    ClosedDraft { current, runs, completed: distinct(found.tasks), ..ClosedDraft::default() }
}

fn is_same_event(one: &HistoryEvent, other: &HistoryEvent) -> bool {
    one.event_time == other.event_time && one.attributes == other.attributes
}

fn distinct<T: Ord>(mut all: Vec<T>) -> Vec<T> {
    all.sort();
    all.dedup();
    all
}
