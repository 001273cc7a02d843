//! State shared by all rules: when each kind of disturbance last occurred, and which requests are pending.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use replicator::{
    ids::{RunId, WorkflowKey},
    io::{Call, Failure, Frame, Load, Output, Reply, Request, RequestId},
    task::{Category, HistoryTask, TaskKind},
    time::Timestamp,
    workflow::MutableState,
};
use simulations::{
    checkers::{ClusterContext, Exchange},
    world::is_decided_here,
};

use super::ClusterEvent;
use crate::testbed::{Testbed, number_of};

/// Something that may exempt a cluster from a rule for a while.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Disturbance {
    /// An interceptor holds or breaks outputs.
    ChannelFault,
    /// Like `ChannelFault`, on a channel that does not belong to a stream between clusters.
    LocalChannelFault,
    /// Two clusters are disconnected.
    Partition,
    /// A shard is reacquired.
    Restart,
    Restore,
    /// The record of a namespace changes.
    NamespaceChange,
    /// A step injects a namespace record, or the quorum changes the record in one cluster.
    InjectedRecord,
    /// A limit differs from its default.
    ConfigChange,
    /// A run is written, or a task enters or leaves quarantine.
    Write,
    /// A step forges a message, corrupts the store, or leaves the clusters permanently diverged.
    Forgery,
    /// A forgery after which a cluster may hold invalid state, or state that the testbed does not know.
    Corruption,
    /// A stream stays open though it has lost a message, or a shard no longer serves it.
    StreamLoss,
    /// A cluster asks a peer for events of a run that the peer has removed.
    RemovedRunFetch,
    /// A shard announces its frontier, which the receiver stores after a delay.
    Frontier,
}

#[derive(Default)]
pub(crate) struct Past {
    last: BTreeMap<Disturbance, Timestamp>,
    pub(super) pending: BTreeMap<RequestId, PendingRequest>,
    /// The workflows in which a caller has deleted a run.
    pub(crate) deleted: BTreeSet<WorkflowKey>,
    /// How many callbacks the updates of each workflow have had.
    update_callbacks: BTreeMap<WorkflowKey, usize>,
    /// The runs that each cluster has removed.
    removed: BTreeSet<(usize, RunId)>,
    /// The clusters whose store was restored.
    pub(super) restored: BTreeSet<usize>,
    /// The channels that a step has held or broken.
    channels: BTreeSet<String>,
    /// When an interceptor first held or broke outputs.
    first_channel_fault: Option<Timestamp>,
    /// When each cluster was last checked while idle, unless something has happened since.
    last_checked: BTreeMap<usize, Timestamp>,
}

/// A request that has no response yet.
pub(super) struct PendingRequest {
    /// How many callbacks the updates of its workflow had had by then.
    update_callbacks: usize,
    pub(super) at: usize,
    pub(super) request: Request,
    pub(super) time: Timestamp,
    /// The state of the target run when the request arrived.
    pub(super) before: Option<Arc<MutableState>>,
    /// The number of writes to its workflow since. More than one means that something else happened, too.
    writes: usize,
    /// The plain number of those writes, regardless of how long the request has waited and of other requests.
    pub(super) commits: usize,
}

impl Past {
    pub(crate) fn had(&self, kinds: &[Disturbance]) -> bool {
        kinds.iter().any(|kind| self.last.contains_key(kind))
    }

    /// Whether a step has held or broken any of these channels.
    pub(crate) fn intercepted(&self, channels: &[&str]) -> bool {
        channels.iter().any(|channel| self.channels.contains(*channel))
    }

    pub(super) fn is_free_of(&self, now: Timestamp, kinds: &[Disturbance], millis: u64) -> bool {
        kinds.iter().filter_map(|kind| self.last.get(kind)).all(|last| *last + Duration::from_millis(millis) <= now)
    }

    /// The maximum backoff before a cluster retries, in milliseconds. The backoff grows while a fault lasts.
    pub(super) fn max_backoff_millis(&self) -> u64 {
        if self.has_long_outage() { 30_000 } else { 1_000 }
    }

    pub(super) fn has_long_outage(&self) -> bool {
        let outage = self
            .last
            .get(&Disturbance::ChannelFault)
            .zip(self.first_channel_fault)
            .map(|(last, first)| last.since(first));
        outage > Some(Duration::from_secs(20))
    }

    /// Whether a restore or a deletion may have erased acknowledged writes.
    pub(super) fn may_have_erased_writes(&self) -> bool {
        self.had(&[Disturbance::Restore]) || !self.deleted.is_empty()
    }

    /// Records an event. Returns whether it adds anything new.
    pub(super) fn note(&mut self, testbed: &Testbed, at: usize, observed: &ClusterEvent<'_>) -> bool {
        let (here, now) = (&testbed.clusters[at], testbed.now);
        if matches!(observed, ClusterEvent::Idle) && self.last_checked.insert(at, now) == Some(now) {
            return false;
        }
        if !matches!(observed, ClusterEvent::Idle) {
            self.last_checked.clear();
        }
        let interceptors = testbed.clusters.iter().flat_map(|it| &it.interceptors);
        let mut stuck = interceptors.filter(|(_, it)| it.held.is_some() || it.fault.is_some()).peekable();
        let is_stuck = stuck.peek().is_some();
        let is_local = stuck.any(|(channel, _)| !["acks", "backlog", "frames", "runs"].contains(channel));
        if let ClusterEvent::Committed(transaction, _) = observed {
            self.removed.extend(transaction.removed().map(|run| (at, run.run)));
        }
        let disturbance = match observed {
            ClusterEvent::Emitted(Output::Load(_, Load::PeerHistory { from, run, .. })) => {
                self.removed.contains(&(number_of(*from), run.run)).then_some(Disturbance::RemovedRunFetch)
            }
            ClusterEvent::Emitted(Output::Frame(_, frame)) => has_frontier(frame).then_some(Disturbance::Frontier),
            ClusterEvent::Step(verb, rest) => {
                self.last.extend(step_disturbances(verb, rest).iter().map(|kind| (*kind, now)));
                let intercepts = matches!(*verb, "hold" | "pass" | "break" | "spoil");
                self.channels.extend(rest.split(' ').next().filter(|_| intercepts).map(String::from));
                None
            }
            ClusterEvent::Requested(id, request) => {
                self.deleted.extend((request.call == Call::Delete).then(|| request.workflow.clone()));
                let mut others =
                    self.pending.values_mut().filter(|it| it.at == at && it.request.workflow == request.workflow);
                let has_concurrent = others.by_ref().fold(false, |is, other| {
                    other.writes += 2;
                    is || !other.request.call.may_wait()
                });
                let is_conflict = self.pending.values().any(|other| starts_conflict(&other.request, request));
                let writes = if has_concurrent || here.shard.is_writing() { 2 } else { 0 };
                let before = here.run(&request.workflow, target_run(request)).cloned();
                if let Call::Update(update) | Call::UpdateWithStart(_, update) = &request.call {
                    let callbacks = update.request.as_ref().map_or(0, |it| it.completion_callbacks.len());
                    *self.update_callbacks.entry(request.workflow.clone()).or_default() += callbacks;
                }
                let update_callbacks = self.update_callbacks.get(&request.workflow).copied().unwrap_or_default();
                self.pending.insert(
                    *id,
                    PendingRequest {
                        at,
                        request: (*request).clone(),
                        time: now,
                        before,
                        writes,
                        commits: 0,
                        update_callbacks,
                    },
                );
                self.last.extend(is_conflict.then_some((Disturbance::Corruption, now)));
                is_conflict.then_some(Disturbance::Forgery)
            }
            ClusterEvent::Committed(transaction, _) => transaction
                .runs
                .first()
                .map(|write| {
                    let pending =
                        self.pending.values_mut().filter(|it| it.at == at && it.request.workflow == write.run.workflow);
                    // A peer's events were not caused by the request.
                    let is_replicated =
                        here.records.get(&write.run.workflow.namespace).is_some_and(|it| it.is_replicated());
                    let is_from_peer = is_replicated
                        && !transaction.history.is_empty()
                        && !is_decided_here(at, transaction, &write.run);
                    for pending in pending {
                        pending.writes += if is_from_peer { 2 } else { 1 };
                        pending.commits += 1;
                    }
                    Disturbance::Write
                })
                .or_else(|| {
                    let is_quarantined = |task: &HistoryTask| matches!(task.kind, TaskKind::Quarantined(_));
                    let releases = transaction.completed.iter().any(|(kind, _)| *kind == Category::Quarantine);
                    (releases || transaction.tasks.iter().any(is_quarantined)).then_some(Disturbance::Write)
                }),
            ClusterEvent::NamespaceChanged => Some(Disturbance::NamespaceChange),
            ClusterEvent::Restored => {
                self.restored.insert(at);
                Some(Disturbance::Restore)
            }
            ClusterEvent::Restarted => Some(Disturbance::Restart),
            ClusterEvent::Idle => {
                // A request that is still pending gets its response because of something else. Some callers have
                // disconnected.
                self.pending.retain(|id, _| testbed.callers.contains_key(id));
                self.pending.values_mut().for_each(|pending| pending.writes += 2);
                None
            }
            _ => None,
        };
        self.first_channel_fault = self.first_channel_fault.or(is_stuck.then_some(now));
        let all = [
            disturbance,
            is_stuck.then_some(Disturbance::ChannelFault),
            is_local.then_some(Disturbance::LocalChannelFault),
            testbed.is_partitioned().then_some(Disturbance::Partition),
        ];
        self.last.extend(all.into_iter().flatten().map(|kind| (kind, now)));
        true
    }
}

/// The run that a request targets. `None` means the current run.
pub(super) fn target_run(request: &Request) -> Option<RunId> {
    let is_start = matches!(
        request.call,
        Call::Start(_)
            | Call::SignalWithStart(_)
            | Call::UpdateWithStart(..)
            | Call::StartActivityExecution(_)
            | Call::StartOperation(_)
    );
    request.run.filter(|_| !is_start)
}

/// Whether two different starts share a request id. Then a run cannot be attributed to either.
fn starts_conflict(one: &Request, other: &Request) -> bool {
    start_id(&one.call).is_some_and(|id| start_id(&other.call) == Some(id))
        && one.workflow == other.workflow
        && one.call != other.call
}

fn start_id(call: &Call) -> Option<&str> {
    match call {
        Call::Start(it) | Call::UpdateWithStart(it, _) => Some(&it.request_id),
        Call::SignalWithStart(it) => Some(&it.request_id),
        _ => None,
    }
}

fn step_disturbances(verb: &str, rest: &str) -> &'static [Disturbance] {
    match (verb, rest.split_once(' ').unwrap_or((rest, ""))) {
        ("spoil" | "break", ("frames" | "acks", "")) => &[Disturbance::Forgery, Disturbance::StreamLoss],
        ("spoil" | "break", ("acks", _)) | ("release" | "disconnect" | "remove-cluster", _) => {
            &[Disturbance::Forgery, Disturbance::Corruption, Disturbance::StreamLoss]
        }
        ("spoil" | "break", ("frames", _) | (_, "damaged")) => &[Disturbance::Forgery, Disturbance::Corruption],
        ("ends-apart" | "skip" | "errand", _) => &[Disturbance::Forgery],
        // The frontend gives every start a request id.
        _ if rest.contains("request_id=-") && ["_eager_", "attach_"].iter().any(|it| rest.contains(it)) => {
            &[Disturbance::Forgery, Disturbance::Corruption]
        }
        ("doubt", _) => &[Disturbance::Restart],
        ("namespace", ("hear" | "decided" | "resume", _)) => &[Disturbance::InjectedRecord],
        ("set", _) => &[Disturbance::ConfigChange],
        _ => &[],
    }
}

impl PendingRequest {
    /// Returns `None` if the response only defers the caller, or may reflect an earlier state.
    pub(super) fn exchange<'a>(&'a self, reply: &'a Reply, testbed: &'a Testbed) -> Option<Exchange<'a>> {
        let (here, Request { workflow, call, .. }) = (&testbed.clusters[self.at], &self.request);
        let is_deferred = matches!(
            reply,
            Err(Failure::NotActive { .. }
                | Failure::Unavailable(_)
                | Failure::Damaged(_)
                | Failure::ResourceExhausted { .. })
        );
        let record = here
            .records
            .get(&workflow.namespace)
            .filter(|it| !is_deferred && !it.is_removed() && it.sync_replica.is_none())?;
        let after = match &self.before {
            Some(before) => Some(here.run(workflow, Some(before.run.run))?),
            None => here.run(workflow, target_run(&self.request)),
        };
        let is_active = record.is_active_in(here.federation.topology.current());
        let context = ClusterContext {
            limits: &testbed.settings.limits.defaults,
            is_surely_active: is_active && testbed.peers(self.at).len() + 1 == testbed.clusters.len(),
            may_route: testbed.settings.routing != Default::default(),
            may_be_unreplicated: record.members().count() < 2,
            has_programs: false,
            max_admitted_callbacks: self.update_callbacks,
        };
        Some(Exchange {
            call,
            reply,
            now: self.time,
            is_isolated: self.writes <= 1 && self.time == testbed.now,
            before: self.before.as_deref(),
            after: after.map(AsRef::as_ref),
            current: here.run(workflow, None).map(AsRef::as_ref),
            store: &here.store,
            context,
        })
    }
}

fn has_frontier(frame: &Frame) -> bool {
    matches!(frame, Frame::Tasks(it) if it.meridian.as_ref().is_some_and(|more| more.frontier.is_some()))
}
