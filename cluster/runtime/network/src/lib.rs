//! Sockets and the layers in front of the services: TLS, access control, deadlines and reflection.

pub mod access_control;
pub mod coalescing;
pub mod deadlines;
pub mod draining;
pub mod lingering;
pub mod listen;
pub mod reflection;
pub mod security;
