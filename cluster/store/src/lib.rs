//! What a cluster remembers.
//!
//! This crate never decides: it compares and writes what it is given. It reads no clock, draws no id and spawns no task
//! by itself. It keeps no decoded state of a run. Of the records that it stores it reads only the search attributes, by
//! which lists find runs. And it never acknowledges anything that could still be lost.
//!
//! [`Store`] is the contract. Operations and outcomes are data of the core ([`replicator_types::io`]), so that every
//! store can answer them. [`sqlite::open`] answers them from one file, or from memory, [`postgres::open`],
//! [`mysql::open`] and [`cassandra::open`] from a server that several hosts may share. [`visibility::filter`] is the
//! language of lists and counts, the same for every store. [`conformance`] is the contract as a program.

pub mod contract;

pub mod visibility;

mod forward;
mod group;
mod page;
mod plan;
mod reads;
mod select;
mod stored_task;
mod table;
mod tree;
mod upgrade;

pub mod copy;

mod server;

pub mod cassandra;
pub mod mysql;
pub mod postgres;
pub mod sqlite;

#[cfg(feature = "conformance")]
pub mod conformance;

// For `forward!`, whose callers need not depend on it.
#[doc(hidden)]
pub use replicator_types as types;
pub use server::{Address, Fence, ServerStore, Tls};

pub use contract::{
    Answer, ClusterRecord, Failed, HistoryError, HistoryPage, Identity, MemberRecord, NamespaceRecord, NamespaceTable,
    NamespaceWrite, NamespacesWritten, Node, ScannedRun, Spawner, Store, StoredBatch, Unavailable,
};
