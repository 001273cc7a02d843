//! Calls from one workflow to another: starting a child, signalling, cancelling, notifying a parent.
//!
//! A run's state determines which calls it needs. After each turn of its workflow, the active cluster makes those that
//! are not in flight. Calls are limited per run and per shard, so a run with thousands of children delays no other run.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::dispatcher::Dispatcher;
use crate::{
    ids::{ClusterId, RunKey},
    io::{CallId, Output},
    shard::metadata::Metadata,
    time::Timestamp,
    workflow::{MutableState, external::external_request},
};

/// The calls of a shard. Each destination cluster has a lane, so that one which is down delays no other call.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// By the calling run.
    runs: BTreeMap<RunKey, BTreeMap<CallId, Call>>,
    dispatcher: Dispatcher<Lane, RunKey, MAX_IN_FLIGHT>,
}

impl Calls {
    /// The calls of a run that are to be made now.
    pub(super) fn begin(
        &mut self,
        now: Timestamp,
        state: &MutableState,
        current: Option<&MutableState>,
        meta: &Metadata,
    ) -> Vec<Output> {
        let mut calls = Vec::new();
        let (namespace, version) = (&meta.namespaces[&state.run.workflow.namespace], meta.version(&state.run.workflow));
        if state.execution.is_zombie() || state.newest_version() > version {
            return calls;
        }
        let mut begun = BTreeMap::<Lane, usize>::new();
        for known in self.runs.get(&state.run).into_iter().flat_map(BTreeMap::values) {
            *begun.entry(known.lane).or_default() += 1;
        }
        let mut full_lanes = BTreeSet::new();
        for (event, external) in state.pending_externals.needing_call() {
            let id = CallId { run: state.run.clone(), event: *event, is_after_close: external.is_after_close };
            let known = self.runs.get(&state.run).and_then(|known| known.get(&id)).copied();
            if known.is_some_and(|known| known.phase != Phase::Ready) {
                continue;
            }
            let lane = meta.topology.owner(meta.version(&external_request::target(state, namespace, external)));
            let begun = begun.entry(lane).or_default();
            if known.is_none() && MAX_PER_RUN <= *begun || full_lanes.contains(&lane) {
                continue;
            }
            if !self.dispatcher.try_acquire(now, lane, &state.run) {
                full_lanes.insert(lane);
                continue;
            }
            *begun += usize::from(known.is_none());
            let call = Call { lane, failures: known.map_or(0, |known| known.failures), phase: Phase::InFlight };
            self.runs.entry(state.run.clone()).or_default().insert(id.clone(), call);
            let request = external_request::build_request(state, current, namespace, *event, external);
            calls.push(Output::Call(id, Box::new(request)));
        }
        calls
    }

    /// A call has ended, or was never made.
    pub(super) fn end(&mut self, id: &CallId) {
        let Some(calls) = self.runs.get_mut(&id.run) else { return };
        match calls.remove(id) {
            Some(Call { lane, phase: Phase::InFlight, .. }) => self.dispatcher.release(&lane),
            // Calls of a run that are retried at the same time share one wake-up.
            Some(Call { phase: phase @ Phase::Backoff(until), .. })
                if !calls.values().any(|other| other.phase == phase) =>
            {
                self.dispatcher.cancel_retry(until, id.run.clone());
            }
            Some(_) | None => {}
        }
        if calls.is_empty() {
            self.runs.remove(&id.run);
        }
    }

    /// A call got no final response: retry it with exponential backoff.
    pub(super) fn retry(&mut self, now: Timestamp, id: CallId) {
        // The call may be from before the shard was reacquired.
        let call = self.runs.get_mut(&id.run).and_then(|calls| calls.get_mut(&id));
        let Some(call) = call.filter(|call| call.phase == Phase::InFlight) else { return };
        let until = now + (INITIAL_BACKOFF * 2u32.pow(call.failures.min(10))).min(MAX_BACKOFF);
        call.phase = Phase::Backoff(until);
        call.failures = call.failures.saturating_add(1);
        self.dispatcher.release(&call.lane);
        self.dispatcher.retry_at(until, id.run);
    }

    /// The runs that can make calls now.
    pub(super) fn take_due(&mut self, now: Timestamp) -> BTreeSet<RunKey> {
        let due: BTreeSet<RunKey> = self.dispatcher.take_due(now).into_iter().collect();
        for run in &due {
            for call in self.runs.get_mut(run).into_iter().flat_map(BTreeMap::values_mut) {
                if matches!(call.phase, Phase::Backoff(until) if until <= now) {
                    call.phase = Phase::Ready;
                }
            }
        }
        due
    }

    /// When [`Self::take_due`] has to be called next.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.dispatcher.next_due()
    }

    /// The next run that found its lane at its limit, if there is capacity now.
    pub(super) fn next_waiter(&mut self) -> Option<RunKey> {
        self.dispatcher.next_waiter_of_any_lane()
    }
}

/// The cluster in which the target is active; `None` if its namespace is not replicated.
type Lane = Option<ClusterId>;

/// A call that has begun.
#[derive(Clone, Copy, Debug)]
struct Call {
    /// That of its last attempt.
    lane: Lane,
    failures: u32,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    InFlight,
    /// Until this time.
    Backoff(Timestamp),
    /// The backoff is over.
    Ready,
}

/// Calls of one run to one cluster that are in flight or wait for a retry.
const MAX_PER_RUN: usize = 20;
/// Calls of a shard that are in flight to one cluster.
const MAX_IN_FLIGHT: usize = 200;
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
