//! What a cluster knows of its peers: whether they answer (`heartbeats`), how far each is behind (`lags`), and whether their
//! clocks agree with this cluster's (`clock_trust`).

pub mod clock_trust;
pub mod heartbeats;
pub mod lags;
