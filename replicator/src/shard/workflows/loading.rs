//! Loads the runs and the history that a workflow needs for its next work item.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

use super::{
    fetching::BRANCH_UNREADABLE,
    slot::{Phase, Slot},
};
use crate::{
    ids::{RunKey, WorkflowKey},
    io::{Failure, Load, LoadId, Loaded, StoredRun},
    shard::{
        Shard,
        storage::ReadPurpose,
        timers::{REAPPLY_RETRY_DELAY, Timer},
        work::Work,
    },
    time::Timestamp,
    workflow::{
        MutableState,
        messages::updates_in_memory::UpdatesInMemory,
        state::{execution::Phase as RunPhase, size::RowSizes},
        transaction::draft::{Changes, Run},
    },
};

impl Shard {
    /// Starts a read for a slot.
    pub(super) fn load_slot(&mut self, key: &WorkflowKey, load: Load) {
        let id = self.storage.begin_read(ReadPurpose::Slot(key.clone()), load);
        if let Some(slot) = self.workflows.get_mut(key) {
            slot.phase = Phase::Loading(id);
        }
    }

    /// Handles the result of a slot's read.
    pub(in crate::shard) fn on_slot_loaded(&mut self, now: Timestamp, id: LoadId, key: &WorkflowKey, loaded: Loaded) {
        let Some(slot) = self.workflows.get_mut(key).filter(|slot| slot.phase == Phase::Loading(id)) else { return };
        let problem = match loaded {
            Loaded::Current(stored) => match stored.map(decode).transpose() {
                Ok(run) => {
                    slot.current = run.as_ref().map(|run| run.state.run.run);
                    slot.runs.extend(run.map(|run| (run.state.run.run, Box::new(run))));
                    None
                }
                Err(problem) => return self.on_slot_corrupt(now, key, &problem),
            },
            Loaded::NoRuns => {
                slot.absent.extend(slot.parked.iter().flat_map(Work::required_runs));
                None
            }
            Loaded::Run(Some(stored)) => match decode(stored) {
                // The state that was loaded earlier is stale: another host has owned the shard since.
                Ok(run)
                    if run.state.execution.phase == RunPhase::Running && slot.current != Some(run.state.run.run) =>
                {
                    Some(alloc::format!("run {} is running but is not the current run", run.state.run.run))
                }
                Ok(run) => {
                    slot.runs.insert(run.state.run.run, Box::new(run));
                    None
                }
                Err(problem) => return self.on_slot_corrupt(now, key, &problem),
            },
            Loaded::Run(None) => {
                slot.absent.extend(slot.requested_run);
                None
            }
            Loaded::Branch { batches, next } => match slot.continue_range_read(&batches, next) {
                Ok(None) => None,
                Ok(Some(load)) => return self.load_slot(key, load),
                Err(problem) => return self.on_event_range_unreadable(now, key, problem),
            },
            Loaded::Failed(problem) if slot.range_read.is_some() => {
                return self.on_event_range_unreadable(now, key, problem);
            }
            Loaded::Failed(problem) => Some(problem),
            Loaded::Shard { .. }
            | Loaded::Tasks(_)
            | Loaded::Runs(_)
            | Loaded::Backlog(_)
            | Loaded::PeerHistory(_)
            | Loaded::PeerNotFound => Some("the result does not match the read".into()),
        };
        match problem {
            None => {
                slot.phase = Phase::Ready;
                self.advance(now, key);
            }
            Some(problem) => self.on_slot_unreadable(now, key, &problem),
        }
    }

    /// Handles an event range that cannot be read. Only the work that needs it is affected.
    fn on_event_range_unreadable(&mut self, now: Timestamp, key: &WorkflowKey, problem: String) {
        let Some(slot) = self.workflows.get_mut(key) else { return };
        slot.phase = Phase::Ready;
        slot.range_read = None;
        match slot.parked.pop_front() {
            Some(Work::Incoming(inbound)) => {
                let reason = alloc::format!("{BRANCH_UNREADABLE}: {problem}");
                self.reject_inbound(now, *inbound, reason);
            }
            Some(Work::Request(id, _)) => {
                let failure = Failure::Unavailable(alloc::format!("the history could not be read: {problem}"));
                self.storage.fail_request(id, failure);
            }
            Some(Work::Resync(run, to)) => self.on_resync_run_unreadable(now, run, to, problem),
            // The task is still in its queue.
            Some(Work::Task(_)) => self.timers.set_if_unset(Timer::Reapply, now + REAPPLY_RETRY_DELAY),
            Some(Work::CallCompleted(id, _)) => self.retry_call(now, id),
            other => slot.parked.extend(other),
        }
        self.advance(now, key);
    }

    /// Handles a workflow whose stored state is corrupt, so that retrying does not help. Peers' tasks for it are
    /// quarantined, so that they block nothing else.
    fn on_slot_corrupt(&mut self, now: Timestamp, key: &WorkflowKey, problem: &str) {
        let Some(slot) = self.workflows.get_mut(key) else { return };
        let (replication_work, rest) = core::mem::take(&mut slot.parked).into_iter().partition(is_replication_work);
        slot.parked = rest;
        for work in Vec::<Work>::from(replication_work) {
            match work {
                Work::Incoming(inbound) => {
                    let reason = alloc::format!("what is stored of its workflow cannot be read: {problem}");
                    self.reject_inbound(now, *inbound, reason);
                }
                Work::Resync(run, to) => self.on_resync_run_unreadable(now, run, to, problem.into()),
                Work::Request(..)
                | Work::Task(_)
                | Work::FlushBuffer(..)
                | Work::CallCompleted(..)
                | Work::DeliveryCompleted(..)
                | Work::CheckOutbound(_)
                | Work::RetryLostTasks(_)
                | Work::RevertStart(_)
                | Work::CheckBuffer => {}
            }
        }
        self.on_slot_unreadable(now, key, problem);
    }

    /// Handles a failed read. Requests fail with a retryable error; all other work is retried internally.
    fn on_slot_unreadable(&mut self, now: Timestamp, key: &WorkflowKey, problem: &str) {
        let Some(slot) = self.workflows.get_mut(key) else { return };
        slot.unload();
        let (requests, rest) = core::mem::take(&mut slot.parked).into_iter().partition(is_request);
        slot.parked = rest;
        self.sync_speculative_tasks(key);
        for work in Vec::<Work>::from(requests) {
            if let Work::Request(id, _) = work {
                let failure = Failure::Unavailable(alloc::format!("the workflow could not be read: {problem}"));
                self.storage.fail_request(id, failure);
            }
        }
        if self.workflows.get(key).is_some_and(Slot::is_idle) {
            return self.workflows.remove(key);
        }
        self.workflows.update_size(key);
        if self.workflows.get(key).is_some_and(|slot| !slot.parked.is_empty()) {
            self.schedule_retry(now, key);
        }
    }
}

fn is_request(work: &Work) -> bool {
    matches!(work, Work::Request(..))
}

fn is_replication_work(work: &Work) -> bool {
    matches!(work, Work::Incoming(_) | Work::Resync(..))
}

fn decode(stored: StoredRun) -> Result<Run, alloc::string::String> {
    let key: RunKey = stored.run.clone();
    let rows = RowSizes::from_rows(&stored.state, &stored.items);
    let state = MutableState::decode(stored).map_err(|error| alloc::format!("run {}: {error}", key.run))?;
    Ok(Run {
        state,
        changes: Changes::default(),
        row_sizes: rows,
        queries: BTreeMap::new(),
        updates: UpdatesInMemory::default(),
        speculative_tasks: Vec::new(),
    })
}
