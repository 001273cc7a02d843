//! A slot's turn: everything that waits at a ready workflow is decided together and becomes one transaction.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};

use super::{
    Shard,
    deciding::{Mode, Stop, Turn},
    flight::InFlight,
    redirections::Told,
    slot::{Fetch, Phase},
    work::{How, Work},
};
use crate::{
    defects::{Defect, planted},
    ids::{RunId, RunKey, TaskId, WorkflowKey},
    io::{BacklogTask, Dispatch, Load, Output, Response, Transaction},
    routing::Routing,
    stream::{receive, survivor, tail},
    task::{Category, HistoryTask, TaskKind},
    time::Timestamp,
    workflow::{
        close::Closed,
        dispatch,
        draft::{Draft, Need, Run},
    },
};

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
                    let run = &arrival.incoming.run;
                    // An earlier task may bring the run back. Then this one is not late, and waits behind it.
                    let may_return = !is_repeated
                        && matches!(arrival.how, How::Streamed(_))
                        && !arrival.incoming.is_deletion()
                        && self.tombstones.removal(run).is_some_and(|removal| !removal.is_over)
                        && (fetch_for(&mut slot.fetching, run).is_some() || self.quarantine.holds(run));
                    let is_here = may_return || draft.runs.contains_key(&run.run);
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
                if let Some(fetch) = fetch_for(&mut slot.fetching, run) {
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

/// The fetch behind which a run's tasks wait.
fn fetch_for<'a>(fetching: &'a mut BTreeMap<RunId, Fetch>, run: &RunKey) -> Option<&'a mut Fetch> {
    let holds = |fetch: &Fetch| fetch.waiting.iter().any(|arrival| arrival.incoming.run == *run);
    fetching.iter_mut().find(|(fetched, fetch)| **fetched == run.run || holds(fetch)).map(|(_, fetch)| fetch)
}

/// Offers for the tasks that a turn added.
fn dispatches_of(closed: &Closed, runs: &BTreeMap<RunId, Box<Run>>, active: bool) -> Vec<Dispatch> {
    let added = closed.tasks.iter().chain(&closed.unwritten).filter(|_| active);
    added.filter_map(|task| dispatch::dispatch(&runs.get(&task.run.run)?.state, task)).collect()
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

fn ids_run_low(draft: &Draft<'_>) -> bool {
    draft.task_ids.left() < 1 << 15
}
