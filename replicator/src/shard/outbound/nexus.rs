//! Requests of runs to Nexus handlers and to the receivers of callbacks: which are under way, and which runs wait.
//!
//! A run's state says what it wants to send, and from when on. After each turn of its workflow, the active cluster sends
//! what is due. Each destination has a limit of its own, so one that hangs delays nobody else.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    string::String,
    vec::Vec,
};
use core::time::Duration;

use crate::{
    defects::{Defect, planted},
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
    /// Requests whose runs have not taken the answer yet. The destination is there until the answer comes.
    sent: BTreeMap<OutboundId, Option<Destination>>,
    lanes: BTreeMap<Destination, Lane>,
    /// Runs that want to send something later.
    resting: BTreeSet<(Timestamp, RunKey)>,
    /// When the lanes are looked at. A run that was given room may have had no more use for it.
    look: Option<Timestamp>,
}

impl NexusRequests {
    /// The requests of a run that are to be sent now.
    pub(super) fn begin(&mut self, now: Timestamp, state: &MutableState, namespace: &Namespace) -> Vec<Output> {
        let mut requests = Vec::new();
        for wanted in nexus::wanted(state) {
            let is_ours = !state.execution.is_zombie() && state.newest_version() <= namespace.failover_version;
            if !is_ours || planted(Defect::OutboundIsForgotten) && wanted.version < namespace.failover_version {
                break;
            }
            let id = OutboundId { run: state.run.clone(), purpose: wanted.purpose, version: wanted.version };
            if self.sent.contains_key(&id) {
                continue;
            }
            if now < wanted.due {
                self.resting.insert((wanted.due, id.run));
                continue;
            }
            let destination = (namespace.id, String::from(wanted.destination));
            let lane = self.lanes.entry(destination.clone()).or_default();
            if MOST <= lane.under_way {
                if lane.queued.insert(id.run.clone()) {
                    lane.queue.push_back(id.run);
                }
                self.look.get_or_insert(now + LOOK);
                continue;
            }
            lane.under_way += 1;
            self.sent.insert(id.clone(), Some(destination));
            requests.push(Output::Outbound(id, Box::new(nexus::request(state, namespace, wanted.purpose, now))));
        }
        requests
    }

    /// The run has taken the answer to a request, or that was never sent.
    pub(super) fn end(&mut self, id: &OutboundId) {
        self.make_room(id);
        self.sent.remove(id);
    }

    /// A request was answered. Answers the run that gets its place.
    pub(super) fn on_answered(&mut self, id: &OutboundId) -> Option<RunKey> {
        self.make_room(id).and_then(Lane::next)
    }

    /// A request is no longer under way. Answers its lane, if others use that.
    fn make_room(&mut self, id: &OutboundId) -> Option<&mut Lane> {
        let destination = self.sent.get_mut(id)?.take()?;
        let lane = self.lanes.get_mut(&destination)?;
        lane.under_way -= 1;
        if lane.is_unused() {
            self.lanes.remove(&destination);
        }
        self.lanes.get_mut(&destination)
    }

    /// Runs whose rest is over, or for which there is room now.
    pub(super) fn take_due(&mut self, now: Timestamp) -> Vec<RunKey> {
        let mut due = Vec::new();
        while self.resting.first().is_some_and(|(until, _)| *until <= now) {
            due.extend(self.resting.pop_first().map(|(_, run)| run));
        }
        if self.look.is_some_and(|look| look <= now) {
            self.lanes.retain(|_, lane| {
                due.extend((lane.under_way..MOST).map_while(|_| lane.next()));
                !lane.is_unused()
            });
            self.look = self.lanes.values().any(|lane| !lane.queue.is_empty()).then(|| now + LOOK);
        }
        due
    }

    /// When a run is to be looked at.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.resting.first().map(|(until, _)| *until).into_iter().chain(self.look).min()
    }
}

/// The way to one destination.
#[derive(Debug, Default)]
struct Lane {
    pub(super) under_way: usize,
    /// Runs that found no room, in the order in which they came, and the same to look them up.
    queue: VecDeque<RunKey>,
    queued: BTreeSet<RunKey>,
}

impl Lane {
    fn next(&mut self) -> Option<RunKey> {
        self.queue.pop_front().inspect(|run| _ = self.queued.remove(run))
    }

    fn is_unused(&self) -> bool {
        self.under_way == 0 && self.queue.is_empty()
    }
}

/// Requests of a shard to one destination that are under way.
pub(crate) const MOST: usize = 32;
/// How often lanes are looked at while runs wait for room.
const LOOK: Duration = Duration::from_millis(100);
