//! Outbound work: runs' requests to other workflows, to Nexus handlers and callback receivers, and to the archives.
//!
//! Each kind of work determines what to send. Limits, queueing and retry times are in `dispatcher.rs`.

mod archival;
mod calls;
mod dispatcher;
mod nexus;

use alloc::{collections::BTreeSet, vec::Vec};

pub(crate) use self::archival::Archiving;
use self::{calls::Calls, nexus::NexusRequests};
use crate::{
    ids::RunKey,
    io::{CallId, OutboundId, Output},
    shard::metadata::Metadata,
    time::Timestamp,
    workflow::MutableState,
};

/// The calls and requests of a shard's runs.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    calls: Calls,
    nexus: NexusRequests,
}

impl Outbound {
    /// Returns the calls and requests of these runs that are to be sent now. `current` is their workflow's current run.
    pub(crate) fn begin<'a>(
        &mut self,
        now: Timestamp,
        runs: impl Iterator<Item = &'a MutableState> + Clone,
        current: Option<&MutableState>,
        meta: &Metadata,
    ) -> Vec<Output> {
        let runs = runs.filter(|run| !run.awaits_activation());
        let mut outputs: Vec<Output> = runs.clone().flat_map(|run| self.calls.begin(now, run, current, meta)).collect();
        outputs.extend(runs.flat_map(|run| self.nexus.begin(now, run, &meta.namespaces[&run.run.workflow.namespace])));
        outputs
    }

    /// Ends a call to another workflow that has completed or was never made.
    pub(crate) fn end_call(&mut self, id: &CallId) {
        self.calls.end(id);
    }

    /// Ends a request to a Nexus handler or callback receiver that has completed or was never sent.
    pub(crate) fn end_request(&mut self, id: &OutboundId) {
        self.nexus.end(id);
    }

    /// The requests to Nexus handlers and callback receivers that have begun, and that these runs no longer need.
    pub(crate) fn obsolete_requests<'a>(&self, runs: impl Iterator<Item = &'a MutableState>) -> Vec<OutboundId> {
        runs.flat_map(|run| self.nexus.obsolete(run)).cloned().collect()
    }

    /// Retries a call with backoff, because its response is unknown or could not be handled.
    pub(crate) fn retry_call(&mut self, now: Timestamp, id: CallId) {
        self.calls.retry(now, id);
    }

    /// The next run that waits to make a call, if there is capacity now.
    pub(crate) fn next_caller(&mut self) -> Option<RunKey> {
        self.calls.next_waiter()
    }

    /// A request got its response. Returns the run that gets the freed capacity.
    pub(crate) fn on_response(&mut self, id: &OutboundId) -> Option<RunKey> {
        self.nexus.on_response(id)
    }

    /// The runs that can retry calls now.
    pub(crate) fn take_due_callers(&mut self, now: Timestamp) -> BTreeSet<RunKey> {
        self.calls.take_due(now)
    }

    /// The runs that can retry requests now.
    pub(crate) fn take_due_senders(&mut self, now: Timestamp) -> Vec<RunKey> {
        self.nexus.take_due(now)
    }

    /// When the next retry is due.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        [self.calls.next_due(), self.nexus.next_due()].into_iter().flatten().min()
    }

    /// Drops the calls and requests after the shard was lost; its next owner derives them from the runs.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
pub(crate) use self::nexus::MAX_IN_FLIGHT;
