//! Human-readable reports of a run.

pub mod page;
pub mod story;
