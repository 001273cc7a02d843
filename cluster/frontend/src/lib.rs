//! This crate keeps no state of a workflow, decides nothing that two clusters must agree on, and stores nothing: any
//! frontend answers any call.
//!
//! `rpc` says what is known of a method, `rpcs` lists every method at the public port with its handler, and
//! `entrance` says what a caller passes before it is answered. The services of operators and of other clusters stand
//! behind a [`Door`], which asks there. The frontend itself is `temporal.api.workflowservice.v1.WorkflowService`. A call arrives as bytes. The `pipeline` finds the namespace, the cluster where the call belongs ([`redirection`]), and the host
//! there (`routing`). It either forwards the bytes, or calls the handler. That decodes and checks the request
//! (`validation`), and asks the shards ([`shards`]) and matching. The answer is bytes, or a refusal, which only
//! [`errors`] turns into a status.
//!
//! Batch jobs are open runs whose shards ask this host to carry them out (`batches`).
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
