//! The settings of SQLite's connections.

use std::time::Duration;

/// Tuning parameters of a database. The defaults performed best in `examples/commits.rs`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Tuning {
    /// Page size in bytes; applies only when the file is created. A commit writes whole pages, so small pages make
    /// small writes, while large pages hold more rows that are written together.
    pub page_bytes: u32,
    /// WAL size, in pages, that triggers a checkpoint. A page that many transactions write is written to the database
    /// file once per checkpoint, so a long WAL saves most of those writes, but has to be reread after a crash.
    pub checkpoint_pages: u32,
    /// Maximum number of pages in the database. A write that would need more fails as unavailable.
    pub max_pages: Option<u32>,
}

impl Default for Tuning {
    fn default() -> Self {
        Self { page_bytes: PAGE_BYTES, checkpoint_pages: CHECKPOINT_PAGES, max_pages: None }
    }
}

/// How long to wait for another application's lock. The waiting calls then fail as unavailable, and the next write
/// tries again.
pub(crate) const BUSY_TIMEOUT: Duration = Duration::from_secs(1);

/// See [`Tuning::checkpoint_pages`]: 16 MiB, which take a tenth of a second to reread after a crash. Measured: 4 MiB
/// writes a tenth more, and 64 MiB no less.
const CHECKPOINT_PAGES: u32 = 8192;

/// See [`Tuning::page_bytes`]. Measured KB written per workflow of seven transactions, at 1, 10 and 50 concurrent
/// workflows: 89, 38, 24 with pages of 1024 bytes; 121, 50, 27 with 2048; 195, 73, 34 with 4096; 345, 119, 48 with
/// 8192. The work is about the same from 2048 up; below that, ordinary rows do not fit into a page.
const PAGE_BYTES: u32 = 2048;
