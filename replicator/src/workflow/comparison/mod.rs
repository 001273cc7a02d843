//! Checksums by which two clusters compare a run.

pub mod contents;
pub mod digest;
pub mod summary;
