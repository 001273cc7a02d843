//! Workflow tasks: the pending one, speculative ones, and those that fail.

pub mod problems;
pub(crate) mod speculative;
pub(crate) mod task_failure;
pub(crate) mod transient;
pub mod workflow_task;
