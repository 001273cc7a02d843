//! The identities that the server writes into events of its own.

/// The identity of the server.
pub(crate) const SERVER: &str = "history-service";

/// The identity of the server when a run gives way to a reset.
pub(crate) const RESETTER: &str = "history-resetter";
