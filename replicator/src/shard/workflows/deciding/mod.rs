//! How each kind of work changes the draft of a turn, and what the turn collects besides the draft.

mod incoming;
mod tasks;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    vec::Vec,
};

use super::slot::Fetch;
use crate::{
    ids::{RunId, RunKey},
    io::{BacklogTask, CallId, CallOutcome, Request, RequestId, Response, StreamKey},
    shard::{
        decisions::{Decisions, Deletion, StopReason},
        erasure::RemovalReason,
        soft_deletion,
        work::Work,
    },
    stream::{relay::Relay, whole_run},
    task::{HistoryTask, TaskKind, TimerTask, TransferTask},
    workflow::{
        activities::activity_attempt::UndeliveredStart,
        conflicts::{buffered_events, failover},
        external::external_request,
        kinds::schedules,
        nexus,
        nexus::lost_handlers,
        request,
        request::Handled,
        tasks::due,
        transaction::{changes::TransactionPolicy, draft::Draft, postponed::Postponed},
    },
};

pub(crate) use self::incoming::AdmissionContext;

/// A turn in progress.
#[derive(Default)]
pub(crate) struct Turn {
    /// The policy of the work that was decided so far. A turn never decides both its own work and a peer's tasks, so no
    /// reply is lost when a peer's task invalidates the draft.
    policy: Option<TransactionPolicy>,
    /// Whether a reapplication may wait for the writer of a losing branch.
    may_wait_for_writer: bool,
    /// Which of the peers' writes are passed on to the other peers.
    relay: Relay,
    decisions: Decisions,
}

impl Turn {
    pub(crate) fn new(may_wait_for_writer: bool, relay: Relay) -> Self {
        Self { may_wait_for_writer, relay, ..Self::default() }
    }

    pub(super) fn into_decisions(self) -> Decisions {
        self.decisions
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

    /// Decides one item of work, or records what must happen first.
    fn decide(&mut self, draft: &mut Draft<'_>, work: Work) {
        let policy = policy_of(draft, &work);
        if let Err(until) = self.prepare(draft, &work, policy) {
            return self.postpone(work, until);
        }
        // A peer's task and a resync set the policy only if they change something. The checks change nothing.
        if !matches!(work, Work::Incoming(_) | Work::Resync(..) | Work::CheckOutbound(_) | Work::CheckBuffer) {
            self.policy = Some(policy);
        }
        match work {
            Work::Request(id, request) => self.decide_request(draft, id, request),
            Work::Task(task) => self.decide_task(draft, task),
            Work::Incoming(inbound) => self.decide_incoming(draft, inbound),
            Work::FlushBuffer(run) => {
                self.decisions.resync_tasks.extend(flush_buffered_events(draft, run.run));
                schedules::temporal::suspend(draft, run.run);
                self.decisions.work_to_retry.push(Work::FlushBuffer(run));
            }
            Work::CallCompleted(id, outcome) => self.complete_call(draft, id, outcome),
            Work::DeliveryCompleted(id, delivery) => {
                nexus::conclude(draft, &id, delivery.as_ref().clone());
                self.decisions.completed_deliveries.push(id.clone());
                self.decisions.work_to_retry.push(Work::DeliveryCompleted(id, delivery));
            }
            Work::RetryLostTasks(run) => {
                due::retry_lost_tasks(draft, run.run);
                self.decisions.work_to_retry.push(Work::RetryLostTasks(run));
            }
            Work::RevertStart(start) => revert_start(draft, start),
            // Outbound requests are checked after every turn.
            Work::CheckOutbound(_) | Work::CheckBuffer => {}
            Work::Resync(run, to) => self.resync_run(draft, run, to),
        }
    }

    /// Requires that the turn may take work of this policy, and does what must precede every decision of this cluster.
    fn prepare(&mut self, draft: &mut Draft<'_>, work: &Work, policy: TransactionPolicy) -> Result<(), Postponed> {
        if self.policy.is_some_and(|earlier| earlier != policy) {
            return Err(Postponed::AfterWrite);
        }
        if policy == TransactionPolicy::Passive || draft.is_recovering() || matches!(work, Work::FlushBuffer(_)) {
            return Ok(());
        }
        // Buffered events that the old active cluster has acknowledged precede whatever is decided here.
        if let Some(delivery) = buffered_events::deliver(draft) {
            self.decisions.expired_branches.extend(delivery.discarded);
            return Err(Postponed::AfterWrite);
        }
        // A schedule that Temporal has run is taken over before anything is decided about it.
        let is_adopted = schedules::temporal::adopt(draft)?;
        if is_adopted { Err(Postponed::AfterWrite) } else { Ok(()) }
    }

    /// Ends the turn. The work is decided again after the read or the write.
    fn postpone(&mut self, work: Work, until: Postponed) {
        assert!(self.decisions.stop.is_none(), "a turn stops at one item of work");
        self.decisions.stop = Some(StopReason::Postponed(work, until));
    }

    fn decide_request(&mut self, draft: &mut Draft<'_>, id: RequestId, request: Box<Request>) {
        if let Err(failure) = soft_deletion::check_call(draft.namespace, &request.call) {
            return self.decisions.replies.push((id, Err(failure)));
        }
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
            Ok(Handled::Postponed(until)) => self.postpone(Work::Request(id, request), until),
            Err(failure) => self.decisions.replies.push((id, Err(failure))),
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
            Err(until) => self.postpone(Work::CallCompleted(id, outcome), until),
        }
    }

    /// Generates the tasks that send a whole run to a peer.
    fn resync_run(&mut self, draft: &mut Draft<'_>, run: RunKey, to: StreamKey) {
        match whole_run::build_tasks(draft, run.run, to.cluster) {
            Ok(tasks) => {
                self.policy = Some(TransactionPolicy::Active);
                self.decisions.resync_tasks.extend(tasks);
                self.decisions.resynced_runs.push((to, run.clone()));
                self.decisions.work_to_retry.push(Work::Resync(run, to));
            }
            Err(until) => self.postpone(Work::Resync(run, to), until),
        }
    }
}

/// A peer's tasks are passive. So are the two kinds of task that a standby runs for an open run.
fn policy_of(draft: &Draft<'_>, work: &Work) -> TransactionPolicy {
    let archives_open_run = |task: &HistoryTask| {
        task.kind == TaskKind::Timer(TimerTask::Archive)
            && draft.runs.get(&task.run.run).is_some_and(|run| run.state.is_open())
    };
    match work {
        Work::Incoming(_) => TransactionPolicy::Passive,
        Work::Task(task) if task.kind.needs_migration() || archives_open_run(task) => TransactionPolicy::Passive,
        _ => TransactionPolicy::Active,
    }
}

/// Is not repeated if the write fails: a retry of the worker's request may have received the task by then.
fn revert_start(draft: &mut Draft<'_>, start: UndeliveredStart) {
    let run = draft.current.filter(|run| draft.require_active_for(*run).is_ok());
    if let Some(mut transition) = run.and_then(|run| draft.transition(run)) {
        transition.revert_start(start);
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
    if is_still_active {
        return Vec::new();
    }
    let Some(state) = draft.runs.get(&run).map(|run| &run.state) else { return Vec::new() };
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

fn ids_run_low(draft: &Draft<'_>) -> bool {
    draft.task_ids.remaining() < 1 << 15
}
