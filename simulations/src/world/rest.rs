//! After the faults: everything is healed, and the world must become quiescent within a time limit.

use std::time::Duration;

use replicator::{
    ids::RunKey,
    io::QuarantinedTask,
    namespace::Namespace,
    schedule::PREFIX,
    task::{HistoryTask, TaskKind, TransferTask},
    workflow::{
        MutableState,
        external::ties::{Child, What},
    },
};

use super::{Event, World};
use crate::{
    checkers::{
        AtRest, Finding, Seen,
        agreement::{CAME_BACK, GONE},
        namespaces::told,
    },
    plan::{Ask, Wish},
    program::{Do, Program},
    trace::{Place, name},
};

impl World {
    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.is_healed = true;
        self.note(Place::World, "heals", None, format_args!("everything"));
        self.network.heal();
        self.apart.clear();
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
        self.after(NUDGE_EVERY, Event::Nudge);
        self.after(LOOK_EVERY, Event::Look);
    }

    /// Signals the workflows that wait for signals, until they close. Also unpauses workflows and their activities.
    pub(super) fn nudge(&mut self) {
        let mut wishes = Vec::new();
        let all = self.namespaces.iter().enumerate();
        for (number, tenant) in all.filter(|(_, tenant)| !tenant.is_removed) {
            let runs = self.clusters[tenant.active].runs.iter();
            let open = runs.filter(|(run, standing)| standing.is_open() && run.workflow.namespace == tenant.id);
            for (run, _) in open {
                let id = run.workflow.workflow.as_str();
                let (name, is_schedule) = id.strip_prefix(PREFIX).map_or((id, false), |name| (name, true));
                // A workflow that a schedule started has a timestamp in its id, and waits for no signal.
                let Ok(workflow) = name.trim_start_matches("order-").parse() else { continue };
                let wish = |call| Wish { from: tenant.active, namespace: number, workflow, call };
                if is_schedule {
                    if self.has_acted(tenant.active, run) && !self.waits_for(&run.workflow, &Ask::Unschedule) {
                        wishes.push(wish(Ask::Unschedule));
                    }
                    continue;
                }
                let state = &self.clusters[tenant.active].states[run];
                let wanted = [
                    (Ask::Unpause, state.activities.table.iter().any(|(_, activity)| activity.control.pause.is_some())),
                    (Ask::GoOn, state.execution.options.pause.is_some()),
                    (Ask::Terminate, self.has_lost_child(tenant.active, run)),
                    (Ask::Signal, waits_for_signal(state)),
                ];
                let wanted =
                    wanted.into_iter().filter(|(call, is_wanted)| *is_wanted && !self.waits_for(&run.workflow, call));
                wishes.extend(wanted.map(|(call, _)| wish(call)));
            }
        }
        wishes.into_iter().for_each(|wish| self.order(wish));
        self.after(NUDGE_EVERY, Event::Nudge);
    }

    /// Whether a run waits for a child that was lost with a store before any peer had it. An operator must terminate
    /// the run.
    fn has_lost_child(&self, cluster: usize, run: &RunKey) -> bool {
        let Some(state) = self.clusters[cluster].states.get(run).filter(|_| self.is_calm) else { return false };
        state.ties.table.iter().any(|(_, tie)| {
            matches!(&tie.what, What::Child(Child { started: Some((_, child)), .. }) if self.lost_runs.contains(child))
        })
    }

    /// Checks whether the world is quiescent, or should be by now.
    pub(super) fn look(&mut self) {
        let Some(reason) = self.unrest() else {
            self.is_at_rest = true;
            self.note(Place::World, "rests", None, format_args!("everything"));
            let at_rest = AtRest {
                stores: self.clusters.iter().map(|cluster| &cluster.store).collect(),
                records: self.clusters.iter().map(|cluster| &cluster.records).collect(),
            };
            if let Err((promise, finding)) = self.checkers.rest(&at_rest) {
                self.find(promise, finding);
            }
            return self.check_quiet();
        };
        let healed_for = self.now.since(super::BEGIN + self.plan.duration);
        if healed_for > CALM_AFTER && !std::mem::replace(&mut self.is_calm, true) {
            self.show(&Seen::Calm);
        }
        if healed_for > REST_WITHIN {
            let text = format!("{reason}, {REST_WITHIN:?} after the last fault");
            self.find("the world becomes quiescent after the faults end", Finding { text, ..reason_of(&reason) });
        }
        self.after(LOOK_EVERY, Event::Look);
    }

    /// Why the world is not quiescent, if it is not.
    fn unrest(&self) -> Option<String> {
        if !self.steps.is_empty() {
            return Some("the plan has more steps".into());
        }
        if let Some(number) = self.handovers.keys().next() {
            return Some(format!("namespace {number} is being handed over"));
        }
        for (cluster, here) in self.clusters.iter().enumerate() {
            for (number, tenant) in self.namespaces.iter().enumerate() {
                let known = |cluster: &super::Cluster| cluster.records.get(&tenant.id).map(told);
                if tenant.is_removed {
                    if known(here).zip(known(&self.clusters[0])).is_some_and(|(ours, theirs)| ours != theirs) {
                        return Some(format!("{} and {} differ on namespace {number}", name(0), name(cluster)));
                    }
                    if let Some(remains) = self.remains(cluster, number) {
                        return Some(format!("{} {remains} of namespace {number}", name(cluster)));
                    }
                    continue;
                }
                let is_on = |record: &Namespace| record.is_on(&name(cluster).into());
                if !self.clusters[tenant.active].records.get(&tenant.id).is_some_and(is_on) {
                    return Some(format!("{} is not in namespace {number}", name(cluster)));
                }
                if known(here) != known(&self.clusters[tenant.active]) {
                    return Some(format!("{} lacks the latest record of namespace {number}", name(cluster)));
                }
            }
            if let Some((run, standing)) = here.runs.iter().find(|(_, standing)| standing.is_open()) {
                let (workflow, phase) = (&run.workflow.workflow, standing.phase);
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
            for (run, standing) in &here.runs {
                // A deleted run that comes back, because a cluster continued it, lacks its losing branches.
                let was_deleted = || self.orders.iter().any(|order| order.deletes(&run.workflow));
                let same = |there: &super::Standing| {
                    (there.last, there.phase) == (standing.last, standing.phase)
                        && (there.branches == standing.branches || was_deleted())
                };
                let there = |other: &super::Cluster| other.runs.get(run).is_some_and(same);
                if let Some(behind) = self.clusters.iter().position(|other| !there(other)) {
                    return Some(format!("{} of {} is behind", run.workflow.workflow, name(behind)));
                }
            }
        }
        for (cluster, here) in self.clusters.iter().enumerate() {
            let me = name(cluster).into();
            let owes = |task: &&HistoryTask| {
                let record = here.records.get(&task.run.workflow.namespace);
                matches!(task.kind, TaskKind::Transfer(TransferTask::Reapply | TransferTask::Call))
                    && record.is_some_and(|record| record.is_active_in(&me))
            };
            if let Some(task) = here.store.tasks().map(|(_, task)| task).find(owes) {
                let what = if task.kind == TaskKind::Transfer(TransferTask::Call) {
                    "has a pending external request"
                } else {
                    "has pending reapplications"
                };
                return Some(format!("{} {what}", task.run.workflow.workflow));
            }
        }
        if let Some(order) = self.orders.iter().position(|order| !order.is_done) {
            return Some(format!("request {order} has no reply"));
        }
        if let Some(cluster) = self.clusters.iter().position(|here| !here.unasked.is_empty()) {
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
                let wanted: Vec<_> = node.core.seeding().collect();
                return Some(format!(
                    "{}/{} is catching up, and needs a resync of {wanted:?}",
                    name(node.cluster),
                    node.shard
                ));
            }
            // If a run was deleted and no cluster is left to replicate the deletion, an operator must discard its
            // tasks.
            let was_deleted = |run: &RunKey| self.orders.iter().any(|order| order.deletes(&run.workflow));
            let waits = |kept: &QuarantinedTask| match kept.reason.as_str() {
                GONE => self.clusters[node.cluster].runs.contains_key(&kept.run),
                CAME_BACK => !was_deleted(&kept.run),
                // The task waits behind another one, which is checked instead.
                "" => false,
                _ => true,
            };
            if let Some(kept) = node.core.quarantined().find(waits) {
                let workflow = &kept.run.workflow.workflow;
                return Some(format!("{workflow} is quarantined in {}: {}", name(node.cluster), kept.reason));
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
    let mut own = steps.iter().take_while(|step| **step != Do::Again);
    state.workflow_task.pending.is_none()
        && !state.execution.backoff_pending
        && state.timers.table.is_empty()
        && state.activities.table.is_empty()
        && own.any(|step| matches!(step, Do::Signals(wanted) if state.signals.count < i64::from(*wanted)))
}

/// A finding about the workflow whose id begins the reason, if there is one.
fn reason_of(reason: &str) -> Finding {
    let first = reason.split(' ').next().filter(|word| word.starts_with("order-"));
    Finding { subject: first.map(Into::into), text: String::new() }
}

/// This long after the last fault, replication has caught up.
const CALM_AFTER: Duration = Duration::from_secs(30);
/// How often clients signal waiting workflows.
const NUDGE_EVERY: Duration = Duration::from_secs(1);
/// How often quiescence is checked.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The world must be quiescent this long after the last fault. Retries of earlier failures may be a minute apart.
const REST_WITHIN: Duration = Duration::from_secs(300);
