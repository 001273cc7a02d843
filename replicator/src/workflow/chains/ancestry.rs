//! What a run knows of its chain, from its own events and its [`ChainRecord`].

use alloc::vec::Vec;

use proto::meridian::replication::v1::ResetRequest;

use super::record::{ChainRecord, Contribution, InputId, StartClock, reset_request};
use crate::{
    ids::{EventId, RunId, TaskId},
    time::Timestamp,
    version::FailoverVersion,
    workflow::MutableState,
};

impl MutableState {
    /// Whether both runs belong to one chain.
    #[must_use]
    pub fn is_same_chain(&self, other: &Self) -> bool {
        self.execution.start.first_run == other.execution.start.first_run
    }

    /// Whether this run continues `other`, directly or through other runs and resets; `None` if that is not known.
    #[must_use]
    pub fn descends_from(&self, other: &Self) -> Option<bool> {
        self.descends_from_start(other, other.start_clock())
    }

    /// Whether `other` is a run of this chain that this run certainly neither continues nor has replaced by a reset. Its
    /// inputs then have had no effect here. Every cluster gives the same answer, in whatever order the runs arrive.
    #[must_use]
    pub fn has_missed(&self, other: &Self) -> bool {
        let start = other.start_clock();
        // One cluster writes under a version, so whoever knew a run also knew the earlier ones of that version.
        let covers = |last: &StartClock| last.0 == start.0 && start <= *last;
        self.is_same_chain(other)
            && self.descends_from(other) == Some(false)
            && self.replaced_runs().is_some_and(|replaced| !replaced.iter().any(covers))
    }

    /// The runs that a reset replaces while this one is current: itself, and all that it knows.
    pub(in crate::workflow) fn runs_replaced_by_reset(&self) -> Option<Vec<StartClock>> {
        let ancestors = if self.is_first_of_chain() { Vec::new() } else { self.chain.ancestors()? };
        Some(self.starts().chain(ancestors).chain(self.replaced_runs()?).collect())
    }

    fn replaced_runs(&self) -> Option<Vec<StartClock>> {
        let is_original = self.is_first_of_chain() && self.lineage.resets().is_empty();
        self.chain.replaced().or(is_original.then(Vec::new))
    }

    /// The current branch of `other` may have ended by starting a successor. Returns whether this is a later run of the
    /// same chain that certainly does not descend from that successor.
    #[must_use]
    pub fn bypasses_successor_of(&self, other: &Self) -> bool {
        if !self.is_same_chain(other) || other.execution.close().is_none_or(|close| close.next_run.is_none()) {
            return false;
        }
        let (before, version) = (other.start_clock(), other.histories.current().versions.last().version);
        // The successor started under the version of the close, and no earlier than this.
        let successor = (version, if before.0 == version { TaskId(before.1.0 + 1) } else { TaskId(0) });
        self.starts().all(|start| version < start.0) && self.chain.has_ancestor(successor) == Some(false)
    }

    /// Whether this run continues the run that wrote an event of `other`: `other` itself, or a base run of its resets.
    #[must_use]
    pub fn descends_from_writer(&self, other: &Self, event: EventId) -> Option<bool> {
        let earlier_resets = other.lineage.resets().iter().take_while(|reset| reset.event <= event).count();
        self.descends_from_start(other, other.starts().nth(earlier_resets)?)
    }

    fn descends_from_start(&self, other: &Self, start: StartClock) -> Option<bool> {
        if !self.is_same_chain(other) {
            Some(false)
        } else if self.starts().any(|own| own == start) {
            Some(true)
        } else if self.starts().next().is_some_and(|first| first < start) || self.is_first_of_chain() {
            Some(false)
        } else {
            self.chain.has_ancestor(start)
        }
    }

    /// Whether this run or an earlier one of its chain has an update with this id under a version above `version`. A
    /// caller may use an id again in the next run, so an older update of that id is another request.
    #[must_use]
    pub fn has_update_after(&self, id: &str, version: FailoverVersion) -> bool {
        let own = self.updates.table.get(&id.into());
        let own = own.and_then(|update| self.histories.current().versions.version_of(update.event));
        own.max(self.chain.consumed_under(InputId::update(id))) > Some(version)
    }

    /// The record for the run that continues this one.
    pub(in crate::workflow) fn record_for_successor(&self, now: Timestamp) -> ChainRecord {
        let signals = self.signals.requests.iter().map(|(id, event)| (*event, InputId::signal(id)));
        let updates = self.updates.table.iter().map(|(id, update)| (update.event, InputId::update(id)));
        let pauses = self.execution.options.pause_requests.iter().map(|(event, id)| (*event, *id));
        let mut inputs: Vec<_> = signals.chain(updates).chain(pauses).collect();
        inputs.sort_by_key(|(event, _)| *event);
        let versions = &self.histories.current().versions;
        let version_of = |event| versions.version_of(event).unwrap_or(self.execution.start.version);
        let run = Contribution {
            starts: self.starts().collect(),
            is_first: self.is_first_of_chain(),
            inputs: inputs.into_iter().map(|(event, input)| (version_of(event), input)).collect(),
            settings: self.setting_versions(),
        };
        let mut record = self.chain.extended(&run, now);
        record.set_replaced(self.replaced_runs());
        record.set_resets(self.known_resets());
        record
    }

    /// The run that a reset with this request id has created: this run, or an earlier one of its workflow.
    #[must_use]
    pub fn run_of_reset(&self, request_id: &str) -> Option<RunId> {
        let id = InputId::reset(request_id).0;
        crate::workflow::state::encoding::run_id(&self.known_resets().iter().rfind(|reset| reset.id == id)?.run)
    }

    /// The latest resets of the workflow that had a request id, oldest first.
    pub(in crate::workflow) fn known_resets(&self) -> Vec<ResetRequest> {
        let own = (!self.reset_request_id.is_empty()).then(|| reset_request(&self.reset_request_id, self.run.run));
        self.chain.resets().iter().cloned().chain(own).collect()
    }

    /// What can be derived of the record of `successor`, if this run has continued as that run: the consumed inputs.
    pub(crate) fn inputs_for_successor(&self, successor: RunId) -> Option<ChainRecord> {
        let close = self.execution.close().filter(|close| close.next_run == Some(successor))?;
        Some(self.record_for_successor(close.time).only_inputs())
    }

    /// The events that created the runs whose history this run has: its first event, and its resets.
    fn starts(&self) -> impl Iterator<Item = StartClock> {
        let start = &self.execution.start;
        let resets = self.lineage.resets().iter().map(|reset| (reset.version, reset.task_id));
        [(start.version, start.task_id)].into_iter().chain(resets)
    }

    fn is_first_of_chain(&self) -> bool {
        self.execution.start.attributes.continued_execution_run_id.is_empty()
    }
}
