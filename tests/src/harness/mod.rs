//! The one way in which the Rust tests and the benchmarks configure, start, stop and disconnect servers.
//!
//! A [`config::Config`] is an example from `deploy` with some changes. A [`launch::Launch`] adds the command line and the
//! sign of readiness, and starts a [`server::Server`], which owns a [`process::Process`]. A [`crate::proxy::Proxy`] is a link
//! between two servers. The harness knows no topology: each topology describes its servers in these terms.

pub mod config;
pub mod launch;
pub mod process;
pub mod server;
