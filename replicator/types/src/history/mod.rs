//! Workflow history: events, the batches in which they were written, and the branches that contain them.

pub mod batch;
pub mod branch;
pub mod content;
pub mod event;
pub mod event_range;

pub use batch::HistoryBatch;
pub use branch::Branch;
pub use event_range::{EventRange, LoadedRanges};
