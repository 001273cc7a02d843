//! Outbound work: what runs ask of other workflows, of Nexus handlers and callback receivers, and of the archives.
//!
//! Each kind says what is to be sent. Limits, queueing and retry times are in `dispatcher.rs`.

mod archival;
mod calls;
mod dispatcher;
mod nexus;
mod routing;

use alloc::vec::Vec;

use self::{archival::Archiving, calls::Calls, nexus::NexusRequests};
use crate::{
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
    /// The calls and requests that these runs want to make now.
    pub(crate) fn begin<'a>(
        &mut self,
        now: Timestamp,
        runs: impl Iterator<Item = &'a MutableState> + Clone,
        namespace: &Namespace,
    ) -> Vec<Output> {
        let mut outputs: Vec<Output> = runs.clone().flat_map(|run| self.calls.begin(now, run, namespace)).collect();
        outputs.extend(runs.flat_map(|run| self.nexus.begin(now, run, namespace)));
        outputs
    }

    /// A call to another workflow is over, or was never made.
    pub(crate) fn end_call(&mut self, id: &CallId) {
        self.calls.end(id);
    }

    /// The same of a request to a Nexus handler or to the receiver of a callback.
    pub(crate) fn end_request(&mut self, id: &OutboundId) {
        self.nexus.end(id);
    }

    /// When something is retried next.
    pub(crate) fn next_due(&self) -> Option<Timestamp> {
        [self.calls.next_due(), self.nexus.next_due(), self.archiving.next_due()].into_iter().flatten().min()
    }

    /// The shard was lost: its next owner finds in the runs what they want. Archival goes on, since its tasks stay queued.
    pub(crate) fn clear(&mut self) {
        (self.calls, self.nexus) = Default::default();
    }
}

#[cfg(test)]
pub(crate) use self::nexus::MAX_IN_FLIGHT;
