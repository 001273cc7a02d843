//! The effects of failovers and of conflicts between clusters on a run.

pub(crate) mod activity_outcomes;
pub mod buffered_events;
pub mod clock;
pub mod compensations;
pub mod evictions;
pub mod failover;
pub mod input_outcomes;
pub(crate) mod losses;
mod origins;
pub mod reapplied;
pub mod rebuild;
pub mod settings;
pub mod verdict;
