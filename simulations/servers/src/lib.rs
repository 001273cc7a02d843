//! This crate opens no socket, starts no thread, and reads no clock but that of a paused runtime.
//!
//! It runs the real code of whole clusters (`cluster`) in a simulated world: a network of in-memory byte streams, disks that are
//! slow, fail and lose what was not synced, skewed clocks, and processes that crash. A scenario file says what happens there. A user
//! writes it, or the [`generator`] draws it from a seed. The steps, the load and the audit of a scenario are those of
//! `scenario_runner`. This crate adds the checks that need to see the databases.
//!
//! Modules in reading order.

pub mod generator;

pub mod store;

mod ledger;
mod trace;

mod gate;
mod network;
mod wire;

mod callbacks;
mod clock;
mod configuration;
mod datagrams;
mod host;
mod shell;

mod checks;
mod world;

pub mod methods;
pub mod run;

pub use cli::scenarios::load as load_scenario;
pub use replicator::probes;

/// A poisoned lock is safe to use: a panic ends the world.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
