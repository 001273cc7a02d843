//! A cluster's matching, by its weak contract: it offers every task at least once, in any order, and forgets everything
//! when its process ends.

use std::collections::BTreeMap;

use replicator::{
    ids::{EventId, RunKey},
    io::Dispatch,
};

/// Tasks that wait for a worker.
#[derive(Debug, Default)]
pub struct Matching {
    waiting: BTreeMap<(RunKey, EventId), Waiting>,
    next: u64,
}

#[derive(Debug)]
struct Waiting {
    dispatch: Dispatch,
    ticket: u64,
    /// Its shard has offered it again since a worker last asked to start it.
    is_renewed: bool,
}

impl Matching {
    /// Forget all that waits.
    pub fn forget(&mut self) {
        self.waiting.clear();
    }

    /// Take a task. Returns the ticket under which it waits; `None` when it waits already.
    pub fn add(&mut self, dispatch: Dispatch) -> Option<u64> {
        let key = (dispatch.run.clone(), dispatch.scheduled);
        if let Some(waiting) = self.waiting.get_mut(&key).filter(|waiting| waiting.dispatch == dispatch) {
            waiting.is_renewed = true;
            return None;
        }
        self.next += 1;
        self.waiting.insert(key, Waiting { dispatch, ticket: self.next, is_renewed: false });
        Some(self.next)
    }

    /// A task is not wanted any more.
    pub fn withdraw(&mut self, run: &RunKey, scheduled: EventId) {
        self.waiting.remove(&(run.clone(), scheduled));
    }

    /// The task of a ticket, if it still waits.
    #[must_use]
    pub fn get(&self, run: &RunKey, scheduled: EventId, ticket: u64) -> Option<&Dispatch> {
        let waiting = self.waiting.get(&(run.clone(), scheduled))?;
        (waiting.ticket == ticket).then_some(&waiting.dispatch)
    }

    /// Whether the task of a ticket was offered again since this was last asked.
    pub fn take_renewal(&mut self, run: &RunKey, scheduled: EventId, ticket: u64) -> bool {
        let waiting = self.waiting.get_mut(&(run.clone(), scheduled));
        waiting.is_some_and(|waiting| waiting.ticket == ticket && std::mem::take(&mut waiting.is_renewed))
    }

    /// A task was taken, or is over: forget it unless it was replaced.
    pub fn remove(&mut self, run: &RunKey, scheduled: EventId, ticket: u64) {
        if self.get(run, scheduled, ticket).is_some() {
            self.waiting.remove(&(run.clone(), scheduled));
        }
    }
}
