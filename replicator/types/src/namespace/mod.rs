//! Namespaces: their settings, their active cluster, and how both change.
//!
//! Every rule is a function of the record, the request and the known clusters. The result is data: either the new
//! record and whether it is replicated ([`Change`]), or a [`Refusal`], in which case nothing has changed.

pub mod closed_runs;
pub mod deletion;
pub mod group;
mod initial_members;
mod snapshot;
pub mod stamps;
pub mod workers;

pub mod record;
pub mod refusal;

pub mod holds;

pub mod archival;
pub mod federation;
pub mod settings;
mod texts;

pub mod collision;

pub mod moves;
pub mod register;
pub mod removal;
pub mod soft_deletion;
pub mod update;

pub mod search_attributes;

pub mod handover;
pub mod recovery;

pub mod merge;
pub mod replication;
pub mod stored;

pub use closed_runs::ClosedRuns;
pub use collision::Collision;
pub use deletion::{Deletion, Fate, Restorable};
pub use federation::Federation;
pub use group::GroupMembership;
pub use handover::{AbandonReason, Handover, HandoverParams, Outcome, Step};
pub use holds::{Hold, Holds};
pub use initial_members::InitialMembers;
pub use moves::Force;
pub use record::{Archival, ExtraConfig, Namespace, NamespaceState, Pause, ReplicationState};
pub use refusal::Refusal;
pub use snapshot::NamespaceSnapshot;
pub use soft_deletion::SoftDeletion;
pub use stamps::Stamps;
pub use workers::WorkerSelection;

use proto::temporal::server::api::enums::v1::NamespaceOperation;

/// The result of an operation, to be written in one transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// The record.
    pub namespace: Namespace,
    /// The operation that is replicated to peers; `None` if the change is not replicated.
    pub publish: Option<NamespaceOperation>,
}

#[cfg(test)]
mod settings_tests;
#[cfg(test)]
mod tests;
