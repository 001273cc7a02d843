//! The one client of graceful and forced failovers.
//!
//! The command line, the console, drills and scenarios call a server through [`Client`]. Evacuations and canaries run inside
//! a server, and use [`Handover`] and [`Move::forced_call`] without a connection. So each rule stands once: which call forces
//! which move, which namespaces move together, and when the outcome of a handover is unknown.

mod client;
mod groups;
mod handover;
mod loss;
mod moves;

pub use self::{
    client::{Client, is_unheard_target, unheard_target},
    groups::{Group, groups_of},
    handover::{Handover, NotMoved, already_handing_over, is_already_handing_over},
    loss::Loss,
    moves::{ForcedCall, Move, parse_placement},
};
