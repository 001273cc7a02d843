//! After the faults: everything is healed, and the world must become quiescent within a time limit.

use std::time::Duration;

use replicator::{
    io::QuarantinedTask,
    namespace::Namespace,
    schedule::PREFIX,
    task::{HistoryTask, TaskKind, TransferTask},
    workflow::MutableState,
};

use super::{Event, World};
use crate::{
    checkers::{Finding, Observation, QuiescentWorld, namespaces_converge::replicated_part},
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
            let runs = self
                .clusters
                .iter()
                .enumerate()
                .flat_map(|(cluster, here)| here.runs.iter().map(move |it| (cluster, it)));
            let open = runs.filter(|(_, (run, summary))| summary.is_open() && run.workflow.namespace == tracked.id);
            for (active, (run, _)) in open.filter(|(cluster, (run, _))| tracked.active_for(&run.workflow) == *cluster) {
                let id = run.workflow.workflow.as_str();
                let (name, is_schedule) = id.strip_prefix(PREFIX).map_or((id, false), |name| (name, true));
                // A workflow that a schedule started has a timestamp in its id, and waits for no signal.
                let Ok(workflow) = name.trim_start_matches("order-").parse() else { continue };
                let request = |call| ClientRequest { from: active, namespace: number, workflow, call };
                if is_schedule {
                    if self.has_acted(active, run) && !self.waits_for(&run.workflow, &ClientCall::Unschedule) {
                        requests.push(request(ClientCall::Unschedule));
                    }
                    continue;
                }
                let state = &self.clusters[active].states[run];
                let needed = [
                    (
                        ClientCall::Unpause,
                        state.activities.table.iter().any(|(_, activity)| activity.control.pause.is_some()),
                    ),
                    (ClientCall::UnpauseWorkflow, state.execution.options.pause.is_some()),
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
        let Some(reason) = self.pending_work() else {
            if let Some(cluster) = self.rollbacks.pop() {
                self.damage(cluster, crate::damage::Damage::RollBack);
                return self.after(CHECK_INTERVAL, Event::CheckQuiescence);
            }
            self.is_quiescent = true;
            self.note(Place::World, "quiesces", None, format_args!("everything"));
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

    /// Counts the exemptions that apply to a whole world.
    fn count_final_exemptions(&mut self) {
        let may_be_late = self.is_faultless && !self.must_be_prompt();
        let exemptions = &mut self.coverage.exemptions;
        exemptions.hit_if(may_be_late, Exemption::PromptnessNotChecked);

        exemptions.hit_if(!self.plan.is_varied, Exemption::IdleShardsNotChecked);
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
            if let Some(state) = here.states.values().find(|state| !state.is_visible()) {
                return Some(format!("{} is hidden in {}, and not erased", state.run.workflow.workflow, name(cluster)));
            }
            if let Some(state) = here.states.values().find(|state| here.store.damage.affects(state)) {
                return Some(format!("{} is damaged in {}", state.run.workflow.workflow, name(cluster)));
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
                // A deleted run that comes back, because a cluster continued it, lacks its losing branches. Until
                // replication has caught up, a resync may still bring them.
                let was_deleted = || self.clients.iter().any(|client| client.deletes(&run.workflow));
                let same = |there: &super::RunSummary| {
                    (there.last, there.phase) == (summary.last, summary.phase)
                        && ((there.branches, there.events) == (summary.branches, summary.events)
                            || self.is_caught_up && was_deleted())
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
                let only_awaits_failovers = here.runs.get(&task.run).is_some_and(|run| run.only_awaits_failovers);
                matches!(task.kind, TaskKind::Transfer(TransferTask::Reapply | TransferTask::Call))
                    && !(task.kind == TaskKind::Transfer(TransferTask::Call) && only_awaits_failovers)
                    && record.is_some_and(|record| record.is_active_for(&task.run.workflow.workflow, &me))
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
            // Temporal never responds.
            if node.core.pending_resyncs().next().is_some() && self.plan.temporal.is_none() {
                return Some(format!("{}/{} waits for a resync", name(node.cluster), node.shard));
            }
            if let Some(QuarantinedTask { run, reason, .. }) = node.core.quarantined().next() {
                return Some(format!("{} is quarantined in {}: {reason}", run.workflow.workflow, name(node.cluster)));
            }
            if 0 < node.core.quarantined_in_store() {
                return Some(format!("{}/{} has quarantined tasks", name(node.cluster), node.shard));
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

/// How long the check of a world that has caught up waits for a moment without replication in flight.
const IN_FLIGHT_ALLOWANCE: Duration = Duration::from_secs(3);
