//! This crate keeps no workflow state, decides nothing that two clusters must agree on, and stores nothing: any
//! frontend can serve any call.
//!
//! `rpc` defines the metadata of a method, `rpcs` lists every method on the public port with its handler, and
//! `access_control` defines access control. The services for operators and other clusters are wrapped in [`AuthMiddleware`], which
//! applies it. The frontend itself serves `temporal.api.workflowservice.v1.WorkflowService`.
//!
//! A call arrives as bytes. The `pipeline` resolves the namespace, the cluster that should serve the call
//! ([`redirection`]), and the owning host in that cluster (`routing`). It then either forwards the bytes or calls the
//! handler. The handler decodes and validates the request (`validation`), and calls the shards ([`shards`]) and
//! matching. The result is an encoded response or an error, which only [`errors`] converts to a status.
//!
//! Batch jobs are open runs whose shards ask this host to execute them (`batches`). One kind of job is in `rewinds`.
//!
//! The modules are in reading order.

pub mod errors;
mod response;
pub mod tokens;

mod rpc;

mod access_control;
mod redirection_policy;

mod caller;
mod claim;
mod commands;
mod versions;

pub mod namespaces;
pub mod shards;
pub mod visibility_reader;

mod validation;

mod deployments;
mod rule_compiler;
mod workers;

mod outlook;
pub mod share_lag;
mod shares;
mod task_results;

mod frontend;
mod long_polls;
pub mod metrics;
mod polled_queues;
mod quotas;
mod rates;
mod refused_workers;

mod call_bytes;
mod lease;

mod handlers;
mod rpcs;

pub mod redirection;

mod batch_calls;
mod batch_pace;
mod batch_request;
mod batch_setback;
mod rewinds;

mod batches;
pub mod capabilities;
#[cfg(test)]
mod fake;
mod holding;
mod internal;
mod nexus;
mod permission;
mod pipeline;
mod routing;
mod scheduled_drills;

mod middleware;
pub mod service;

pub use matching::Sharing;

pub use crate::{
    access_control::{AccessControl, Audit, AuditEntry, Authorizer, Origin, OriginResolver, OwnCall},
    caller::requested_force,
    errors::Error,
    frontend::{AllowedDestinations, ClusterInfo, Frontend, Lease, LeaseScope, NoLease, Parts, Peers},
    middleware::{AuthLayer, AuthMiddleware, IsMember},
    namespaces::{Namespaces, Registry},
    nexus::NexusCaller,
    outlook::{Outlook, Outlooks},
    permission::{AUTHOR_HEADER, Rights, Subject},
    rates::Limits,
    redirection_policy::Policy,
    routing::POLL_DRAIN_TIMEOUT,
    scheduled_drills::DRILL_HEADER,
    service::{InternalWorkflowService, RewindService, WorkflowService},
    shards::Shards,
    shares::name_of as queue_name,
    versions::{SERVER_VERSION, SUPPORTED_CLIENTS},
    visibility_reader::VisibilityReader,
};
