//! Loads the runs and the history that a workflow needs for its next work item.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};

use super::{
    Workflows,
    slot::{Phase, Slot},
};
use crate::{
    ids::{RunKey, WorkflowKey},
    io::{Load, LoadId, Loaded, RequestId, StoredRun},
    shard::work::Work,
    time::Timestamp,
    workflow::{
        MutableState,
        messages::updates_in_memory::UpdatesInMemory,
        state::{execution::Phase as RunPhase, size::StoredRows},
        transaction::{changes::Changes, draft::Run},
    },
};

/// The outcome of a slot's read. The strings describe the problem.
pub(crate) enum ReadOutcome {
    Ready,
    /// An event range needs another read.
    Incomplete(Load),
    /// An event range cannot be read. Only the work that needs it is affected, and has left the slot.
    RangeUnreadable(Option<Work>, String),
    /// The same, and retrying does not help.
    RangeDamaged(Option<Work>, String),
    /// The stored state is corrupt, so that retrying does not help. The work of replication has left the slot, so that it
    /// blocks nothing else.
    Corrupt(VecDeque<Work>, RunKey, String),
    Failed(String),
}

impl Slot {
    pub(crate) fn begin_read(&mut self, id: LoadId) {
        self.phase = Phase::Loading(id);
    }

    pub(crate) fn is_reading(&self, id: LoadId) -> bool {
        self.phase == Phase::Loading(id)
    }

    /// Handles the result of the read in flight.
    pub(crate) fn on_loaded(&mut self, loaded: Loaded) -> ReadOutcome {
        let problem = match loaded {
            Loaded::Current(stored) => match stored.map(decode).transpose() {
                Ok(run) => {
                    self.current = run.as_ref().map(|run| run.state.run.run);
                    self.runs.extend(run.map(|run| (run.state.run.run, Box::new(run))));
                    None
                }
                Err(problem) => return self.on_corrupt(problem),
            },
            Loaded::NoRuns => {
                self.absent.extend(self.parked.iter().flat_map(Work::required_runs));
                None
            }
            Loaded::Run(Some(stored)) => match decode(stored) {
                // The state that was loaded earlier is stale: another host has owned the shard since.
                Ok(run)
                    if run.state.execution.phase == RunPhase::Running && self.current != Some(run.state.run.run) =>
                {
                    Some(alloc::format!("run {} is running but is not the current run", run.state.run.run))
                }
                Ok(run) => {
                    self.runs.insert(run.state.run.run, Box::new(run));
                    None
                }
                Err(problem) => return self.on_corrupt(problem),
            },
            Loaded::Run(None) => {
                self.absent.extend(self.requested_run);
                None
            }
            Loaded::Branch { batches, next } => match self.continue_range_read(&batches, next) {
                Ok(None) => None,
                Ok(Some(load)) => return ReadOutcome::Incomplete(load),
                Err(problem) => return ReadOutcome::RangeDamaged(self.abandon_range_read(), problem),
            },
            Loaded::Damaged(problem) if self.range_read.is_some() => {
                return ReadOutcome::RangeDamaged(self.abandon_range_read(), problem);
            }
            Loaded::Failed(problem) if self.range_read.is_some() => {
                return ReadOutcome::RangeUnreadable(self.abandon_range_read(), problem);
            }
            Loaded::Failed(problem) | Loaded::Damaged(problem) => Some(problem),
            Loaded::Shard { .. }
            | Loaded::Tasks(_)
            | Loaded::Runs(_)
            | Loaded::Backlog(_)
            | Loaded::PeerHistory(_)
            | Loaded::PeerNotFound => Some("the result does not match the read".into()),
        };
        if let Some(problem) = problem {
            return ReadOutcome::Failed(problem);
        }
        self.phase = Phase::Ready;
        ReadOutcome::Ready
    }

    /// Returns the work that needed the range.
    fn abandon_range_read(&mut self) -> Option<Work> {
        (self.phase, self.range_read) = (Phase::Ready, None);
        self.scans.clear();
        self.parked.pop_front()
    }

    fn on_corrupt(&mut self, (run, problem): (RunKey, String)) -> ReadOutcome {
        ReadOutcome::Corrupt(
            self.take_parked(|work| matches!(work, Work::Incoming(_) | Work::Resync(..))),
            run,
            problem,
        )
    }
}

impl Workflows {
    /// Handles a failed read. Returns the parked requests, which fail; all other work is retried with backoff.
    pub(crate) fn on_read_failed(&mut self, now: Timestamp, key: &WorkflowKey) -> Vec<RequestId> {
        let Some(slot) = self.get_mut(key) else { return Vec::new() };
        slot.unload();
        let requests = slot.take_requests();
        if slot.is_idle() {
            self.remove(key);
        } else if !slot.parked.is_empty() {
            self.schedule_retry(now, key);
        }
        self.update_size(key);
        requests
    }
}

fn decode(stored: StoredRun) -> Result<Run, (RunKey, String)> {
    let key: RunKey = stored.run.clone();
    let rows = StoredRows::from_rows(&stored.state, &stored.items);
    let state = MutableState::read_with(stored, &rows.items)
        .map_err(|error| (key.clone(), alloc::format!("run {}: {error}", key.run)))?;
    Ok(Run {
        state,
        changes: Changes::default(),
        stored_rows: rows,
        queries: BTreeMap::new(),
        updates: UpdatesInMemory::default(),
        speculative_tasks: Vec::new(),
    })
}
