//! Activities: their state, their attempts, operator commands, and the replication of attempts.

pub mod activity;
pub(crate) mod activity_attempt;
pub(crate) mod activity_close;
pub mod activity_control;
pub mod control_state;
pub(crate) mod rules;
pub mod sync_activity;
