//! A cluster's certificates: loaded, used, and reloaded without closing connections.
//!
//! The files that a configuration names are read at startup, and every problem is reported with its key. Later they are
//! checked periodically. New certificates are used for new connections. If they are unusable, nothing changes. A
//! connection keeps the certificate with which it began.
//!
//! This crate opens no listener, dials nothing and spawns nothing by itself. It reads the clock only to check the
//! validity of certificates. It does not know what is sent over its connections.

mod certificate;
mod client;
mod handshakes;
mod log_limiter;
mod material;
mod refusal;
mod reload;
mod server;

pub use crate::{
    certificate::Names,
    client::{Client, Clients, TlsStream},
    handshakes::{Caller, Handshakes, OnRefused, TlsConnection},
    log_limiter::LogLimiter,
    material::Expiry,
    refusal::{Reason, reason},
    reload::{RefreshOutcome, Reloadable},
    server::Server,
};
