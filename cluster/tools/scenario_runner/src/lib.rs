//! Runs a scenario on a [`Testbed`], which is simulated or real. Both get the same steps, load and measurements.
//!
//! ```text
//!  built-in clients and workers --+
//!                                 +--> gateway --> balancer --> clusters <-- injector <-- steps
//!  the user's SDKs ---------------+       | records what was acknowledged        ^
//!                                         +--> audit: compares it with ----------+ their histories
//! ```
//!
//! This crate opens no socket and reads only tokio's clock. It knows the clusters only by their gRPC services.

mod application;
mod attempts;
mod audit;
mod balancer;
mod client;
mod context;
mod events;
mod gateway;
mod injector;
mod namespaces;
mod operator;
pub mod options;
mod outcome;
mod pictures;
mod procedures;
mod readiness;
pub mod report;
mod rewind;
mod run;
mod settings;
mod shared;
mod steps;
pub mod sweep;
mod testbed;
mod timeline;
mod traffic;
mod triggers;
mod verdict;
mod way_back;

pub use crate::{
    application::workflow::NAME as APPLICATION,
    balancer::Balancer,
    gateway::Gateway,
    injector::Injector,
    outcome::{Failure, FailureKind, Outcome},
    readiness::until_ready,
    run::Run,
    testbed::{Acknowledged, Endpoint, Health, NEEDS_SIMULATION, Replacement, Testbed, Write},
};
