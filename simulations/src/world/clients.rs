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
    requests::{request, request_id, restrict_for_temporal},
};
use crate::{
    checkers::{Fact, Observation},
    plan::{BEGIN, ClientCall, ClientRequest, workflow_name},
    random::Range,
    trace::{Place, name},
};

/// A client's request and its progress.
pub(super) struct Client {
    planned: ClientRequest,
    workflow: WorkflowKey,
    /// The cluster that the client tries next.
    to: usize,
    tries: u32,
    pub(super) is_done: bool,
    /// The reset point: the last workflow task completion that was known at the first try.
    reset_point: Option<(RunId, EventId)>,
}

impl Client {
    /// Whether the request deletes a run of this workflow.
    pub(super) fn deletes(&self, workflow: &WorkflowKey) -> bool {
        self.planned.call == ClientCall::Delete && self.workflow == *workflow
    }
}

impl World {
    /// Starts a client with a request.
    pub(super) fn start_client(&mut self, planned: ClientRequest) {
        let namespace = self.namespaces[planned.namespace].id;
        let name = workflow_name(planned.workflow);
        if planned.call == ClientCall::DeleteChild {
            if let Some(child) = self.running_child(&WorkflowKey { namespace, workflow: name.as_str().into() }) {
                self.start_client(ClientRequest { workflow: child, call: ClientCall::Delete, ..planned });
            }
            return;
        }
        let name = match planned.call {
            ClientCall::Schedule | ClientCall::Unschedule => workflow_id(&name),
            ClientCall::Batch => batch::workflow_id(&name),
            ClientCall::Activity | ClientCall::CancelActivity => activity::workflow_id(&name),
            ClientCall::Operation(_) | ClientCall::TerminateOperation => nexus::workflow_id(&name),
            _ => name,
        };
        let workflow = WorkflowKey { namespace, workflow: name.as_str().into() };
        self.clients.push(Client { to: planned.from, planned, workflow, tries: 0, is_done: false, reset_point: None });
        self.on_client(self.clients.len() - 1);
    }

    /// The number of a child that any cluster's copy of the parent shows as running.
    fn running_child(&self, parent: &WorkflowKey) -> Option<u32> {
        let states = self.clusters.iter().flat_map(|cluster| &cluster.states);
        states.filter(|(run, _)| run.workflow == *parent).find_map(|(_, state)| {
            let (initiated, _) = state.pending_externals.started_children().next()?;
            let child = state.pending_externals.child(initiated)?;
            child.attributes.workflow_id.strip_prefix("order-")?.parse().ok()
        })
    }

    pub(super) fn on_client(&mut self, number: usize) {
        if self.clients[number].is_done {
            return;
        }
        if matches!(self.clients[number].planned.call, ClientCall::Reset | ClientCall::ResetFirst)
            && self.clients[number].reset_point.is_none()
        {
            self.clients[number].reset_point = self.reset_point(number);
            if self.clients[number].reset_point.is_none() {
                // There is no reset point.
                self.clients[number].is_done = true;
                return;
            }
        }
        let client = &mut self.clients[number];
        client.tries += 1;
        if client.tries == 2 {
            self.coverage.hit("path: request repeated");
        }
        let client = &self.clients[number];
        let (from, to, key) = (client.planned.from, client.to, client.workflow.clone());
        let mut call = request(&client.planned.call, &key, number, client.reset_point);
        if self.plan.temporal.is_some() {
            restrict_for_temporal(&mut call);
        }
        let run = client.reset_point.map(|(run, _)| run);
        let (planned, tries) = (client.planned.clone(), client.tries);
        let request = Request { workflow: key.clone(), run, call };
        self.note(
            Place::World,
            "requests",
            Some(&key.workflow),
            format_args!("{}: {planned}, request {number}, try {tries}", name(to)),
        );
        if planned.call == ClientCall::Delete {
            self.observe(&Observation::Deleting { workflow: &key });
        }
        if matches!(planned.call, ClientCall::Signal | ClientCall::SignalAs(_) | ClientCall::SignalWithStart(_)) {
            self.observe(&Observation::SignalSent { workflow: &key, request_id: &request_id(&planned.call, number) });
        }
        self.call(from, to, request, Purpose::Client(number));
    }

    /// With a synchronous replica, has the checkers verify that it has an acknowledged write.
    pub(super) fn show_confirmed(&mut self, fact: &Fact) {
        if !self.plan.has_sync_replica {
            return;
        }
        self.coverage.hit("path: write confirmed by another cluster");
        let workflow = fact.workflow();
        let is_removed = self.clusters.iter().any(|any| {
            any.removed.contains_key(workflow) || any.records.get(&workflow.namespace).is_some_and(|it| it.is_removed())
        });
        let stores = Vec::from_iter(self.clusters.iter().map(|any| (&any.store, BEGIN < any.restarts_from_backup_at)));
        let observation = Observation::SyncAcknowledged { fact, stores: &stores, is_removed };
        if let Err((invariant, finding)) = self.checkers.observe(&observation) {
            self.report_violation(invariant, finding);
        }
    }

    pub(super) fn on_client_reply(&mut self, number: usize, reply: Option<Reply>) {
        let key = self.clients[number].workflow.clone();
        let text = match &reply {
            None => "nothing".to_owned(),
            Some(Ok(_)) => "done".to_owned(),
            Some(Err(failure)) => format!("{failure:?}"),
        };
        self.note(Place::World, "receives", Some(&key.workflow), format_args!("of request {number}: {text}"));
        match reply {
            Some(Ok(response)) => {
                let planned_call = self.clients[number].planned.call.clone();
                let request_id = request_id(&planned_call, number);
                self.clients[number].is_done = true;
                let mut facts = Vec::new();
                match (planned_call, response) {
                    (ClientCall::Join(_), Response::Started(started)) if !started.started => {
                        self.coverage.hit("path: start attached to a run");
                        facts.push(Fact::Attached { workflow: key, request_id, run: parse(&started.run_id) });
                    }
                    (ClientCall::Start(_) | ClientCall::Join(_), Response::Started(started)) => {
                        facts.push(Fact::Started { workflow: key, request_id, run: parse(&started.run_id) });
                    }
                    (_, Response::StartedEagerly(started, task)) => {
                        self.coverage.hit("path: started eagerly");
                        let to = self.clients[number].to;
                        self.deliver_inline_task(to, task, (Default::default(), None), "client".into());
                        facts.push(Fact::Started { workflow: key, request_id, run: parse(&started.run_id) });
                    }
                    (_, Response::Updated(updated)) if updated.is_rejected => {
                        self.coverage.hit("path: update rejected")
                    }
                    (_, Response::Queried(_)) => self.coverage.hit("path: queried"),
                    (ClientCall::Signal | ClientCall::SignalAs(_), Response::Signaled { run }) => {
                        facts.push(Fact::Signaled { workflow: key, request_id, run });
                    }
                    (ClientCall::SignalWithStart(_), Response::SignaledWithStart(started)) => {
                        facts.push(Fact::Signaled { workflow: key, request_id, run: parse(&started.run_id) });
                    }
                    (_, Response::Updated(updated)) => {
                        self.coverage.hit("path: updated");
                        facts.push(Fact::Updated { workflow: key, request_id, run: updated.run });
                    }
                    (ClientCall::Pin(Some(_)), _) => self.coverage.hit("path: run pinned by an operator"),
                    (ClientCall::Pause, _) => self.coverage.hit("path: activities paused"),
                    (ClientCall::PauseWorkflow, _) => self.coverage.hit("path: run paused"),
                    (ClientCall::UnpauseWorkflow, _) => self.coverage.hit("path: run unpaused"),
                    (ClientCall::ResetActivities, _) => self.coverage.hit("path: activities reset"),
                    (ClientCall::Reset | ClientCall::ResetFirst, _) => self.coverage.hit("path: run reset"),
                    (ClientCall::Activity, _) => self.coverage.hit("path: standalone activity started"),
                    (ClientCall::Operation(_), _) => self.coverage.hit("path: standalone Nexus operation started"),
                    (ClientCall::Batch, _) => self.coverage.hit("path: batch job started"),
                    (ClientCall::Schedule, _) => self.coverage.hit("path: schedule created"),
                    (ClientCall::Delete, _) => self.coverage.hit("path: run deleted"),
                    (ClientCall::Cancel, _) => self.coverage.hit("path: cancelled"),
                    (ClientCall::Terminate, _) => {
                        self.coverage.hit("path: terminated");
                        facts.push(Fact::Terminated { workflow: key });
                    }
                    _ => {}
                }
                for fact in &facts {
                    self.observe(&Observation::Acknowledged { fact });
                    self.show_confirmed(fact);
                }
            }
            Some(Err(Failure::NotActive { active, .. })) => {
                let active = (0..self.clusters.len()).find(|cluster| name(*cluster) == active);
                self.clients[number].to = active.expect("a known cluster");
                let max_backoff = 50 * u64::from(self.clients[number].tries.min(20));
                self.retry(number, Range::millis(1, max_backoff));
            }
            None | Some(Err(Failure::Unavailable(_) | Failure::Damaged(_) | Failure::ResourceExhausted { .. })) => {
                self.clients[number].to = self.random.clients.index(self.clusters.len());
                let max_backoff = 100 * u64::from(self.clients[number].tries.min(10));
                self.retry(number, Range::millis(20, max_backoff));
            }
            Some(Err(failure)) => {
                if matches!(failure, Failure::AlreadyStarted { .. }) {
                    self.coverage.hit("path: start refused");
                }
                self.clients[number].is_done = true;
            }
        }
    }

    /// The workflow task completion to reset to, as the client's next cluster knows it.
    fn reset_point(&self, number: usize) -> Option<(RunId, EventId)> {
        let client = &self.clients[number];
        let store = &self.clusters[client.to].store;
        let run = store.current(&client.workflow)?;
        let of = |run| self.clusters[client.to].states.get(&RunKey { workflow: client.workflow.clone(), run });
        let is_first = client.planned.call == ClientCall::ResetFirst;
        let run = if is_first { of(run)?.execution.start.first_run } else { run };
        let state = of(run)?;
        let branch = &state.histories.current().branch;
        let events = store.events(branch, EventId::FIRST, state.next_event_id()).flat_map(|batch| batch.iter());
        let mut decided = events.filter(|event| event.event_type() == EventType::WorkflowTaskCompleted);
        if is_first { decided.next() } else { decided.last() }.map(|event| (run, EventId(event.event_id)))
    }

    /// Whether a client is waiting for the reply to such a call to a workflow.
    pub(super) fn waits_for(&self, workflow: &WorkflowKey, call: &ClientCall) -> bool {
        self.clients
            .iter()
            .any(|client| !client.is_done && client.workflow == *workflow && client.planned.call == *call)
    }

    fn retry(&mut self, number: usize, pause: Range) {
        let pause = self.random.clients.duration(pause) + Duration::from_micros(1);
        self.after(pause, Event::Client(number));
    }
}

fn parse(run: &str) -> RunId {
    RunId::parse(run).expect("a run that was started has an id")
}
