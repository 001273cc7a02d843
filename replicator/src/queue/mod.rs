//! A shard's pending tasks, which wait for a worker, for their fire time, or for this cluster to become active.

pub mod queues;

pub use queues::Queues;
