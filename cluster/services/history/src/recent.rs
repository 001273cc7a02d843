//! A cache of recently written history batches, so that they are not read from the store.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use replicator::{
    history::branch::BranchRange,
    ids::{BranchId, EventId},
    io::HistoryWrite,
};

use crate::page::Events;

/// The newest batches of a shard. The oldest are evicted first.
#[derive(Debug, Default)]
pub(crate) struct RecentBatches {
    batches: BTreeMap<(BranchId, EventId), (EventId, Bytes)>,
    order: VecDeque<(BranchId, EventId)>,
    bytes: usize,
}

impl RecentBatches {
    /// Adds a durable batch. At most `limit` bytes are kept.
    pub(crate) fn add(&mut self, write: &HistoryWrite, limit: usize) {
        let key = (write.branch, write.node);
        self.bytes += size(&write.events);
        match self.batches.insert(key, (write.next, write.events.clone())) {
            Some((_, replaced)) => self.bytes -= size(&replaced),
            None => self.order.push_back(key),
        }
        while self.bytes > limit.min(MAX_BYTES) {
            let Some(oldest) = self.order.pop_front() else { break };
            if let Some((_, events)) = self.batches.remove(&oldest) {
                self.bytes -= size(&events);
            }
        }
    }

    /// Their estimated size in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The batches that make up `ranges`, up to `max_events` events, if all of them are cached.
    pub(crate) fn read(&self, ranges: &[BranchRange], max_events: usize) -> Option<Events> {
        let mut batches = Vec::new();
        let mut events = 0;
        for range in ranges {
            let mut at = range.begin;
            while at < range.end {
                let (next, bytes) = self.batches.get(&(range.branch, at))?;
                let count = usize::try_from(next.0 - at.0).unwrap_or(0);
                if !batches.is_empty() && events + count > max_events {
                    return Some(Events { batches, next: Some(at) });
                }
                events += count;
                batches.push(bytes.clone());
                at = *next;
            }
        }
        Some(Events { batches, next: None })
    }
}

fn size(events: &Bytes) -> usize {
    events.len() + BATCH_OVERHEAD
}

/// A few seconds of heavy load. Workers need these events with their next task.
const MAX_BYTES: usize = 8 << 20;
/// What a batch takes besides its events. It is about as much as a typical batch has.
const BATCH_OVERHEAD: usize = 384;
