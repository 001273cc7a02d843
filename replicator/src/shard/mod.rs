//! The shard: the protocol's endpoint, one state machine. [`crate::io`] is its whole interface to the world.
//!
//! Each folder is a part. Its fields are private to the folder, and the rest of the shard calls its methods. A part's state
//! never names [`Shard`]; the steps that involve other parts are methods of `Shard` in files of their own.
//!
//! - `storage`: ownership, the reads and writes under way, and the outputs that wait for a write;
//! - `workflows`: the workflow cache, and the turns in which a workflow decides;
//! - `outbound`: calls to other workflows, Nexus requests and archival;
//! - `sender` and `receiver`: replication to and from peers;
//! - `quarantine` and `tombstones`: peers' tasks that cannot be applied, and removed runs;
//! - `failover`: what a namespace waits for when its active cluster changes.
//!
//! The files here route between the parts: `shard` (inputs), `lifecycle`, `commits`, `tasks` and `timeouts`. The others
//! define what the parts pass to each other.

mod failover;
mod outbound;
mod quarantine;
mod receiver;
mod sender;
mod storage;
mod tombstones;
mod workflows;

mod in_flight;
mod status;
mod timers;
mod work;

mod commits;
mod lifecycle;
#[expect(clippy::module_inception, reason = "the type that the module is named after")]
mod shard;
mod tasks;
mod timeouts;

pub use shard::Shard;
pub use status::{Cache, Confirmation, Exposure, Standing};

#[cfg(test)]
mod tests;
