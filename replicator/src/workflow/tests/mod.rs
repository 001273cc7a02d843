//! Tests that take runs through whole transactions, in an active cluster and in a passive one.

mod cluster;
mod convergence;
mod flush;
mod peers;
mod rare_cases;
mod refusals;
mod requests;
mod states;
mod tasks;
