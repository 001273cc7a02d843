//! Human-readable reports of a run.

pub mod excerpt;
pub mod page;
