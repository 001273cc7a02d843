//! Where a run begins that shares a part of another one's history.

use alloc::string::String;

use super::VersionHistoryItem;
use crate::ids::RunId;

/// The run whose history a new run shares.
#[derive(Clone, Debug, PartialEq)]
pub struct Base {
    /// The run.
    pub run: RunId,
    /// Last event that both have.
    pub last: VersionHistoryItem,
    /// Request that made the new run.
    pub request_id: String,
}
