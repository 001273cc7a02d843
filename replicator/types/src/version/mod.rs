//! Failover versions and version histories: which cluster may write, and which cluster wrote each event.

mod base;
pub mod failover;
pub mod format;
pub mod histories;
pub mod history;
mod stored;
pub mod temporal;

pub use crate::ids::FailoverVersion;
pub use base::Base;
pub use failover::{ClusterName, Topology};
pub use histories::VersionHistories;
pub use history::{MalformedVersionHistory, VersionHistory, VersionHistoryItem};
pub use temporal::{Feature, TemporalServer};

/// A range of missing events of a run, with exclusive bounds. A bound is `None` if it is unknown.
pub type Gap = (Option<VersionHistoryItem>, Option<VersionHistoryItem>);
