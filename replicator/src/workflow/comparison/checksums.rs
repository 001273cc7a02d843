//! A checksum of the events on each branch of a run. It is updated with every batch, so that two clusters can compare
//! histories without reading them.

use alloc::vec::Vec;

use crate::history::{HistoryBatch, content};

/// The checksums of the stored events, by branch index. A draft's batches are added when the draft is closed.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct BranchChecksums(Vec<u64>);

impl BranchChecksums {
    /// Read from storage.
    #[must_use]
    pub fn new(checksums: Vec<u64>) -> Self {
        Self(checksums)
    }

    /// The checksums of all branches.
    #[must_use]
    pub fn all(&self) -> &[u64] {
        &self.0
    }

    /// Add a batch to a branch's checksum.
    pub fn add(&mut self, branch: usize, batch: &HistoryBatch) {
        let sum = self.get(branch).wrapping_add(content::content_hash(batch.bytes()));
        self.set(branch, sum);
    }

    /// Recompute a branch's checksum from all of its batches.
    pub fn recompute(&mut self, branch: usize, batches: &[HistoryBatch]) {
        self.set(branch, content::sum(batches));
    }

    /// Derive the checksum of a new fork from that of branch `from`, whose batches after the fork point are `after_fork`.
    pub fn fork(&mut self, from: usize, branch: usize, after_fork: &[HistoryBatch]) {
        let sum = self.get(from).wrapping_sub(content::sum(after_fork));
        self.set(branch, sum);
    }

    fn get(&self, branch: usize) -> u64 {
        self.0.get(branch).copied().unwrap_or_default()
    }

    fn set(&mut self, branch: usize, sum: u64) {
        if self.0.len() <= branch {
            self.0.resize(branch + 1, 0);
        }
        self.0[branch] = sum;
    }
}
