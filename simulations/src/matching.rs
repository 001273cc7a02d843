//! A cluster's matching service, reduced to its weak contract: it offers every task at least once, in any order, and
//! loses everything when its process ends.

use std::collections::BTreeMap;

use replicator::{
    ids::{EventId, NamespaceId, RunKey},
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
    /// Whether the shard has offered the task again since a worker last tried to start it.
    is_renewed: bool,
}

impl Matching {
    /// Drops all waiting tasks.
    pub fn forget(&mut self) {
        self.waiting.clear();
    }

    /// Adds a task. Returns its ticket; `None` if the task is already waiting.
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

    /// Whether any task of a namespace waits for a worker.
    #[must_use]
    pub fn has_tasks_of(&self, namespace: NamespaceId) -> bool {
        self.waiting.keys().any(|(run, _)| run.workflow.namespace == namespace)
    }

    /// Withdraws a task that is no longer needed.
    pub fn withdraw(&mut self, run: &RunKey, scheduled: EventId) {
        self.waiting.remove(&(run.clone(), scheduled));
    }

    /// The task of a ticket, if it is still waiting.
    #[must_use]
    pub fn get(&self, run: &RunKey, scheduled: EventId, ticket: u64) -> Option<&Dispatch> {
        let waiting = self.waiting.get(&(run.clone(), scheduled))?;
        (waiting.ticket == ticket).then_some(&waiting.dispatch)
    }

    /// Whether the task of a ticket was offered again since the last call.
    pub fn take_renewal(&mut self, run: &RunKey, scheduled: EventId, ticket: u64) -> bool {
        let waiting = self.waiting.get_mut(&(run.clone(), scheduled));
        waiting.is_some_and(|waiting| waiting.ticket == ticket && std::mem::take(&mut waiting.is_renewed))
    }

    /// Removes a task that was started or is obsolete, unless it was replaced.
    pub fn remove(&mut self, run: &RunKey, scheduled: EventId, ticket: u64) {
        if self.get(run, scheduled, ticket).is_some() {
            self.waiting.remove(&(run.clone(), scheduled));
        }
    }
}
