//! Worker versioning: which version of workers has a run.

pub mod builds;
pub(crate) mod overrides;
pub(crate) mod versioning;
