//! Sockets and the layers in front of the services: TLS, access control, deadlines, heartbeats and reflection.

pub mod access_control;
pub mod coalescing;
pub mod deadlines;
pub mod draining;
pub mod heartbeats;
pub mod listen;
pub mod reflection;
pub mod security;
