//! Signals and updates.

pub mod signal;
pub mod update;
pub mod updates_in_memory;
