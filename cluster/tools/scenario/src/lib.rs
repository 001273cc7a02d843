//! Scenario files: what they say, and how they are read and written. This crate runs nothing.
//!
//! Every part prints as the YAML from which it is read. `schema.json` describes the same format for editors.

mod deployment;
mod drawing;
mod expectation;
mod fault;
mod fields;
mod file;
mod notation;
mod operation;
mod step;
#[cfg(test)]
mod tests;
mod workload;

pub use crate::{
    deployment::{Cluster, Deployment, manual_policy},
    expectation::{Check, Counter, Expectation},
    fault::{Fault, Faults, Target},
    file::Scenario,
    operation::{Call, Failover, Operation, Request, Selector},
    step::{Action, Condition, Event, Step, parse_fault},
    workload::{Instruction, Load},
};

/// The JSON Schema of a scenario file.
pub const SCHEMA: &str = include_str!("../schema.json");
