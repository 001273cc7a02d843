//! The shard: a single state machine that is the endpoint of the protocol. [`crate::io`] is its entire external
//! interface.
//!
//! Each folder is a component. Its fields are private to the folder, and the rest of the shard calls its methods. The
//! components of replication do not know [`Shard`]: they take what they read as arguments, queue their I/O in the storage
//! and the timers, and return what concerns another component.
//!
//! - `storage`: ownership, the reads and writes in flight, and the outputs that wait for a write;
//! - `workflows`: the workflow cache, and the turns in which a workflow's work is decided;
//! - `outbound`: calls to other workflows, Nexus requests and archival;
//! - `sender` and `receiver`: replication to and from peers;
//! - `quarantine` and `tombstones`: peers' tasks that cannot be applied, and removed runs;
//! - `recovery` and `erasure`: how a restored store rejoins, and when runs leave the store;
//! - `failover`: what a namespace waits for when its active cluster changes.
//!
//! The files at this level route between the components: `shard` (inputs), `lifecycle`, `commits`, `routing`,
//! `tasks` and `timeouts`. The others define the types that the components exchange.

mod erasure;
mod failover;
mod outbound;
mod quarantine;
mod receiver;
mod recovery;
mod sender;
mod storage;
mod tombstones;
mod workflows;

mod in_flight;
mod metadata;
mod restore;
mod status;
mod timers;
mod work;

mod commits;
mod lifecycle;
mod namespace_status;
mod routing;
#[expect(clippy::module_inception, reason = "the type that the module is named after")]
mod shard;
mod tasks;
mod timeouts;

pub use shard::Shard;
pub use status::{CacheStats, ConfirmationStatus, NamespaceStatus, PeerReplicationStatus, ReplicaStatus, Unreplicated};

#[cfg(test)]
mod tests;
