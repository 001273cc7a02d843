//! A member's outputs, and the write that some of them wait for.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use proto::meridian::quorum::v1 as wire;
use replicator_types::{ids::NamespaceId, placement::IdSet, version::ClusterName};

use crate::{decisions::Decisions, in_sync::Enforced, peer::Peer};

/// An action for the driver to perform.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Replace the stored state with this, then call [`Member::handle_written`].
    Write(Bytes),
    /// Send this packet to a member. It may be lost.
    Send(Peer, Box<wire::Packet>),
    /// These decisions are committed and durable.
    Decided(Arc<Decisions>),
    /// The result of the proposal with this ticket.
    ProposalResult(u64, Result<(), String>),
    /// Make the shards wait until these clusters have a write of the namespace before it is acknowledged, then call
    /// [`Member::handle_sync_replica_set`].
    SetSyncReplica(NamespaceId, Enforced),
    /// The quorum asks this cluster for a graceful handover of a namespace.
    HandOver {
        /// The namespace.
        namespace: NamespaceId,
        /// The workflow IDs.
        ids: IdSet,
        /// The target cluster.
        to: ClusterName,
        /// The reason.
        reason: String,
    },
}

/// Outputs. Those that depend on the state wait until it is durable.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    ready: VecDeque<Output>,
    /// Outputs that wait for the write in flight.
    held: VecDeque<Output>,
    /// Outputs that wait for the next write.
    next: VecDeque<Output>,
    is_changed: bool,
    is_writing: bool,
    /// The last decisions that were emitted.
    pub(super) decided: Arc<Decisions>,
}

/// The next item of the outbox.
pub(super) enum Next {
    /// The state has to be written.
    Write,
    Output(Output),
}

impl Outbox {
    /// An empty outbox, starting from these decisions.
    pub(super) fn new(decided: Arc<Decisions>) -> Self {
        Self { decided, ..Self::default() }
    }

    /// Marks the state as changed.
    pub(super) fn mark_changed(&mut self) {
        self.is_changed = true;
    }

    /// Queues an output that depends on the state.
    pub(super) fn push_after_write(&mut self, output: Output) {
        self.next.push_back(output);
    }

    /// Makes room for the next decisions, and returns their place among the outputs that wait for the next write.
    ///
    /// Queued decisions are a copy of the state of all namespaces. When a region with 500 namespaces is lost, 500 entries commit one
    /// by one during a single write. So in such a burst the next decisions replace the last ones, and only a few are copied.
    pub(super) fn place_for_decisions(&mut self) -> usize {
        let queued = Vec::from_iter(self.next.iter().enumerate().filter_map(|(place, output)| match output {
            Output::Decided(decisions) => Some((place, decisions.index)),
            _ => None,
        }));
        match queued[..] {
            [.., (_, before), (place, last)] if BURST_LENGTH <= queued.len() && last < before + MAX_ENTRIES_AT_ONCE => {
                self.next.remove(place);
                place
            }
            _ => self.next.len(),
        }
    }

    /// Queues decisions at the place that [`Self::place_for_decisions`] has returned.
    pub(super) fn insert_decisions(&mut self, place: usize, decisions: Arc<Decisions>) {
        self.next.insert(place, Output::Decided(decisions));
    }

    /// Queues an output that need not wait for a write.
    pub(super) fn push_now(&mut self, output: Output) {
        self.ready.push_back(output);
    }

    /// Reports that the write in flight is durable.
    pub(super) fn written(&mut self) {
        self.is_writing = false;
        self.ready.append(&mut self.held);
    }

    pub(super) fn take(&mut self) -> Option<Next> {
        if self.ready.is_empty() && !self.is_writing {
            if self.is_changed {
                (self.is_changed, self.is_writing) = (false, true);
                self.held.append(&mut self.next);
                return Some(Next::Write);
            }
            self.ready.append(&mut self.next);
        }
        let output = self.ready.pop_front()?;
        if let Output::Decided(decisions) = &output {
            self.decided = decisions.clone();
        }
        Some(Next::Output(output))
    }
}

/// So many decisions that wait for one write are a burst.
const BURST_LENGTH: usize = 8;

/// The driver logs the journal of the decisions that it gets. The journal has room for what so many entries add to it.
const MAX_ENTRIES_AT_ONCE: u64 = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_keeps_few_decisions_and_each_result_follows_decisions_that_have_it() {
        let mut outbox = Outbox::default();
        for index in 1..=500 {
            let place = outbox.place_for_decisions();
            outbox.insert_decisions(place, Arc::new(Decisions { index, ..Decisions::default() }));
            outbox.push_after_write(Output::ProposalResult(index, Ok(())));
        }
        let (mut decided, mut copies) = (0, 0);
        while let Some(Next::Output(output)) = outbox.take() {
            match output {
                Output::Decided(decisions) => {
                    assert!((decided + 1..=decided + MAX_ENTRIES_AT_ONCE).contains(&decisions.index));
                    (decided, copies) = (decisions.index, copies + 1);
                }
                Output::ProposalResult(index, _) => assert!(index <= decided),
                other => panic!("{other:?} was not queued"),
            }
        }
        assert_eq!((decided, copies), (500, 23));
    }
}
