//! Persistence for a cluster.
//!
//! This crate makes no decisions: it checks conditions and writes what it is given. It reads no clock, generates no id
//! and spawns no task by itself. It keeps no decoded run state. The only part of the stored records that it parses is
//! the search attributes, which visibility queries filter on. It never acknowledges a write that could still be lost.
//!
//! [`Store`] is the contract. Operations and outcomes are types of the core ([`replicator_types::io`]), so that every
//! store can implement them. [`sqlite::open`] serves them from one file or from memory; [`postgres::open`],
//! [`mysql::open`] and [`cassandra::open`] from a database server that several hosts may share. [`visibility::filter`]
//! is the query language for lists and counts, the same for every store. [`conformance`] is the contract as a test
//! suite.

pub mod contract;
mod errors;

pub mod visibility;

mod forward;
mod group;
mod incarnation;
mod listing;
mod page;
mod plan;
mod reads;
mod select;
mod stored_task;
mod table;
mod tree;
mod upgrade;

pub mod copy;
pub mod release;
pub mod switchover;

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

pub use crate::{
    contract::{
        ClusterRecord, HistoryError, HistoryPage, Identity, Listed, MemberRecord, NamespaceRecord, NamespaceTable,
        NamespaceWrite, NamespacesWritten, Node, ScannedRun, Store, StoreFuture, StoredBatch,
    },
    errors::{Failed, Unavailable},
    page::loaded as loaded_branch,
    server::{Address, Fence, PasswordSource, ServerStore, Tls, schema::check_server},
};
