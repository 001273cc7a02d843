//! Outbound work: runs' requests to other workflows, to Nexus handlers and callback receivers, and to the archives.
//!
//! Each kind of work determines what to send. Limits, queueing and retry times are in `dispatcher.rs`.

mod archival;
mod calls;
mod dispatcher;
mod nexus;
mod routing;

use alloc::vec::Vec;

use self::{archival::Archiving, calls::Calls, nexus::NexusRequests};
use crate::{
    ids::NamespaceId,
    io::{CallId, OutboundId, Output},
    namespace::Namespace,
    time::Timestamp,
    workflow::MutableState,
};

/// The outbound work of a shard.
#[derive(Debug, Default)]
pub(crate) struct Outbound {
    calls: Calls,
    nexus: NexusRequests,
    archiving: Archiving,
}

impl Outbound {
    /// Returns the calls and requests of these runs that are to be sent now. `current` is their workflow's current run.
    pub(crate) fn begin<'a>(
        &mut self,
        now: Timestamp,
        runs: impl Iterator<Item = &'a MutableState> + Clone,
        current: Option<&MutableState>,
        namespace: &Namespace,
    ) -> Vec<Output> {
        let mut outputs: Vec<Output> =
            runs.clone().flat_map(|run| self.calls.begin(now, run, current, namespace)).collect();
        outputs.extend(runs.flat_map(|run| self.nexus.begin(now, run, namespace)));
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

    /// The number of a namespace's runs that wait for the archives, as far as they are in memory.
    pub(crate) fn archival_due(&self, namespace: NamespaceId) -> usize {
        self.archiving.due_in(namespace)
    }

    /// When the next retry is due.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        [self.calls.next_due(), self.nexus.next_due(), self.archiving.next_due()].into_iter().flatten().min()
    }

    /// Drops the calls and requests after the shard was lost; its next owner derives them from the runs. Archival
    /// continues, since its tasks stay queued.
    pub(crate) fn clear(&mut self) {
        (self.calls, self.nexus) = Default::default();
    }
}

#[cfg(test)]
pub(crate) use self::nexus::MAX_IN_FLIGHT;
