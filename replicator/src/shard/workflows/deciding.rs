//! How each kind of work changes the draft of a turn, and what the turn collects besides the draft.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};

use super::{
    admission::{Admission, Earlier, Facts, admit},
    slot::Fetch,
};
use crate::{
    defects::{Defect, planted},
    ids::{ClusterId, RunId, RunKey, TaskId},
    io::{BacklogTask, CallId, Dispatch, OutboundId, Output, Reply, Report, RequestId, Response, StreamKey},
    ndc::{
        RunClock, placement,
        reapplication::{self, Reapplied},
    },
    shard::{
        quarantine::Quarantine,
        receiver::Receiver,
        tombstones::Tombstones,
        work::{Arrival, How, Work},
    },
    stream::{
        receive::{self, Conflict, Received},
        survivor,
        whole_run::{self, Seed},
    },
    task::{Category, HistoryTask, Removal, TaskKey, TaskKind, TimerTask, TransferTask},
    version::{Gap, VersionHistoryItem},
    workflow::{
        conflicts::failover,
        external::errand,
        nexus,
        request::{self, Handled},
        tasks::{
            dispatch,
            due::{self, Fired},
        },
        transaction::draft::{Draft, Need},
    },
};

/// The kind of changes that a draft contains.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Mode {
    /// None yet.
    #[default]
    Open,
    /// This cluster's own decisions.
    Own,
    /// Changes replicated from a peer.
    Following,
}

/// Why a turn stops early.
pub(super) enum Stop {
    /// This turn must be written before the work can be decided.
    AfterWrite(Work),
    /// The work needs data that must be read first.
    Needs(Work, Need),
    /// The missing events between the two ends of the gap must be fetched first.
    Missing(Box<Arrival>, Gap),
    /// The end of another run of the workflow, following this event, must be fetched first.
    Unheard(Box<Arrival>, RunId, VersionHistoryItem),
    /// A peer's task left the draft inconsistent. All other work is decided again without it.
    Refused(Box<Arrival>, String),
}

/// A run that is to be removed.
pub(super) struct Deletion {
    pub(super) run: RunId,
    /// The task that triggered the removal and completes with it, unless the run tracks that task itself.
    pub(super) done: Option<(Category, TaskKey)>,
    /// The removal to record; `None` derives it from the run's current state.
    pub(super) removal: Option<Removal>,
    /// Why the run is removed.
    pub(super) why: Why,
}

/// Why a run is removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Why {
    /// A caller of this cluster deleted the run.
    Deleted,
    /// A peer replicated the deletion.
    Peer(ClusterId),
    /// The run's retention has expired. It had closed when this task id was allocated.
    Retention(TaskId),
    /// The run's namespace was removed. No peer can resurrect the run.
    Removed,
}

/// The components that are consulted to admit a peer's task.
pub(super) struct Inbound<'a> {
    pub(super) receiver: &'a Receiver,
    pub(super) quarantine: &'a Quarantine,
    pub(super) tombstones: &'a Tombstones,
}

/// What a turn produces besides the draft.
#[derive(Default)]
pub(super) struct Turn {
    /// Replies to the requests that were decided.
    pub(super) replies: Vec<(RequestId, Reply)>,
    /// Tasks to dispatch to matching.
    pub(super) dispatches: Vec<Dispatch>,
    /// Peers' tasks that were applied or needed no change. They are acknowledged afterwards.
    pub(super) applied: Vec<(StreamKey, TaskId)>,
    /// Reports for operators.
    pub(super) reports: Vec<Report>,
    /// The work to decide again if the write fails. Requests are not included.
    pub(super) works: Vec<Work>,
    /// Timers that fired. They are removed from their queue in the same transaction as their effects.
    pub(super) fired: Vec<TaskKey>,
    /// Runs to be removed.
    pub(super) deleted: Vec<Deletion>,
    /// Whether the draft holds local decisions or replicated changes; it never holds both. So a peer's writes are not
    /// forwarded to other peers, and no reply is lost when a peer's task invalidates the draft.
    mode: Mode,
    /// Tasks that leave quarantine.
    pub(super) released: Vec<TaskKey>,
    /// Peers' tasks whose run has quarantined tasks. They are quarantined, too.
    pub(super) behind: Vec<Arrival>,
    /// Replication tasks that resend events, with those events.
    pub(super) seeds: Vec<BacklogTask>,
    /// Runs whose resync tasks this turn writes, or that need none.
    pub(super) seeded: Vec<(StreamKey, RunKey)>,
    /// Calls of the workflow's runs that have completed.
    pub(super) called: Vec<CallId>,
    /// Requests to Nexus handlers and callback receivers that have completed.
    pub(super) delivered: Vec<OutboundId>,
    /// New outbound calls and requests of both kinds.
    pub(super) calls: Vec<Output>,
    /// Why the turn stopped early, if it did.
    pub(super) stop: Option<Stop>,
}

impl Turn {
    /// Decides parked work in order, until an item needs a read or a write first.
    pub(super) fn decide_parked(
        &mut self,
        draft: &mut Draft<'_>,
        parked: &mut VecDeque<Work>,
        fetching: &mut BTreeMap<RunId, Fetch>,
        inbound: &Inbound<'_>,
        passes: fn(&Work) -> bool,
    ) {
        while let Some(mut work) = parked.pop_front() {
            if let Work::Incoming(arrival) = &mut work {
                arrival.incoming.pass_removed(|run| inbound.tombstones.follower(draft.key, run));
            }
            let is_here = |run: &RunId| draft.runs.contains_key(run) || draft.absent.contains(run);
            if !work.runs().iter().all(is_here) || !passes(&work) || ids_run_low(draft) {
                return parked.push_front(work);
            }
            match (work, fetching.values_mut().next()) {
                (Work::Incoming(arrival), _) => self.receive(draft, arrival, fetching, inbound),
                (Work::Task(task), Some(fetch)) if task.kind == TaskKind::Transfer(TransferTask::Reapply) => {
                    fetch.reapplications.push(*task);
                }
                (work, _) => self.decide(draft, work),
            }
            // The remaining work is decided after the removal has been written.
            if self.stop.is_some() || !self.deleted.is_empty() {
                return;
            }
        }
    }

    /// Acts on the decision of [`admit`] for a peer's task.
    fn receive(
        &mut self,
        draft: &mut Draft<'_>,
        mut arrival: Box<Arrival>,
        fetching: &mut BTreeMap<RunId, Fetch>,
        inbound: &Inbound<'_>,
    ) {
        let facts = Facts {
            was_skipped: inbound.quarantine.was_let_go(&arrival.how),
            is_repeated: inbound.receiver.is_repeated(&arrival),
            is_loaded: draft.runs.contains_key(&arrival.incoming.run.run),
            tombstones: inbound.tombstones,
            earlier: &|run| match fetch_for(fetching, run) {
                Some(fetched) => Some(Earlier::Fetch(fetched)),
                None => inbound.quarantine.holds(run).then_some(Earlier::Quarantine),
            },
        };
        match admit(&mut arrival, &facts) {
            Admission::Apply => self.decide(draft, Work::Incoming(arrival)),
            Admission::Skipped => {}
            Admission::Wait(Earlier::Fetch(run)) => {
                fetching.get_mut(&run).expect("the fetch is in flight").waiting.push_back(*arrival);
            }
            Admission::Wait(Earlier::Quarantine) => self.behind.push(*arrival),
            Admission::Late => {
                let (incoming, is_own) = (&arrival.incoming, self.mode == Mode::Own);
                // A successor of the run continues, whether it was started here or at the peer.
                let was_last = inbound.tombstones.was_last(draft.key, incoming.run.run);
                if was_last && (is_own || receive::outlives(draft, incoming))
                    || incoming.successor().is_some_and(|next| is_own || receive::follow(draft, next).is_some())
                {
                    self.stop = Some(Stop::AfterWrite(Work::Incoming(arrival)));
                } else {
                    self.finish_incoming(arrival);
                }
            }
        }
    }

    /// Decides one item of work, or records what must happen first.
    fn decide(&mut self, draft: &mut Draft<'_>, work: Work) {
        let mode = if matches!(work, Work::Incoming(_)) { Mode::Following } else { Mode::Own };
        if self.mode != Mode::Open && self.mode != mode {
            self.stop = Some(Stop::AfterWrite(work));
            return;
        }
        match work {
            Work::Request(id, request) => {
                self.mode = mode;
                if let Some(run) = request::quietly_deleted(draft, &request) {
                    self.deleted.push(Deletion { run, done: None, removal: None, why: Why::Removed });
                    self.replies.push((id, Ok(Response::Done)));
                    return;
                }
                match request::handle(draft, id, &request) {
                    Ok(Handled::Answered(response)) => self.replies.push((id, Ok(response))),
                    Ok(Handled::Later) => {}
                    Ok(Handled::Needs(need)) => self.stop = Some(Stop::Needs(Work::Request(id, request), need)),
                    Ok(Handled::AfterWrite) => self.stop = Some(Stop::AfterWrite(Work::Request(id, request))),
                    Err(failure) => self.replies.push((id, Err(failure))),
                }
            }
            Work::Task(task) => {
                self.mode = mode;
                self.decide_task(draft, task);
            }
            Work::Incoming(arrival) => self.decide_incoming(draft, arrival),
            Work::Moved(run) => {
                self.mode = mode;
                decide_moved(draft, run.run);
                self.works.push(Work::Moved(run));
            }
            Work::Called(id, answer) => {
                self.mode = mode;
                errand::conclude(draft, id.run.run, id.event, id.is_left, answer);
                self.called.push(id.clone());
                self.works.push(Work::Called(id, answer));
            }
            Work::Delivered(id, delivery) => {
                self.mode = mode;
                nexus::conclude(draft, &id, delivery.as_ref().clone());
                self.delivered.push(id.clone());
                self.works.push(Work::Delivered(id, delivery));
            }
            // Outbound requests are checked after every turn.
            Work::Call(_) | Work::Look => {}
            Work::Seed(run, to) => {
                placement::end_forgotten(draft, run.run);
                self.seed(draft, run, to, mode);
            }
        }
    }

    /// Generates the tasks that send a whole run to a peer.
    fn seed(&mut self, draft: &mut Draft<'_>, run: RunKey, to: StreamKey, mode: Mode) {
        match whole_run::seed(draft, run.run, to.cluster) {
            Seed::Tasks(tasks) => {
                self.mode = mode;
                self.seeds.extend(tasks);
                self.seeded.push((to, run.clone()));
                self.works.push(Work::Seed(run, to));
            }
            Seed::Later => {
                self.mode = mode;
                self.stop = Some(Stop::AfterWrite(Work::Seed(run, to)));
            }
            Seed::Needs(stretch) => self.stop = Some(Stop::Needs(Work::Seed(run, to), Need::Stretch(stretch))),
        }
    }

    fn decide_task(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        // Each cluster removes runs by its own clock when their retention expires.
        let is_local = matches!(
            task.kind,
            TaskKind::Timer(TimerTask::Retention | TimerTask::Archive) | TaskKind::Transfer(TransferTask::Delete)
        );
        let may_decide = draft.require_active_for(task.run.run).is_ok() && !draft.namespace.is_removed();
        if !may_decide && !is_local {
            return;
        }
        match task.kind {
            TaskKind::Transfer(TransferTask::Delete) => {
                let run = draft.runs.get(&task.run.run).filter(|run| run.state.local.is_deleted);
                let done = Some((Category::Transfer, task.key)).filter(|_| run.is_none());
                if run.is_some() || !draft.runs.contains_key(&task.run.run) {
                    self.deleted.push(Deletion { run: task.run.run, done, removal: None, why: Why::Deleted });
                }
                self.works.push(Work::Task(task));
            }
            TaskKind::Transfer(TransferTask::Reapply) => self.reapply(draft, task),
            TaskKind::Transfer(_) => {
                let run = draft.runs.get(&task.run.run);
                self.dispatches.extend(run.and_then(|run| dispatch::dispatch(&run.state, &task)));
                // If this turn's write fails, the task must be dispatched again.
                self.works.push(Work::Task(task));
            }
            TaskKind::Timer(_) => {
                match due::fire(draft, &task) {
                    Fired::Delete => self.deleted.push(Deletion {
                        run: task.run.run,
                        done: Some((Category::Timer, task.key)),
                        removal: None,
                        why: Why::Retention(task.key.id),
                    }),
                    Fired::Changed | Fired::Stale => self.fired.push(task.key),
                }
                self.works.push(Work::Task(task));
            }
            TaskKind::Replication(_)
            | TaskKind::Quarantined(_)
            | TaskKind::Diverged
            | TaskKind::Tombstone(_)
            | TaskKind::Visibility(_) => {}
        }
    }

    fn reapply(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        match reapplication::pay(draft, task.run.run) {
            Reapplied::Nothing => {
                let run = draft.runs.get_mut(&task.run.run);
                if let Some(run) = run.filter(|run| run.state.local.outstanding.reapply == Some(task.key)) {
                    run.changes.changed = true;
                }
            }
            Reapplied::NotActive => {}
            Reapplied::Needs(need) => self.stop = Some(Stop::Needs(Work::Task(task), need)),
            Reapplied::AfterWrite => self.stop = Some(Stop::AfterWrite(Work::Task(task))),
            Reapplied::Done { into, given, known, lost } => {
                let from = task.run.clone();
                self.reports.push(Report::Reapplied { from, into, given, known, lost });
                self.works.push(Work::Task(task));
            }
        }
    }

    fn decide_incoming(&mut self, draft: &mut Draft<'_>, arrival: Box<Arrival>) {
        if draft.namespace.is_removed() && !planted(Defect::RemovedNamespaceTakesTasks) {
            return self.finish_incoming(arrival);
        }
        let from = arrival.stream.cluster;
        match receive::receive(draft, &arrival.incoming) {
            Received::Applied { digest_differs, conflict, lost } => {
                self.mode = Mode::Following;
                let run = || arrival.incoming.run.clone();
                // Tasks that leave quarantine may be applied in a different order than they arrived, so an activity's
                // state may still be missing.
                if digest_differs && !matches!(arrival.how, How::Quarantined(_)) {
                    self.reports.push(Report::DigestDiffers { run: run(), from });
                }
                if let Some(Conflict { won, lost }) = conflict {
                    self.reports.push(Report::Conflict { run: run(), won, lost });
                }
                if lost.events > 0 {
                    self.reports.push(Report::Lost { run: run(), events: lost.events, bytes: lost.bytes });
                }
                if let How::Streamed(_) = arrival.how {
                    self.reports.push(Report::Applied { from, written: arrival.incoming.written });
                }
                self.finish_incoming(arrival);
            }
            Received::Duplicate => self.finish_incoming(arrival),
            Received::Deleted(removal) => {
                self.mode = Mode::Following;
                draft.deleted = draft.deleted.max(RunClock::of_deleted(&removal));
                let run = arrival.incoming.run.run;
                self.deleted.push(Deletion { run, done: None, removal: Some(removal), why: Why::Peer(from) });
                if let How::Streamed(_) = arrival.how {
                    self.reports.push(Report::Applied { from, written: arrival.incoming.written });
                }
                self.finish_incoming(arrival);
            }
            Received::Survives(last) => self.send_back(draft, arrival, last),
            Received::Missing { after, before } => self.stop = Some(Stop::Missing(arrival, (after, before))),
            Received::Unheard { run, after } => self.stop = Some(Stop::Unheard(arrival, run, after)),
            Received::Needs(stretch) => {
                self.stop = Some(Stop::Needs(Work::Incoming(arrival), Need::Stretch(stretch)));
            }
            Received::Later => self.stop = Some(Stop::AfterWrite(Work::Incoming(arrival))),
            Received::Refused(reason) => self.stop = Some(Stop::Refused(arrival, reason)),
        }
    }

    /// Sends a run that survives a peer's deletion back to the peers. The deletion is acknowledged with that write.
    fn send_back(&mut self, draft: &mut Draft<'_>, arrival: Box<Arrival>, last: VersionHistoryItem) {
        match survivor::send_back(draft, arrival.incoming.run.run, last) {
            Seed::Tasks(tasks) => {
                self.mode = Mode::Following;
                self.seeds.extend(tasks);
                self.finish_incoming(arrival);
            }
            Seed::Later => self.stop = Some(Stop::AfterWrite(Work::Incoming(arrival))),
            Seed::Needs(stretch) => self.stop = Some(Stop::Needs(Work::Incoming(arrival), Need::Stretch(stretch))),
        }
    }

    fn finish_incoming(&mut self, arrival: Box<Arrival>) {
        self.applied.extend(arrival.acknowledges());
        if let How::Quarantined(key) = arrival.how {
            self.released.push(key);
        }
        // A duplicate may repeat what this same turn applied. If the write fails, it must be decided again.
        self.works.push(Work::Incoming(arrival));
    }
}

/// Handles a namespace that became active elsewhere while a workflow task was started. Flushes the events that were
/// buffered behind that task under the version that the namespace had then, so that the new active cluster receives
/// them. If the run has since received events of a later version, the events stay buffered until this cluster is active
/// again.
fn decide_moved(draft: &mut Draft<'_>, run: RunId) {
    let stays = draft.require_active().is_ok() && draft.namespace.replication_state.pause().is_none();
    let Some(mut transition) = draft.transition(run).filter(|_| !stays) else { return };
    let Some(buffered_under) = failover::version_of_buffered(&transition.run.state) else { return };
    if buffered_under < transition.run.state.last_write_version() {
        return;
    }
    if transition.run.state.execution.is_zombie() {
        return placement::end_forgotten(draft, run);
    }
    transition.version = buffered_under;
    failover::demote(&mut transition);
}

/// The run of the fetch that blocks a run's tasks, if any.
fn fetch_for(fetching: &BTreeMap<RunId, Fetch>, run: &RunKey) -> Option<RunId> {
    let holds = |fetch: &Fetch| fetch.waiting.iter().any(|arrival| arrival.incoming.run == *run);
    fetching.iter().find(|(fetched, fetch)| **fetched == run.run || holds(fetch)).map(|(fetched, _)| *fetched)
}

fn ids_run_low(draft: &Draft<'_>) -> bool {
    draft.task_ids.left() < 1 << 15
}
