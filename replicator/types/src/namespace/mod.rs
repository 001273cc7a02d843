//! Namespaces: their settings, which cluster may write for them, and how that changes.
//!
//! Every rule is a function of the record, the request and the known clusters. The result is data: the new record, and
//! whether peers get it ([`Change`]); or a [`Refusal`], and nothing has changed.

pub mod closed_runs;
pub mod record;
pub mod refusal;

pub mod archival;
pub mod federation;

pub mod collision;

pub mod register;
pub mod removal;
pub mod update;

pub mod search_attributes;

pub mod handover;
pub mod recovery;

pub mod merge;
pub mod replication;
pub mod stored;

pub use closed_runs::ClosedRuns;
pub use collision::Collision;
pub use federation::Federation;
pub use handover::{Handover, Kept, Outcome, Step, Terms};
pub use record::{Archival, Carried, Namespace, NamespaceState, Pause, ReplicationState};
pub use refusal::Refusal;

use proto::temporal::server::api::enums::v1::NamespaceOperation;

/// The result of an operation, to be written in one transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The record.
    pub namespace: Namespace,
    /// The kind of change that peers are sent; `None` when they are sent nothing.
    pub publish: Option<NamespaceOperation>,
}

#[cfg(test)]
mod tests;
