//! In a world without faults nothing is late: replies, timers, replication and failovers. Retries and timeouts hide
//! many bugs from the other checkers, but not from this one.

use std::time::Duration;

use replicator::{
    ids::RunKey,
    io::Report,
    namespace::handover::Outcome,
    task::{TaskKind, TimerTask},
};

use super::{Event, World, exchanges::PendingRequest};
use crate::{checkers::Finding, trace::name};

impl World {
    /// Checks all clusters, and changes nothing.
    pub(super) fn inspect(&mut self) {
        if self.must_be_prompt() {
            let paused = self.clusters.iter().flat_map(|here| &here.states).filter(|(_, state)| state.is_paused());
            self.seen_paused.extend(paused.map(|(run, _)| (run.run, self.now)));
        }
        if self.must_be_prompt()
            && let Some(finding) = self.late_reply().or_else(|| self.late_timer()).or_else(|| self.late_peer())
        {
            self.report_violation(INVARIANT, finding);
        }
        self.check_starvation();
        self.check_statuses();
        self.show_memberships();
        self.after(INSPECT_INTERVAL, Event::Inspect);
    }

    /// Large worlds queue up work, and a shard without a cache reads all the time.
    pub(super) fn must_be_prompt(&self) -> bool {
        self.is_faultless && self.plan.is_varied && self.plan.memory.is_none() && 3 < self.plan.store.page
    }

    /// This also applies during and after a handover, even an aborted one.
    fn late_reply(&self) -> Option<Finding> {
        let mut waiting = self.calls.values().filter_map(|call| call.arrived.as_ref());
        let late = waiting.find(|call| {
            MAX_DELAY < self.now.since(call.time) && (!call.waits_for_worker() || self.is_stranded(call))
        })?;
        Some(Finding { subject: Some(late.request.workflow.workflow.clone()), text: "a request has no reply".into() })
    }

    /// Whether a call waits for a worker although no worker has, or will get, a task of its run.
    fn is_stranded(&self, call: &PendingRequest) -> bool {
        let Some(tracked) =
            self.namespace_number(call.request.workflow.namespace).map(|number| &self.namespaces[number])
        else {
            return false;
        };
        let here = &self.clusters[tracked.active_for(&call.request.workflow)];
        let is_idle = here.state(&call.request.workflow, None).is_some_and(|state| {
            let is_held = state.is_paused() || state.execution.backoff_pending || !state.updates.open.is_empty();
            // A speculative task is not stored. It ends some time after its offer.
            let has_task = state.workflow_task.pending.is_some()
                || self.busy_until.get(&state.run.run).is_some_and(|until| self.now < *until);
            !is_held && !has_task
        });
        is_idle && tracked.failed_over_at + MAX_DELAY < call.time
    }

    fn late_timer(&self) -> Option<Finding> {
        let settled = self.namespaces.iter().filter(|tracked| MAX_DELAY < self.now.since(tracked.failed_over_at));
        settled.flat_map(|tracked| (0..self.clusters.len()).map(move |cluster| (tracked, cluster))).find_map(
            |(tracked, cluster)| {
                let tasks = self.clusters[cluster].store.tasks().map(|(_, task)| task);
                // The archive fails even in a world without faults.
                let mut timers =
                    tasks.filter(|task| matches!(task.kind, TaskKind::Timer(timer) if timer != TimerTask::Archive));
                // A reset brings back overdue timers. So does unpausing a run, for its start delay.
                let reset = |run: &RunKey| {
                    Some(self.clusters[cluster].states.get(run)?.lineage.reset_that_created(run.run)?.time)
                };
                let late = timers.find(|task| {
                    let is_past = |time| MAX_DELAY < self.now.since(time);
                    task.run.workflow.namespace == tracked.id
                        && is_past(task.key.fire_time)
                        && tracked.active_for(&task.run.workflow) == cluster
                        && reset(&task.run).is_none_or(is_past)
                        && (task.kind != TaskKind::Timer(TimerTask::WorkflowBackoff)
                            || self.seen_paused.get(&task.run.run).copied().is_none_or(is_past))
                })?;
                Some(Finding::of(&late.run, format!("{:?} is overdue in {}", late.kind, name(cluster))))
            },
        )
    }

    fn late_peer(&self) -> Option<Finding> {
        let mut lags = self.nodes.values().flat_map(|node| node.core.lags());
        let late = lags.find(|lag| lag.since.is_some_and(|since| 2 * MAX_DELAY < self.now.since(since)))?;
        Some(Finding::global(format!("a peer does not acknowledge: {late:?}")))
    }

    pub(super) fn check_report(&mut self, report: &Report) {
        let is_unexpected = match report {
            Report::Applied { written, .. } => MAX_DELAY < self.now.since(*written),
            Report::Promoted { unheard: missing_peers, .. } => 0 < *missing_peers,
            Report::Ready { .. } | Report::Released { .. } | Report::Quarantined { .. } | Report::Decided { .. } => {
                false
            }
            _ => true,
        };
        if is_unexpected && self.must_be_prompt() {
            self.report_violation(INVARIANT, Finding::global(format!("a shard reports {report:?}")));
        }
    }

    /// Checks the outcome of a handover that was not aborted.
    pub(super) fn check_handover(&mut self, outcome: &Outcome) {
        if self.must_be_prompt() && !matches!(outcome, Outcome::Completed { .. }) {
            self.report_violation(INVARIANT, Finding::global(format!("a handover ends as {outcome:?}")));
        }
    }
}

const INVARIANT: &str = "nothing is late in a world without faults";
const MAX_DELAY: Duration = Duration::from_millis(750);
const INSPECT_INTERVAL: Duration = Duration::from_millis(250);
