//! A slot's turn: all work that is parked at a ready workflow is decided together.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    deciding::{AdmissionContext, Turn},
    rejecting::Cause,
    slot::{Phase, Slot},
};
use crate::{
    ids::{RunId, RunKey, WorkflowKey},
    io::{Dispatch, Load, Response, TransactionId},
    shard::{
        decisions::{Decisions, StopReason, WorkingSet},
        work::{InboundTask, Work},
    },
    stream::survivor,
    workflow::{
        MutableState,
        tasks::dispatch,
        transaction::{
            changes::CloseStep,
            draft::{Draft, Run},
            postponed::{Need, Postponed},
        },
    },
};

/// What a slot needs in order to make progress.
pub(crate) enum Step {
    Read(Load),
    Decide,
}

/// What the work needs at which a turn has stopped.
pub(crate) enum FollowUp {
    /// A read of the store.
    Read(Load),
    /// Events of a run from a peer.
    Fetch(RunId, Load),
    /// The peer's task cannot be applied, for this reason.
    Reject(Box<InboundTask>, Cause),
}

impl Slot {
    /// The next step for the parked work that `is_allowed`; `None` if the slot waits.
    pub(crate) fn next_step(&mut self, key: &WorkflowKey, is_allowed: fn(&Work) -> bool) -> Option<Step> {
        if !self.parked.iter().all(is_allowed) {
            // Held work keeps its order, behind the work that may proceed.
            self.parked.make_contiguous().sort_by_key(|work| !is_allowed(work));
        }
        let next = self.parked.front().filter(|work| is_allowed(work))?;
        // Requests do not wait for the backoff: their callers get a reply without delay.
        if self.is_backing_off && !matches!(next, Work::Request(..)) {
            return None;
        }
        match self.phase {
            Phase::Loading(_) | Phase::Committing(_) => None,
            Phase::Empty => Some(Step::Read(Load::Current(key.clone()))),
            Phase::Ready => {
                self.requested_run = self.missing_run();
                let load = self.requested_run.map(|run| Load::Run(RunKey { workflow: key.clone(), run }));
                Some(load.map_or(Step::Decide, Step::Read))
            }
        }
    }

    /// Lends the loaded state to a turn. [`Self::end_turn`] or [`Self::roll_back`] takes it back.
    pub(crate) fn begin_turn(&mut self) -> WorkingSet {
        assert_eq!(self.phase, Phase::Ready, "a workflow has at most one read or write in flight");
        self.needed_run = None;
        WorkingSet {
            runs: core::mem::take(&mut self.runs),
            current: self.current,
            absent: core::mem::take(&mut self.absent),
            loaded_ranges: core::mem::take(&mut self.loaded_ranges),
            scans: core::mem::take(&mut self.scans),
            fetched: core::mem::take(&mut self.fetched),
        }
    }

    /// Decides the parked work on a draft of the working set.
    pub(crate) fn decide(
        &mut self,
        mut turn: Turn,
        draft: &mut Draft<'_>,
        context: &AdmissionContext<'_>,
        is_allowed: fn(&Work) -> bool,
    ) -> Decisions {
        turn.decide_parked(draft, &mut self.parked, &mut self.fetching, context, is_allowed);
        let mut decisions = turn.into_decisions();
        if !matches!(decisions.stop, Some(StopReason::Rejected(..))) {
            decisions.replies.extend(decisions.requested.drain(..).map(|(id, _)| (id, Ok(Response::Done))));
            decisions.resync_tasks.extend(survivor::forward_backfills(draft));
            decisions.dispatches.extend(misdirected_offers(draft.runs));
        }
        decisions
    }

    /// Discards a partially modified draft. Its work is parked again, in order, and decided from the stored state.
    pub(crate) fn roll_back(&mut self, set: WorkingSet, decisions: Decisions) {
        let requested = decisions.requested.into_iter().map(|(_, inbound)| inbound);
        let inbound = requested.chain(decisions.to_quarantine.into_iter().map(Box::new)).map(Work::Incoming);
        decisions.work_to_retry.into_iter().chain(inbound).rev().for_each(|work| self.parked.push_front(work));
        self.fetched = set.fetched;
        self.unload();
    }

    /// Takes back the working set, with as much of what was read as the stopped work will need again.
    pub(crate) fn end_turn(&mut self, set: WorkingSet, stop: Option<&StopReason>) {
        (self.runs, self.current, self.fetched) = (set.runs, set.current, set.fetched);
        if matches!(stop, Some(StopReason::Postponed(_, Postponed::Needs(_)))) {
            self.absent = set.absent;
        }
        if matches!(stop, Some(StopReason::Postponed(..))) {
            (self.loaded_ranges, self.scans) = (set.loaded_ranges, set.scans);
        }
    }

    /// Waits for the write of a turn.
    pub(crate) fn begin_write(&mut self, id: TransactionId) {
        self.phase = Phase::Committing(id);
    }

    /// Requeues the work at which a turn has stopped.
    pub(crate) fn on_stop(&mut self, key: &WorkflowKey, stop: StopReason) -> Option<FollowUp> {
        match stop {
            StopReason::Rejected(inbound, reason) => return Some(FollowUp::Reject(inbound, Cause::Refused(reason))),
            StopReason::Postponed(work, Postponed::AfterWrite) => self.parked.push_front(work),
            StopReason::Postponed(work, Postponed::Needs(need)) => {
                self.parked.push_front(work);
                match need {
                    // The work is decided again after the write in flight, and repeats its request.
                    _ if self.phase != Phase::Ready => {}
                    Need::Run(run) => self.needed_run = Some(run),
                    Need::Events(range) => return Some(FollowUp::Read(self.begin_range_read(key, range))),
                    Need::Scan(scan) => return Some(FollowUp::Read(self.begin_scan(key, *scan))),
                }
            }
            StopReason::MissingEvents(inbound, gap) => {
                let run = inbound.incoming.run.run;
                return Some(match self.fetched.remove(&run) == Some(gap) {
                    true => FollowUp::Reject(inbound, Cause::EventsMissingAtPeer),
                    false => FollowUp::Fetch(run, self.begin_fetch(*inbound, run, gap)),
                });
            }
            StopReason::MissingRunEnd(inbound, run, after) => match self.fetching.get_mut(&run) {
                Some(fetch) => fetch.waiting.push_back(*inbound),
                None => return Some(FollowUp::Fetch(run, self.begin_fetch(*inbound, run, (after, None)))),
            },
        }
        None
    }

    /// The state of a loaded run.
    pub(crate) fn state(&self, run: RunId) -> Option<&MutableState> {
        self.runs.get(&run).map(|run| &run.state)
    }

    pub(crate) fn current_state(&self) -> Option<&MutableState> {
        self.state(self.current?)
    }

    /// The runs whose calls and requests may be sent. A run with an undecided result waits for the turn that decides it:
    /// after a failed write, nothing else shows that its request has been answered.
    pub(crate) fn senders(&self, stop: Option<&StopReason>) -> impl Iterator<Item = &MutableState> + Clone {
        let stopped = match stop {
            Some(StopReason::Postponed(work, _)) => Some(work),
            _ => None,
        };
        let undecided: BTreeSet<RunId> =
            self.parked.iter().chain(stopped).filter_map(Work::outbound_result_for).collect();
        self.runs.iter().filter(move |(id, _)| !undecided.contains(id)).map(|(_, run)| &run.state)
    }
}

/// The offers that matching has dropped, because it gave them to a worker of the wrong version.
fn misdirected_offers(runs: &BTreeMap<RunId, Box<Run>>) -> impl Iterator<Item = Dispatch> {
    let misdirected = runs.values().filter(|run| run.changes.needs(CloseStep::Redispatch));
    misdirected.filter_map(|run| Some(Dispatch::new(run.state.run.clone(), dispatch::workflow_task_offer(&run.state)?)))
}
