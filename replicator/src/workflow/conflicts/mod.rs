//! The effects of failovers and of conflicts between clusters on a run.

pub mod clock;
pub mod failover;
pub mod fates;
pub mod reapplied;
pub mod rebuild;
