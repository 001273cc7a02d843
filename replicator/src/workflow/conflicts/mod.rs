//! What a failover and a conflict between clusters do to a run.

pub mod clock;
pub mod failover;
pub mod fates;
pub mod reapplied;
pub mod rebuild;
