//! This crate decides nothing. It performs the I/O of [`replicator::shard::Shard`]: requests and replies, reads and
//! writes of the store, dispatches to matching, frames to and from peers, and the clock.
//!
//! [`History`] is the handle for the other parts of the process. Each shard in `shards` has a task that owns it
//! (`driver`). `streams` dials peers and serves their streams, in the form of `stream_wire`. `peer_history` fetches
//! missing events, and `temporal` translates them for Temporal peers. `recent` caches what was just written, so that it is not
//! read again. `watches` wakes callers that wait for a run to change, and `outcomes` counts closed runs. `router` forwards external requests between
//! workflows. `budgets` divides a host's memory among its uses, `memory` among its shards, and `byte_budget` among
//! the calls of namespaces. `quarantine` has the operators' requests about tasks that
//! could not be applied. `ports` has what the shards need from the process, and `event` the messages that a shard's
//! task receives. `inbox` spares idle shards repeated questions, and `ownership` notices when another host has taken
//! one. `admission` orders and sheds calls under overload, and `health` and `health_checks` answer
//! the quorum's check.

mod admission;
mod budgets;
mod byte_budget;
mod driver;
mod endpoint;
mod event;
mod health;
mod health_checks;
mod history;
mod inbox;
mod memory;
mod outcomes;
mod ownership;
mod page;
mod peer_history;
mod ports;
mod quarantine;
mod recent;
mod repairs;
mod restarts;
mod router;
mod scans;
mod shards;
mod stream_wire;
mod streams;
mod temporal;
mod watches;

pub use admission::{Admission, AdmissionStats, BUSY_SLOTS, Permit, Priority};
pub use budgets::Budgets;
pub use byte_budget::{Account, ByteBudget, CallKind, Reservation};
pub use endpoint::{Endpoint, ForTemporal};
pub use health::{CheckedNamespace, ShardHealth};
pub use history::History;
pub use memory::Memory;
pub use outcomes::RunOutcomes;
pub use page::Events;
pub use ports::{
    AcquireReason, Archiver, ByteCounter, Checkpoints, Claim, OutboundSender, Ports, RemoteCall, TaskSink,
};
pub use streams::compression::unpack as unpack_frames;
pub use watches::{Ended, RunWatch};
