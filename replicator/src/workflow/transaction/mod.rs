//! Turns the changes to one workflow into one store transaction.

pub mod changes;
pub mod close;
pub mod draft;
mod growth;
pub mod limits;
mod milestones;
pub mod postponed;
mod size;
mod state_limit;
pub mod surroundings;
pub mod task_ids;
pub mod transition;
