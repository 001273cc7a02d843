//! This crate keeps no workflow state, decides nothing that two clusters must agree on, and stores nothing: any
//! frontend can serve any call.
//!
//! `rpc` defines the metadata of a method, `rpcs` lists every method on the public port with its handler, and
//! `entrance` defines access control. The services for operators and other clusters are wrapped in [`Door`], which
//! applies it. The frontend itself serves `temporal.api.workflowservice.v1.WorkflowService`.
//!
//! A call arrives as bytes. The `pipeline` resolves the namespace, the cluster that should serve the call
//! ([`redirection`]), and the owning host in that cluster (`routing`). It then either forwards the bytes or calls the
//! handler. The handler decodes and validates the request (`validation`), and calls the shards ([`shards`]) and
//! matching. The result is an encoded response or an error, which only [`errors`] converts to a status.
//!
//! Batch jobs are open runs whose shards ask this host to execute them (`batches`).
//!
//! The modules are in reading order.

mod answer;
pub mod errors;
pub mod tokens;

mod rpc;

mod entrance;
mod redirection_policy;

mod caller;
mod claim;
mod commands;
mod versions;

pub mod lists;
pub mod namespaces;
pub mod shards;

mod validation;

mod deployments;
mod rule_texts;
mod workers;

mod frontend;
mod long_polls;
pub mod metrics;
mod rates;
mod refused_workers;

mod lease;

mod handlers;
mod rpcs;

pub mod redirection;

mod batches;
pub mod capabilities;
#[cfg(test)]
mod fake;
mod inside;
mod nexus;
mod permission;
mod pipeline;
mod routing;

mod door;
pub mod service;

pub use crate::{
    door::{Door, Doors},
    entrance::{Audit, Decider, Deed, Entrance, Origin, Origins},
    errors::Error,
    frontend::{About, Allowed, Clock, Frontend, Lease, NoLease, Parts, Peers, Uuids},
    lists::Lists,
    namespaces::{Namespaces, Registry},
    nexus::Asker,
    permission::Subject,
    rates::Limits,
    redirection_policy::Policy,
    routing::LAST_WORD,
    service::{InsideService, WorkflowService},
    shards::Shards,
    versions::{SERVER_VERSION, SUPPORTED_CLIENTS},
};
