//! Sockets and the layers in front of the services: TLS, authorization, HTTP endpoints, reflection.

pub(crate) mod access_control;
pub(crate) mod coalescing;
pub(crate) mod deadlines;
pub(crate) mod draining;
pub(crate) mod heartbeats;
pub(crate) mod http;
pub mod listen;
pub(crate) mod reflection;
pub(crate) mod security;
pub(crate) mod web;
