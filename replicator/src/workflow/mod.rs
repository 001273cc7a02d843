//! One workflow run: its state, the one function that changes it, and the requests of callers and workers.

pub mod activities;
pub mod chains;
pub mod comparison;
pub mod conflicts;
pub mod external;
pub mod kinds;
pub mod messages;
pub mod nexus;
pub mod state;
pub mod tasks;
pub mod transaction;
pub mod versions;
pub mod views;
pub mod workflow_tasks;

mod api_values;
mod command;
pub mod copies;
pub mod failure;
pub(crate) mod identity;
pub mod repair;
pub mod request;
pub mod resets;
pub mod retry;

pub use kinds::ExecutionKind;
pub use state::{apply::ApplyError, mutable_state::MutableState};
pub use transaction::{close::ClosedDraft, transition::EventMeta};

#[cfg(test)]
mod tests;
