//! How each kind of work changes the draft of a turn, and what the turn collects besides the draft.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

use super::{
    admission::{Admission, AdmissionFacts, Blocker, admit},
    slot::Fetch,
};
use crate::{
    ids::{EventId, RunId, RunKey, TaskId},
    io::{BacklogTask, CallId, CallOutcome, Report, Request, RequestId, Response, StreamKey},
    ndc::{RunClock, placement, reapplication, reapplication::ReapplyOutcome},
    shard::{
        decisions::{Decisions, Deletion, StopReason},
        erasure::RemovalReason,
        quarantine::Quarantine,
        receiver::Receiver,
        tombstones::Tombstones,
        work::{InboundOrigin, InboundTask, Work},
    },
    stability::{Backup, Horizon, VersionVector},
    stream::{
        Incoming,
        incoming::IncomingKind,
        receive,
        receive::{BranchSwitch, ReceiveOutcome},
        relay,
        relay::Relay,
        salvage, survivor, whole_run,
        whole_run::WholeRunTasks,
    },
    task::{Category, ExpiredBranch, HistoryTask, Removal, TaskKind, TimerTask, TransferTask},
    time::Timestamp,
    version::{FailoverVersion, VersionHistory, VersionHistoryItem},
    workflow::{
        activities::activity_attempt::UndeliveredStart,
        conflicts::{buffered_events, failover},
        external::{external_request, lost_children, lost_children::Postponed},
        kinds::schedules,
        nexus,
        nexus::lost_handlers,
        request,
        request::Handled,
        state::mutable_state::Hidden,
        tasks::{dispatch, due, due::TimerOutcome, retention},
        transaction::draft::{Draft, Need},
    },
};

/// The kind of changes that a draft contains.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum Mode {
    /// None yet.
    #[default]
    Unset,
    /// This cluster's own decisions.
    Active,
    /// Changes replicated from a peer.
    Passive,
}

/// The components that are consulted to admit a peer's task.
pub(crate) struct AdmissionContext<'a> {
    receiver: &'a Receiver,
    quarantine: &'a Quarantine,
    tombstones: &'a Tombstones,
    vector: Option<&'a VersionVector>,
    /// The store has existed at least since this time.
    existed_since: Timestamp,
}

impl<'a> AdmissionContext<'a> {
    pub(crate) fn new(
        receiver: &'a Receiver,
        quarantine: &'a Quarantine,
        tombstones: &'a Tombstones,
        vector: Option<&'a VersionVector>,
        existed_since: Timestamp,
    ) -> Self {
        Self { receiver, quarantine, tombstones, vector, existed_since }
    }
}

/// A turn in progress.
#[derive(Default)]
pub(crate) struct Turn {
    /// Whether the draft holds local decisions or replicated changes; it never holds both. So a peer's writes are not
    /// replicated as this cluster's, and no reply is lost when a peer's task invalidates the draft.
    mode: Mode,
    /// Whether a reapplication may wait for the writer of a losing branch.
    may_wait_for_writer: bool,
    /// Which of the peers' writes are passed on to the other peers.
    relay: Relay,
    pub(super) decisions: Decisions,
}

impl Turn {
    pub(crate) fn new(may_wait_for_writer: bool, relay: Relay) -> Self {
        Self { may_wait_for_writer, relay, ..Self::default() }
    }

    /// Decides parked work in order, until an item needs a read or a write first.
    pub(super) fn decide_parked(
        &mut self,
        draft: &mut Draft<'_>,
        parked: &mut VecDeque<Work>,
        fetching: &mut BTreeMap<RunId, Fetch>,
        context: &AdmissionContext<'_>,
        is_allowed: fn(&Work) -> bool,
    ) {
        while let Some(mut work) = parked.pop_front() {
            if let Work::Incoming(inbound) = &mut work {
                inbound.incoming.skip_removed_successors(|run| context.tombstones.surviving_successor(draft.key, run));
            }
            let is_resolved = |run: &RunId| draft.runs.contains_key(run) || draft.absent.contains(run);
            if !work.required_runs().iter().all(is_resolved) || !is_allowed(&work) || ids_run_low(draft) {
                return parked.push_front(work);
            }
            match (work, fetching.values_mut().next()) {
                (Work::Incoming(inbound), _) => self.admit_inbound(draft, inbound, fetching, context),
                (Work::Task(task), Some(fetch)) if task.kind == TaskKind::Transfer(TransferTask::Reapply) => {
                    fetch.reapplications.push(*task);
                }
                (work, _) => self.decide(draft, work),
            }
            // The remaining work is decided after the removal has been written.
            if self.decisions.stop.is_some() || !self.decisions.deletions.is_empty() {
                return;
            }
        }
    }

    /// Acts on the decision of [`admit`] for a peer's task.
    fn admit_inbound(
        &mut self,
        draft: &mut Draft<'_>,
        mut inbound: Box<InboundTask>,
        fetching: &mut BTreeMap<RunId, Fetch>,
        context: &AdmissionContext<'_>,
    ) {
        if core::mem::take(&mut inbound.incoming.is_orphaned)
            && self.discard_orphan(draft, &mut inbound.incoming, context.tombstones)
        {
            return self.finish_incoming(inbound);
        }
        let (from, task) = (inbound.stream.cluster, inbound.incoming.task);
        let facts = AdmissionFacts {
            was_skipped: context.quarantine.was_removed(&inbound.origin),
            is_redelivered: context.receiver.is_redelivered(&inbound)
                || is_covered(draft, &inbound.incoming, context.vector, context.receiver.backup_of(inbound.stream)),
            is_loaded: draft.runs.contains_key(&inbound.incoming.run.run),
            own_version: version_of_expired_runs(draft, &inbound.incoming, context.existed_since)
                .filter(|_| !matches!(inbound.origin, InboundOrigin::Requested(_))),
            tombstones: context.tombstones,
            is_from_temporal: draft.topology.is_temporal(from),
            blocker: &|run| match blocking_fetch(fetching, run) {
                Some(fetched) => Some(Blocker::Fetch(fetched)),
                // Any cluster's task may bring a removed run back.
                None if context.tombstones.removal(run).is_some() => {
                    context.quarantine.contains_run(run).then_some(Blocker::Quarantine)
                }
                None => context.quarantine.blocks(run, from, task).then_some(Blocker::Quarantine),
            },
        };
        if !facts.is_redelivered {
            self.note_expired_branch(draft, &inbound.incoming, context.tombstones);
        }
        let key = draft.key;
        let removal = |run| context.tombstones.removal(&RunKey { workflow: key.clone(), run });
        match admit(&mut inbound, &facts) {
            Admission::Apply
                if self.mode == Mode::Unset
                    && placement::promote_continuation(draft, inbound.incoming.run.run, removal) =>
            {
                self.decisions.stop = Some(StopReason::NeedsWrite(Work::Incoming(inbound)));
            }
            Admission::Apply => self.decide(draft, Work::Incoming(inbound)),
            Admission::Skipped => {}
            Admission::Wait(Blocker::Fetch(run)) => {
                fetching.get_mut(&run).expect("the fetch is in flight").waiting.push_back(*inbound);
            }
            Admission::Wait(Blocker::Quarantine) => self.decisions.to_quarantine.push(*inbound),
            Admission::Stale => {
                let (incoming, is_active) = (&inbound.incoming, self.mode == Mode::Active);
                // A successor of the run continues, whether it was started here or at the peer.
                let ended_chain = context.tombstones.ended_chain(draft.key, incoming.run.run);
                if ended_chain && (is_active || receive::supersede_by_removed_run(draft, incoming))
                    || incoming
                        .successor()
                        .is_some_and(|next| is_active || receive::follow_successor(draft, next).is_some())
                {
                    self.decisions.stop = Some(StopReason::NeedsWrite(Work::Incoming(inbound)));
                } else {
                    self.remove_peers_copy(&inbound, &facts);
                    self.finish_incoming(inbound);
                }
            }
        }
    }

    /// Names a branch in the report whose beginning no store has. Returns whether nothing else is left of the task.
    fn discard_orphan(&mut self, draft: &Draft<'_>, incoming: &mut Incoming, tombstones: &Tombstones) -> bool {
        let (run, remote, batches) = match &incoming.kind {
            IncomingKind::History(history) => (incoming.run.run, &history.versions, &history.batches[..]),
            IncomingKind::Reference { versions, .. } => (incoming.run.run, versions, &[][..]),
            IncomingKind::Activity { .. } | IncomingKind::Deletion { .. } => return true,
        };
        if !batches.is_empty() || !tombstones.has_expired_branch(&incoming.run, remote.last().version) {
            let start =
                VersionHistory::new(VersionHistoryItem { event_id: EventId::FIRST, version: draft.assignment.version });
            let local = draft.runs.get(&run).map_or(start, |run| run.state.histories.current().versions.clone());
            self.decisions.expired_branches.push((
                run,
                ExpiredBranch { remote: remote.clone(), local, salvaged: Default::default() }.with_events(batches),
            ));
        }
        incoming.strip_deleted_runs(false, |other, _| other == run)
    }

    /// Tells the peers to remove their copies of a run that ends with an event of this cluster's present version, and that was
    /// removed here. Without a tombstone, nothing else would.
    fn remove_peers_copy(&mut self, inbound: &InboundTask, facts: &AdmissionFacts<'_>) {
        let (IncomingKind::History(history), run) = (&inbound.incoming.kind, &inbound.incoming.run) else { return };
        let last = history.versions.last();
        let is_known = facts.tombstones.removal(run).is_some_and(|removal| removal.covers(last));
        let is_last_part = history.batches.last().is_some_and(|batch| batch.last() == last.event_id);
        if facts.own_version == Some(last.version) && is_last_part && !is_known {
            let (removal, reason) = (Removal::from_versions(history.versions.clone()), RemovalReason::StaleCopy);
            self.decisions.deletions.push(Deletion {
                run: run.run,
                completed_task: None,
                removal: Some(removal),
                reason,
            });
        }
    }

    /// Records a conflict for the report if it cannot be resolved, because this cluster or the peer has removed the run.
    fn note_expired_branch(&mut self, draft: &Draft<'_>, incoming: &Incoming, tombstones: &Tombstones) {
        let run = &incoming.run;
        let stored = draft.runs.get(&run.run).map(|run| &run.state);
        let local_version =
            stored.map(|it| it.last_write_version()).or_else(|| Some(tombstones.removal(run)?.last().version));
        let remote = match &incoming.kind {
            IncomingKind::Deletion { removal: Some(removal), .. } if removal.is_expired => &removal.versions,
            // Temporal does not say why it has removed a run.
            IncomingKind::Deletion { removal: Some(removal), .. }
                if draft.topology.is_of_temporal(removal.last().version)
                    && local_version.is_some_and(|version| draft.topology.is_mine(version)) =>
            {
                &removal.versions
            }
            IncomingKind::History(history) if stored.is_none() => &history.versions,
            IncomingKind::Reference { versions, .. } if stored.is_none() => versions,
            _ => return,
        };
        let last = remote.last();
        let local = match stored {
            Some(state) if state.histories.containing(last).is_some() => None,
            Some(state) => {
                // A losing branch whose inputs are still pending is removed with the run.
                let is_unsettled = state.local.pending_reapplications.has_pending(&state.histories);
                let losing = state.histories.all().iter().filter(|_| is_unsettled);
                let mut branches = [state.histories.current()].into_iter().chain(losing).map(|it| &it.versions);
                branches.find(|branch| !remote.contains(branch.last()))
            }
            // A task that goes further than a deletion brings the run back.
            None => {
                tombstones.removal(run).filter(|it| incoming.is_deletion() || it.covers(last)).map(|it| &it.versions)
            }
        };
        let Some(branch) = local.and_then(|local| ExpiredBranch::between(remote, local)) else { return };
        let is_noted =
            |(other, noted): &(RunId, ExpiredBranch)| *other == run.run && noted.remote.last().version == last.version;
        let is_known =
            tombstones.has_expired_branch(run, last.version) || self.decisions.expired_branches.iter().any(is_noted);
        if !is_known {
            self.decisions.expired_branches.push((run.run, branch));
        }
    }

    /// Decides one item of work, or records what must happen first.
    fn decide(&mut self, draft: &mut Draft<'_>, work: Work) {
        let mode = match &work {
            Work::Incoming(_) => Mode::Passive,
            Work::Task(task) if task.kind.needs_migration() => Mode::Passive,
            Work::Task(task)
                if task.kind == TaskKind::Timer(TimerTask::Archive)
                    && draft.runs.get(&task.run.run).is_some_and(|run| run.state.is_open()) =>
            {
                Mode::Passive
            }
            _ => Mode::Active,
        };
        if self.mode != Mode::Unset && self.mode != mode {
            self.decisions.stop = Some(StopReason::NeedsWrite(work));
            return;
        }
        if mode == Mode::Active && !draft.is_recovering && !matches!(work, Work::FlushBuffer(_)) {
            // Buffered events that the old active cluster has acknowledged precede whatever is decided here.
            if let Some(delivery) = buffered_events::deliver(draft) {
                self.decisions.expired_branches.extend(delivery.discarded);
                return self.decisions.stop = Some(StopReason::NeedsWrite(work));
            }
            // A schedule that Temporal has run is taken over before anything is decided about it.
            match schedules::temporal::adopt(draft) {
                Ok(false) => {}
                Ok(true) => return self.decisions.stop = Some(StopReason::NeedsWrite(work)),
                Err(need) => return self.decisions.stop = Some(StopReason::NeedsRead(work, need)),
            }
        }
        match work {
            Work::Request(id, request) => {
                self.mode = mode;
                self.decide_request(draft, id, request);
            }
            Work::Task(task) => {
                self.mode = mode;
                self.decide_task(draft, task);
            }
            Work::Incoming(inbound) => self.decide_incoming(draft, inbound),
            Work::FlushBuffer(run) => {
                self.mode = mode;
                self.decisions.resync_tasks.extend(flush_buffered_events(draft, run.run));
                schedules::temporal::suspend(draft, run.run);
                self.decisions.work_to_retry.push(Work::FlushBuffer(run));
            }
            Work::CallCompleted(id, outcome) => {
                self.mode = mode;
                self.complete_call(draft, id, outcome);
            }
            Work::DeliveryCompleted(id, delivery) => {
                self.mode = mode;
                nexus::conclude(draft, &id, delivery.as_ref().clone());
                self.decisions.completed_deliveries.push(id.clone());
                self.decisions.work_to_retry.push(Work::DeliveryCompleted(id, delivery));
            }
            Work::RetryLostTasks(run) => {
                self.mode = mode;
                due::retry_lost_tasks(draft, run.run);
                self.decisions.work_to_retry.push(Work::RetryLostTasks(run));
            }
            Work::RevertStart(start) => self.revert_start(draft, start),
            // Outbound requests are checked after every turn.
            Work::CheckOutbound(_) | Work::CheckBuffer => {}
            Work::Resync(run, to) => self.resync_run(draft, run, to, mode),
        }
    }

    fn decide_request(&mut self, draft: &mut Draft<'_>, id: RequestId, request: Box<Request>) {
        if let Some(run) = request::quietly_deleted(draft, &request) {
            self.decisions.deletions.push(Deletion {
                run,
                completed_task: None,
                removal: None,
                reason: RemovalReason::NamespaceRemoved,
            });
            self.decisions.replies.push((id, Ok(Response::Done)));
            return;
        }
        match request::handle(draft, id, &request) {
            Ok(Handled::Replied(response)) => self.decisions.replies.push((id, Ok(response))),
            Ok(Handled::Deferred) => {}
            Ok(Handled::Needs(need)) => {
                self.decisions.stop = Some(StopReason::NeedsRead(Work::Request(id, request), need))
            }
            Ok(Handled::AfterWrite) => self.decisions.stop = Some(StopReason::NeedsWrite(Work::Request(id, request))),
            Err(failure) => self.decisions.replies.push((id, Err(failure))),
        }
    }

    /// Is not repeated if the write fails: a retry of the worker's request may have received the task by then.
    fn revert_start(&mut self, draft: &mut Draft<'_>, start: UndeliveredStart) {
        self.mode = Mode::Active;
        let run = draft.current.filter(|run| draft.require_active_for(*run).is_ok());
        if let Some(mut transition) = run.and_then(|run| draft.transition(run)) {
            transition.revert_start(start);
        }
    }

    fn complete_call(&mut self, draft: &mut Draft<'_>, id: CallId, outcome: CallOutcome) {
        let handled = lost_handlers::handle_response(draft, id.run.run, id.event, outcome)
            .and_then(|()| external_request::handle_response(draft, id.run.run, id.event, id.is_after_close, outcome));
        match handled {
            Ok(()) => {
                self.decisions.completed_calls.push(id.clone());
                self.decisions.work_to_retry.push(Work::CallCompleted(id, outcome));
            }
            Err(postponed) => self.postpone(Work::CallCompleted(id, outcome), postponed),
        }
    }

    /// Generates the tasks that send a whole run to a peer.
    fn resync_run(&mut self, draft: &mut Draft<'_>, run: RunKey, to: StreamKey, mode: Mode) {
        match whole_run::build_tasks(draft, run.run, to.cluster) {
            WholeRunTasks::Tasks(tasks) => {
                self.mode = mode;
                self.decisions.resync_tasks.extend(tasks);
                self.decisions.resynced_runs.push((to, run.clone()));
                self.decisions.work_to_retry.push(Work::Resync(run, to));
            }
            WholeRunTasks::AfterWrite => {
                self.mode = mode;
                self.decisions.stop = Some(StopReason::NeedsWrite(Work::Resync(run, to)));
            }
            WholeRunTasks::NeedsEvents(range) => {
                self.decisions.stop = Some(StopReason::NeedsRead(Work::Resync(run, to), Need::Events(range)))
            }
        }
    }

    fn decide_task(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        // Each cluster removes runs by its own clock when their retention expires.
        let is_local = matches!(
            task.kind,
            TaskKind::Timer(TimerTask::Retention | TimerTask::Archive) | TaskKind::Transfer(TransferTask::Delete)
        );
        let may_decide = draft.require_active_for(task.run.run).is_ok() && !draft.namespace.is_removed();
        // A standby settles what needs no decision.
        let is_settled_here = task.kind == TaskKind::Transfer(TransferTask::Reapply) && !draft.namespace.is_removed();
        if !may_decide && !is_local && !is_settled_here && !task.kind.needs_migration() {
            return;
        }
        match task.kind {
            TaskKind::Transfer(TransferTask::Delete) => self.delete(draft, task),
            TaskKind::Transfer(TransferTask::Reapply) => self.reapply(draft, task),
            TaskKind::Transfer(TransferTask::Call) => {
                lost_children::recheck(draft, task.run.run);
                lost_handlers::recheck(draft, task.run.run);
                self.decisions.work_to_retry.push(Work::Task(task));
            }
            TaskKind::Transfer(TransferTask::Workflow { .. } | TransferTask::Activity { .. }) => {
                if let Some(run) = draft.runs.get_mut(&task.run.run) {
                    run.changes.is_bookkeeping |= !run.changes.is_touched();
                    (run.changes.passive, run.changes.regenerate_tasks) = (true, true);
                }
                self.decisions.work_to_retry.push(Work::Task(task));
            }
            TaskKind::Transfer(TransferTask::Dispatch(_)) => {
                let run = draft.runs.get(&task.run.run);
                self.decisions.dispatches.extend(run.and_then(|run| dispatch::dispatch(&run.state, &task)));
                // If this turn's write fails, the task must be dispatched again.
                self.decisions.work_to_retry.push(Work::Task(task));
            }
            TaskKind::Timer(_) => self.fire_timer(draft, task),
            TaskKind::Replication(_)
            | TaskKind::Quarantined(_)
            | TaskKind::Diverged
            | TaskKind::Tombstone(_)
            | TaskKind::Overflow(_)
            | TaskKind::ExpiredBranch(_)
            | TaskKind::Visibility(_)
            | TaskKind::Unreadable(_) => {}
        }
    }

    /// Replicates a caller's deletion. The run is erased at once only if no member is waited for.
    fn delete(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        let run = task.run.run;
        let erase = |completed_task| Deletion { run, completed_task, removal: None, reason: RemovalReason::Deleted };
        match draft.runs.get(&run).map(|run| run.state.local.is_deleted) {
            None => self.decisions.deletions.push(erase(Some((Category::Transfer, task.key)))),
            Some(true) if draft.horizon == Horizon::Untracked => {
                if !retention::defer_deletion(draft, run) {
                    self.decisions.deletions.push(erase(None));
                }
            }
            Some(true) => {
                retention::hide_deleted(draft, run);
                self.decisions.resync_tasks.extend(whole_run::deletion_task(draft, run, None));
            }
            Some(false) => {}
        }
        self.decisions.work_to_retry.push(Work::Task(task));
    }

    fn fire_timer(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        let run = task.run.run;
        match due::fire(draft, &task) {
            TimerOutcome::Delete => {
                let reason = match draft.runs[&run].state.local.hidden {
                    Some(Hidden::Deleted) => RemovalReason::DeletedEverywhere,
                    Some(Hidden::DeletionDeferred) => RemovalReason::Deleted,
                    Some(Hidden::Expired) | None => RemovalReason::Retention(task.key.id),
                };
                self.decisions.deletions.push(Deletion {
                    run,
                    completed_task: Some((Category::Timer, task.key)),
                    removal: None,
                    reason,
                });
            }
            TimerOutcome::Changed | TimerOutcome::Stale => self.decisions.fired_timers.push(task.key),
        }
        if task.kind == TaskKind::Timer(TimerTask::RunTimeout)
            && draft.runs.get(&run).is_some_and(|it| it.state.execution.is_zombie())
        {
            placement::abandon_if_stable(draft, run);
        }
        self.decisions.work_to_retry.push(Work::Task(task));
    }

    fn reapply(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        match reapplication::reapply(draft, task.run.run, self.may_wait_for_writer) {
            ReapplyOutcome::NothingPending => {
                let is_active = draft.require_active_for(task.run.run).is_ok();
                let run = draft.runs.get_mut(&task.run.run).filter(|run| is_active && !run.state.execution.is_zombie());
                if let Some(run) = run.filter(|run| run.state.local.outstanding.reapply == Some(task.key)) {
                    run.changes.changed = true;
                }
            }
            ReapplyOutcome::NotActive => {}
            ReapplyOutcome::AwaitsWriter => self.decisions.awaits_writer = Some(true),
            ReapplyOutcome::Needs(need) => self.decisions.stop = Some(StopReason::NeedsRead(Work::Task(task), need)),
            ReapplyOutcome::AfterWrite => self.decisions.stop = Some(StopReason::NeedsWrite(Work::Task(task))),
            ReapplyOutcome::Done {
                source,
                target: into,
                reapplied: given,
                duplicates: known,
                discarded: lost,
                expired,
            } => {
                self.decisions.expired_branches.extend(expired);
                self.decisions.awaits_writer.get_or_insert(false);
                let from = RunKey { workflow: draft.key.clone(), run: source };
                self.decisions.reports.push(Report::Reapplied { from, into, given, known, lost });
                match source == task.run.run {
                    true => self.decisions.work_to_retry.push(Work::Task(task)),
                    false => self.decisions.stop = Some(StopReason::NeedsWrite(Work::Task(task))),
                }
            }
        }
    }

    fn decide_incoming(&mut self, draft: &mut Draft<'_>, inbound: Box<InboundTask>) {
        if draft.namespace.is_removed() {
            return self.finish_incoming(inbound);
        }
        let from = inbound.stream.cluster;
        let buffer = whole_run::lost_buffer(draft, inbound.incoming.run.run);
        match receive::receive(draft, &inbound.incoming) {
            ReceiveOutcome::Applied { digest_differs, conflict, lost } => {
                self.decisions.resync_tasks.extend(whole_run::rescue_signals(draft, inbound.incoming.run.run, buffer));
                self.mode = Mode::Passive;
                let run = || inbound.incoming.run.clone();
                // Tasks that leave quarantine may be applied in a different order than they arrived, so an activity's
                // state may still be missing.
                if digest_differs && !matches!(inbound.origin, InboundOrigin::Quarantined(_)) {
                    self.decisions.reports.push(Report::DigestDiffers { run: run(), from });
                }
                if let Some(BranchSwitch { winner: won, loser: lost }) = conflict {
                    self.decisions.reports.push(Report::Conflict { run: run(), won, lost });
                }
                if lost.events > 0 {
                    self.decisions.reports.push(Report::EventsLost {
                        run: run(),
                        events: lost.events,
                        bytes: lost.bytes,
                    });
                }
                if let InboundOrigin::Streamed(_) = inbound.origin {
                    self.decisions.reports.push(applied(&inbound));
                }
                if let removal @ Some(_) = receive::removal_of_reopened(draft, inbound.incoming.run.run) {
                    let (run, reason) = (inbound.incoming.run.run, RemovalReason::Peer(from));
                    self.decisions.deletions.push(Deletion { run, completed_task: None, removal, reason });
                } else if self.relay.includes(draft.topology, &inbound.incoming, from) {
                    self.decisions.resync_tasks.extend(relay::tasks(draft, &inbound.incoming, from));
                }
                self.finish_incoming(inbound);
            }
            ReceiveOutcome::Duplicate => self.finish_incoming(inbound),
            ReceiveOutcome::Deleted(removal) => {
                self.remove_for_peer(draft, inbound, removal);
            }
            ReceiveOutcome::Survives(last) => self.resend_surviving_run(draft, inbound, last),
            ReceiveOutcome::MissingEvents { after, before } => {
                self.decisions.stop = Some(StopReason::MissingEvents(inbound, (after, before)))
            }
            ReceiveOutcome::FetchBeforeTerminate { run, after } => {
                self.decisions.stop = Some(StopReason::MissingRunEnd(inbound, run, after))
            }
            ReceiveOutcome::NeedsEvents(range) => {
                self.decisions.stop = Some(StopReason::NeedsRead(Work::Incoming(inbound), Need::Events(range)));
            }
            ReceiveOutcome::AfterWrite => self.decisions.stop = Some(StopReason::NeedsWrite(Work::Incoming(inbound))),
            ReceiveOutcome::Refused(reason) => self.decisions.stop = Some(StopReason::Rejected(inbound, reason)),
        }
    }

    fn remove_for_peer(&mut self, draft: &mut Draft<'_>, inbound: Box<InboundTask>, removal: Removal) {
        let (run, from) = (inbound.incoming.run.run, inbound.stream.cluster);
        if let Some(salvaged) = salvage::before_removal(draft, &inbound.incoming, &removal) {
            // The record with the events takes the place of one without.
            self.decisions.expired_branches.retain(|(other, _)| *other != run);
            match salvaged {
                Ok(branch) => self.decisions.expired_branches.push((run, branch)),
                Err(postponed) => return self.postpone(Work::Incoming(inbound), postponed),
            }
        }
        self.mode = Mode::Passive;
        draft.deleted_clock = draft.deleted_clock.max(RunClock::from_removal(&removal));

        self.decisions.deletions.push(Deletion {
            run,
            completed_task: None,
            removal: Some(removal),
            reason: RemovalReason::Peer(from),
        });
        if let InboundOrigin::Streamed(_) = inbound.origin {
            self.decisions.reports.push(applied(&inbound));
        }
        self.finish_incoming(inbound);
    }

    fn postpone(&mut self, work: Work, until: Postponed) {
        self.decisions.stop = Some(match until {
            Postponed::Needs(need) => StopReason::NeedsRead(work, need),
            Postponed::AfterWrite => StopReason::NeedsWrite(work),
        });
    }

    /// Sends a run that survives a peer's deletion back to the peers. The deletion is acknowledged with that write.
    fn resend_surviving_run(&mut self, draft: &mut Draft<'_>, inbound: Box<InboundTask>, last: VersionHistoryItem) {
        match survivor::resend_to_peers(draft, inbound.incoming.run.run, last) {
            WholeRunTasks::Tasks(tasks) => {
                self.mode = Mode::Passive;
                self.decisions.resync_tasks.extend(tasks);
                self.finish_incoming(inbound);
            }
            WholeRunTasks::AfterWrite => self.decisions.stop = Some(StopReason::NeedsWrite(Work::Incoming(inbound))),
            WholeRunTasks::NeedsEvents(range) => {
                self.decisions.stop = Some(StopReason::NeedsRead(Work::Incoming(inbound), Need::Events(range)))
            }
        }
    }

    fn finish_incoming(&mut self, inbound: Box<InboundTask>) {
        self.decisions.applied.extend(inbound.task_to_ack());
        match inbound.origin {
            InboundOrigin::Quarantined(key) => self.decisions.released.push(key),
            // If the write fails, the caller is told so and retries.
            InboundOrigin::Requested(id) => return self.decisions.requested.push((id, inbound)),
            InboundOrigin::Streamed(_) | InboundOrigin::Piggybacked | InboundOrigin::Fetched(_) => {}
        }
        // A duplicate may repeat what this same turn applied. If the write fails, it must be decided again.
        self.decisions.work_to_retry.push(Work::Incoming(inbound));
    }
}

/// Handles a namespace that became active elsewhere while a workflow task was started. Flushes the events that were
/// buffered behind that task under the version that the namespace had then, so that the new active cluster receives
/// them. If the run has since received events of a later version, the events stay buffered until this cluster is active
/// again.
///
/// Returns the tasks that send them unflushed, if a lost store had buffered them.
fn flush_buffered_events(draft: &mut Draft<'_>, run: RunId) -> Vec<BacklogTask> {
    let is_still_active = draft.require_active().is_ok() && !draft.namespace.pauses(&draft.key.workflow);
    let Some(state) = draft.runs.get(&run).map(|run| &run.state).filter(|_| !is_still_active) else {
        return Vec::new();
    };
    let Some(version) = failover::buffered_version(state).filter(|it| state.last_write_version() <= *it) else {
        return Vec::new();
    };
    if !draft.may_write_under(version) || state.execution.is_zombie() {
        let buffered = state.local.buffered.clone();
        return whole_run::buffer_tasks(draft, run, &buffered);
    }
    let mut transition = draft.transition(run).expect("it was just read");
    transition.version = version;
    failover::flush_on_demotion(&mut transition);
    Vec::new()
}

/// Whether a recovering peer sends events that this shard has had. If their run is not here, it was erased, and the peer
/// will find that out by the same vector.
fn is_covered(draft: &Draft<'_>, incoming: &Incoming, vector: Option<&VersionVector>, backup: Backup) -> bool {
    let IncomingKind::History(history) = &incoming.kind else { return false };
    let last = history.batches.last().and_then(|batch| batch.events().last()).filter(|_| incoming.is_from_recovery);
    last.zip(vector).is_some_and(|(last, it)| {
        it.covers(draft.topology, draft.key, (FailoverVersion(last.version), TaskId(last.task_id)), backup)
    })
}

/// The version under which this cluster is active, if a task's events are old enough for their run to have expired, and
/// the store can have lost nothing. A restored or rebuilt one needs its own runs back.
fn version_of_expired_runs(
    draft: &Draft<'_>,
    incoming: &Incoming,
    existed_since: Timestamp,
) -> Option<FailoverVersion> {
    let IncomingKind::History(history) = &incoming.kind else { return None };
    let written = Timestamp::from(history.batches.last()?.events().last()?.event_time?);
    // Half the period allows for clock skew.
    let is_old = draft.now.since(written) >= draft.namespace.retention / 2;
    let is_intact = !draft.peers.is_restored() && existed_since < written;
    (is_old && is_intact && draft.require_active().is_ok()).then_some(draft.assignment.version)
}

/// The run of the fetch that blocks a run's tasks, if any.
fn blocking_fetch(fetching: &BTreeMap<RunId, Fetch>, run: &RunKey) -> Option<RunId> {
    let blocks_run = |fetch: &Fetch| fetch.waiting.iter().any(|inbound| inbound.blocks(run.run));
    fetching.iter().find(|(fetched, fetch)| **fetched == run.run || blocks_run(fetch)).map(|(fetched, _)| *fetched)
}

fn ids_run_low(draft: &Draft<'_>) -> bool {
    draft.task_ids.remaining() < 1 << 15
}

fn applied(InboundTask { stream, incoming, .. }: &InboundTask) -> Report {
    Report::Applied { from: stream.cluster, namespace: incoming.run.workflow.namespace, written: incoming.written_at }
}
