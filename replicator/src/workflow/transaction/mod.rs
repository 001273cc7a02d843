//! Turns the changes to one workflow into one store transaction.

pub mod close;
pub mod draft;
mod growth;
pub mod limits;
mod size;
mod state_limit;
pub mod transition;
