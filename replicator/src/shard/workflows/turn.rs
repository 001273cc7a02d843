//! A slot's turn: all work that is parked at a ready workflow is decided together and becomes one transaction.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, VecDeque},
    string::String,
    vec::Vec,
};

use super::{
    deciding::{Inbound, Stop, Turn},
    redirections::Told,
    slot::Phase,
};
use crate::{
    defects::{Defect, planted},
    ids::{RunId, RunKey, TaskId, WorkflowKey},
    io::{BacklogTask, Dispatch, Load, Output, Response, Transaction},
    routing::Routing,
    shard::{Shard, in_flight::InFlight, work::Work},
    stream::{survivor, tail},
    task::{Category, HistoryTask, TaskKind},
    time::Timestamp,
    workflow::{
        tasks::dispatch,
        transaction::{
            close::Closed,
            draft::{Draft, Need, Run},
        },
    },
};

impl Shard {
    /// Makes as much progress on the workflow's parked work as possible.
    pub(in crate::shard) fn advance(&mut self, now: Timestamp, key: &WorkflowKey) {
        loop {
            self.queue_unwritten(key);
            if !self.is_ready() {
                return;
            }
            let passes = self.failover.passage(key.namespace);
            let Some(slot) = self.workflows.get_mut(key) else { return };
            if !slot.parked.iter().all(passes) {
                // Held work keeps its order, behind the work that may proceed.
                let parked = core::mem::take(&mut slot.parked);
                let (next, rest): (VecDeque<_>, VecDeque<_>) = parked.into_iter().partition(passes);
                slot.parked = next.into_iter().chain(rest).collect();
            }
            if !slot.parked.front().is_some_and(passes) {
                return;
            }
            // Requests do not wait for the backoff: their callers get a reply without delay.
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
                // Work waits for its namespace: a retention timer may be due before the shard knows it.
                None if !self.namespaces.contains_key(&key.namespace) => return,
                None => self.take_turn(now, key, passes),
            }
        }
    }

    /// Decides the work that is parked at a ready slot.
    fn take_turn(&mut self, now: Timestamp, key: &WorkflowKey, passes: fn(&Work) -> bool) {
        let namespace = &self.namespaces[&key.namespace];
        let ids = self.storage.ids().expect("only an owner decides");
        let slot = self.workflows.get_mut(key).expect("work is parked at its slot");
        assert_eq!(slot.phase, Phase::Ready, "a workflow has at most one read or write in flight");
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
            announced: self.sender.announced(),
            limits: self.limits.of(&namespace.name),
            endpoints: &self.endpoints,
            routing: Routing::of(&self.routings, key.namespace),
            read: &read,
            absent: &absent,
            recovers: self.failover.is_recovering(key.namespace),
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
        let inbound = Inbound { receiver: &self.receiver, quarantine: &self.quarantine, tombstones: &self.tombstones };
        turn.decide_parked(&mut draft, &mut slot.parked, &mut slot.fetching, &inbound, passes);
        let stop = turn.stop.take();
        if let Some(Stop::Refused(arrival, reason)) = stop {
            // The draft is partially modified: discard it, and decide the remaining work again from the stored state.
            slot.undo(turn.works, turn.behind);
            return self.give_up(now, *arrival, reason);
        }
        turn.seeds.extend(survivor::pass_on(&mut draft));
        told.doubt(draft.runs);
        let closed = draft.close();
        // Later work in the turn may have made an earlier dispatch obsolete.
        let is_wanted =
            |offer: &Dispatch| runs.get(&offer.run.run).is_some_and(|run| dispatch::is_wanted(&run.state, offer));
        turn.dispatches.retain(is_wanted);
        let dispatches = dispatches_of(&closed, &runs, namespace.is_active_in(self.topology.current()));
        turn.dispatches.extend(dispatches);
        turn.called.drain(..).for_each(|id| self.outbound.end_call(&id));
        turn.delivered.drain(..).for_each(|id| self.outbound.end_request(&id));
        if namespace.is_active_in(self.topology.current()) {
            told.correct(&runs, &mut turn.dispatches);
            turn.calls = self.outbound.begin(now, runs.values().map(|run| &run.state), namespace);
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

    /// Writes the turn's transaction, or emits its outputs immediately if there is nothing to write.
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
                // Peers confirm every allocated id, including those of memory-only tasks.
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
                    record: transaction.shard_state.is_some().then(|| self.receiver.take_gaps()),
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
                self.workflows.get_mut(key).expect("a slot is not evicted during its turn").phase =
                    Phase::Committing(id);
            }
        }
        if stop.is_none()
            && let Some(slot) = self.workflows.get_mut(key)
        {
            slot.forget_predecessors();
        }
        self.stop_turn(now, key, stop);
        self.workflows.weigh(key);
        self.evict_some();
    }

    /// Starts the read or fetch that the turn stopped for, and requeues the work that needs it.
    fn stop_turn(&mut self, now: Timestamp, key: &WorkflowKey, stop: Option<Stop>) {
        let Some(slot) = self.workflows.get_mut(key) else { return };
        match stop {
            None | Some(Stop::Refused(..)) => {}
            Some(Stop::AfterWrite(work)) => slot.parked.push_front(work),
            Some(Stop::Needs(work, need)) => {
                slot.parked.push_front(work);
                // If a write is in flight, the work is decided again after it, and repeats its request.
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

    /// Builds the transaction of a closed draft, with the outputs to emit once it is durable. Returns `None` if there
    /// is nothing to write.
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
        // The shard record piggybacks on a write that happens anyway.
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
            ..self.storage.transaction().expect("only an owner decides")
        };
        Some((transaction, after))
    }
}

/// The dispatches for the tasks that a turn added.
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
