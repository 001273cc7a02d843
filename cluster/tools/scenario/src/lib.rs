//! Scenario files: what they say, and how they are read and written. This crate runs nothing.
//!
//! Every part prints as the YAML from which it is read. `schema.json` describes the same format for editors.

mod alteration;
mod command_line;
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
    alteration::{Alteration, Table, TableHarm},
    command_line::CommandLine,
    deployment::{Cluster, Deployment, manual_policy},
    expectation::{Check, Counter, Expectation},
    fault::{Fault, Faults, Target},
    file::Scenario,
    operation::{BatchAction, Call, Failover, Operation, Request, Selector},
    step::{Action, Backup, Condition, Damage, Event, Harm, Step, parse_fault},
    workload::{Instruction, Load},
};

/// The JSON Schema of a scenario file.
pub const SCHEMA: &str = include_str!("../schema.json");
