//! Worker versioning: which worker version a run is assigned to.

pub mod builds;
pub(crate) mod overrides;
pub(crate) mod versioning;
