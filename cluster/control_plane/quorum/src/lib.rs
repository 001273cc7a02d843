//! This crate has no clock, socket, disk or task: a [`Member`] consumes inputs and produces outputs, so a simulator can
//! run it.
//!
//! The members of a quorum, one per cluster plus optional witnesses, jointly decide where a namespace is active if its
//! policy says so. Their decisions form a Raft log (crate `raft`), and [`Decisions`] is its state machine. So two
//! clusters are never assigned the same workflow ID. Of a split namespace, all that follows applies to each cluster's
//! share ([`governed`]).
//!
//! # Leases
//!
//! A cluster that was replaced may not know it. So a cluster serves callers only while it holds a lease, and the log
//! takes a namespace from it only after that lease has expired:
//!
//! - The cluster periodically requests a lease from every member. A member that grants it guarantees not to support any
//!   takeover from that cluster for [`timing::LEASE`]. Grants from a majority form the lease. The cluster counts from
//!   when it sent the request, the members from when they responded, each on a monotonic clock ([`MonotonicTime`]).
//! - An entry that takes a namespace from a cluster without its consent is a *forced takeover*. A member does not
//!   append such an entry while that cluster holds its grant, and afterwards grants nothing to that cluster until it
//!   has applied the log that far.
//!
//! Any two majorities intersect. So when a forced takeover commits, no earlier lease is still valid, and none is
//! granted afterwards. A reachable cluster *steps down* instead: it stops serving the namespace, and no lease has to
//! expire.
//!
//! The modules are in reading order.

pub mod peer;

pub mod timing;

pub mod policy;

mod blame;
pub mod command;
pub mod decisions;
#[cfg(test)]
mod decisions_tests;
mod earlier_rules;
pub mod governed;
mod invariants;
pub mod journal;
mod transitions;

pub mod in_sync;
#[cfg(test)]
mod in_sync_tests;
#[cfg(test)]
mod moves_tests;
mod replica_choice;

mod entry;
mod wire;

mod log;

mod leases;
mod reports;

mod links;
mod observed;

mod evaluation;
#[cfg(test)]
mod evaluation_tests;
mod pending_failover;
mod protection;
mod rebuilding;
mod roster;
#[cfg(test)]
mod roster_tests;
mod stored;

pub mod lease_state;

mod delegation;
mod leadership;
mod proposals;
mod records;
mod replica_watch;
mod step_downs;
mod suggestions;

pub mod member;
#[cfg(test)]
mod network_tests;

pub use crate::{
    command::{Accept, Action, Command, MovedIds, SetClusters, SetSyncReplica},
    decisions::Decisions,
    evaluation::Finding,
    governed::{ClusterList, Governed, Ownership, Share},
    in_sync::Enforced,
    journal::{JournalEntry, Kind, Loss},
    lease_state::{Denied, LeaseState},
    member::{Confirmation, Identity, Member, Unlogged, outbox::Output},
    peer::{Group, MemberId, Peer, Rules},
    policy::{Durability, Mode, Policy},
    protection::Unprotected,
    rebuilding::{Founder, Remains},
    reports::{ClusterFault, NamespaceStatus, Obstacle, Report},
    stored::{StoredLog, belonged_to_group, forgotten_state},
    timing::MonotonicTime,
    wire::Malformed,
};
