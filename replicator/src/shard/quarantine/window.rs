//! Which quarantined tasks are in memory.
//!
//! The oldest ones are, up to the limit. Of the others only a summary is kept, and every workflow of their namespaces is
//! treated as if it had some. They are read in rotation, a page at a time, so each is still retried. It does not wait
//! for the tasks of its run that are not in memory: it fetches their events.

use alloc::collections::BTreeMap;

use crate::{
    ids::{ClusterId, NamespaceId, ShardId, TaskId},
    queue::Reader,
    task::{Quarantined, TaskKey},
    time::Timestamp,
};

/// The quarantined tasks that are only in the store.
#[derive(Debug)]
pub(super) struct Window {
    /// By stream and namespace: their number, and a lower bound on their ids at the source.
    pub(super) stored: BTreeMap<(ClusterId, ShardId, NamespaceId), (usize, TaskId)>,
    /// `stored` accounts for the tasks up to this key.
    pub(super) counted: TaskKey,
    /// The key after which the rotation continues.
    pub(super) cursor: TaskKey,
    /// When the next page is read although the window is full, or after a failure.
    pub(super) read_at: Option<Timestamp>,
    pub(super) has_failed: bool,
    pub(super) reader: Reader<()>,
}

impl Default for Window {
    fn default() -> Self {
        let (counted, cursor) = (TaskKey::MIN, TaskKey::MIN);
        Self { stored: BTreeMap::new(), counted, cursor, read_at: None, has_failed: false, reader: Reader::default() }
    }
}

impl Window {
    pub(super) fn is_counted(&self) -> bool {
        self.counted == TaskKey::MAX
    }

    pub(super) fn may_have(&self, namespace: NamespaceId) -> bool {
        !self.is_counted() || self.stored.keys().any(|(.., of)| *of == namespace)
    }

    pub(super) fn count(&mut self, namespace: NamespaceId, task: &Quarantined) {
        let (count, first) = self.stored.entry((task.cluster, task.shard, namespace)).or_insert((0, task.source));
        (*count, *first) = (*count + 1, task.source.min(*first));
    }

    pub(super) fn uncount(&mut self, namespace: NamespaceId, task: &Quarantined) {
        let key = (task.cluster, task.shard, namespace);
        self.stored.entry(key).and_modify(|(count, _)| *count -= 1);
        if self.stored.get(&key).is_some_and(|(count, _)| *count == 0) {
            self.stored.remove(&key);
        }
    }
}
