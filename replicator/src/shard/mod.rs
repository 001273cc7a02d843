//! The shard: a single state machine that is the endpoint of the protocol. [`crate::io`] is its entire external
//! interface.
//!
//! Each folder is a component. Its fields are private to the folder, and the rest of the shard calls its methods. No
//! component knows [`Shard`]: it takes what it reads as arguments, queues its I/O in the storage and the timers, and returns
//! what concerns another component.
//!
//! - `storage`: ownership, the reads and writes in flight, and the outputs that wait for a write;
//! - `workflows`: the workflow cache, and the turns in which a workflow's work is decided;
//! - `outbound`: calls to other workflows, Nexus requests and archival;
//! - `sender` and `receiver`: replication to and from peers;
//! - `quarantine` and `tombstones`: peers' tasks that cannot be applied, and removed runs;
//! - `recovery` and `erasure`: how a restored store rejoins, and when runs leave the store;
//! - `failover`: what a namespace waits for when its active cluster changes.
//!
//! The modules below are in three groups: the components, the types that they exchange, and the methods of [`Shard`], which
//! route between the components. Begin with `shard` (the inputs), `turns` and `commits`.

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

mod decisions;
mod in_flight;
mod metadata;
mod old_records;
mod restore;
mod rollback;
mod soft_deletion;
mod status;
mod timers;
mod work;

mod commits;
mod erasing;
mod joining;
mod lifecycle;
mod namespace_status;
mod outbound_work;
mod pausing;
mod promoting;
mod quarantining;
mod receiving;
mod repairing;
mod sending;
#[expect(clippy::module_inception, reason = "the type that the module is named after")]
mod shard;
mod slots;
mod sync_replication;
mod tasks;
mod timeouts;
mod turns;

pub use shard::Shard;
pub use status::{CacheStats, ConfirmationStatus, NamespaceStatus, PeerReplicationStatus, ReplicaStatus, Unreplicated};

#[cfg(test)]
mod tests;
