//! The steps of a disaster recovery drill. They use only gRPC services, so a command and a server run the same code.
//!
//! A drill (`execution`) fails namespaces over and back (`trial`, `failovers`, `evacuations`). Meanwhile it signals a probe
//! workflow in each namespace, and counts the signals afterwards (`probe`). Any cluster stores the `evidence` that it reports
//! (`progress`).

mod evacuations;
pub mod evidence;
pub mod execution;
mod failovers;
mod probe;
pub mod progress;
pub mod sites;
mod trial;
pub mod window;
