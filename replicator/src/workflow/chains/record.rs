//! The chain record: what a run inherits from the earlier runs of its chain, and no event records.
//!
//! The cluster that starts a run computes its record, and replicates it with the first event. It never changes, so every
//! cluster gives the same answer to whether the chain has consumed an input, and to whether a run is an ancestor. Temporal has no
//! such record. So a cluster that receives a run from Temporal together with the close before it derives the consumed inputs itself.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};
use core::time::Duration;

use bytes::Bytes;
use prost::{DecodeError, Message};
use proto::meridian::replication::v1::{self as wire, ConsumedInputs, RunStart, SettingVersions};

use crate::{
    ids::{RunId, TaskId},
    time::Timestamp,
    version::FailoverVersion,
    workflow::comparison::digest::Digest,
};

/// The version and task id of the event that created a run.
pub type StartClock = (FailoverVersion, TaskId);

/// The record of a run. Empty for the first run of a chain, and for a run that an earlier release started or sent.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChainRecord(Option<Arc<wire::ChainRecord>>);

/// Identifies a signal, an update or a pause by the id that its caller gave it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct InputId(pub(in crate::workflow) u64);

/// What one run adds to the record of its successor.
#[derive(Clone, Debug)]
pub(in crate::workflow) struct Contribution {
    /// The run's first event and its resets, oldest first.
    pub(in crate::workflow) starts: Vec<StartClock>,
    /// Whether the run is the first of its chain.
    pub(in crate::workflow) is_first: bool,
    /// Its inputs with the versions of their events, oldest first.
    pub(in crate::workflow) inputs: Vec<(FailoverVersion, InputId)>,
    /// The versions of its settings, including inherited ones.
    pub(in crate::workflow) settings: SettingVersions,
}

impl InputId {
    /// The id of a signal.
    #[must_use]
    pub fn signal(request_id: &str) -> Self {
        Self(Digest::new("signal").text(request_id).finish())
    }

    /// The id of a pause.
    #[must_use]
    pub fn pause(request_id: &str) -> Self {
        Self(Digest::new("pause").text(request_id).finish())
    }

    /// The id of an unpause.
    #[must_use]
    pub fn unpause(request_id: &str) -> Self {
        Self(Digest::new("unpause").text(request_id).finish())
    }

    /// The id of a reset.
    #[must_use]
    pub fn reset(request_id: &str) -> Self {
        Self(Digest::new("reset").text(request_id).finish())
    }

    /// The id of an update.
    #[must_use]
    pub fn update(update_id: &str) -> Self {
        Self(Digest::new("update").text(update_id).finish())
    }
}

impl ChainRecord {
    /// Reads a record that was stored or replicated.
    ///
    /// # Errors
    ///
    /// If the bytes are not a record.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        Ok(Self(if bytes.is_empty() { None } else { Some(Arc::new(wire::ChainRecord::decode(bytes)?)) }))
    }

    /// The stored and replicated form.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.0.as_ref().map_or_else(Bytes::new, |record| record.encode_to_vec().into())
    }

    /// The highest version under which an earlier run consumed the input, if the record has it.
    #[must_use]
    pub fn consumed_under(&self, input: InputId) -> Option<FailoverVersion> {
        let group = self.0.as_ref()?.inputs.iter().rev().find(|group| group.ids.contains(&input.0))?;
        Some(FailoverVersion(group.version))
    }

    /// Whether the run of the same chain that started at `start` is among the earlier runs; `None` if the record does
    /// not reach back that far. Runs that a reset abandoned may count as earlier runs.
    #[must_use]
    pub fn has_ancestor(&self, start: StartClock) -> Option<bool> {
        let record =
            self.of_earlier_runs().filter(|record| record.known_since.is_none_or(|since| clock(since) <= start))?;
        Some(record.ancestors.iter().any(|last| last.version == start.0.0 && start <= clock(*last)))
    }

    /// Whether an earlier run started under a version below `version`.
    #[must_use]
    pub fn has_runs_before(&self, version: FailoverVersion) -> bool {
        self.0.as_ref().and_then(|record| record.ancestors.first()).is_some_and(|first| first.version < version.0)
    }

    /// The versions under which the earlier runs' settings were last set.
    #[must_use]
    pub fn settings(&self) -> SettingVersions {
        self.0.as_ref().and_then(|record| record.settings).unwrap_or_default()
    }

    /// When a reset last reopened this child workflow after its close.
    #[must_use]
    pub fn reopen_time(&self) -> Option<Timestamp> {
        self.0.as_ref()?.reopen_time.map(Timestamp)
    }

    /// Sets [`Self::reopen_time`] for a run that a reset creates. `None` keeps that of its base run.
    pub fn set_reopen_time(&mut self, time: Option<Timestamp>) {
        if let Some(time) = time {
            Arc::make_mut(self.0.get_or_insert_default()).reopen_time = Some(time.0);
        }
    }

    /// For each version, the last run that a reset of the chain has replaced; `None` if that is not known.
    pub(in crate::workflow) fn replaced(&self) -> Option<Vec<StartClock>> {
        Some(self.0.as_ref()?.replaced.as_ref()?.runs.iter().copied().map(clock).collect())
    }

    /// For each version, the last of the earlier runs; `None` unless all are known.
    pub(in crate::workflow) fn ancestors(&self) -> Option<Vec<StartClock>> {
        let record = self.of_earlier_runs().filter(|record| record.known_since.is_none())?;
        Some(record.ancestors.iter().copied().map(clock).collect())
    }

    /// Sets [`Self::replaced`] for a new run.
    pub(in crate::workflow) fn set_replaced(&mut self, runs: Option<Vec<StartClock>>) {
        let last_by_version = runs.map(|runs| BTreeMap::from_iter(BTreeSet::from_iter(runs)));
        let replaced = last_by_version
            .filter(|runs| runs.len() <= MAX_VERSIONS)
            .map(|runs| wire::ReplacedRuns { runs: runs.into_iter().map(run_start).collect() });
        if replaced.is_some() || self.0.is_some() {
            Arc::make_mut(self.0.get_or_insert_default()).replaced = replaced;
        }
    }

    /// Takes what a peer's reset has added to the record of its base run.
    pub fn apply_reset(&mut self, received: &Self) {
        self.set_reopen_time(received.reopen_time());
        self.set_replaced(received.replaced());
        self.set_resets(received.resets().to_vec());
    }

    /// The latest resets of the workflow, apart from the one that has created this run. Oldest first.
    pub(in crate::workflow) fn resets(&self) -> &[wire::ResetRequest] {
        self.0.as_ref().map_or(&[], |record| &record.resets)
    }

    /// Sets [`Self::resets`] for a new run.
    pub(in crate::workflow) fn set_resets(&mut self, mut resets: Vec<wire::ResetRequest>) {
        resets.drain(..resets.len().saturating_sub(MAX_RESETS));
        if resets != self.resets() {
            Arc::make_mut(self.0.get_or_insert_default()).resets = resets;
        }
    }

    /// Whether the run was imported from a backup.
    #[must_use]
    pub fn is_from_backup(&self) -> bool {
        self.0.as_ref().is_some_and(|record| record.is_from_backup)
    }

    /// A record that knows only which inputs this one has consumed.
    pub(in crate::workflow) fn only_inputs(&self) -> Self {
        let inputs = self.0.as_ref().map(|record| record.inputs.clone()).filter(|inputs| !inputs.is_empty());
        Self(inputs.map(|inputs| Arc::new(wire::ChainRecord { inputs, ..wire::ChainRecord::default() })))
    }

    /// The record, unless it knows no earlier run.
    fn of_earlier_runs(&self) -> Option<&wire::ChainRecord> {
        self.0.as_deref().filter(|record| !record.ancestors.is_empty())
    }

    /// The record for the successor of a run that has this record and closes at `now`.
    pub(in crate::workflow) fn extended(&self, run: &Contribution, now: Timestamp) -> Self {
        let mut record = self.of_earlier_runs().cloned().unwrap_or_else(|| wire::ChainRecord {
            reopen_time: self.reopen_time().map(|time| time.0),
            inputs: self.0.as_ref().map(|record| record.inputs.clone()).unwrap_or_default(),
            known_since: run.starts.first().filter(|_| !run.is_first).copied().map(run_start),
            ..wire::ChainRecord::default()
        });
        for start in &run.starts {
            record.ancestors.pop_if(|last| last.version == start.0.0);
            record.ancestors.push(run_start(*start));
        }
        let excess = record.ancestors.len().saturating_sub(MAX_VERSIONS);
        if excess > 0 {
            record.ancestors.drain(..excess);
            record.known_since = record.ancestors.first().map(|first| RunStart { task_id: 0, ..*first });
        }
        record.inputs.retain(|group| now.since(Timestamp(group.time)) <= MAX_AGE);
        for (version, input) in &run.inputs[run.inputs.len().saturating_sub(MAX_INPUTS)..] {
            add_input(&mut record.inputs, *version, *input, now);
        }
        drop_oldest(&mut record.inputs);
        record.is_from_backup = false;
        record.settings = Some(run.settings).filter(|settings| *settings != SettingVersions::default());
        Self(Some(Arc::new(record)))
    }
}

/// Adds an input. Inputs of one version and one hour share a group, which is as old as its newest input.
fn add_input(groups: &mut Vec<ConsumedInputs>, version: FailoverVersion, input: InputId, now: Timestamp) {
    let hour = |time: i64| time / NANOS_PER_HOUR;
    match groups.last_mut().filter(|last| last.version == version.0 && hour(last.time) == hour(now.0)) {
        Some(last) => {
            last.time = last.time.max(now.0);
            last.ids.push(input.0);
        }
        None => groups.push(ConsumedInputs { version: version.0, time: now.0, ids: [input.0].into() }),
    }
}

/// Keeps the newest [`MAX_INPUTS`] inputs.
fn drop_oldest(groups: &mut Vec<ConsumedInputs>) {
    let mut excess = groups.iter().map(|group| group.ids.len()).sum::<usize>().saturating_sub(MAX_INPUTS);
    groups.retain_mut(|group| {
        excess -= group.ids.drain(..excess.min(group.ids.len())).len();
        !group.ids.is_empty()
    });
}

/// Converts from the stored form.
pub(in crate::workflow) fn clock(start: RunStart) -> StartClock {
    (FailoverVersion(start.version), TaskId(start.task_id))
}

/// Converts to the stored form.
pub(in crate::workflow) fn run_start((version, task): StartClock) -> RunStart {
    RunStart { version: version.0, task_id: task.0 }
}

/// A reset in the stored form.
pub(in crate::workflow) fn reset_request(request_id: &str, run: RunId) -> wire::ResetRequest {
    wire::ResetRequest { id: InputId::reset(request_id).0, run: Bytes::copy_from_slice(run.as_bytes()) }
}

/// The number of resets whose requests a record holds.
const MAX_RESETS: usize = 16;
/// The number of inputs that a record holds, at eight bytes each.
pub const MAX_INPUTS: usize = 1000;
/// How long after its run has closed an input is still passed on to new runs.
pub const MAX_AGE: Duration = Duration::from_secs(24 * 60 * 60);
/// The number of failover versions for which a record knows the chain's runs.
const MAX_VERSIONS: usize = 64;
const NANOS_PER_HOUR: i64 = 60 * 60 * 1_000_000_000;

#[cfg(test)]
mod tests {
    use alloc::string::ToString;
    use core::ops::Range;

    use super::*;

    #[test]
    fn a_record_keeps_the_newest_inputs() {
        let first = ChainRecord::default().extended(&run((1, 10), 0..700), Timestamp::ZERO);
        let second = first.extended(&run((2, 5), 700..1200), Timestamp::ZERO);
        assert_eq!(
            [199, 200, 699, 700, 1200].map(|id| version_of(&second, id)),
            [None, Some(1), Some(1), Some(2), None]
        );
        assert_eq!(second.consumed_under(InputId::update("700")), None);
        assert_eq!(ChainRecord::decode(second.encode()), Ok(second));
    }

    #[test]
    fn a_record_forgets_old_inputs() {
        let first = ChainRecord::default().extended(&run((1, 10), 0..1), Timestamp::ZERO);
        let second = first.extended(&run((1, 20), 1..2), Timestamp::ZERO + MAX_AGE);
        assert_eq!(version_of(&second, 0), Some(1));
        let third = second.extended(&run((1, 30), 2..3), Timestamp::ZERO + MAX_AGE + Duration::from_secs(1));
        assert_eq!([0, 1, 2].map(|id| version_of(&third, id)), [None, Some(1), Some(1)]);
    }

    #[test]
    fn a_record_tells_ancestors_from_runs_of_a_losing_branch() {
        let record = chain(ChainRecord::default(), [(1, 10), (1, 20), (12, 7)]);
        let is_ancestor = |start| record.has_ancestor(start_clock(start));
        assert_eq!([(1, 10), (1, 20), (12, 7)].map(is_ancestor), [Some(true); 3]);
        assert_eq!([(1, 21), (2, 1), (12, 8)].map(is_ancestor), [Some(false); 3]);
    }

    #[test]
    fn a_record_does_not_guess_beyond_what_it_has_seen() {
        assert_eq!(ChainRecord::default().has_ancestor(start_clock((1, 10))), None);
        let inherited = Contribution { is_first: false, ..run((1, 20), 0..0) };
        let record = ChainRecord::default().extended(&inherited, Timestamp::ZERO);
        assert_eq!([(1, 10), (1, 21)].map(|start| record.has_ancestor(start_clock(start))), [None, Some(false)]);
        let long = chain(ChainRecord::default(), (1..=65).map(|version| (version, 5)));
        assert_eq!([(1, 5), (2, 5)].map(|start| long.has_ancestor(start_clock(start))), [None, Some(true)]);
    }

    #[test]
    fn the_reopen_time_is_inherited_and_says_nothing_of_ancestors() {
        let mut reopened = ChainRecord::default();
        reopened.set_reopen_time(Some(Timestamp(7)));
        assert_eq!(reopened.has_ancestor(start_clock((1, 10))), None);
        assert_eq!(chain(reopened, [(1, 10), (1, 20)]).reopen_time(), Some(Timestamp(7)));
    }

    fn chain(record: ChainRecord, starts: impl IntoIterator<Item = (i64, i64)>) -> ChainRecord {
        starts.into_iter().fold(record, |record, start| record.extended(&run(start, 0..0), Timestamp::ZERO))
    }

    fn run(start: (i64, i64), signals: Range<u32>) -> Contribution {
        let inputs = signals.map(|id| (FailoverVersion(start.0), InputId::signal(&id.to_string()))).collect();
        Contribution {
            starts: [start_clock(start)].into(),
            is_first: true,
            inputs,
            settings: SettingVersions::default(),
        }
    }

    fn start_clock((version, task): (i64, i64)) -> StartClock {
        (FailoverVersion(version), TaskId(task))
    }

    fn version_of(record: &ChainRecord, signal: u32) -> Option<i64> {
        record.consumed_under(InputId::signal(&signal.to_string())).map(|version| version.0)
    }
}
