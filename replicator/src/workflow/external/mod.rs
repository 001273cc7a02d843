//! Child workflows, and signals and cancel requests to other workflows.

pub mod external_request;
pub mod lost_children;
mod orphans;
pub mod pending;
pub mod revocation;
mod rewinds;
pub mod signal_ids;
