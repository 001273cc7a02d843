//! The workers that were made to evict a run from their cache (`request/stale_cache.rs`).

use alloc::vec::Vec;

use proto::meridian::persistence::v1 as wire;

use crate::{version::FailoverVersion, workflow::comparison::digest::Digest};

/// The latest workers that evicted the run under one failover version. A worker is known by its sticky queue, or
/// by its identity if it failed a task.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Evictions {
    version: FailoverVersion,
    workers: Vec<u64>,
}

impl Evictions {
    /// Whether the worker has evicted the run under this version.
    #[must_use]
    pub fn contains(&self, version: FailoverVersion, sticky_queue: &str) -> bool {
        self.version == version && self.workers.contains(&hash(sticky_queue))
    }

    pub(in crate::workflow) fn add(&mut self, version: FailoverVersion, sticky_queue: &str) {
        if self.version != version {
            *self = Self { version, workers: Vec::new() };
        }
        self.workers.drain(..self.workers.len().saturating_sub(MAX_WORKERS - 1));
        self.workers.push(hash(sticky_queue));
    }

    pub(in crate::workflow) fn from_wire(stored: Option<wire::Evictions>) -> Self {
        let wire::Evictions { version, workers } = stored.unwrap_or_default();
        Self { version: FailoverVersion(version), workers }
    }

    pub(in crate::workflow) fn to_wire(&self) -> Option<wire::Evictions> {
        (!self.workers.is_empty()).then(|| wire::Evictions { version: self.version.0, workers: self.workers.clone() })
    }
}

fn hash(sticky_queue: &str) -> u64 {
    Digest::new("worker").text(sticky_queue).finish()
}

/// A worker that drops out of the list is made to evict the run again.
const MAX_WORKERS: usize = 16;
