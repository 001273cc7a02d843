//! Calls by clients, workers and peers. They take time in both directions, may be lost in either, and time out. A
//! caller without a reply does not know the outcome.

use std::time::Duration;

use proto::meridian::{
    errand::v1::{Signal, errand},
    replication::v1::HistoryExtension,
};
use proto::temporal::{
    api::{common::v1::DataBlob, enums::v1::EncodingType},
    server::api::{adminservice::v1 as admin, history::v1 as history},
};
use replicator::{
    ids::{ClusterId, RunKey, WorkflowKey},
    io::{self, CallOutcome, Failure, LoadId, Loaded, Reply, Request, RequestId, Response, RunView},
    stream::outgoing::versions_to_wire,
    version::{VersionHistoryItem, histories::BranchHistory},
};

use super::{
    Event, World,
    batches::BatchStep,
    cluster_named,
    exchanges::PendingRequest,
    handlers::OutboundCall,
    number_of,
    shards::NodeId,
    workers::{Job, TaskStart},
};
use crate::{
    checkers::{Finding, Observation},
    network::SendOutcome,
};

/// Identifies a call.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct CallId(u64);

/// A call in flight.
pub(super) struct Call {
    /// The caller's cluster.
    from: usize,
    /// Taken when the call arrives.
    request: Option<Request>,
    purpose: Purpose,
    /// Set while a shard is handling the call.
    pub(super) arrived: Option<Box<PendingRequest>>,
}

/// What the reply is for.
pub(super) enum Purpose {
    /// A client's request.
    Client(usize),
    /// A step of a batch job: a call to a workflow, or a progress report.
    Batch(BatchStep, bool),
    /// A host deletes a run of a removed namespace.
    Sweep,
    /// A worker starts a task that matching offered.
    StartTask(TaskStart),
    /// A worker reports a result.
    Job(Box<Job>),
    /// A shard fetches events from a peer.
    PeerHistory(Box<PeerHistory>),
    /// An external request from one workflow to another.
    ExternalRequest(NodeId, io::CallId),
    /// A run calls a Nexus handler, or sends a callback.
    Outbound(Box<OutboundCall>),
}

/// A shard's request to a peer for missing events.
pub(super) struct PeerHistory {
    node: NodeId,
    load: LoadId,
    after: Option<VersionHistoryItem>,
    before: Option<VersionHistoryItem>,
    /// The response, which is built at the peer and then travels back.
    found: Option<Loaded>,
}

impl World {
    /// Sends a request to a cluster.
    pub(super) fn call(&mut self, from: usize, to: usize, request: Request, purpose: Purpose) {
        let id = CallId(self.new_id());
        self.calls.insert(id, Call { from, request: Some(request), purpose, arrived: None });
        if let SendOutcome::Deliver(time) = self.network.send(self.now, from, to) {
            self.after(time, Event::Request(id, to));
        }
        self.after(CALL_TIMEOUT, Event::Deadline(id));
    }

    pub(super) fn on_request(&mut self, id: CallId, to: usize) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        let from = call.from;
        let Some(request) = call.request.take() else { return };
        if self.network.is_cut(self.now, from, to) {
            return;
        }
        let Some(node_id) = self.owner_of(to, &request.workflow) else {
            return self.reply(id, to, Box::new(Err(Failure::Unavailable("the shard has no owner".into()))));
        };
        let number = RequestId(self.new_id());
        if let Some(node) = self.nodes.get_mut(&node_id) {
            node.callers.insert(number, id);
        }
        self.record_request(id, node_id, number, &request);
        let (routings, writes) = (self.routings(to), self.clusters[to].writing.len());
        self.drive(node_id, |core, now| {
            if let Some(routings) = routings {
                core.set_routings(routings);
            }
            core.handle_request(now, number, request);
        });
        if let Some(arrived) = self.calls.get_mut(&id).and_then(|call| call.arrived.as_mut()) {
            arrived.has_own_write = writes < self.clusters[to].writing.len();
        }
    }

    /// The cluster that receives an external request. That is the target's active cluster as the caller knows it,
    /// unless the caller's namespace has failed over from here.
    pub(super) fn target_cluster(&mut self, cluster: usize, call: &io::CallId, request: &Request) -> usize {
        if request.workflow.namespace != call.run.workflow.namespace {
            self.coverage.hit("path: workflow calls another namespace");
        } else if self.believed_active(cluster, &call.run.workflow) != cluster {
            return cluster;
        }
        self.believed_active(cluster, &request.workflow)
    }

    /// The active cluster of a workflow, as `cluster` knows it.
    pub(super) fn believed_active(&self, cluster: usize, key: &WorkflowKey) -> usize {
        self.clusters[cluster]
            .records
            .get(&key.namespace)
            .map_or(cluster, |it| cluster_named(&it.assignment(&key.workflow).cluster))
    }

    /// Notifies the checkers if an external request is a signal.
    pub(super) fn note_signal(&mut self, request: &Request) {
        let io::Call::ExternalRequest(external) = &request.call else { return };
        if let Some(errand::What::Signal(Signal { request: Some(signal), .. })) = &external.what {
            self.observe(&Observation::SignalSent { workflow: &request.workflow, request_id: &signal.request_id });
        }
    }

    /// Sends a shard's reply.
    pub(super) fn reply(&mut self, id: CallId, cluster: usize, mut reply: Box<Reply>) {
        let Some(call) = self.calls.get_mut(&id) else { return };
        let from = call.from;
        if let Purpose::PeerHistory(fetch) = &mut call.purpose {
            let store = &self.clusters[cluster].store;
            fetch.found = Some(match *reply {
                Ok(Response::View(view)) => peer_history(store, &view, fetch.after, fetch.before),
                Err(Failure::NotFound(_)) => Loaded::PeerNotFound,
                other => Loaded::Failed(format!("{other:?}")),
            });
            if let Some(Loaded::PeerHistory(found)) = fetch.found.as_mut().filter(|_| self.plan.temporal.is_some()) {
                found.meridian = None;
            }
            reply = Box::new(Ok(Response::Done));
        }
        if let SendOutcome::Deliver(time) = self.network.send(self.now, cluster, from) {
            self.after(time, Event::Reply(id, reply));
        }
    }

    /// A caller receives the reply, or times out.
    pub(super) fn on_reply(&mut self, id: CallId, reply: Option<Reply>) {
        let Some(call) = self.calls.remove(&id) else { return };
        if let Some(arrived) = call.arrived.filter(|_| self.plan.is_varied) {
            self.give_up(&arrived);
        }
        match call.purpose {
            Purpose::Client(client) => self.on_client_reply(client, reply),
            Purpose::Batch(step, is_progress_report) => self.on_batch_reply(step, is_progress_report, reply),
            // The sweep runs again in any case.
            Purpose::Sweep => {}
            Purpose::Outbound(outbound) => self.on_outbound_reply(*outbound, reply),
            Purpose::StartTask(start) => self.on_start_reply(start, reply),
            Purpose::Job(job) => self.on_job_reply(*job, reply),
            Purpose::PeerHistory(fetch) => {
                let loaded = match (reply, fetch.found) {
                    (Some(_), Some(found)) => found,
                    _ => Loaded::Failed("the peer does not respond".into()),
                };
                self.on_loaded(fetch.node, fetch.load, loaded);
            }
            Purpose::ExternalRequest(node, id) => {
                let is_lost = !self.is_healed && self.random.clients.chance(50_000);
                let outcome = reply.as_ref().filter(|_| !is_lost).and_then(CallOutcome::from_reply);
                self.drive(node, |core, now| core.handle_call_outcome(now, id, outcome));
            }
        }
    }

    /// Tells a shard that a caller has left. Every other request is withdrawn, as if its host had noticed in time.
    fn give_up(&mut self, arrived: &PendingRequest) {
        let Some(node) = self.nodes.get_mut(&arrived.node) else { return };
        let (workflow, id) = (&arrived.request.workflow, arrived.id);
        if id.0.is_multiple_of(2) && node.core.withdraw_request(workflow, id) {
            node.callers.remove(&id);
            node.withdrawn.insert(id);
            self.coverage.hit("path: request withdrawn");
            return self.drain(arrived.node);
        }
        // The shard need not reply to a read, or to a caller that was waiting for a third party.
        if arrived.waits_for_worker() || !arrived.request.call.acknowledges_write() {
            node.callers.remove(&id);
        }
        self.drive(arrived.node, |core, _| core.handle_caller_gone(workflow, id));
    }

    /// Reports the reply to a withdrawn request.
    pub(super) fn report_executed(&mut self, id: RequestId) {
        self.report_violation("a withdrawn request is not executed", Finding::global(format!("{id:?} has a reply")));
    }

    /// A shard fetches events from a peer.
    pub(super) fn fetch_peer_history(
        &mut self,
        node: NodeId,
        load: LoadId,
        from: ClusterId,
        run: RunKey,
        after: Option<VersionHistoryItem>,
        before: Option<VersionHistoryItem>,
    ) {
        self.coverage.hit("path: peer history fetched");
        let Some(cluster) = self.nodes.get(&node).map(|node| node.cluster) else { return };
        if self.are_disconnected(cluster, number_of(from)) {
            return self.after(Duration::ZERO, Event::Loaded(node, load, Loaded::Failed("disconnected".into()).into()));
        }
        let request = Request { workflow: run.workflow.clone(), run: Some(run.run), call: io::Call::UnconfirmedView };
        let fetch = PeerHistory { node, load, after, before, found: None };
        self.call(cluster, number_of(from), request, Purpose::PeerHistory(Box::new(fetch)));
    }
}

/// The response to a peer's request for the events of a run between `after` and `before`: those of the branch that
/// leads to the next event that the peer has.
#[must_use]
pub fn peer_history(
    store: &crate::store::Store,
    view: &RunView,
    after: Option<VersionHistoryItem>,
    before: Option<VersionHistoryItem>,
) -> Loaded {
    let (BranchHistory { branch, versions }, events) = view.histories.events_for_gap((after, before));
    let blob = |data| DataBlob { encoding_type: EncodingType::Proto3.into(), data };
    Loaded::PeerHistory(Box::new(admin::GetWorkflowExecutionRawHistoryV2Response {
        history_batches: store.history(branch, events.start, events.end).into_iter().map(blob).collect(),
        version_history: Some(history::VersionHistory {
            branch_token: branch.token(),
            items: versions_to_wire(versions),
        }),
        meridian: Some(HistoryExtension {
            start_request_id: view.start_request_id.clone(),
            reset_request_id: view.reset_request_id.clone(),
            chain_record: view.chain_record.clone(),
        }),
        ..Default::default()
    }))
}

/// How long a caller waits for a reply.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
