//! A member's own proposals, from when they are made until the log decides them or they time out.

use std::{collections::BTreeMap, time::Duration};

use replicator_types::ids::NamespaceId;

use crate::{
    command::{Action, Command},
    timing::{MonotonicTime, RETRY_INTERVAL},
};

/// The undecided proposals, by their tickets.
#[derive(Debug, Default)]
pub(crate) struct Proposals(BTreeMap<u64, Proposal>);

/// An undecided proposal.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) origin: Origin,
    until: MonotonicTime,
    sent: Option<MonotonicTime>,
}

/// Who has made a proposal.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Origin {
    /// The member itself. Nobody waits for the result.
    Member,
    /// A caller, who waits for the result.
    Caller,
    /// A caller that hands workflow IDs over. This cluster has stepped down for them.
    Handover,
}

impl Proposals {
    pub(crate) fn add(&mut self, command: Command, origin: Origin, now: MonotonicTime) {
        self.0.insert(command.ticket, Proposal { command, origin, until: now + PROPOSAL_TIMEOUT, sent: None });
    }

    pub(crate) fn remove(&mut self, ticket: u64) -> Option<Proposal> {
        self.0.remove(&ticket)
    }

    /// Stops sending the member's own proposals about a namespace's replica. They may still commit.
    pub(crate) fn abandon_replica_changes(&mut self, namespace: NamespaceId) {
        self.0.retain(|_, proposal| match (&proposal.command.action, proposal.origin) {
            (Action::SetSyncReplica(change), Origin::Member) => change.namespace != namespace,
            _ => true,
        });
    }

    pub(crate) fn contains(&self, ticket: u64) -> bool {
        self.0.contains_key(&ticket)
    }

    pub(crate) fn actions(&self) -> impl Iterator<Item = &Action> {
        self.0.values().map(|proposal| &proposal.command.action)
    }

    /// The tickets of the proposals that have timed out.
    pub(crate) fn expired(&self, now: MonotonicTime) -> Vec<u64> {
        self.0.iter().filter(|(_, proposal)| proposal.until <= now).map(|(ticket, _)| *ticket).collect()
    }

    /// The proposals that were not sent lately.
    pub(crate) fn due(&self, now: MonotonicTime) -> impl Iterator<Item = &Proposal> {
        self.0.values().filter(move |proposal| proposal.sent.is_none_or(|sent| RETRY_INTERVAL <= now.since(sent)))
    }

    pub(crate) fn on_sent(&mut self, ticket: u64, now: MonotonicTime) {
        self.0.entry(ticket).and_modify(|proposal| proposal.sent = Some(now));
    }
}

/// How long a proposal waits for a decision. The caller waits slightly longer.
pub(crate) const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(8);
