//! One workflow run: its state, the one function that changes it, and what callers and workers may ask of it.

pub mod activity;
pub mod activity_control;
pub mod apply;
pub mod begin;
pub mod builds;
pub mod clock;
pub mod close;
pub mod contents;
pub mod digest;
pub mod draft;
pub mod execution;
pub mod fates;
pub mod kinds;
pub mod lifetime;
pub mod limits;
pub mod lineage;
pub mod mutable_state;
pub mod nexus;
pub mod options;
pub mod outstanding;
mod overrides;
pub mod pause;
pub mod reapplied;
pub mod rebuild;
pub mod schedules;
pub mod signal;
pub mod stored;
pub mod summary;
pub mod sync_activity;
pub mod table;
pub mod task_generation;
pub mod ties;
pub mod timer;
pub mod transition;
pub mod update;
pub mod updates_in_memory;
mod versioning;
mod visibility;
pub mod weight;
pub mod workflow_task;

mod activity_attempt;
mod activity_close;
mod command;
pub mod cron;
pub mod describe;
pub mod dispatch;
pub mod due;
pub mod errand;
pub mod failover;
pub mod failure;
pub mod request;
pub mod reset;
pub mod retry;
mod rules;
mod speculative;
mod standalone;
mod succession;
mod task_failure;

pub use apply::ApplyError;
pub use close::Closed;
pub use mutable_state::MutableState;
pub use transition::EventMeta;

#[cfg(test)]
mod tests;
