//! The calls that a migration makes to a Temporal cluster. The server and the CLI share them.
//!
//! This crate changes nothing in Meridian, and opens no connection of its own. The modules are in reading order.

mod client;

mod holdups;
mod runs;
mod system_workflows;

pub use self::{
    client::{Client, Connection, Credentials, server_of, with_retries},
    runs::{OPEN_RUNS, RunPage, runs_query},
    system_workflows::{HandoverState, HandoverTerms},
};
