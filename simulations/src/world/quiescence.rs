//! After the faults: everything is healed, and the world must become quiescent within a time limit.

use std::{collections::BTreeSet, time::Duration};

use replicator::{
    ids::RunKey,
    io::{QuarantinedTask, RequestId},
    namespace::Namespace,
    schedule::PREFIX,
    task::{HistoryTask, TaskKind, TransferTask},
    workflow::MutableState,
};

use super::{Event, World, shards::Node};
use crate::{
    checkers::{
        Finding, Observation, QuiescentWorld,
        clusters_converge::{PEER_LACKS_EVENTS, PEER_LACKS_RUN},
        namespaces_converge::replicated_part,
    },
    exemption::Exemption,
    plan::{ClientCall, ClientRequest},
    program::{Instruction, Program},
    trace::{Place, name},
};

impl World {
    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.is_healed = true;
        self.note(Place::World, "heals", None, format_args!("everything"));
        self.network.heal();
        self.disconnected.clear();
        self.heal_stores();
        self.heal_workers();
        for cluster in 0..self.clusters.len() {
            if !self.clusters[cluster].is_up {
                self.start_cluster(cluster);
            }
        }
        for number in 0..self.namespaces.len() {
            if !self.namespaces[number].is_registered {
                self.register(number);
            }
        }
        let late: Vec<usize> = self.late.iter().copied().collect();
        late.into_iter().for_each(|cluster| self.join(cluster));
        self.after(NUDGE_INTERVAL, Event::Nudge);
        self.after(CHECK_INTERVAL, Event::CheckQuiescence);
    }

    /// Signals the workflows that wait for signals, until they close. Also unpauses workflows and their activities.
    pub(super) fn nudge(&mut self) {
        let mut requests = Vec::new();
        let all = self.namespaces.iter().enumerate();
        for (number, tracked) in all.filter(|(_, tracked)| !tracked.is_removed) {
            let runs = self.clusters[tracked.active].runs.iter();
            let open = runs.filter(|(run, summary)| summary.is_open() && run.workflow.namespace == tracked.id);
            for (run, _) in open {
                let id = run.workflow.workflow.as_str();
                let (name, is_schedule) = id.strip_prefix(PREFIX).map_or((id, false), |name| (name, true));
                // A workflow that a schedule started has a timestamp in its id, and waits for no signal.
                let Ok(workflow) = name.trim_start_matches("order-").parse() else { continue };
                let request = |call| ClientRequest { from: tracked.active, namespace: number, workflow, call };
                if is_schedule {
                    if self.has_acted(tracked.active, run) && !self.waits_for(&run.workflow, &ClientCall::Unschedule) {
                        requests.push(request(ClientCall::Unschedule));
                    }
                    continue;
                }
                let state = &self.clusters[tracked.active].states[run];
                let needed = [
                    (
                        ClientCall::Unpause,
                        state.activities.table.iter().any(|(_, activity)| activity.control.pause.is_some()),
                    ),
                    (ClientCall::GoOn, state.execution.options.pause.is_some()),
                    (ClientCall::Signal, waits_for_signal(state)),
                ];
                let needed =
                    needed.into_iter().filter(|(call, is_needed)| *is_needed && !self.waits_for(&run.workflow, call));
                requests.extend(needed.map(|(call, _)| request(call)));
            }
        }
        for request in requests {
            self.start_client(request);
        }
        self.after(NUDGE_INTERVAL, Event::Nudge);
    }

    /// Checks whether the world is quiescent, or should be by now.
    pub(super) fn check_quiescence(&mut self) {
        for node in self.nodes.values() {
            let retried = node.core.quarantined().filter(|task| 0 < task.tries && !task.reason.is_empty());
            self.quarantine_reasons.extend(retried.map(|task| ((node.cluster, node.shard, task.task), task.reason)));
        }
        if self.is_caught_up {
            self.skip_tasks_of_removed_runs();
            self.unblock_sync_replicas();
        }
        let Some(reason) = self.pending_work() else {
            self.is_quiescent = true;
            self.note(Place::World, "rests", None, format_args!("everything"));
            self.count_final_exemptions();
            let quiescent = QuiescentWorld {
                stores: self.clusters.iter().map(|cluster| &cluster.store).collect(),
                records: self.clusters.iter().map(|cluster| &cluster.records).collect(),
            };
            if let Err((invariant, finding)) = self.checkers.check_quiescent(&quiescent) {
                self.report_violation(invariant, finding);
            }
            self.import();
            return self.check_idle_shards();
        };
        let healed_for = self.now.since(super::BEGIN + self.plan.duration);
        // A close that is on its way to a peer may be removed at once by a cluster whose clock is ahead.
        let is_in_flight = self.nodes.values().any(|node| node.core.lags().any(|lag| lag.tasks != Some(0)));
        let allowance = if is_in_flight { IN_FLIGHT_ALLOWANCE } else { Duration::ZERO };
        if healed_for > CAUGHT_UP_AFTER + allowance && !std::mem::replace(&mut self.is_caught_up, true) {
            self.observe(&Observation::CaughtUp);
        }
        if healed_for > QUIESCENCE_TIMEOUT {
            let text = format!("{reason}, {QUIESCENCE_TIMEOUT:?} after the last fault");
            self.report_violation(
                "the world becomes quiescent after the faults end",
                Finding { text, ..finding_for(&reason) },
            );
        }
        self.after(CHECK_INTERVAL, Event::CheckQuiescence);
    }

    /// An operator skips the quarantined tasks of runs that their sender has lost. A synchronous replica confirms
    /// nothing of a namespace while it has one, and these worlds have no quorum to replace it.
    fn unblock_sync_replicas(&mut self) {
        for id in Vec::from_iter(self.nodes.keys().copied().filter(|_| self.plan.is_paired)) {
            let lost = self.nodes[&id].core.quarantined().filter(|task| task.reason == PEER_LACKS_RUN);
            let tasks = Vec::from_iter(lost.map(|task| task.task));
            if !tasks.is_empty() {
                self.coverage.exemptions.hit(Exemption::QuarantineRemainsWithoutRun);
                let request = RequestId(self.new_id());
                self.drive(id, |core, _| core.skip_quarantined(request, &tasks));
            }
        }
    }

    /// Counts the exemptions that apply to a whole world, and the tasks that a quiescent world leaves in quarantine.
    fn count_final_exemptions(&mut self) {
        let quarantined: Vec<_> = self.nodes.values().flat_map(|node| self.quarantined(node)).collect();
        let may_be_late = self.is_faultless && !self.must_be_prompt();
        let exemptions = &mut self.coverage.exemptions;
        exemptions.hit_if(may_be_late, Exemption::PromptnessNotChecked);
        exemptions.hit_if(self.plan.is_paired, Exemption::RepliesWithSyncReplica);
        exemptions.hit_if(!self.plan.is_varied, Exemption::IdleShardsNotChecked);
        for (_, reason) in quarantined {
            exemptions.hit_if(reason == PEER_LACKS_RUN, Exemption::QuarantineRemainsWithoutRun);
            exemptions.hit_if(reason == PEER_LACKS_EVENTS, Exemption::QuarantineRemainsAfterDeletion);
        }
    }

    /// The runs and reasons of a shard's quarantined tasks. One that is only in the store has the reason of its last retry.
    fn quarantined(&self, node: &Node) -> Vec<(RunKey, String)> {
        let held: Vec<QuarantinedTask> = node.core.quarantined().collect();
        if node.core.quarantined_in_store() == 0 {
            // A task that was blocked has no reason of its own until it is retried, also if it has come back from the store.
            let tried = BTreeSet::from_iter(held.iter().filter(|it| !it.reason.is_empty()).map(|it| it.run.clone()));
            let reason = |task: QuarantinedTask| {
                let reason = if tried.contains(&task.run) { task.reason } else { NOT_RETRIED.into() };
                (task.run, reason)
            };
            return held.into_iter().map(reason).collect();
        }
        let rows = self.clusters[node.cluster].store.tasks();
        let rows = rows.filter(|(shard, task)| *shard == node.shard && matches!(task.kind, TaskKind::Quarantined(_)));
        let mut runs = BTreeSet::new();
        let reason = |(_, task): (_, &HistoryTask)| {
            let last = self.quarantine_reasons.get(&(node.cluster, node.shard, task.key.id)).cloned();
            let is_first = runs.insert(task.run.clone());
            (task.run.clone(), if is_first { last.unwrap_or_else(|| NOT_RETRIED.into()) } else { String::new() })
        };
        rows.map(reason).collect()
    }

    /// Why the world is not quiescent, if it is not.
    fn pending_work(&self) -> Option<String> {
        if !self.steps.is_empty() {
            return Some("the plan has more steps".into());
        }
        if let Some(number) = self.handovers.keys().next() {
            return Some(format!("namespace {number} is being handed over"));
        }
        for (cluster, here) in self.clusters.iter().enumerate() {
            for (number, tracked) in self.namespaces.iter().enumerate() {
                let known = |cluster: &super::Cluster| cluster.records.get(&tracked.id).map(replicated_part);
                if tracked.is_removed {
                    // A cluster that had left gets the removal, but no later change.
                    let differs = |(ours, theirs): (Namespace, Namespace)| {
                        ours != theirs && [0, cluster].iter().all(|any| ours.is_on(&name(*any).into()))
                    };
                    if known(here).zip(known(&self.clusters[0])).is_some_and(differs) {
                        return Some(format!("{} and {} differ on namespace {number}", name(0), name(cluster)));
                    }
                    if let Some(remains) = self.remains(cluster, number) {
                        return Some(format!("{} {remains} of namespace {number}", name(cluster)));
                    }
                    continue;
                }
                let is_on = |record: &Namespace| record.is_on(&name(cluster).into());
                if !self.clusters[tracked.active].records.get(&tracked.id).is_some_and(is_on) {
                    return Some(format!("{} is not in namespace {number}", name(cluster)));
                }
                if known(here) != known(&self.clusters[tracked.active]) {
                    return Some(format!("{} lacks the latest record of namespace {number}", name(cluster)));
                }
            }
            if let Some((run, summary)) = here.runs.iter().find(|(_, summary)| summary.is_open()) {
                let (workflow, phase) = (&run.workflow.workflow, summary.phase);
                return Some(format!("{workflow} of {} is open: {phase:?}, run {}", name(cluster), run.run));
            }
            if !here.writing.is_empty() {
                return Some(format!("{} has writes in flight", name(cluster)));
            }
        }
        if self.plan.retention.is_some()
            && let Some((run, cluster)) =
                self.clusters.iter().zip(0..).find_map(|(here, number)| Some((here.runs.keys().next()?, number)))
        {
            return Some(format!("{} is still retained in {}", run.workflow.workflow, name(cluster)));
        }
        for here in &self.clusters {
            for (run, summary) in &here.runs {
                // A deleted run that comes back, because a cluster continued it, lacks its losing branches.
                let was_deleted = || self.clients.iter().any(|client| client.deletes(&run.workflow));
                let same = |there: &super::RunSummary| {
                    (there.last, there.phase) == (summary.last, summary.phase)
                        && (there.branches == summary.branches || was_deleted())
                };
                let there = |other: &super::Cluster| other.runs.get(run).is_some_and(same);
                if let Some(behind) = self.clusters.iter().position(|other| !there(other)) {
                    return Some(format!("{} of {} is behind", run.workflow.workflow, name(behind)));
                }
            }
        }
        for (cluster, here) in self.clusters.iter().enumerate() {
            let me = name(cluster).into();
            let is_pending = |task: &&HistoryTask| {
                let record = here.records.get(&task.run.workflow.namespace);
                matches!(task.kind, TaskKind::Transfer(TransferTask::Reapply | TransferTask::Call))
                    && record.is_some_and(|record| record.is_active_in(&me))
            };
            if let Some(task) = here.store.tasks().map(|(_, task)| task).find(is_pending) {
                let what = if task.kind == TaskKind::Transfer(TransferTask::Call) {
                    "has a pending external request"
                } else {
                    "has pending reapplications"
                };
                return Some(format!("{} {what}", task.run.workflow.workflow));
            }
        }
        if let Some(client) = self.clients.iter().position(|client| !client.is_done) {
            return Some(format!("request {client} has no reply"));
        }
        if let Some(cluster) = self.clusters.iter().position(|here| !here.unfetched_peers.is_empty()) {
            return Some(format!("{} has not fetched the namespace records of its peers", name(cluster)));
        }
        for node in self.nodes.values() {
            if !node.core.is_ready() {
                return Some(format!("{}/{} is not ready", name(node.cluster), node.shard));
            }
            if self.plan.is_varied && !node.callers.is_empty() {
                return Some(format!("{}/{} has not replied to a caller", name(node.cluster), node.shard));
            }
            if node.core.is_recovering() {
                let resyncing: Vec<_> = node.core.pending_resyncs().collect();
                return Some(format!(
                    "{}/{} is catching up, and needs a resync of {resyncing:?}",
                    name(node.cluster),
                    node.shard
                ));
            }
            // If a run was deleted and no cluster is left to replicate the deletion, an operator must discard its
            // tasks.
            let was_deleted = |run: &RunKey| self.clients.iter().any(|client| client.deletes(&run.workflow));
            let waits = |(run, reason): &(RunKey, String)| match reason.as_str() {
                PEER_LACKS_RUN => self.clusters[node.cluster].runs.contains_key(run),
                PEER_LACKS_EVENTS => !was_deleted(run),
                // The task waits behind another one, which is checked instead.
                "" => false,
                _ => true,
            };
            if let Some((run, reason)) = self.quarantined(node).into_iter().find(waits) {
                return Some(format!("{} is quarantined in {}: {reason}", run.workflow.workflow, name(node.cluster)));
            }
            if let Some(lag) = node.core.lags().find(|lag| !lag.is_open || lag.tasks != Some(0)) {
                return Some(format!("{}/{} lags: {lag:?}", name(node.cluster), node.shard));
            }
        }
        None
    }
}

/// Whether a run waits only for a signal. A signal to any other run could wake one that is stuck because of a bug.
fn waits_for_signal(state: &MutableState) -> bool {
    let Program(steps) = Program::of_input(state.execution.start.attributes.input.as_ref());
    let mut own = steps.iter().take_while(|step| **step != Instruction::ContinueAsNew);
    state.workflow_task.pending.is_none()
        && !state.execution.backoff_pending
        && state.timers.table.is_empty()
        && state.activities.table.is_empty()
        && own.any(|step| matches!(step, Instruction::Signals(needed) if state.signals.count < i64::from(*needed)))
}

/// A finding about the workflow whose id begins the reason, if there is one.
fn finding_for(reason: &str) -> Finding {
    let first = reason.split(' ').next().filter(|word| word.starts_with("order-"));
    Finding { subject: first.map(Into::into), text: String::new() }
}

/// This long after the last fault, replication has caught up.
const CAUGHT_UP_AFTER: Duration = Duration::from_secs(30);
/// How often clients signal waiting workflows.
const NUDGE_INTERVAL: Duration = Duration::from_secs(1);
/// How often quiescence is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The world must be quiescent this long after the last fault. Retries of earlier failures may be a minute apart.
const QUIESCENCE_TIMEOUT: Duration = Duration::from_secs(300);

const NOT_RETRIED: &str = "it has not been retried";

/// How long the check of a world that has caught up waits for a moment without replication in flight.
const IN_FLIGHT_ALLOWANCE: Duration = Duration::from_secs(3);
