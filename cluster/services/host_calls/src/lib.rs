//! Routing between the hosts of a cluster. This crate serves no call and makes no decision about one. It finds the host
//! that owns a workflow, a task queue or a singleton job, and sends calls there: either as the same bytes to the same
//! method, like calls between clusters, or as one of the few internal calls ([`proto::meridian::internal::v1`]).
//!
//! The member list comes from [`membership`] and may be briefly stale. A host that receives a misrouted call therefore
//! rejects it ([`HostCallError`]), and the caller looks up the owner and retries.

pub mod calls;
mod error;
mod host;
mod keys;
mod partition_counts;
mod partitions;
mod rings;
pub mod wire;

pub use membership::Service;

pub use crate::{
    error::{HostCallError, MOVED, POLL_REDIRECT, is_moved, poll_redirect_target},
    host::{Dial, Host, WORKFLOW_SERVICE},
    partition_counts::{PartitionCounts, Partitions, ROOT},
    rings::{Hosts, Owner},
};
