//! Checksums by which two clusters compare a run.

pub mod checksums;
pub mod digest;
pub mod summary;
