//! Compares what the application was told with what the clusters have.

pub(crate) mod convergence;
pub(crate) mod failovers;
mod pauses;
pub(crate) mod rewinds;
pub(crate) mod snapshot;
mod surviving;
pub(crate) mod tally;
