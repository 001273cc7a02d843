//! The base of a run that shares a history prefix with another run.

use alloc::string::String;

use super::VersionHistoryItem;
use crate::ids::RunId;

/// The run whose history a new run shares.
#[derive(Clone, Debug, PartialEq)]
pub struct Base {
    /// The run.
    pub run: RunId,
    /// Last event that both runs share.
    pub last: VersionHistoryItem,
    /// The request that created the new run.
    pub request_id: String,
}
