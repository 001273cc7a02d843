//! What tests share that need real processes: servers, SDKs, the command line and raw clients.
//!
//! - [`provision`]: the published SDKs, CLI and dev server, installed by the test run itself.
//! - [`process`], [`ports`], [`server`], [`pair`], [`apart`], [`regions`]: a process that never outlives the test; ports for it;
//!   Meridian and the real dev server as such processes; two of Meridian's clusters that are one process each; one cluster of several processes; two
//!   of those.
//! - [`secured`], [`certificates`], [`tokens`]: two clusters that are reached by TLS alone, and what everybody shows there.
//! - [`stores`]: databases and indexes that are prepared for them.
//! - [`proxy`]: a link between two of them that can be cut.
//! - [`written`], [`pages`]: what each host wrote, as its database saw it; what a server says over HTTP, and what it counts.
//! - [`ui`], [`browser`]: the published Web UI in front of a server, and what a person reads there.
//! - [`sdk`]: the Python and the TypeScript SDK behind one line protocol; [`cli`]: the command lines.
//! - [`raw`], [`request`]: the public API without an SDK; [`load`]: many calls that outlive a server; [`wait`]: waiting for a
//!   condition with a deadline.
//!
//! A test that cannot run has failed, so everything here panics instead of returning errors. Nothing measures time: the
//! deadlines only keep a broken server from hanging the run.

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
pub mod request;
pub mod sdk;
pub mod secured;
pub mod server;
pub mod stores;
pub mod tokens;
pub mod ui;
pub mod wait;
pub mod written;
