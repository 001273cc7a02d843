//! The records of the control plane that every cluster stores whole. [`document`] replicates one, and each other module
//! says how two copies of its record merge.

pub mod canaries;
pub mod clock_skews;
pub mod document;
pub mod drill_schedules;
pub mod evacuations;
pub mod failover_log;
pub mod scrubs;
pub mod temporary_moves;
pub mod verifications;
