//! The calls that a migration makes to a Temporal cluster. The server and the CLI share them.
//!
//! This crate changes nothing in Meridian, and opens no connection of its own. The modules are in reading order.

mod client;

mod holdups;
mod runs;
mod system_workflows;
mod visibility_queue;

pub use self::{
    client::{Client, Connection, Credentials, is_missing_run, server_of},
    runs::{OPEN_RUNS, RunPage, runs_query},
    system_workflows::{HandoverState, HandoverTerms},
};
