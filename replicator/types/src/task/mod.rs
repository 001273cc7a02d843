//! Tasks: what remains to be done after a transaction, and in which order.

pub mod key;
pub mod kind;
mod offer;
mod overflow;
pub mod quarantined;
pub mod removal;
mod stored;

pub use key::{Category, TaskKey};
pub use kind::{
    HistoryReplicationTask, HistoryTask, OutdatedDispatch, Overflow, ReplicationTask, TaskKind, TimerTask,
    TransferTask, WrittenBatch,
};
pub use offer::{DispatchQueue, Offer};
pub use overflow::{overflow_position, overflow_range};
pub use quarantined::Quarantined;
pub use removal::{ExpiredBranch, Removal, Tombstone};
pub use stored::MalformedTask;
