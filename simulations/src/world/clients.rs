//! Clients: each has one request, which it sends to one cluster after another, with the same request id, until it gets
//! a reply.

use std::time::Duration;

use proto::temporal::api::enums::v1::EventType;
use replicator::{
    activity, batch,
    ids::{EventId, RunId, RunKey, WorkflowKey},
    io::{Failure, Reply, Request, Response},
    nexus,
    schedule::workflow_id,
};

use super::{
    Event, World,
    calls::Purpose,
    requests::{request, request_id},
};
use crate::{
    checkers::{Fact, Seen},
    plan::{Ask, Wish, workflow_name},
    random::Range,
    trace::{Place, name},
};

/// A client's request and its progress.
pub(super) struct Order {
    wish: Wish,
    workflow: WorkflowKey,
    /// The cluster that the client tries next.
    to: usize,
    tries: u32,
    pub(super) is_done: bool,
    /// The reset point: the last workflow task completion that was known at the first try.
    point: Option<(RunId, EventId)>,
}

impl Order {
    /// Whether the request deletes a run of this workflow.
    pub(super) fn deletes(&self, workflow: &WorkflowKey) -> bool {
        self.wish.call == Ask::Delete && self.workflow == *workflow
    }
}

impl World {
    /// Starts a client with a request.
    pub(super) fn order(&mut self, wish: Wish) {
        let namespace = self.namespaces[wish.namespace].id;
        let name = workflow_name(wish.workflow);
        let name = match wish.call {
            Ask::Schedule | Ask::Unschedule => workflow_id(&name),
            Ask::Batch => batch::workflow_id(&name),
            Ask::Activity | Ask::CancelActivity => activity::workflow_id(&name),
            Ask::Operation(_) | Ask::TerminateOperation => nexus::workflow_id(&name),
            _ => name,
        };
        let workflow = WorkflowKey { namespace, workflow: name.as_str().into() };
        self.orders.push(Order { to: wish.from, wish, workflow, tries: 0, is_done: false, point: None });
        self.on_client(self.orders.len() - 1);
    }

    pub(super) fn on_client(&mut self, number: usize) {
        if self.orders[number].is_done {
            return;
        }
        if matches!(self.orders[number].wish.call, Ask::Reset | Ask::ResetFirst) && self.orders[number].point.is_none()
        {
            self.orders[number].point = self.reset_point(number);
            if self.orders[number].point.is_none() {
                // There is no reset point.
                self.orders[number].is_done = true;
                return;
            }
        }
        let order = &mut self.orders[number];
        order.tries += 1;
        if order.tries == 2 {
            self.coverage.hit("path: request repeated");
        }
        let order = &self.orders[number];
        let (from, to, key) = (order.wish.from, order.to, order.workflow.clone());
        let call = request(&order.wish.call, &key, number, order.point);
        let run = order.point.map(|(run, _)| run);
        let (wish, tries) = (order.wish.clone(), order.tries);
        let request = Request { workflow: key.clone(), run, call };
        self.note(
            Place::World,
            "asks",
            Some(&key.workflow),
            format_args!("{}: {wish}, request {number}, try {tries}", name(to)),
        );
        if wish.call == Ask::Delete {
            self.show(&Seen::Deleting { workflow: &key });
        }
        if matches!(wish.call, Ask::Signal | Ask::SignalWithStart(_)) {
            self.show(&Seen::Asked { workflow: &key, request_id: &request_id(number) });
        }
        self.call(from, to, request, Purpose::Order(number));
    }

    /// With a synchronous replica, has the checkers verify that both clusters have an acknowledged write.
    fn show_confirmed(&mut self, fact: &Fact) {
        if !self.plan.is_paired {
            return;
        }
        self.coverage.hit("path: write confirmed by another cluster");
        for cluster in 0..self.clusters.len() {
            let seen = Seen::Confirmed { cluster, fact, store: &self.clusters[cluster].store };
            if let Err((promise, finding)) = self.checkers.see(&seen) {
                self.find(promise, finding);
            }
        }
    }

    pub(super) fn on_order_answered(&mut self, number: usize, reply: Option<Reply>) {
        let key = self.orders[number].workflow.clone();
        let text = match &reply {
            None => "nothing".to_owned(),
            Some(Ok(_)) => "done".to_owned(),
            Some(Err(failure)) => format!("{failure:?}"),
        };
        self.note(Place::World, "hears", Some(&key.workflow), format_args!("of request {number}: {text}"));
        match reply {
            Some(Ok(response)) => {
                let ask = self.orders[number].wish.call.clone();
                let request_id = request_id(number);
                self.orders[number].is_done = true;
                let mut facts = Vec::new();
                match (ask, response) {
                    (Ask::Join(_), Response::Started(started)) if !started.started => {
                        self.coverage.hit("path: request joined a run");
                        facts.push(Fact::Joined { workflow: key, request_id, run: parse(&started.run_id) });
                    }
                    (Ask::Start(_) | Ask::Join(_), Response::Started(started)) => {
                        facts.push(Fact::Started { workflow: key, request_id, run: parse(&started.run_id) });
                    }
                    (_, Response::StartedEagerly(started, task)) => {
                        self.coverage.hit("path: started eagerly");
                        self.go_on_with(self.orders[number].to, task, Default::default(), "client".into());
                        facts.push(Fact::Started { workflow: key, request_id, run: parse(&started.run_id) });
                    }
                    (_, Response::Updated(updated)) if updated.is_rejected => {
                        self.coverage.hit("path: update rejected")
                    }
                    (_, Response::Queried(_)) => self.coverage.hit("path: queried"),
                    (Ask::Signal, Response::Signaled { run }) => {
                        facts.push(Fact::Signaled { workflow: key, request_id, run });
                    }
                    (Ask::SignalWithStart(_), Response::SignaledWithStart(started)) => {
                        facts.push(Fact::Signaled { workflow: key, request_id, run: parse(&started.run_id) });
                    }
                    (_, Response::Updated(updated)) => {
                        self.coverage.hit("path: updated");
                        facts.push(Fact::Updated { workflow: key, request_id, run: updated.run });
                    }
                    (Ask::Pin(Some(_)), _) => self.coverage.hit("path: run pinned by an operator"),
                    (Ask::Pause, _) => self.coverage.hit("path: activities paused"),
                    (Ask::Rest, _) => self.coverage.hit("path: run paused"),
                    (Ask::GoOn, _) => self.coverage.hit("path: run unpaused"),
                    (Ask::Anew, _) => self.coverage.hit("path: activities begun anew"),
                    (Ask::Reset | Ask::ResetFirst, _) => self.coverage.hit("path: run reset"),
                    (Ask::Activity, _) => self.coverage.hit("path: activity started without a workflow"),
                    (Ask::Operation(_), _) => self.coverage.hit("path: Nexus operation started without a workflow"),
                    (Ask::Batch, _) => self.coverage.hit("path: batch job begun"),
                    (Ask::Schedule, _) => self.coverage.hit("path: schedule begun"),
                    (Ask::Delete, _) => self.coverage.hit("path: run deleted"),
                    (Ask::Cancel, _) => self.coverage.hit("path: cancelled"),
                    (Ask::Terminate, _) => {
                        self.coverage.hit("path: terminated");
                        facts.push(Fact::Terminated { workflow: key });
                    }
                    _ => {}
                }
                for fact in &facts {
                    self.show(&Seen::Acknowledged { fact });
                    self.show_confirmed(fact);
                }
            }
            Some(Err(Failure::NotActive { active, .. })) => {
                let active = (0..self.clusters.len()).find(|cluster| name(*cluster) == active);
                self.orders[number].to = active.expect("a known cluster");
                let longest = 50 * u64::from(self.orders[number].tries.min(20));
                self.try_again(number, Range::millis(1, longest));
            }
            None | Some(Err(Failure::Unavailable(_) | Failure::ResourceExhausted { .. })) => {
                self.orders[number].to = self.random.clients.index(self.clusters.len());
                let longest = 100 * u64::from(self.orders[number].tries.min(10));
                self.try_again(number, Range::millis(20, longest));
            }
            Some(Err(failure)) => {
                if matches!(failure, Failure::AlreadyStarted { .. }) {
                    self.coverage.hit("path: start refused");
                }
                self.orders[number].is_done = true;
            }
        }
    }

    /// The workflow task completion to reset to, as the client's next cluster knows it.
    fn reset_point(&self, number: usize) -> Option<(RunId, EventId)> {
        let order = &self.orders[number];
        let store = &self.clusters[order.to].store;
        let run = store.current(&order.workflow)?;
        let of = |run| self.clusters[order.to].states.get(&RunKey { workflow: order.workflow.clone(), run });
        let is_first = order.wish.call == Ask::ResetFirst;
        let run = if is_first { of(run)?.execution.start.first_run } else { run };
        let state = of(run)?;
        let branch = &state.histories.current().branch;
        let events = store.events(branch, EventId::FIRST, state.next_event_id()).flat_map(|batch| batch.iter());
        let mut decided = events.filter(|event| event.event_type() == EventType::WorkflowTaskCompleted);
        if is_first { decided.next() } else { decided.last() }.map(|event| (run, EventId(event.event_id)))
    }

    /// Whether a client is waiting for the reply to such a call to a workflow.
    pub(super) fn waits_for(&self, workflow: &WorkflowKey, call: &Ask) -> bool {
        self.orders.iter().any(|order| !order.is_done && order.workflow == *workflow && order.wish.call == *call)
    }

    fn try_again(&mut self, number: usize, pause: Range) {
        let pause = self.random.clients.duration(pause) + Duration::from_micros(1);
        self.after(pause, Event::Client(number));
    }
}

fn parse(run: &str) -> RunId {
    RunId::parse(run).expect("a run that was started has an id")
}
