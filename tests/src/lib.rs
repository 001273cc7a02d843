//! Shared support for tests that need real processes: servers, SDKs, the command line and raw clients.
//!
//! - [`provision`]: the published SDKs, CLI and dev server, installed by the test run itself.
//! - [`config`], [`launch`], [`server`], [`process`], [`proxy`]: the harness, in the folder `harness`. Only the harness
//!   writes a configuration file, starts a server or a witness, and cuts a link.
//! - The topologies, which describe their servers to the harness: [`dev`], the development servers; [`pair`], two
//!   single-process clusters; [`quorum`], a pair with a witness; [`secured`], a pair that authenticates callers;
//!   [`apart`], one multi-process cluster; [`regions`], two of those; [`relay`], two clusters that pass for one.
//! - [`stores`], [`certificates`], [`tokens`]: databases, indexes and credentials prepared for the servers.
//! - [`written`], [`pages`]: each host's writes, as recorded by its database; a server's HTTP endpoints and metrics.
//! - [`ui`], [`browser`]: the published Web UI in front of a server, and a browser that reads it.
//! - [`sdk`]: the Python and the TypeScript SDK behind one line protocol; [`cli`]: the command lines.
//! - [`raw`], [`request`]: the public API without an SDK; [`load`]: a load that survives server restarts; [`wait`]:
//!   waiting for a condition with a deadline.
//!
//! Everything here panics instead of returning errors. Nothing measures
//! time: the deadlines only keep a broken server from hanging the run.

pub mod apart;
pub mod browser;
pub mod certificates;
pub mod cli;
pub mod dev;
mod harness;
pub mod hook;
pub mod load;
pub mod pages;
pub mod pair;
pub mod provision;
pub mod quorum;
pub mod raw;
pub mod regions;
pub mod relay;
pub mod request;
pub mod sdk;
pub mod secured;
pub mod stores;
pub mod tokens;
pub mod ui;
pub mod wait;
pub mod written;

pub use harness::{config, launch, process, server};
pub use scratch_ports::proxy;
