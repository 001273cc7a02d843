//! What readers have found damaged, until somebody inspects it.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
};

use replicator::{
    ids::{RunKey, ShardId, WorkflowKey},
    task::{Category, TaskKey},
};
use tokio::sync::Notify;

/// Something that may be damaged.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Suspect {
    /// A run.
    Run(RunKey),
    /// The current run of a workflow.
    Current(WorkflowKey),
    /// A row of a queue, whose run is not known.
    Task(ShardId, Category, TaskKey),
}

/// The suspects of a process.
#[derive(Debug, Default)]
pub struct Suspects {
    waiting: Mutex<BTreeSet<Suspect>>,
    added: Notify,
}

impl Suspects {
    /// Adds a suspect, unless too many wait. The next pass finds those that are dropped.
    pub fn add(&self, suspect: Suspect) {
        let mut waiting = self.lock();
        if waiting.len() < MAX_WAITING && waiting.insert(suspect) {
            self.added.notify_one();
        }
    }

    /// Waits for suspects, and takes them all.
    pub async fn take(&self) -> BTreeSet<Suspect> {
        loop {
            let waiting = std::mem::take(&mut *self.lock());
            if !waiting.is_empty() {
                return waiting;
            }
            self.added.notified().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Suspect>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const MAX_WAITING: usize = 1_000;
