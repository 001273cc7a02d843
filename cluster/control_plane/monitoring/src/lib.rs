//! Observes a deployment, and tells people. The verdicts on these observations are in the crate `health`.
//!
//! A cluster knows whether its peers answer (`heartbeats`), how far each is behind (`lags`), and whether their clocks agree
//! with its own (`clock_trust`). `notifications` tells people and programs, `drills` stores and schedules drills, and `doctor`
//! collects all observations for a diagnosis.

pub mod clock_trust;
pub mod doctor;
pub mod drills;
pub mod heartbeats;
pub mod lags;
pub mod notifications;
