//! A slot's turn: everything that waits at a ready workflow is decided together and becomes one transaction.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};

use super::{
    Shard,
    flight::InFlight,
    redirections::Told,
    removing::{Deletion, Why},
    slot::{Fetch, Phase},
    work::{Arrival, How, Work},
};
use crate::{
    defects::{Defect, planted},
    ids::{RunId, RunKey, TaskId, WorkflowKey},
    io::{
        BacklogTask, CallId, Dispatch, Load, OutboundId, Output, Reply, Report, RequestId, Response, StreamKey,
        Transaction,
    },
    ndc::{
        RunClock, placement,
        reapplication::{self, Reapplied},
    },
    routing::Routing,
    stream::{
        receive::{self, Conflict, Received},
        survivor, tail,
        whole_run::{self, Seed},
    },
    task::{Category, HistoryTask, TaskKey, TaskKind, TimerTask, TransferTask},
    time::Timestamp,
    version::{Gap, VersionHistoryItem},
    workflow::{
        close::Closed,
        dispatch,
        draft::{Draft, Need, Run},
        due::{self, Fired},
        errand, failover, nexus,
        request::{self, Handled},
    },
};

/// What a turn produces beside the draft.
#[derive(Default)]
struct Turn {
    /// Answers to the requests that were decided.
    replies: Vec<(RequestId, Reply)>,
    /// Offers to matching.
    dispatches: Vec<Dispatch>,
    /// Peers' tasks that were applied or need nothing: they are acknowledged afterwards.
    applied: Vec<(StreamKey, TaskId)>,
    /// Happenings.
    reports: Vec<Report>,
    /// What was decided, to be decided again if the write fails. Requests are not among it.
    works: Vec<Work>,
    /// Timers that fired: they leave their queue with what they led to.
    fired: Vec<TaskKey>,
    /// Runs to be removed.
    deleted: Vec<Deletion>,
    /// Whether the draft decides or follows peers; it never does both. So what a peer wrote is not sent on to others,
    /// and when a peer's task breaks the draft, no reply is lost with it.
    mode: Mode,
    /// Tasks that leave quarantine.
    released: Vec<TaskKey>,
    /// Peers' tasks whose run has tasks in quarantine: they go there, too.
    behind: Vec<Arrival>,
    /// Replication tasks that send events again, with those events.
    seeds: Vec<BacklogTask>,
    /// Runs for full resends that are written with this, or need no tasks.
    seeded: Vec<(StreamKey, RunKey)>,
    /// Calls of the workflow's runs that were answered.
    called: Vec<CallId>,
    /// The same of requests to Nexus handlers and to the receivers of callbacks.
    delivered: Vec<OutboundId>,
    /// Calls and requests of both kinds that begin.
    calls: Vec<Output>,
    /// What stops the turn.
    stop: Option<Stop>,
}

/// What a draft does.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Mode {
    /// Nothing yet.
    #[default]
    Open,
    /// It decides.
    Own,
    /// It follows a peer.
    Following,
}

/// What stops a turn.
enum Stop {
    /// This turn has to be written before the work.
    AfterWrite(Work),
    /// Something has to be read before the work.
    Needs(Work, Need),
    /// Missing events have to be fetched first: those between the two ends of the gap.
    Missing(Box<Arrival>, Gap),
    /// The end of another run of the workflow has to be fetched first: what follows the event.
    Unheard(Box<Arrival>, RunId, VersionHistoryItem),
    /// A peer's task broke the draft: decide everything else again without it.
    Refused(Box<Arrival>, String),
}

impl Shard {
    /// Let the workflow go on, if it can.
    pub(super) fn advance(&mut self, now: Timestamp, key: &WorkflowKey) {
        loop {
            self.queue_unwritten(key);
            if !self.is_ready() {
                return;
            }
            let passes = self.passage(key.namespace);
            let Some(slot) = self.slots.get_mut(key) else { return };
            if !slot.parked.iter().all(passes) {
                // Work that is held back keeps its order, behind work that is not.
                let parked = core::mem::take(&mut slot.parked);
                let (next, rest): (VecDeque<_>, VecDeque<_>) = parked.into_iter().partition(passes);
                slot.parked = next.into_iter().chain(rest).collect();
            }
            if !slot.parked.front().is_some_and(passes) {
                return;
            }
            // Requests do not wait for the next try: their callers are answered now.
            if slot.rests && !matches!(slot.parked.front(), Some(Work::Request(..))) {
                return;
            }
            let load = match slot.phase {
                Phase::Loading(_) | Phase::Committing(_) => return,
                Phase::Empty => Some(Load::Current(key.clone())),
                Phase::Ready => {
                    let run = slot.missing_run();
                    run.map(|run| Load::Run(RunKey { workflow: key.clone(), run }))
                }
            };
            match load {
                Some(load) => return self.load_slot(key, load),
                None => self.take_turn(now, key, passes),
            }
        }
    }

    /// Decide what waits at a ready slot.
    fn take_turn(&mut self, now: Timestamp, key: &WorkflowKey, passes: fn(&Work) -> bool) {
        let Some(namespace) = self.namespaces.get(&key.namespace) else { return };
        let Some(ids) = self.storage.ids() else { return };
        let Some(slot) = self.slots.get_mut(key) else { return };
        let lowest = ids.peek();
        let was_current = slot.current;
        let mut current = slot.current;
        let mut runs = core::mem::take(&mut slot.runs);
        let (read, absent) = (core::mem::take(&mut slot.read), core::mem::take(&mut slot.absent));
        slot.wanted = None;
        let quarantined = self.quarantine.recent(key);
        let mut turn = Turn::default();
        let mut told = Told::of(&runs);
        let mut draft = Draft {
            key,
            namespace,
            namespaces: &self.namespaces,
            topology: &self.topology,
            announced: &self.announced,
            limits: self.limits.of(&namespace.name),
            endpoints: &self.endpoints,
            routing: Routing::of(&self.routings, key.namespace),
            read: &read,
            absent: &absent,
            recovers: self.recoveries.hold(key.namespace),
            answered: &slot.fetched,
            quarantined: &quarantined,
            buried: self.tombstones.highest(key),
            deleted: self.tombstones.deleted(key),
            now,
            entropy: &mut self.entropy,
            task_ids: ids,
            runs: &mut runs,
            current: &mut current,
            was_current,
            replies: Vec::new(),
            reports: Vec::new(),
        };
        while let Some(mut work) = slot.parked.pop_front() {
            if let Work::Incoming(arrival) = &mut work {
                arrival.incoming.pass_removed(|run| self.tombstones.follower(key, run));
            }
            let is_here = |run: &RunId| draft.runs.contains_key(run) || absent.contains(run);
            if !work.runs().iter().all(is_here) || !passes(&work) || ids_run_low(&draft) {
                slot.parked.push_front(work);
                break;
            }
            let work = match work {
                // An operator has skipped it meanwhile.
                Work::Incoming(arrival) if self.quarantine.was_let_go(&arrival.how) => continue,
                Work::Incoming(mut arrival) => {
                    let life = self.targets.get(&arrival.stream).and_then(|target| target.life);
                    let is_repeated = matches!(arrival.how, How::Streamed(_))
                        && self.acknowledged.has(arrival.stream, life, arrival.incoming.task);
                    let adds = self.tombstones.learns_from(&arrival.incoming);
                    let is_late = |run, last| is_repeated || !adds && self.tombstones.covers(key, run, last);
                    let is_here = draft.runs.contains_key(&arrival.incoming.run.run);
                    // Fetched events are needed for something that is not late.
                    let is_news = !matches!(arrival.how, How::Fetched(_));
                    if is_news && arrival.incoming.forget_deleted(is_here, is_late) {
                        let (incoming, is_own) = (&arrival.incoming, turn.mode == Mode::Own);
                        // Another run that followed it goes on, whether that was here or at the peer.
                        let was_last = self.tombstones.was_last(key, incoming.run.run);
                        if was_last && (is_own || receive::outlives(&mut draft, incoming))
                            || incoming
                                .successor()
                                .is_some_and(|next| is_own || receive::follow(&mut draft, next).is_some())
                        {
                            turn.stop = Some(Stop::AfterWrite(Work::Incoming(arrival)));
                            break;
                        }
                        turn.finish_incoming(arrival);
                        continue;
                    }
                    Work::Incoming(arrival)
                }
                work => work,
            };
            if let Work::Incoming(arrival) = &work {
                let run = &arrival.incoming.run;
                let is_awaited = |(fetched, fetch): &(&RunId, &mut Fetch)| {
                    **fetched == run.run || fetch.waiting.iter().any(|arrival| arrival.incoming.run == *run)
                };
                if let Some((_, fetch)) = slot.fetching.iter_mut().find(is_awaited) {
                    fetch.waiting.push_back(arrival.as_ref().clone());
                    continue;
                }
                let is_behind = turn.behind.iter().any(|behind| behind.incoming.run == *run);
                // A deletion does not wait for tasks in quarantine: it makes them pointless.
                let waits = matches!(arrival.how, How::Streamed(_)) && !arrival.incoming.is_deletion();
                if waits && (is_behind || self.quarantine.holds(run)) {
                    turn.behind.push(arrival.as_ref().clone());
                    continue;
                }
            }
            turn.decide(&mut draft, work);
            // The rest of the work is decided after the removal was written.
            if turn.stop.is_some() || !turn.deleted.is_empty() {
                break;
            }
        }
        let stop = turn.stop.take();
        if let Some(Stop::Refused(arrival, reason)) = stop {
            // The draft is half changed: drop it, and decide the rest again from what is stored.
            for behind in core::mem::take(&mut turn.behind).into_iter().rev() {
                slot.parked.push_front(Work::Incoming(Box::new(behind)));
            }
            for work in turn.works.into_iter().rev() {
                slot.parked.push_front(work);
            }
            slot.unload();
            return self.give_up(now, *arrival, reason);
        }
        turn.seeds.extend(survivor::pass_on(&mut draft));
        told.doubt(draft.runs);
        let closed = draft.close();
        // An earlier offer may be pointless after what came later in the turn.
        let is_wanted =
            |offer: &Dispatch| runs.get(&offer.run.run).is_some_and(|run| dispatch::is_wanted(&run.state, offer));
        turn.dispatches.retain(is_wanted);
        let dispatches = dispatches_of(&closed, &runs, namespace.is_active_in(self.topology.current()));
        turn.dispatches.extend(dispatches);
        turn.called.drain(..).for_each(|id| self.calls.end(&id));
        turn.delivered.drain(..).for_each(|id| self.couriers.end(&id));
        if namespace.is_active_in(self.topology.current()) {
            told.correct(&runs, &mut turn.dispatches);
            turn.calls = runs.values().flat_map(|run| self.calls.begin(&run.state, namespace)).collect();
            turn.calls.extend(runs.values().flat_map(|run| self.couriers.begin(now, &run.state, namespace)));
        }
        slot.runs = runs;
        slot.current = current;
        if matches!(stop, Some(Stop::Needs(..))) {
            slot.absent = absent;
        }
        if !matches!(stop, None | Some(Stop::Missing(..) | Stop::Unheard(..))) {
            slot.read = read;
        }
        let transaction = self.transaction(now, key, closed, &mut turn);
        let behind = core::mem::take(&mut turn.behind);
        self.finish_turn(now, key, lowest, transaction, turn, stop);
        for arrival in behind {
            self.quarantine_arrival(now, arrival, String::new());
        }
    }

    /// Write what the turn decided, or answer at once if nothing has to be written.
    fn finish_turn(
        &mut self,
        now: Timestamp,
        key: &WorkflowKey,
        lowest: TaskId,
        closed: Option<(Transaction, Vec<Output>)>,
        turn: Turn,
        stop: Option<Stop>,
    ) {
        let says = turn.replies.into_iter().map(|(id, reply)| Output::Reply(id, Box::new(reply)));
        let says = says.chain(turn.dispatches.into_iter().map(Output::Dispatch)).chain(turn.calls);
        let says = says.chain(turn.reports.into_iter().map(|report| Output::Report(Box::new(report))));
        match closed {
            None => {
                says.for_each(|output| self.storage.say(output));
                self.on_applied(now, &turn.applied);
                self.on_seeded(now, &turn.seeded);
                self.look_at_buffer_again(now, key);
                // Peers confirm ids that were drawn, also those of tasks that are only in memory.
                if lowest < self.storage.drawn_end() {
                    self.pump_soon(now);
                }
            }
            Some((transaction, after)) => {
                let flight = InFlight {
                    workflow: Some(key.clone()),
                    lowest,
                    tasks: transaction.tasks.clone(),
                    is_unoffered: !self.is_active(key.namespace),
                    completed: transaction.completed.clone(),
                    rows: rows(&transaction, turn.seeds),
                    applied: turn.applied,
                    works: turn.works,
                    seeded: turn.seeded,
                    record: transaction.shard_state.is_some().then(|| core::mem::take(&mut self.gaps)),
                    refused: None,
                    removed: None,
                    drained: Vec::new(),
                };
                let id = self.storage.write(transaction, flight);
                for output in after.into_iter().chain(says) {
                    match planted(Defect::UpdateIsAnsweredEarly) && is_of_update(&output) {
                        false => self.storage.say_after(id, output),
                        true => self.storage.say(output),
                    }
                }
                if let Some(slot) = self.slots.get_mut(key) {
                    slot.phase = Phase::Committing(id);
                }
            }
        }
        if stop.is_none()
            && let Some(slot) = self.slots.get_mut(key)
        {
            slot.forget_predecessors();
        }
        self.stop_turn(now, key, stop);
        self.slots.weigh(key);
        self.evict_some();
    }

    /// Do what has to be done before the turn can go on.
    fn stop_turn(&mut self, now: Timestamp, key: &WorkflowKey, stop: Option<Stop>) {
        let Some(slot) = self.slots.get_mut(key) else { return };
        match stop {
            None | Some(Stop::Refused(..)) => {}
            Some(Stop::AfterWrite(work)) => slot.parked.push_front(work),
            Some(Stop::Needs(work, need)) => {
                slot.parked.push_front(work);
                // While a write is under way, the work is decided again after it, and asks again.
                if slot.phase == Phase::Ready {
                    match need {
                        Need::Run(run) => slot.wanted = Some(run),
                        Need::Stretch(stretch) => {
                            let load = slot.begin_read(key, stretch);
                            self.load_slot(key, load);
                        }
                    }
                }
            }
            Some(Stop::Missing(arrival, gap)) => self.fetch(now, key, *arrival, gap),
            Some(Stop::Unheard(arrival, run, after)) => self.fetch_end(key, *arrival, run, after),
        }
    }

    /// The transaction that a closed draft wants, with what may be said once it is durable; `None` when it wants none.
    fn transaction(
        &mut self,
        now: Timestamp,
        key: &WorkflowKey,
        mut closed: Closed,
        turn: &mut Turn,
    ) -> Option<(Transaction, Vec<Output>)> {
        turn.replies.append(&mut closed.replies);
        turn.reports.append(&mut closed.reports);
        closed.completed.extend(turn.fired.drain(..).map(|key| (Category::Timer, key)));
        for deletion in core::mem::take(&mut turn.deleted) {
            turn.dispatches.retain(|offer| offer.run.run != deletion.run);
            self.remove_run(now, key, deletion, &mut closed);
        }
        closed.completed.extend(turn.released.drain(..).map(|key| (Category::Quarantine, key)));
        let is_same = closed.runs.is_empty() && closed.current.is_none();
        if is_same && closed.completed.is_empty() && closed.tasks.is_empty() && turn.seeds.is_empty() {
            return None;
        }
        closed.tasks.extend(turn.seeds.iter().map(|row| row.task.clone()));
        let withdrawn = closed.withdrawn.into_iter().map(|(run, event)| Output::Withdraw(run, event));
        let after = withdrawn.chain(closed.notifications.into_iter().map(Output::Notify)).collect();
        // The shard's own record travels with a write that happens anyway.
        let (shard_state, replicated) = match self.take_record(now) {
            Some((state, replicated)) => (Some(state), replicated),
            None => (None, None),
        };
        let transaction = Transaction {
            current: closed.current,
            runs: closed.runs,
            history: closed.history,
            tasks: closed.tasks,
            completed: closed.completed,
            replicated,
            visibility: closed.visibility,
            shard_state,
            ..self.storage.transaction()?
        };
        Some((transaction, after))
    }
}

impl Turn {
    /// Decide one piece of work, or note what has to be done first.
    fn decide(&mut self, draft: &mut Draft<'_>, work: Work) {
        let mode = if is_incoming(&work) { Mode::Following } else { Mode::Own };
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
            // What it wants is looked at after every turn.
            Work::Call(_) | Work::Look => {}
            Work::Seed(run, to) => {
                placement::end_forgotten(draft, run.run);
                self.seed(draft, run, to, mode);
            }
        }
    }

    /// Write the tasks that send all of a run to a peer.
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
        // Each cluster removes runs by its own clock, when their retention is over.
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
                // If the write of this turn fails, the task has to be offered again.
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
                // Tasks that leave quarantine may be applied in another order than they came, and the state of an
                // activity may still be missing.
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

    /// A peer's deletion is acknowledged with the write that sends its run back.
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
        // A duplicate may repeat what this very turn applied. If the write fails, it has to be decided again.
        self.works.push(Work::Incoming(arrival));
    }
}

/// Offers for the tasks that a turn added.
fn dispatches_of(closed: &Closed, runs: &BTreeMap<RunId, Box<Run>>, active: bool) -> Vec<Dispatch> {
    let added = closed.tasks.iter().chain(&closed.unwritten).filter(|_| active);
    added.filter_map(|task| dispatch::dispatch(&runs.get(&task.run.run)?.state, task)).collect()
}

/// The namespace became active elsewhere while a workflow task was started. Write the events that were buffered behind
/// that task under the version that the namespace had then, so that the new active cluster gets them. If the run has
/// events of a later version since, the buffered ones stay, and this cluster writes them when it is active again.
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

fn rows(transaction: &Transaction, seeds: Vec<BacklogTask>) -> Vec<BacklogTask> {
    let is_seed = |task: &&HistoryTask| seeds.iter().any(|seed| seed.task.key == task.key);
    let written = transaction.tasks.iter().filter(|task| matches!(task.kind, TaskKind::Replication(_)));
    let written =
        written.filter(|task| !is_seed(task)).map(|task| tail::with_events(task.clone(), &transaction.history));
    let written: Vec<BacklogTask> = written.collect();
    written.into_iter().chain(seeds).collect()
}

fn is_of_update(output: &Output) -> bool {
    matches!(output, Output::Reply(_, reply) if matches!(**reply, Ok(Response::Updated(_))))
}

fn is_incoming(work: &Work) -> bool {
    matches!(work, Work::Incoming(_))
}

fn ids_run_low(draft: &Draft<'_>) -> bool {
    draft.task_ids.left() < 1 << 15
}
