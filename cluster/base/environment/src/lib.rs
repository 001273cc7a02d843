//! Time, chance and background tasks, as arguments.
//!
//! No part of the server reads a clock, generates random numbers or spawns a task by itself; the lints check that
//! (`clippy.toml`). Each part is given these functions instead. A simulator can then supply another clock, and kill a process
//! by dropping its tasks. The package `adapters` has the real functions.

mod backoff;

use std::{pin::Pin, sync::Arc, time::Duration};

use replicator_types::time::Timestamp;
use uuid::Uuid;

pub use crate::backoff::Backoff;

/// Returns the current time. The wall clock may jump.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Reads a monotonic clock that keeps running while the machine is suspended.
pub type MonotonicClock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// Returns a random UUID.
pub type Uuids = Arc<dyn Fn() -> Uuid + Send + Sync>;

/// A background task.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Spawns a background task.
pub type Spawner = Arc<dyn Fn(Task) + Send + Sync>;
