//! Drives the shards: feeds them the world's events, and executes their outputs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use replicator::{
    ids::{NamespaceId, RangeId, ShardId, WorkflowId},
    io::{Dispatch, HandoverProgress, Output, Report, RequestId, StreamKey},
    namespace::Namespace,
    placement::VersionMap,
    queue::QueueLimits,
    shard::Shard,
    stream::BacklogLimit,
    time::Timestamp,
    workflow::transaction::limits::{Limits, RunLimits},
};

use super::{
    Event, World,
    calls::{CallId, Purpose},
    namespaces::describe,
    number_of,
    streams::ConnectionId,
    write_bans::WriteBan,
};
use crate::{
    checkers::{Finding, Observation},
    exemption::Exemption,
    plan::namespace_name,
    program::mistakes::MAX_PAYLOAD_BYTES,
    random::Range,
    trace::{Place, name},
};

/// Identifies a shard instance on a host.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct NodeId(pub(super) u64);

/// A shard instance on a host.
pub(super) struct Node {
    pub(super) cluster: usize,
    pub(super) shard: ShardId,
    pub(super) core: Shard,
    /// The range id under which the shard believes that it is ready.
    range: Option<RangeId>,
    /// When its timer fires, by its own clock, and the generation of that timer.
    armed: (Option<Timestamp>, u64),
    pub(super) callers: BTreeMap<RequestId, CallId>,
    /// The requests that it has agreed not to execute.
    pub(super) withdrawn: BTreeSet<RequestId>,
    pub(super) streams: BTreeMap<StreamKey, ConnectionId>,
    /// The failover version of each namespace that it has received.
    pub(super) namespace_versions: BTreeMap<NamespaceId, VersionMap>,
    /// The namespaces that have a single cluster, as far as it has been told.
    pub(super) unreplicated: BTreeSet<NamespaceId>,
    /// The namespaces that it knows to be removed.
    pub(super) removed: BTreeSet<NamespaceId>,
    /// The namespaces for which it has reported the end of its writes.
    pub(super) write_bans: BTreeMap<NamespaceId, WriteBan>,
}

impl World {
    /// A host acquires a shard: starts a node for it.
    pub(super) fn start_node(&mut self, cluster: usize, shard: u32) -> NodeId {
        let id = NodeId(self.new_id());
        let seed = self.plan.seed ^ (id.0 << 20);
        let mut core = Shard::new(ShardId(shard), self.clusters[cluster].topology.clone(), seed);
        core.set_run_limits(Limits { defaults: limits(), ..Limits::default() }.into());
        let endpoints =
            (0..self.plan.namespaces.len() as u32).map(|number| (namespace_name(number), number.to_string()));
        core.set_endpoints(std::sync::Arc::new(endpoints.collect()));
        if let Some(bytes) = self.plan.memory {
            core.set_cache_limit(bytes);
            core.set_tail_limit(bytes);
        }
        if let Some(tasks) = self.plan.window {
            core.set_queue_limits(QueueLimits::new(tasks));
        }
        if let Some(shards) = self.plan.batching_of {
            core = core.with_batching_of(shards);
        }
        if self.has_shard_moves {
            core = core.with_multiple_hosts();
            self.after(RANGE_CHECK_INTERVAL, Event::CheckRange(id));
        }
        if let Some(rows) = self.plan.backlog {
            core = core.with_backlog_limit(BacklogLimit { rows, ..BacklogLimit::default() });
        }
        let now = self.local_time(cluster);
        let (mut namespace_versions, mut removed) = (BTreeMap::new(), BTreeSet::new());
        for record in self.clusters[cluster].records.values() {
            removed.extend(record.is_removed().then_some(record.id));
            namespace_versions.insert(record.id, record.placement.versions());
            core.handle_namespace(now, self.with_sync_replica(cluster, record.clone()));
        }
        core.acquire();
        let records = self.clusters[cluster].records.values();
        let unreplicated = records.filter(|it| !it.is_replicated()).map(|it| it.id).collect();
        let (callers, streams, write_bans) = Default::default();
        let (shard_id, armed) = (ShardId(shard), (None, 0));
        let node = Node {
            cluster,
            shard: shard_id,
            core,
            range: None,
            armed,
            callers,
            withdrawn: BTreeSet::new(),
            streams,
            namespace_versions,
            unreplicated,
            removed,
            write_bans,
        };
        self.nodes.insert(id, node);
        self.clusters[cluster].owners[shard as usize - 1] = Some(id);
        self.note(Place::Shard(cluster, shard), "starts", None, format_args!("as {}", id.0));
        self.drain(id);
        self.dial_from(cluster, shard);
        id
    }

    /// Stops a shard's process, which loses everything in its memory.
    pub(super) fn end_node(&mut self, id: NodeId) {
        let Some(node) = self.nodes.remove(&id) else { return };
        self.note(Place::Shard(node.cluster, node.shard.0), "ends", None, format_args!("as {}", id.0));
        let owner = &mut self.clusters[node.cluster].owners[node.shard.0 as usize - 1];
        if *owner == Some(id) {
            *owner = None;
        }
        self.clusters[node.cluster].writing.retain(|(writer, _)| *writer != id);
        self.hang_up(id);
    }

    /// Gives a shard an input, and executes its outputs.
    pub(super) fn drive(&mut self, id: NodeId, input: impl FnOnce(&mut Shard, Timestamp)) {
        let Some(cluster) = self.nodes.get(&id).map(|node| node.cluster) else { return };
        let now = self.local_time(cluster);
        if let Some(node) = self.nodes.get_mut(&id) {
            input(&mut node.core, now);
        }
        self.drain(id);
    }

    /// Gives every shard of a cluster an input, and executes their outputs.
    pub(super) fn drive_all(&mut self, cluster: usize, input: fn(&mut Shard, Timestamp)) {
        self.clusters[cluster].owners.clone().into_iter().flatten().for_each(|owner| self.drive(owner, input));
    }

    /// Whether a host still owns its shard, so that the store reflects the shard's state.
    pub(super) fn is_owner(&self, id: NodeId) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.range == self.clusters[node.cluster].store.range(node.shard))
    }

    pub(super) fn check_range(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get(&id) else { return };
        let stored = self.clusters[node.cluster].store.range(node.shard);
        self.drive(id, |core, now| core.handle_stored_range(now, stored));
        self.after(RANGE_CHECK_INTERVAL, Event::CheckRange(id));
    }

    pub(super) fn on_timeout(&mut self, id: NodeId, generation: u64) {
        if self.nodes.get(&id).is_some_and(|node| node.armed.1 == generation) {
            self.drive(id, |core, now| core.handle_timeout(now));
        }
    }

    pub(super) fn on_namespace_announced(&mut self, id: NodeId, namespace: NamespaceId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let cluster = node.cluster;
        let Some(record) = self.clusters[cluster].records.get(&namespace).cloned() else { return };
        let known = node.namespace_versions.insert(namespace, record.placement.versions()).unwrap_or_default();
        node.removed.extend(record.is_removed().then_some(namespace));
        node.unreplicated.remove(&namespace);
        node.unreplicated.extend((!record.is_replicated()).then_some(namespace));
        node.write_bans.remove(&namespace);
        let place = Place::Shard(node.cluster, node.shard.0);
        self.note(place, "namespace", None, format_args!("{}", describe(&record.placement)));
        if !record.placement.versions().covers(&known) {
            self.report_violation(
                "the version of a workflow ID never falls",
                Finding::global(format!("it was {known:?}")),
            );
        }
        let record = self.with_sync_replica(cluster, record);
        self.drive(id, |core, now| core.handle_namespace(now, record));
    }

    /// A namespace record with its synchronous replica, if this world has one.
    fn with_sync_replica(&self, cluster: usize, record: Namespace) -> Namespace {
        let sync_replica = self.plan.has_sync_replica.then(|| name((cluster + 1) % self.clusters.len()).into());
        Namespace { sync_replica, ..record }
    }

    /// Executes all outputs of a shard, then sets its timer.
    pub(super) fn drain(&mut self, id: NodeId) {
        while let Some(node) = self.nodes.get_mut(&id) {
            let (cluster, shard) = (node.cluster, node.shard);
            let Some(output) = node.core.poll_output() else { break };
            match output {
                Output::Load(load, what) => self.read(id, load, what),
                Output::Commit(transaction) => self.write(id, transaction),
                Output::Reply(request, _) if node.withdrawn.contains(&request) => self.report_executed(request),
                Output::Reply(request, reply) => {
                    if let Some(call) = node.callers.remove(&request) {
                        self.show_exchange(call, cluster, &reply);
                        self.reply(call, cluster, reply);
                    }
                }
                Output::Call(call, request) => {
                    self.coverage.hit("path: workflow calls another one");
                    self.note_signal(&request);
                    let to = self.target_cluster(cluster, &call, &request);
                    self.call(cluster, to, *request, Purpose::ExternalRequest(id, call));
                }
                Output::Outbound(sent, request) => self.send_outbound(id, cluster, sent, *request),
                Output::Archive(key, run) => self.archive(id, cluster, key, &run),
                Output::Dispatch(dispatch) => self.dispatch(id, cluster, dispatch),
                Output::StoredBacklog(..) => self.coverage.hit("path: backlog beyond the window"),
                Output::Withdraw(run, scheduled) => self.clusters[cluster].matching.withdraw(&run, scheduled),
                Output::Frame(key, frame) => self.send_frame(id, key, *frame),
                Output::Notify(notification) => self.check_notification(id, cluster, &notification),
                Output::Handover(namespace, progress) => {
                    if progress == HandoverProgress::Drained {
                        self.on_drained(id, namespace);
                    }
                    self.on_progress(cluster, shard, namespace, progress);
                }
                Output::Report(report) => self.on_report(id, cluster, shard, &report),
                Output::ReinstateFailover(workflow, version) => {
                    self.after(Duration::ZERO, Event::ReinstateFailover(cluster, workflow, version))
                }
                Output::RefreshNamespace { namespace, from } => {
                    self.coverage.hit("path: namespace fetched from a peer");
                    self.after(Duration::ZERO, Event::Refresh(cluster, number_of(from), namespace));
                }
            }
        }
        if self.nodes.get(&id).is_some_and(|node| 0 < node.core.quarantined_in_store()) {
            self.coverage.hit("path: quarantine beyond the window");
        }
        self.arm(id);
    }

    /// Sets a shard's timer, if its deadline has changed.
    pub(super) fn arm(&mut self, id: NodeId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let due = node.core.poll_timeout();
        if due == node.armed.0 && due.is_some_and(|due| due.0 > self.now.0 + self.clusters[node.cluster].skew) {
            return;
        }
        node.armed = (due, node.armed.1 + 1);
        let generation = node.armed.1;
        if let Some(due) = due {
            // A timer never fires early, and never at the instant at which it was set.
            let at = Timestamp(due.0 - self.clusters[node.cluster].skew).max(self.now + TICK);
            self.events.put(at, Event::Timeout(id, generation));
        }
    }

    /// Resets the timers of a cluster's shards after its clock has changed.
    pub(super) fn rearm(&mut self, cluster: usize) {
        let nodes = self.nodes.iter_mut().filter(|(_, node)| node.cluster == cluster);
        let ids: Vec<NodeId> = nodes
            .map(|(id, node)| {
                node.armed.0 = None;
                *id
            })
            .collect();
        for id in ids {
            self.arm(id);
        }
    }

    fn dispatch(&mut self, id: NodeId, cluster: usize, dispatch: Dispatch) {
        let here = &self.clusters[cluster];
        // If another host has acquired the shard, the store reflects that host's writes.
        let is_owner = self.is_owner(id);
        self.coverage.exemptions.hit_if(!is_owner, Exemption::FormerShardOwner);
        if is_owner {
            let observation = Observation::Dispatched {
                cluster,
                dispatch: &dispatch,
                state: here.states.get(&dispatch.run).map(AsRef::as_ref),
            };
            if let Err((invariant, finding)) = self.checkers.observe(&observation) {
                self.report_violation(invariant, finding);
            }
        }
        let (run, scheduled) = (dispatch.run.clone(), dispatch.scheduled);
        let Some(ticket) = self.clusters[cluster].matching.add(dispatch) else { return };
        self.offer_later(cluster, run, scheduled, ticket);
    }

    fn on_report(&mut self, id: NodeId, cluster: usize, shard: ShardId, report: &Report) {
        let place = Place::Shard(cluster, shard.0);
        let subject: Option<WorkflowId> = match report {
            Report::ConditionFailed { workflow } => workflow.as_ref().map(|key| key.workflow.clone()),
            Report::DigestDiffers { run, .. } => Some(run.workflow.workflow.clone()),
            Report::Quarantined { run, .. } => run.as_ref().map(|run| run.workflow.workflow.clone()),
            _ => None,
        };
        match report {
            Report::Applied { .. } | Report::Decided { .. } => {}
            Report::GapAnnounced { .. } => {
                self.coverage.hit("path: replication gap announced");
                self.note(place, "reports", None, format_args!("{report:?}"));
            }
            Report::Ready { range, tasks } => {
                self.nodes.entry(id).and_modify(|node| node.range = Some(*range));
                self.note(place, "ready", None, format_args!("under range {range} with {tasks} tasks"));
            }
            other => self.note(place, "reports", subject.as_ref(), format_args!("{other:?}")),
        }
        if let Report::Promoted { namespace, unheard: 1.., .. } = report
            && self
                .nodes
                .get(&id)
                .is_some_and(|node| node.core.pending_resyncs().any(|(resyncing, _)| resyncing == *namespace))
        {
            self.observe(&Observation::ConflictsPossible { namespace: *namespace });
        }
        if let Report::OwnershipLost { .. } = report {
            self.check_status_after_ownership_loss(id);
        }
        if let Report::QueueLacksTasks { .. } | Report::RolledBack { .. } = report {
            // No fault of these worlds takes a row from a replication queue, or goes back without a new incarnation.
            self.report_violation("only damage is reported as damage", Finding::global(format!("{report:?}")));
        }
        if let Report::Damaged { run } = report {
            self.check_damage_report(cluster, run);
        }
        self.check_report(report);
        self.observe(&Observation::Reported { cluster, report });
    }

    /// Starts every shard of a cluster.
    pub(super) fn start_cluster(&mut self, cluster: usize) {
        self.release_orphans(cluster);
        self.clusters[cluster].is_up = true;
        self.clusters[cluster].incarnation += 1;
        for shard in 1..=self.plan.shards[cluster] {
            self.start_node(cluster, shard);
        }
    }

    /// Stops every shard of a cluster, and the store's process with them.
    pub(super) fn crash_cluster(&mut self, cluster: usize) {
        let ids: Vec<NodeId> =
            self.nodes.iter().filter(|(_, node)| node.cluster == cluster).map(|(id, _)| *id).collect();
        self.lose_unsynced(cluster);
        self.forget_handovers(cluster);
        self.clusters[cluster].is_up = false;
        self.clusters[cluster].incarnation += 1;
        self.clusters[cluster].matching = Default::default();
        for id in ids {
            self.end_node(id);
        }
        self.clusters[cluster].writing.clear();
    }

    pub(super) fn on_restart(&mut self, cluster: usize, incarnation: u64) {
        let down = &self.clusters[cluster];
        if !down.is_up && down.incarnation == incarnation {
            self.start_cluster(cluster);
        }
    }

    /// Announces a namespace record to every shard of a cluster, each after a short delay.
    pub(super) fn announce(&mut self, cluster: usize, namespace: NamespaceId) {
        let ids: Vec<NodeId> =
            self.nodes.iter().filter(|(_, node)| node.cluster == cluster).map(|(id, _)| *id).collect();
        for id in ids {
            let delay = self.random.namespaces.duration(Range::micros(20, 3_000));
            self.after(delay, Event::NamespaceAnnounced(id, namespace));
        }
        self.notify_handover(cluster, namespace);
    }
}

/// The minimum time between setting a timer and its firing.
const TICK: Duration = Duration::from_micros(1);

/// The limits of runs in every cluster.
pub(super) fn limits() -> RunLimits {
    RunLimits { cross_namespace_commands: true, blob_size: MAX_PAYLOAD_BYTES, ..RunLimits::default() }
}

/// As in the server.
const RANGE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
