//! State shared by all rules: when each kind of disturbance last occurred, and which requests are pending.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use replicator::{
    ids::{RunId, WorkflowKey},
    io::{Call, Failure, Load, Output, Reply, Request, RequestId},
    task::{Category, HistoryTask, TaskKind},
    time::Timestamp,
    workflow::MutableState,
};
use simulations::{
    checkers::{Exchange, Setting},
    world::is_decided_here,
};

use super::Moment;
use crate::stage::{Stage, number_of};

/// Something that may exempt a cluster from a rule for a while.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Trouble {
    /// An interceptor holds or breaks outputs.
    Valve,
    /// Like `Valve`, on a channel that does not belong to a stream between clusters.
    InnerValve,
    /// Two clusters are disconnected.
    Cut,
    /// A shard is reacquired.
    Restart,
    Restore,
    /// The record of a namespace changes.
    Change,
    /// A step injects a namespace record, or the quorum changes the record in one cluster.
    Hearsay,
    /// A limit differs from its default.
    Setting,
    /// A run is written, or a task enters or leaves quarantine.
    Write,
    /// A step forges a message, corrupts the store, or leaves the clusters permanently diverged.
    Forgery,
    /// A forgery after which a cluster may hold invalid state, or state that the testbed does not know.
    Damage,
    /// A stream stays open though it has lost a message, or a shard no longer serves it.
    Loss,
    /// A cluster asks a peer for events of a run that the peer has removed.
    Gone,
}

#[derive(Default)]
pub(crate) struct Past {
    last: BTreeMap<Trouble, Timestamp>,
    pub(super) asked: BTreeMap<RequestId, Asked>,
    /// The workflows in which a caller has deleted a run.
    pub(crate) deleted: BTreeSet<WorkflowKey>,
    /// The runs that each cluster has removed.
    removed: BTreeSet<(usize, RunId)>,
    /// The clusters whose store was restored.
    pub(super) restored: BTreeSet<usize>,
    /// The channels that a step has held or broken.
    channels: BTreeSet<String>,
    /// When an interceptor first held or broke outputs.
    first_valve: Option<Timestamp>,
    /// When each cluster was last checked while idle, unless something has happened since.
    looked: BTreeMap<usize, Timestamp>,
}

/// A request that has no response yet.
pub(super) struct Asked {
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
    pub(crate) fn had(&self, kinds: &[Trouble]) -> bool {
        kinds.iter().any(|kind| self.last.contains_key(kind))
    }

    /// Whether a step has held or broken any of these channels.
    pub(crate) fn touched(&self, channels: &[&str]) -> bool {
        channels.iter().any(|channel| self.channels.contains(*channel))
    }

    pub(super) fn is_calm(&self, now: Timestamp, kinds: &[Trouble], millis: u64) -> bool {
        kinds.iter().filter_map(|kind| self.last.get(kind)).all(|last| *last + Duration::from_millis(millis) <= now)
    }

    /// The maximum backoff before a cluster retries, in milliseconds. The backoff grows while a fault lasts.
    pub(super) fn longest_rest(&self) -> u64 {
        if self.has_long_outage() { 30_000 } else { 1_000 }
    }

    pub(super) fn has_long_outage(&self) -> bool {
        let outage = self.last.get(&Trouble::Valve).zip(self.first_valve).map(|(last, first)| last.since(first));
        outage > Some(Duration::from_secs(20))
    }

    /// Whether a cluster has removed any run.
    pub(super) fn has_removed(&self, cluster: usize) -> bool {
        self.removed.iter().any(|(at, _)| *at == cluster)
    }

    /// Records an event. Returns whether it adds anything new.
    pub(super) fn note(&mut self, stage: &Stage, at: usize, moment: &Moment<'_>) -> bool {
        let (here, now) = (&stage.clusters[at], stage.now);
        if matches!(moment, Moment::Settled) && self.looked.insert(at, now) == Some(now) {
            return false;
        }
        if !matches!(moment, Moment::Settled) {
            self.looked.clear();
        }
        let valves = stage.clusters.iter().flat_map(|it| &it.valves);
        let mut stuck = valves.filter(|(_, it)| it.held.is_some() || it.fault.is_some()).peekable();
        let is_stuck = stuck.peek().is_some();
        let is_inner = stuck.any(|(channel, _)| !["acks", "backlog", "frames", "runs"].contains(channel));
        if let Moment::Committed(transaction, _) = moment {
            self.removed.extend(transaction.removed().map(|run| (at, run.run)));
        }
        let trouble = match moment {
            Moment::Said(Output::Load(_, Load::PeerHistory { from, run, .. })) => {
                self.removed.contains(&(number_of(*from), run.run)).then_some(Trouble::Gone)
            }
            Moment::Step(verb, rest) => {
                self.last.extend(of_step(verb, rest).iter().map(|kind| (*kind, now)));
                let turns_valve = matches!(*verb, "hold" | "pass" | "break" | "spoil");
                self.channels.extend(rest.split(' ').next().filter(|_| turns_valve).map(String::from));
                None
            }
            Moment::Asked(id, request) => {
                self.deleted.extend((request.call == Call::Delete).then(|| request.workflow.clone()));
                let mut others =
                    self.asked.values_mut().filter(|it| it.at == at && it.request.workflow == request.workflow);
                let is_crowded = others.by_ref().fold(false, |is, other| {
                    other.writes += 2;
                    is || !other.request.call.may_wait()
                });
                let is_clash = self.asked.values().any(|other| clash(&other.request, request));
                let writes = if is_crowded || here.shard.is_writing() { 2 } else { 0 };
                let before = here.run(&request.workflow, named(request)).cloned();
                self.asked
                    .insert(*id, Asked { at, request: (*request).clone(), time: now, before, writes, commits: 0 });
                self.last.extend(is_clash.then_some((Trouble::Damage, now)));
                is_clash.then_some(Trouble::Forgery)
            }
            Moment::Committed(transaction, _) => transaction
                .runs
                .first()
                .map(|write| {
                    let asked =
                        self.asked.values_mut().filter(|it| it.at == at && it.request.workflow == write.run.workflow);
                    // A peer's events were not caused by the request.
                    let is_replicated =
                        here.records.get(&write.run.workflow.namespace).is_some_and(|it| it.is_replicated());
                    let is_heard = is_replicated
                        && !transaction.history.is_empty()
                        && !is_decided_here(at, transaction, &write.run);
                    for asked in asked {
                        asked.writes += if is_heard { 2 } else { 1 };
                        asked.commits += 1;
                    }
                    Trouble::Write
                })
                .or_else(|| {
                    let is_quarantined = |task: &HistoryTask| matches!(task.kind, TaskKind::Quarantined(_));
                    let releases = transaction.completed.iter().any(|(kind, _)| *kind == Category::Quarantine);
                    (releases || transaction.tasks.iter().any(is_quarantined)).then_some(Trouble::Write)
                }),
            Moment::Changed => Some(Trouble::Change),
            Moment::Restored => {
                self.restored.insert(at);
                Some(Trouble::Restore)
            }
            Moment::Restarted => Some(Trouble::Restart),
            Moment::Settled => {
                // A request that is still pending gets its response because of something else. Some callers have
                // disconnected.
                self.asked.retain(|id, _| stage.callers.contains_key(id));
                self.asked.values_mut().for_each(|asked| asked.writes += 2);
                None
            }
            _ => None,
        };
        self.first_valve = self.first_valve.or(is_stuck.then_some(now));
        let all = [
            trouble,
            is_stuck.then_some(Trouble::Valve),
            is_inner.then_some(Trouble::InnerValve),
            stage.has_cut().then_some(Trouble::Cut),
        ];
        self.last.extend(all.into_iter().flatten().map(|kind| (kind, now)));
        true
    }
}

/// The run that a request targets. `None` means the current run.
pub(super) fn named(request: &Request) -> Option<RunId> {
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
fn clash(one: &Request, other: &Request) -> bool {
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

fn of_step(verb: &str, rest: &str) -> &'static [Trouble] {
    match (verb, rest.split_once(' ').unwrap_or((rest, ""))) {
        ("spoil" | "break", ("frames" | "acks", "")) => &[Trouble::Forgery, Trouble::Loss],
        ("spoil" | "break", ("acks", _)) | ("release" | "disconnect" | "remove-cluster", _) => {
            &[Trouble::Forgery, Trouble::Damage, Trouble::Loss]
        }
        ("spoil" | "break", ("frames", _) | (_, "damaged")) => &[Trouble::Forgery, Trouble::Damage],
        ("ends-apart" | "skip" | "errand", _) => &[Trouble::Forgery],
        // The frontend gives every start a request id.
        _ if rest.contains("request_id=-") && ["_eager_", "attach_"].iter().any(|it| rest.contains(it)) => {
            &[Trouble::Forgery, Trouble::Damage]
        }
        ("doubt", _) => &[Trouble::Restart],
        ("namespace", ("hear" | "decided" | "resume", _)) => &[Trouble::Hearsay],
        ("set", _) => &[Trouble::Setting],
        _ => &[],
    }
}

impl Asked {
    /// Returns `None` if the response only defers the caller, or may reflect an earlier state.
    pub(super) fn exchange<'a>(&'a self, reply: &'a Reply, stage: &'a Stage) -> Option<Exchange<'a>> {
        let (here, Request { workflow, call, .. }) = (&stage.clusters[self.at], &self.request);
        let is_put_off = matches!(
            reply,
            Err(Failure::NotActive { .. } | Failure::Unavailable(_) | Failure::ResourceExhausted { .. })
        );
        let record = here
            .records
            .get(&workflow.namespace)
            .filter(|it| !is_put_off && !it.is_removed() && it.partner.is_none())?;
        let after = match &self.before {
            Some(before) => Some(here.run(workflow, Some(before.run.run))?),
            None => here.run(workflow, named(&self.request)),
        };
        let is_active = record.is_active_in(here.federation.topology.current());
        let setting = Setting {
            limits: &stage.settings.limits.usual,
            is_surely_active: is_active && stage.peers(self.at).len() + 1 == stage.clusters.len(),
            may_route: stage.settings.routing != Default::default(),
            has_programs: false,
        };
        Some(Exchange {
            call,
            reply,
            now: self.time,
            is_alone: self.writes <= 1 && self.time == stage.now,
            before: self.before.as_deref(),
            after: after.map(AsRef::as_ref),
            current: here.run(workflow, None).map(AsRef::as_ref),
            store: &here.store,
            setting,
        })
    }
}
