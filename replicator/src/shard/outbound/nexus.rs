//! Requests of runs to Nexus handlers and callback receivers: which are in flight, and which runs are waiting.
//!
//! A run's state determines what to send, and when. After each turn of its workflow, the active cluster sends what is
//! due. Each destination has its own limit, so one that hangs delays no other.

use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

use super::dispatcher::Dispatcher;
use crate::{
    ids::{NamespaceId, RunKey},
    io::{OutboundId, Output},
    namespace::Namespace,
    time::Timestamp,
    workflow::{MutableState, nexus},
};

/// An endpoint or the origin of a URL, for the callers of one namespace.
type Destination = (NamespaceId, String);

/// The requests of a shard.
#[derive(Debug, Default)]
pub(super) struct NexusRequests {
    /// Requests whose responses their runs have not applied yet. The destination is set until the response arrives.
    sent: BTreeMap<OutboundId, Option<Destination>>,
    dispatcher: Dispatcher<Destination, RunKey, MAX_IN_FLIGHT>,
}

impl NexusRequests {
    /// The requests of a run that are to be sent now.
    pub(super) fn begin(&mut self, now: Timestamp, state: &MutableState, namespace: &Namespace) -> Vec<Output> {
        let mut requests = Vec::new();
        for pending in nexus::pending_outbound(state) {
            let version = namespace.assignment(&state.run.workflow.workflow).version;
            let may_send = !state.execution.is_zombie() && state.newest_version() <= version;
            if !may_send {
                break;
            }
            let id = OutboundId { run: state.run.clone(), purpose: pending.purpose, version: pending.version };
            if self.sent.contains_key(&id) {
                continue;
            }
            if now < pending.due {
                self.dispatcher.retry_at(pending.due, id.run);
                continue;
            }
            let destination = (namespace.id, String::from(pending.destination));
            if !self.dispatcher.try_acquire(now, destination.clone(), &id.run) {
                continue;
            }
            self.sent.insert(id.clone(), Some(destination));
            requests.push(Output::Outbound(id, Box::new(nexus::request(state, namespace, pending.purpose, now))));
        }
        requests
    }

    /// The run has applied the response to a request, or the request was never sent.
    pub(super) fn end(&mut self, id: &OutboundId) {
        if let Some(destination) = self.sent.remove(id).flatten() {
            self.dispatcher.release(&destination);
        }
    }

    /// The requests without a response that a run no longer needs, such as the start of an operation that has timed out.
    pub(super) fn obsolete(&self, state: &MutableState) -> impl Iterator<Item = &OutboundId> {
        let unanswered = self.sent.iter().filter(|(id, destination)| destination.is_some() && id.run == state.run);
        unanswered.map(|(id, _)| id).filter(|id| nexus::pending_outbound(state).all(|it| it.purpose != id.purpose))
    }

    /// A request got its response. Returns the run that gets the freed capacity.
    pub(super) fn on_response(&mut self, id: &OutboundId) -> Option<RunKey> {
        let destination = self.sent.get_mut(id)?.take()?;
        self.dispatcher.release(&destination);
        self.dispatcher.next_waiter(&destination)
    }

    /// The runs that can send now.
    pub(super) fn take_due(&mut self, now: Timestamp) -> Vec<RunKey> {
        self.dispatcher.take_due(now)
    }

    /// When [`Self::take_due`] has to be called next.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.dispatcher.next_due()
    }
}

/// Requests in flight from one shard to one destination.
pub(crate) const MAX_IN_FLIGHT: usize = 32;
