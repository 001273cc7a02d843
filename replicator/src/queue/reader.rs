//! Reads a page of a queue while the queue is being written.
//!
//! A read may or may not see a write that overlaps it. The reader notes the writes that commit meanwhile and applies
//! them to the result, so that a page agrees with the outcomes that the shard has received.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use crate::{
    io::Load,
    task::{Category, HistoryTask, TaskKey},
};

/// All tasks of a queue in a range of keys.
#[derive(Debug)]
pub struct Page {
    /// Exclusive.
    pub after: TaskKey,
    /// Inclusive; [`TaskKey::MAX`] if the queue holds no more.
    pub through: TaskKey,
    /// In key order.
    pub tasks: Vec<HistoryTask>,
}

impl Page {
    /// Whether the page has the tasks that follow a key.
    #[must_use]
    pub fn continues(&self, key: TaskKey) -> bool {
        self.after <= key && key < self.through
    }

    /// The tasks after one key, up to and including another.
    pub fn between(&self, after: TaskKey, through: TaskKey) -> impl Iterator<Item = &HistoryTask> {
        self.tasks.iter().skip_while(move |task| task.key <= after).take_while(move |task| task.key <= through)
    }
}

/// The read of a queue that is in flight, if any. `P` says what it is for.
#[derive(Debug)]
pub struct Reader<P> {
    read: Option<Read<P>>,
}

#[derive(Debug)]
struct Read<P> {
    purpose: P,
    after: TaskKey,
    limit: usize,
    added: BTreeMap<TaskKey, HistoryTask>,
    removed: BTreeSet<TaskKey>,
}

impl<P> Default for Reader<P> {
    fn default() -> Self {
        Self { read: None }
    }
}

impl<P> Reader<P> {
    /// Whether a read is in flight.
    #[must_use]
    pub fn is_reading(&self) -> bool {
        self.read.is_some()
    }

    /// Begins a read.
    pub fn begin(&mut self, purpose: P, category: Category, after: TaskKey, limit: usize) -> Load {
        self.read = Some(Read { purpose, after, limit, added: BTreeMap::new(), removed: BTreeSet::new() });
        Load::Tasks { category, after: Some(after).filter(|after| *after != TaskKey::MIN), limit }
    }

    /// Forgets a read that failed, or whose result will not be delivered.
    pub fn abandon(&mut self) {
        self.read = None;
    }

    /// Notes a task that a committed write has added.
    pub fn on_added(&mut self, task: &HistoryTask) {
        if let Some(read) = self.read.as_mut().filter(|read| read.after < task.key) {
            read.added.insert(task.key, task.clone());
        }
    }

    /// Notes a task that a committed write has removed.
    pub fn on_removed(&mut self, key: TaskKey) {
        if let Some(read) = self.read.as_mut().filter(|read| read.after < key) {
            read.added.remove(&key);
            read.removed.insert(key);
        }
    }

    /// Ends the read. The tasks of writes in flight, `uncommitted`, are left out: they are added with their outcome.
    pub fn finish(&mut self, mut tasks: Vec<HistoryTask>, uncommitted: &BTreeSet<TaskKey>) -> Option<(P, Page)> {
        let Read { purpose, after, limit, added, removed } = self.read.take()?;
        let through = tasks.last().filter(|_| limit <= tasks.len()).map_or(TaskKey::MAX, |task| task.key);
        tasks.retain(|task| !removed.contains(&task.key) && !added.contains_key(&task.key));
        tasks.extend(added.into_values().take_while(|task| task.key <= through));
        tasks.sort_by_key(|task| task.key);
        tasks.retain(|task| !uncommitted.contains(&task.key));
        Some((purpose, Page { after, through, tasks }))
    }
}
