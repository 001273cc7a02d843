//! Shared support for tests that need real processes: servers, SDKs, the command line and raw clients.
//!
//! - [`provision`]: the published SDKs, CLI and dev server, installed by the test run itself.
//! - [`process`], [`ports`], [`server`], [`pair`], [`apart`], [`regions`]: a process that never outlives the test;
//!   ports for it; Meridian and the real dev server as such processes; two single-process clusters; one multi-process
//!   cluster; two multi-process clusters.
//! - [`secured`], [`certificates`], [`tokens`]: two TLS-only clusters, and the credentials used with them.
//! - [`stores`]: databases and indexes prepared for the servers.
//! - [`proxy`]: a link between two servers that can be cut; [`relay`]: two clusters that pass for one.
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
pub mod hook;
pub mod load;
pub mod pages;
pub mod pair;
pub mod process;
pub mod provision;
pub mod proxy;
pub mod quorum;
pub mod raw;
pub mod regions;
pub mod relay;
pub mod request;
pub mod sdk;
pub mod secured;
pub mod server;
pub mod stores;
pub mod tokens;
pub mod ui;
pub mod wait;
pub mod written;
