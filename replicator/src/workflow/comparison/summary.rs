//! The values by which two clusters compare a run. They come from its record alone, without reading items or history.

use alloc::{
    string::{String, ToString},
    vec::Vec,
};

use bytes::Bytes;
use prost::Message;
use proto::meridian::persistence::v1 as wire;

use crate::{time::Timestamp, version::VersionHistories, workflow::state::encoding::MalformedRun};

/// The checksums of a stored run. They are equal in clusters that hold the same data, regardless of the order of
/// arrival.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Summary {
    /// Digest of the replicated state.
    pub state_digest: u64,
    /// 1 running, 2 zombie, 3 closed.
    pub phase: i32,
    /// `temporal.api.enums.v1.WorkflowExecutionStatus`.
    pub status: i32,
    /// Each branch's version history and event checksum, sorted by version history.
    pub branches: Vec<(String, u64)>,
    /// Index of the current branch in `branches`.
    pub current: usize,
    /// When the run closed.
    pub close_time: Option<Timestamp>,
    /// Whether it waits for its erasure. In this alone, equal clusters may differ.
    pub is_hidden: bool,
}

impl Summary {
    /// Summarise a run's record.
    ///
    /// # Errors
    ///
    /// [`MalformedRun`], naming the part that cannot be read.
    pub fn from_record(record: Bytes) -> Result<Self, MalformedRun> {
        let record = wire::Run::decode(record).map_err(|_| MalformedRun("record"))?;
        let histories = VersionHistories::from_wire(&record.histories.unwrap_or_default());
        let histories = histories.ok_or(MalformedRun("version histories"))?;
        let checksums = record.contents.into_iter().chain(core::iter::repeat(0));
        let versions = histories.all().iter().map(|history| history.versions.to_string());
        let mut branches: Vec<(String, u64)> = versions.zip(checksums).collect();
        branches.sort();
        let current = histories.current().versions.to_string();
        Ok(Self {
            state_digest: record.digest,
            phase: record.phase,
            close_time: record.close.as_ref().map(|close| Timestamp(close.time)),
            is_hidden: record.hidden != 0,
            // The record of an open run has no status.
            status: record.close.map_or(1, |close| close.status),
            current: branches.iter().position(|(versions, _)| *versions == current).unwrap_or_default(),
            branches,
        })
    }
}
