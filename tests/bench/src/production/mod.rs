//! Benchmarks of the production shape: several processes, hundreds of shards, PostgreSQL and a replica.

pub(crate) mod comparison;
pub(crate) mod overload;
pub(crate) mod shapes;
pub(crate) mod soak;

mod cost;
mod database;
mod deployment;
mod temporal;
mod workload;
