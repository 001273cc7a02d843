//! Single-shard clusters, a fake network between them, and a small scenario language.

mod inspection;
mod namespaces;

use core::time::Duration;
use std::{
    collections::{BTreeMap, VecDeque},
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

use bytes::Bytes;
use proto::{
    meridian::replication::v1::HistoryExtension,
    temporal::{
        api::{
            command::v1::{Command, command},
            common::v1::{DataBlob, WorkflowType},
            enums::v1::CommandType,
            taskqueue::v1::TaskQueue,
            workflowservice::v1 as api,
        },
        server::api::{
            adminservice::v1::GetWorkflowExecutionRawHistoryV2Response, history::v1 as history, replication::v1 as wire,
        },
    },
};

use super::store::Store;
use crate::{
    divergence::Origin,
    entropy::Entropy,
    history::event::{Attributes, HistoryEvent, event_type},
    ids::{ClusterId, EventId, NamespaceId, RunId, RunKey, ShardId, TaskId, WorkflowKey},
    io::{
        ActivityClaim, Call, CallId, CallOutcome, Dispatch, Frame, HandoverProgress, Load, Loaded, Outbound,
        OutboundId, Output, Reply, Report, Request, RequestId, Response, StartedWorkflowTask, StreamEvent, StreamKey,
        StreamRole, Transaction,
    },
    namespace::Namespace,
    placement::Placement,
    shard::Shard,
    stream::outgoing::versions_to_wire,
    time::{Timestamp, proto_duration},
    version::{FailoverVersion, Topology, VersionHistoryItem},
};

/// Clusters `a`, `b`, `c`, whose initial versions are 1, 2, 3, and one namespace in all of them.
pub(super) struct World {
    pub(super) now: Timestamp,
    pub(super) clusters: Vec<Cluster>,
    pub(super) namespace: Namespace,
    topology: Topology,
    /// Whether whole frames are delivered, including acknowledgements, as on real streams.
    pub(super) is_streaming: bool,
    /// Whole frames in transit: from, to, frame.
    pub(super) frames: VecDeque<(usize, usize, Frame)>,
    /// Tasks in transit, in the order in which they were sent.
    pub(super) wires: Vec<Wire>,
    /// Whether peers respond to fetches of missing events.
    pub(super) peers_respond: bool,
    /// Fetches so far, as `from run after..before`.
    pub(super) fetches: Vec<String>,
    requests: u64,
}

/// One cluster.
pub(super) struct Cluster {
    pub(super) shard: Shard,
    pub(super) store: Store,
    pub(super) reports: Vec<Report>,
    /// Tasks that were dispatched to matching.
    pub(super) dispatches: Vec<Dispatch>,
    /// While this is set, writes wait here and have no outcome.
    pub(super) held: Option<Vec<Transaction>>,
    replies: BTreeMap<RequestId, Reply>,
    /// Requests of workflows to others.
    calls: BTreeMap<RequestId, CallId>,
    /// Whether such requests are executed but their responses are lost.
    pub(super) drops_responses: bool,
    /// Unhandled requests to Nexus handlers and callback receivers.
    pub(super) outbound: Vec<(OutboundId, Outbound)>,
    /// Pending archival attempts.
    pub(super) archiving: Vec<crate::task::TaskKey>,
    loads: VecDeque<(crate::io::LoadId, Load)>,
    /// The run whose fetches are delayed, and the delayed fetches.
    slow_fetches: (Option<RunId>, Vec<(crate::io::LoadId, Load)>),
    /// The highest watermark acknowledged to each peer.
    pub(super) acked: BTreeMap<usize, i64>,
    /// Whether writes are delayed, and the delayed writes.
    slow: (bool, Vec<Transaction>),
    /// The reported handover progress.
    progress: Vec<HandoverProgress>,
    /// The clusters from which the shard has requested a namespace record.
    pub(super) refreshed_from: Vec<ClusterId>,
}

/// A task in transit from one cluster to another.
#[derive(Clone, Debug)]
pub(super) struct Wire {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) task: wire::ReplicationTask,
}

pub(super) const A: usize = 0;
pub(super) const B: usize = 1;
pub(super) const C: usize = 2;

impl World {
    /// Creates `count` clusters; the namespace is active in `a`.
    pub(super) fn new(count: usize) -> Self {
        let namespace = namespace(count);
        let mut world = Self {
            now: Timestamp::from_millis(1_700_000_000_000),
            clusters: Vec::new(),
            topology: topology(0, count),
            namespace,
            is_streaming: false,
            frames: VecDeque::new(),
            wires: Vec::new(),
            peers_respond: true,
            fetches: Vec::new(),
            requests: 0,
        };
        for index in 0..count {
            let shard = Shard::new(ShardId(1), topology(index, count), 100 + index as u64);
            let (store, reports, dispatches, held, replies, loads, acked) = Default::default();
            let (slow, progress, refreshed_from, calls, drops_responses) = Default::default();
            let cluster = Cluster {
                shard,
                store,
                reports,
                dispatches,
                held,
                replies,
                calls,
                drops_responses,
                outbound: Vec::new(),
                archiving: Vec::new(),
                loads,
                slow_fetches: (None, Vec::new()),
                acked,
                slow,
                progress,
                refreshed_from,
            };
            world.clusters.push(cluster);
            world.open(index);
        }

        world
    }

    pub(super) fn open(&mut self, index: usize) {
        self.clusters[index].shard.acquire();
        self.run_outputs(index);
        let namespace = self.namespace.clone();
        // Only clusters with open streams resync each other.
        if !self.is_streaming {
            self.clusters[index].shard.reapplications.set_max_reapply_delay(Duration::ZERO);
        }
        self.clusters[index].shard.handle_namespace(self.now, namespace);
        self.open_streams(index);
    }

    /// The clusters erase runs without waiting for each other, as after an eviction or beside Temporal.
    pub(super) fn without_barriers(mut self) -> Self {
        self.topology.erase_without_barriers();
        for index in 0..self.count() {
            let topology = self.topology_of(index);
            self.clusters[index].shard.meta.topology = topology;
        }
        self
    }

    fn topology_of(&self, index: usize) -> Topology {
        let mut own = topology(index, self.count());
        if !self.topology.has_barriers() {
            own.erase_without_barriers();
        }
        own
    }

    /// Lets some seconds pass with frames flowing: time for a round of barriers, and for the erasures that waited for it.
    pub(super) fn stabilize(&mut self) {
        for _ in 0..100 {
            self.tick(50);
            while self.deliver_frame() {}
        }
    }

    pub(super) fn open_streams(&mut self, index: usize) {
        for peer in (0..self.count()).filter(|peer| *peer != index) {
            for role in [StreamRole::Source, StreamRole::Target] {
                self.clusters[index].shard.handle_stream(self.now, stream(peer, role), StreamEvent::Opened);
            }
        }
        self.run_outputs(index);
    }

    fn count(&self) -> usize {
        self.topology.clusters().count()
    }

    /// Crashes and restarts the process from its store. Tasks that were in transit to it are redelivered.
    pub(super) fn restart(&mut self, index: usize) {
        self.replace(index);
        self.open(index);
        self.reopen_to(index);
    }

    /// Restarts the process; its peers connect before it has loaded its state.
    pub(super) fn restart_with_peers(&mut self, index: usize) {
        self.replace(index);
        self.open_streams(index);
        self.open(index);
        self.reopen_to(index);
    }

    /// Restarts the process; it learns of its namespaces before its record is loaded.
    pub(super) fn restart_before_load(&mut self, index: usize) {
        self.replace(index);
        let namespace = self.namespace.clone();
        self.clusters[index].shard.handle_namespace(self.now, namespace);
        self.open_streams(index);
        self.open(index);
        self.reopen_to(index);
    }

    /// Replaces the store with a backup. The cluster has the namespace record from that time.
    pub(super) fn restore(&mut self, index: usize, backup: &(Store, Namespace)) {
        let (mut copy, namespace) = backup.clone();
        copy.restored = self.clusters[index].store.restored + 1;
        self.clusters[index].store = copy;
        self.replace(index);
        self.clusters[index].shard.handle_namespace(self.now, namespace);
        self.clusters[index].shard.acquire();
        self.run_outputs(index);
    }

    /// Takes a backup of a cluster.
    pub(super) fn back_up(&self, index: usize) -> (Store, Namespace) {
        (self.clusters[index].store.clone(), self.namespace.clone())
    }

    /// Replaces the crashed process with a new one.
    fn replace(&mut self, index: usize) {
        // Each process incarnation generates different ids.
        self.requests += 1;
        self.clusters[index].shard =
            Shard::new(ShardId(1), self.topology_of(index), 1000 * self.requests + index as u64);
        self.wires.retain(|wire| wire.from != index);
    }

    fn reopen_to(&mut self, index: usize) {
        let count = self.count();
        for peer in (0..count).filter(|peer| *peer != index) {
            let key = stream(index, StreamRole::Target);
            self.clusters[peer].shard.handle_stream(self.now, key, StreamEvent::Closed);
            self.clusters[peer].shard.handle_stream(self.now, key, StreamEvent::Opened);
            self.run_outputs(peer);
        }
        self.tick(300);
    }

    /// Executes a cluster's outputs until none is left.
    pub(super) fn run_outputs(&mut self, index: usize) {
        for _ in 0..100_000 {
            let cluster = &mut self.clusters[index];
            let Some(output) = cluster.shard.poll_output() else {
                let Some((id, load)) = cluster.loads.pop_front() else { return };
                let loaded = self.serve_load(index, load);
                let now = self.now;
                self.clusters[index].shard.handle_loaded(now, id, loaded);
                continue;
            };
            match output {
                Output::Load(id, load) if matches!(&load, Load::PeerHistory { run, .. } if cluster.slow_fetches.0 == Some(run.run)) =>
                {
                    cluster.slow_fetches.1.push((id, load));
                }
                Output::Load(id, load) => cluster.loads.push_back((id, load)),
                Output::Commit(transaction) if cluster.held.is_some() => {
                    cluster.held.get_or_insert_default().push(*transaction);
                }
                Output::Commit(transaction) if cluster.slow.0 => cluster.slow.1.push(*transaction),
                Output::Commit(transaction) => {
                    let id = transaction.id;
                    let outcome = cluster.store.commit(*transaction);
                    cluster.shard.handle_commit(self.now, id, outcome);
                }
                Output::Handover(_, progress) => cluster.progress.push(progress),
                Output::Call(call, request) => {
                    let id = RequestId(u64::MAX - cluster.calls.len() as u64 - cluster.replies.len() as u64);
                    cluster.calls.insert(id, call);
                    cluster.shard.handle_request(self.now, id, *request);
                }
                Output::Reply(id, reply) => match cluster.calls.remove(&id) {
                    Some(_) if cluster.drops_responses => {}
                    Some(call) => cluster.shard.handle_call_outcome(self.now, call, CallOutcome::from_reply(&reply)),
                    None => drop(cluster.replies.insert(id, *reply)),
                },
                Output::Frame(key, frame) => self.route_frame(index, key, *frame),
                Output::Report(report) => cluster.reports.push(*report),
                Output::Dispatch(offer) => cluster.dispatches.push(offer),
                Output::Outbound(id, request) => cluster.outbound.push((id, *request)),
                Output::Archive(key, _) => cluster.archiving.push(key),
                Output::RefreshNamespace { from, .. } => cluster.refreshed_from.push(from),
                Output::StoredBacklog(..)
                | Output::ReinstateFailover(..)
                | Output::Withdraw(..)
                | Output::Notify(_) => {}
            }
        }
        panic!("the shard never rests");
    }

    fn route_frame(&mut self, from: usize, key: StreamKey, frame: Frame) {
        let to = usize::try_from(key.cluster.0).unwrap() - 1;
        if self.is_streaming {
            return self.frames.push_back((from, to, frame));
        }
        match frame {
            Frame::Tasks(messages) => {
                self.wires.extend(messages.replication_tasks.into_iter().map(|task| Wire { from, to, task }));
            }
            Frame::Ack(ack) => drop(self.clusters[from].acked.insert(to, ack.inclusive_low_watermark)),
        }
    }

    fn serve_load(&mut self, index: usize, load: Load) -> Loaded {
        let Load::PeerHistory { from, run, after, before } = load else { return self.clusters[index].store.load(load) };
        let show = |item: Option<VersionHistoryItem>| item.map_or("-".to_string(), |item| item.to_string());
        self.fetches.push(format!("{}..{}", show(after), show(before)));
        if !self.peers_respond {
            return Loaded::Failed("the peer is not connected".into());
        }
        let peer = &self.clusters[usize::try_from(from.0).unwrap() - 1].store;
        let Some(state) = peer.state(&run) else { return Loaded::PeerNotFound };
        let (branch, _) = state.histories.events_for_gap((after, before));
        let first = after.map_or(EventId::FIRST, |after| after.event_id.next());
        let end = before.map_or(branch.versions.last().event_id.next(), |before| before.event_id);
        let blob = |data: Bytes| DataBlob { data, ..DataBlob::default() };
        Loaded::PeerHistory(std::boxed::Box::new(GetWorkflowExecutionRawHistoryV2Response {
            history_batches: peer.history(&branch.branch, first, end).into_iter().map(blob).collect(),
            version_history: Some(history::VersionHistory {
                items: versions_to_wire(&branch.versions),
                ..history::VersionHistory::default()
            }),
            meridian: Some(HistoryExtension {
                start_request_id: state.execution.start.request_id.clone(),
                reset_request_id: state.reset_request_id.clone(),
                chain_record: state.chain.encode(),
            }),
            ..GetWorkflowExecutionRawHistoryV2Response::default()
        }))
    }

    /// Commits the writes that were held.
    pub(super) fn commit_held(&mut self, index: usize) {
        for transaction in self.clusters[index].held.take().unwrap_or_default() {
            let id = transaction.id;
            let outcome = self.clusters[index].store.commit(transaction);
            self.clusters[index].shard.handle_commit(self.now, id, outcome);
            self.run_outputs(index);
        }
    }

    /// Delivers whole frames in order from here on, including acknowledgements, when [`World::exchange`] is called.
    pub(super) fn enable_streaming(&mut self) {
        self.is_streaming = true;
    }

    /// Delivers frames until none is in transit.
    pub(super) fn exchange(&mut self) {
        for _ in 0..1_000 {
            self.tick(20);
            while self.deliver_frame() {}
            let is_quiet = self.clusters.iter().all(|cluster| cluster.shard.lags().all(|lag| lag.tasks == Some(0)));
            if is_quiet && self.frames.is_empty() {
                return;
            }
        }
    }

    /// Delivers the oldest frame in transit. Returns whether there was one.
    pub(super) fn deliver_frame(&mut self) -> bool {
        let Some((from, to, frame)) = self.frames.pop_front() else { return false };
        let role = if matches!(frame, Frame::Ack(_)) { StreamRole::Source } else { StreamRole::Target };
        let event = StreamEvent::Frame(std::boxed::Box::new(frame));
        self.clusters[to].shard.handle_stream(self.now, stream(from, role), event);
        self.run_outputs(to);
        true
    }

    /// The number of frames in transit that announce a namespace as quiesced.
    pub(super) fn quiesced_frames(&self) -> usize {
        let is_quiesced = |frame: &Frame| match frame {
            Frame::Tasks(messages) => messages.meridian.as_ref().is_some_and(|ours| !ours.settled.is_empty()),
            Frame::Ack(_) => false,
        };
        self.frames.iter().filter(|(_, _, frame)| is_quiesced(frame)).count()
    }

    /// Breaks or restores the links between all clusters.
    pub(super) fn set_link(&mut self, is_up: bool) {
        self.frames.clear();
        let count = self.count();
        for (index, peer) in (0..count).flat_map(|a| (0..count).map(move |b| (a, b))) {
            for role in [StreamRole::Source, StreamRole::Target] {
                if index != peer {
                    let event = if is_up { StreamEvent::Opened } else { StreamEvent::Closed };
                    self.clusters[index].shard.handle_stream(self.now, stream(peer, role), event);
                    self.run_outputs(index);
                }
            }
        }
    }

    /// Sets whether a cluster's writes are delayed until [`World::commit_delayed`] is called.
    pub(super) fn delay_writes(&mut self, cluster: usize, is_slow: bool) {
        self.clusters[cluster].slow.0 = is_slow;
    }

    /// Delays a cluster's fetches of this run, and serves those that were delayed so far.
    pub(super) fn delay_fetches(&mut self, index: usize, run: Option<RunId>) {
        let cluster = &mut self.clusters[index];
        let (_, waited) = std::mem::replace(&mut cluster.slow_fetches, (run, Vec::new()));
        cluster.loads.extend(waited);
        self.run_outputs(index);
    }

    /// Commits the delayed writes, in reverse order.
    pub(super) fn commit_delayed(&mut self, cluster: usize) {
        self.delay_writes(cluster, false);
        for transaction in core::mem::take(&mut self.clusters[cluster].slow.1).into_iter().rev() {
            let id = transaction.id;
            let outcome = self.clusters[cluster].store.commit(transaction);
            self.clusters[cluster].shard.handle_commit(self.now, id, outcome);
            self.run_outputs(cluster);
        }
    }

    /// Advances the clock in small steps.
    pub(super) fn tick(&mut self, milliseconds: u64) {
        for _ in 0..milliseconds.div_ceil(20) {
            self.now = self.now + Duration::from_millis(20);
            for index in 0..self.clusters.len() {
                self.clusters[index].shard.handle_timeout(self.now);
                self.run_outputs(index);
            }
        }
    }

    /// Advances the clock by many seconds in one step.
    pub(super) fn tick_far(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        self.tick(100);
    }

    /// Retries a quarantined run, as an operator would.
    pub(super) fn retry(&mut self, cluster: usize, run: &RunKey) -> bool {
        let (now, shard) = (self.now, &mut self.clusters[cluster].shard);
        let first = shard.quarantined().find(|entry| entry.run == *run).map(|entry| entry.task);
        let found = first.is_some_and(|first| shard.retry_quarantined(now, first));
        self.run_outputs(cluster);
        found
    }

    /// Skips quarantined tasks, as an operator would. Returns those that were found.
    pub(super) fn skip(&mut self, cluster: usize, tasks: &[TaskId]) -> Vec<TaskId> {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.clusters[cluster].shard.skip_quarantined(id, tasks);
        self.run_outputs(cluster);
        match self.clusters[cluster].replies.remove(&id) {
            Some(Ok(Response::Skipped(tasks))) => tasks,
            reply => panic!("{reply:?}"),
        }
    }

    /// Delivers one task.
    pub(super) fn deliver(&mut self, wire: &Wire) {
        self.deliver_together(std::slice::from_ref(wire));
    }

    /// Delivers tasks of one stream in one frame.
    pub(super) fn deliver_together(&mut self, wires: &[Wire]) {
        let Some(Wire { from, to, task }) = wires.last() else { return };
        let messages = wire::WorkflowReplicationMessages {
            exclusive_high_watermark: task.source_task_id + 1,
            replication_tasks: wires.iter().map(|wire| wire.task.clone()).collect(),
            ..wire::WorkflowReplicationMessages::default()
        };
        let event = StreamEvent::Frame(std::boxed::Box::new(Frame::Tasks(messages)));
        self.clusters[*to].shard.handle_stream(self.now, stream(*from, StreamRole::Target), event);
        self.run_outputs(*to);
    }

    /// Advances the clock so that replication tasks are sent.
    pub(super) fn flush(&mut self) {
        self.tick(40);
    }

    /// Delivers all tasks in transit, and those that they cause, until none is left.
    pub(super) fn deliver_all(&mut self) {
        self.deliver_in(true, |_| 0);
    }

    /// Delivers all tasks in the order that `pick` chooses. With `in_order`, it chooses among the first task of each
    /// stream.
    pub(super) fn deliver_in(&mut self, in_order: bool, mut pick: impl FnMut(usize) -> usize) {
        self.flush();
        for _ in 0..10_000 {
            let Some(index) = self.pick(in_order, &mut pick) else { return };
            let wire = self.wires.remove(index);
            self.deliver(&wire);
            self.flush();
        }
        panic!("clusters tell each other things for ever");
    }

    /// The index of a task that may be delivered next.
    pub(super) fn pick(&self, in_order: bool, pick: impl FnOnce(usize) -> usize) -> Option<usize> {
        let is_first = |(index, wire): &(usize, &Wire)| {
            let stream = |wire: &Wire| (wire.from, wire.to);
            !in_order || self.wires[..*index].iter().all(|before| stream(before) != stream(wire))
        };
        let next: Vec<usize> = self.wires.iter().enumerate().filter(is_first).map(|(index, _)| index).collect();
        (!next.is_empty()).then(|| next[pick(next.len()) % next.len()])
    }

    /// Delivers to one cluster only, in order.
    pub(super) fn deliver_to(&mut self, to: usize) {
        self.flush();
        while let Some(index) = self.wires.iter().position(|wire| wire.to == to) {
            let wire = self.wires.remove(index);
            self.deliver(&wire);
            self.flush();
        }
    }

    // -----------------------------------------------------------------------------------------------------------------
    // Callers and workers

    pub(super) fn call(&mut self, cluster: usize, run: Option<RunId>, call: Call) -> Reply {
        let id = self.send(cluster, Request { workflow: workflow(), run, call });
        self.reply(cluster, id).expect("every request is answered")
    }

    /// Sends a request without waiting for the reply.
    pub(super) fn send(&mut self, cluster: usize, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.clusters[cluster].shard.handle_request(self.now, id, request);
        self.run_outputs(cluster);
        id
    }

    /// The reply, if it has been emitted.
    pub(super) fn reply(&mut self, cluster: usize, id: RequestId) -> Option<Reply> {
        self.clusters[cluster].replies.remove(&id)
    }

    /// Starts the workflow, with a start delay in seconds. Returns the run.
    pub(super) fn start(&mut self, cluster: usize, delay: u64) -> RunId {
        match self.call_start(cluster, delay) {
            Ok(Response::Started(started)) => RunId::parse(&started.run_id).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// Starts the workflow, if possible.
    pub(super) fn try_start(&mut self, cluster: usize) -> Option<RunId> {
        match self.call_start(cluster, 0) {
            Ok(Response::Started(started)) => RunId::parse(&started.run_id).ok(),
            _ => None,
        }
    }

    fn call_start(&mut self, cluster: usize, delay: u64) -> Reply {
        let call = self.start_call(delay);
        self.call(cluster, None, call)
    }

    /// The call that starts the workflow.
    pub(super) fn start_call(&self, delay: u64) -> Call {
        let request = api::StartWorkflowExecutionRequest {
            workflow_id: WORKFLOW.to_string(),
            workflow_type: Some(WorkflowType { name: "order".to_string() }),
            task_queue: Some(TaskQueue { name: "orders".to_string(), ..TaskQueue::default() }),
            request_id: format!("start {}", self.requests),
            workflow_start_delay: (delay > 0).then(|| proto_duration(Duration::from_secs(delay))),
            ..api::StartWorkflowExecutionRequest::default()
        };
        Call::Start(request.into())
    }

    /// Signals the current run; the name is also the request id, unless it begins with `_`.
    pub(super) fn signal(&mut self, cluster: usize, name: &str) {
        self.try_signal(cluster, None, name).expect("the signal is taken");
    }

    /// Starts and terminates an unrelated workflow.
    pub(super) fn write_another(&mut self, cluster: usize) {
        let other = WorkflowKey { namespace: workflow().namespace, workflow: "another".into() };
        let call = self.start_call(0);
        let id = self.send(cluster, Request { workflow: other.clone(), run: None, call });
        self.reply(cluster, id).expect("it is answered").expect("it is started");
        let call = Call::Terminate(api::TerminateWorkflowExecutionRequest::default().into());
        let id = self.send(cluster, Request { workflow: other, run: None, call });
        self.reply(cluster, id).expect("it is answered").expect("it is ended");
        self.tick(5_000);
    }

    pub(super) fn try_signal(&mut self, cluster: usize, run: Option<RunId>, name: &str) -> Reply {
        self.call(cluster, run, signal_call(name))
    }

    pub(super) fn cancel(&mut self, cluster: usize) {
        let request = api::RequestCancelWorkflowExecutionRequest::default();
        self.call(cluster, None, Call::RequestCancel(request.into())).expect("the request is taken");
    }

    pub(super) fn terminate(&mut self, cluster: usize) {
        let request = api::TerminateWorkflowExecutionRequest::default();
        self.call(cluster, None, Call::Terminate(request.into())).expect("the run is terminated");
    }

    /// Deletes a run, or the current one.
    pub(super) fn delete(&mut self, cluster: usize, run: Option<RunId>) {
        self.call(cluster, run, Call::Delete).expect("the run is deleted");
    }

    /// Whether a cluster has the run.
    pub(super) fn has(&self, cluster: usize, run: RunId) -> bool {
        self.clusters[cluster].store.state(&RunKey { workflow: workflow(), run }).is_some()
    }

    /// Resets a run to this event. Returns the new run.
    pub(super) fn reset(&mut self, cluster: usize, run: RunId, finish: i64) -> RunId {
        match self.try_reset(cluster, run, finish, &format!("reset {}", self.requests)) {
            Ok(Response::Reset(reset)) => RunId::parse(&reset.run_id).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn try_reset(&mut self, cluster: usize, run: RunId, finish: i64, request_id: &str) -> Reply {
        let request = api::ResetWorkflowExecutionRequest {
            workflow_task_finish_event_id: finish,
            request_id: request_id.to_string(),
            reason: "bad deploy".to_string(),
            ..api::ResetWorkflowExecutionRequest::default()
        };
        self.call(cluster, Some(run), Call::Reset(request.into()))
    }

    /// A worker starts the current run's workflow task.
    pub(super) fn poll(&mut self, cluster: usize) -> StartedWorkflowTask {
        self.try_poll(cluster).expect("a task waits")
    }

    /// A worker starts the current run's workflow task, if one is scheduled.
    pub(super) fn try_poll(&mut self, cluster: usize) -> Option<StartedWorkflowTask> {
        let stored = self.current(cluster)?;
        // A speculative task is only in memory.
        let run = self.clusters[cluster]
            .shard
            .workflows
            .get(&workflow())
            .and_then(|slot| slot.runs().find(|run| run.state.run == stored.run));
        let run = run.filter(|run| !run.speculative_tasks.is_empty()).map_or(stored, |run| run.state.clone());
        let scheduled = run.workflow_task.pending.as_ref()?.scheduled;
        let poll = api::PollWorkflowTaskQueueRequest {
            task_queue: Some(TaskQueue { name: "orders".to_string(), ..TaskQueue::default() }),
            identity: "worker".to_string(),
            ..api::PollWorkflowTaskQueueRequest::default()
        };
        self.requests += 1;
        let request_id = format!("poll {}", self.requests);
        let call = Call::StartWorkflowTask { scheduled, request_id, poll: poll.into() };
        match self.call(cluster, Some(run.run.run), call) {
            Ok(Response::WorkflowTask(task)) => Some(*task),
            _ => None,
        }
    }

    /// A worker starts the current run's first scheduled activity, if there is one.
    pub(super) fn try_start_activity(&mut self, cluster: usize) -> Option<Reply> {
        let state = self.current(cluster)?;
        let (scheduled, activity) = state.activities.table.iter().find(|(_, activity)| activity.started.is_none())?;
        self.requests += 1;
        let call = Call::StartActivity {
            scheduled: *scheduled,
            attempt: activity.attempt,
            request_id: format!("poll {}", self.requests),
            poll: Default::default(),
        };
        Some(self.call(cluster, Some(state.run.run), call))
    }

    /// The worker completes its task with these commands.
    pub(super) fn complete(&mut self, cluster: usize, task: &StartedWorkflowTask, commands: Vec<Command>) -> Reply {
        let id = self.send_completion(cluster, task, commands);
        self.reply(cluster, id).expect("the shard answers")
    }

    /// A worker completes a workflow task, without waiting for the reply.
    pub(super) fn send_completion(
        &mut self,
        cluster: usize,
        task: &StartedWorkflowTask,
        commands: Vec<Command>,
    ) -> RequestId {
        let completion = api::RespondWorkflowTaskCompletedRequest {
            commands,
            identity: "worker".to_string(),
            ..api::RespondWorkflowTaskCompletedRequest::default()
        };
        let call = Call::CompleteWorkflowTask(task.claim.clone(), completion.into());
        self.send(cluster, Request { workflow: workflow(), run: Some(task.view.run.run), call })
    }

    /// A worker starts the workflow task and completes it.
    pub(super) fn work(&mut self, cluster: usize, commands: Vec<Command>) {
        let task = self.poll(cluster);
        self.complete(cluster, &task, commands).expect("the completion is taken");
    }

    /// A worker reports on the current run's first started activity, if there is one: a heartbeat, success, or failure.
    pub(super) fn try_end_activity(&mut self, cluster: usize, outcome: u8) -> Option<Reply> {
        let state = self.current(cluster)?;
        let (scheduled, activity) = state.activities.table.iter().find(|(_, activity)| activity.started.is_some())?;
        let activity = ActivityClaim::Task {
            scheduled: *scheduled,
            attempt: activity.attempt,
            version: activity.started.as_ref()?.version,
            started_time: activity.started.as_ref().map(|start| start.time),
        };
        let identity = "worker".to_string();
        let call = match outcome % 3 {
            0 => Call::HeartbeatActivity { activity, details: None, identity },
            1 => Call::CompleteActivity { activity, result: None, identity },
            _ => Call::FailActivity { activity, failure: None, last_heartbeat: None, identity },
        };
        Some(self.call(cluster, Some(state.run.run), call))
    }
}

/// The call that signals the workflow; the name is also the request id, unless it begins with `_`.
pub(super) fn signal_call(name: &str) -> Call {
    let request = api::SignalWorkflowExecutionRequest {
        signal_name: name.to_string(),
        request_id: if name.starts_with('_') { String::new() } else { name.to_string() },
        ..api::SignalWorkflowExecutionRequest::default()
    };
    Call::Signal(request.into())
}

/// One command of a completion.
pub(super) fn command(kind: CommandType, attributes: command::Attributes) -> Command {
    Command { command_type: kind.into(), attributes: Some(attributes), ..Command::default() }
}

/// The command that completes the workflow.
pub(super) fn done() -> Command {
    let attributes = command::Attributes::CompleteWorkflowExecutionCommandAttributes(Default::default());
    command(CommandType::CompleteWorkflowExecution, attributes)
}

/// The command that continues the workflow as new.
pub(super) fn continue_as_new() -> Command {
    let attributes = command::Attributes::ContinueAsNewWorkflowExecutionCommandAttributes(Default::default());
    command(CommandType::ContinueAsNewWorkflowExecution, attributes)
}

/// The command that starts a timer.
pub(super) fn timer(id: &str, seconds: u64) -> Command {
    use proto::temporal::api::command::v1::StartTimerCommandAttributes;
    let attributes = command::Attributes::StartTimerCommandAttributes(StartTimerCommandAttributes {
        timer_id: id.to_string(),
        start_to_fire_timeout: Some(proto_duration(Duration::from_secs(seconds))),
    });
    command(CommandType::StartTimer, attributes)
}

/// The command that schedules an activity.
pub(super) fn activity(id: &str) -> Command {
    use proto::temporal::api::{command::v1::ScheduleActivityTaskCommandAttributes, common::v1::ActivityType};
    let attributes =
        command::Attributes::ScheduleActivityTaskCommandAttributes(ScheduleActivityTaskCommandAttributes {
            activity_id: id.to_string(),
            activity_type: Some(ActivityType { name: "pack".to_string() }),
            task_queue: Some(TaskQueue { name: "orders".to_string(), ..TaskQueue::default() }),
            start_to_close_timeout: Some(proto_duration(Duration::from_secs(3600))),
            ..ScheduleActivityTaskCommandAttributes::default()
        });
    command(CommandType::ScheduleActivityTask, attributes)
}

/// All permutations of `count` indices.
pub(super) fn permutations(count: usize) -> Vec<Vec<usize>> {
    if count == 0 {
        return vec![Vec::new()];
    }
    let mut all = Vec::new();
    for shorter in permutations(count - 1) {
        for place in 0..count {
            let mut order = shorter.clone();
            order.insert(place, count - 1);
            all.push(order);
        }
    }
    all
}

pub(super) fn workflow() -> WorkflowKey {
    WorkflowKey { namespace: namespace(1).id, workflow: WORKFLOW.into() }
}

pub(super) fn name(cluster: usize) -> &'static str {
    ["a", "b", "c", "d", "e"][cluster]
}

pub(super) fn stream(peer: usize, role: StreamRole) -> StreamKey {
    StreamKey { cluster: ClusterId(i32::try_from(peer).unwrap() + 1), shard: ShardId(1), role }
}

fn format_event(event: &HistoryEvent) -> String {
    let label = match event.attributes.as_ref().expect("attributes") {
        Attributes::WorkflowExecutionSignaledEventAttributes(signal) => {
            let again = if Origin::from_links(event).is_some() { "~" } else { "" };
            format!("!{}{again}", signal.signal_name)
        }
        other => {
            let kind = format!("{:?}", event_type(other).expect("known"));
            kind.trim_start_matches("WorkflowExecution").replace("WorkflowTask", "Task")
        }
    };
    format!("{}@{}:{label}", event.event_id, event.version)
}

pub(super) fn topology(current: usize, count: usize) -> Topology {
    let id = |index: usize| ClusterId(i32::try_from(index).unwrap() + 1);
    let mut topology = Topology::new(10, name(current).into(), id(current)).unwrap();
    for index in 0..count {
        topology.add(name(index).into(), id(index)).unwrap();
        topology.set_shards(id(index), 1);
    }
    topology
}

fn namespace(count: usize) -> Namespace {
    let id = NamespaceId(Entropy::new(1).uuid());
    Namespace {
        is_global: true,
        clusters: (0..count).map(|index| name(index).into()).collect(),
        placement: Placement::whole("a".into(), FailoverVersion(1)),
        ..Namespace::local(id, "shop", "a".into(), Duration::from_secs(86_400))
    }
}

const WORKFLOW: &str = "order-7";
