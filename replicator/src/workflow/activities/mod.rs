//! Activities: their state, their attempts, what operators do to them, and how attempts are replicated.

pub mod activity;
pub(crate) mod activity_attempt;
pub(crate) mod activity_close;
pub mod activity_control;
pub mod control_state;
pub(crate) mod rules;
pub mod sync_activity;
