//! The identities that the server writes into the events that it creates itself.

/// The identity of the server.
pub(crate) const SERVER: &str = "history-service";

/// The identity of the server when a run is superseded by a reset.
pub(crate) const RESETTER: &str = "history-resetter";
