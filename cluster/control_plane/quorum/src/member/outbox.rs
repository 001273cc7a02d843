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
