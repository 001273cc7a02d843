//! Calls of workflows on other ones: which are under way, and which are repeated after a while.
//!
//! A run's state says what it wants of others. After each turn of its workflow, the active cluster makes the calls that
//! are not under way. There are only so many at once for a run and for a shard, so a run with thousands of children
//! delays no other one.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use crate::{
    defects::{Defect, planted},
    ids::RunKey,
    io::{CallId, Output},
    namespace::Namespace,
    time::Timestamp,
    workflow::{MutableState, external::errand},
};

/// The calls of a shard.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// By the run that calls.
    runs: BTreeMap<RunKey, BTreeMap<CallId, State>>,
    /// How many are under way.
    under_way: usize,
    /// Calls that rest, by when they are repeated.
    resting: BTreeSet<(Timestamp, CallId)>,
    /// Runs that want more calls than the shard had room for.
    crowded: BTreeSet<RunKey>,
}

impl Calls {
    /// The calls that a run wants, and that are to be made now.
    pub(super) fn begin(&mut self, state: &MutableState, namespace: &Namespace) -> Vec<Output> {
        let mut calls = Vec::new();
        if planted(Defect::CallsAreForgotten) && state.last_write_version() < namespace.failover_version {
            return calls;
        }
        if state.execution.is_zombie() || state.newest_version() > namespace.failover_version {
            return calls;
        }
        for (event, tie) in state.ties.wanting() {
            let known = self.runs.get(&state.run);
            let id = CallId { run: state.run.clone(), event: *event, is_left: tie.is_left };
            let tries = match known.and_then(|known| known.get(&id)) {
                Some(State::UnderWay(_) | State::Rests(..)) => continue,
                Some(State::Rested(tries)) => *tries,
                None if known.is_some_and(|known| known.len() >= MOST_OF_RUN) => break,
                None => 0,
            };
            if self.under_way >= MOST {
                self.crowded.insert(state.run.clone());
                break;
            }
            self.under_way += 1;
            self.runs.entry(state.run.clone()).or_default().insert(id.clone(), State::UnderWay(tries));
            calls.push(Output::Call(id, Box::new(errand::call(state, namespace, *event, tie))));
        }
        calls
    }

    /// A call is over, or was never made.
    pub(super) fn end(&mut self, id: &CallId) {
        let Some(calls) = self.runs.get_mut(&id.run) else { return };
        match calls.remove(id) {
            Some(State::Rests(until, _)) => drop(self.resting.remove(&(until, id.clone()))),
            Some(State::UnderWay(_)) => self.under_way -= 1,
            Some(State::Rested(_)) | None => {}
        }
        if calls.is_empty() {
            self.runs.remove(&id.run);
        }
    }

    /// A call was not answered, or not yet: repeat it, after a longer wait each time.
    pub(super) fn rest(&mut self, now: Timestamp, id: CallId) {
        let state = self.runs.get_mut(&id.run).and_then(|calls| calls.get_mut(&id));
        let Some(State::UnderWay(tries)) = state.as_deref().copied() else { return };
        let until = now + (SHORTEST * 2u32.pow(tries.min(10))).min(LONGEST);
        if let Some(state) = state {
            *state = State::Rests(until, tries + 1);
        }
        self.under_way -= 1;
        self.resting.insert((until, id));
    }

    /// Runs with calls whose rest is over.
    pub(super) fn take_rested(&mut self, now: Timestamp) -> BTreeSet<RunKey> {
        let mut rested = BTreeSet::new();
        while let Some((_, id)) = self.resting.first().filter(|(due, _)| *due <= now).cloned() {
            self.resting.pop_first();
            if let Some(state) = self.runs.get_mut(&id.run).and_then(|calls| calls.get_mut(&id))
                && let State::Rests(_, tries) = *state
            {
                *state = State::Rested(tries);
            }
            rested.insert(id.run);
        }
        rested
    }

    /// When something is to be repeated.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.resting.first().map(|(due, _)| *due)
    }

    /// The next run that wanted more calls than the shard had room for, if there is room now.
    pub(super) fn next_crowded(&mut self) -> Option<RunKey> {
        if self.under_way < MOST { self.crowded.pop_first() } else { None }
    }
}

/// How a call stands.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// It was made, after so many tries in vain.
    UnderWay(u32),
    /// It is repeated at this time, after so many tries in vain.
    Rests(Timestamp, u32),
    /// It may be repeated now.
    Rested(u32),
}

/// Calls of one run that are under way or rest.
const MOST_OF_RUN: usize = 20;
/// Calls of a shard that are under way.
const MOST: usize = 200;
/// How long a call rests that was not answered for the first time.
const SHORTEST: Duration = Duration::from_millis(50);
/// How long it rests at most.
const LONGEST: Duration = Duration::from_secs(10);
