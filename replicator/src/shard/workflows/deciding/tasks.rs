//! Executes the transfer tasks and timers of a workflow.

use alloc::boxed::Box;

use super::Turn;
use crate::{
    ids::RunKey,
    io::Report,
    ndc::{reapplication, reapplication::ReapplyOutcome, zombies},
    shard::{decisions::Deletion, erasure::RemovalReason, soft_deletion, work::Work},
    stability::Horizon,
    stream::whole_run,
    task::{Category, HistoryTask, TaskKind, TimerTask, TransferTask},
    workflow::{
        external::lost_children,
        nexus::lost_handlers,
        state::mutable_state::Hidden,
        tasks::{dispatch, due, due::TimerOutcome, retention},
        transaction::{
            changes::{ChangeKind, CloseStep},
            draft::Draft,
            postponed::Postponed,
        },
    },
};

impl Turn {
    pub(super) fn decide_task(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        if soft_deletion::holds_task(&task.kind) && draft.namespace.is_soft_deleted() {
            return;
        }
        // Each cluster removes runs by its own clock when their retention expires.
        let is_local = matches!(
            task.kind,
            TaskKind::Timer(TimerTask::Retention | TimerTask::Archive) | TaskKind::Transfer(TransferTask::Delete)
        );
        let may_decide = draft.require_active_for(task.run.run).is_ok() && !draft.namespace.is_removed();
        // A standby settles what needs no decision.
        let is_settled_here = task.kind == TaskKind::Transfer(TransferTask::Reapply) && !draft.namespace.is_removed();
        if !may_decide && !is_local && !is_settled_here && !task.kind.needs_migration() {
            return;
        }
        match task.kind {
            TaskKind::Transfer(TransferTask::Delete) => self.delete(draft, task),
            TaskKind::Transfer(TransferTask::Reapply) => self.reapply(draft, task),
            TaskKind::Transfer(TransferTask::Call) => {
                lost_children::recheck(draft, task.run.run);
                lost_handlers::recheck(draft, task.run.run);
                self.decisions.work_to_retry.push(Work::Task(task));
            }
            TaskKind::Transfer(TransferTask::Outdated(_)) => {
                if let Some(run) = draft.runs.get_mut(&task.run.run) {
                    if !run.changes.is_touched() {
                        run.changes.kind = ChangeKind::Bookkeeping;
                    }
                    run.changes.make_passive();
                    run.changes.request(CloseStep::RegenerateTasks);
                }
                self.decisions.work_to_retry.push(Work::Task(task));
            }
            TaskKind::Transfer(TransferTask::Dispatch(_)) => {
                let run = draft.runs.get(&task.run.run);
                self.decisions.dispatches.extend(run.and_then(|run| dispatch::dispatch(&run.state, &task)));
                // If this turn's write fails, the task must be dispatched again.
                self.decisions.work_to_retry.push(Work::Task(task));
            }
            TaskKind::Timer(_) => self.fire_timer(draft, task),
            TaskKind::Replication(_)
            | TaskKind::Quarantined(_)
            | TaskKind::Diverged
            | TaskKind::Tombstone(_)
            | TaskKind::Overflow(_)
            | TaskKind::ExpiredBranch(_)
            | TaskKind::Visibility(_)
            | TaskKind::Unreadable(_) => {}
        }
    }

    /// Replicates a caller's deletion. The run is erased at once only if no member is waited for.
    fn delete(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        let run = task.run.run;
        let erase = |completed_task| Deletion { run, completed_task, removal: None, reason: RemovalReason::Deleted };
        match draft.runs.get(&run).map(|run| run.state.local.is_deleted) {
            None => self.decisions.deletions.push(erase(Some((Category::Transfer, task.key)))),
            Some(true) if draft.horizon == Horizon::Untracked => {
                if !retention::defer_deletion(draft, run) {
                    self.decisions.deletions.push(erase(None));
                }
            }
            Some(true) => {
                retention::hide_deleted(draft, run);
                self.decisions.resync_tasks.extend(whole_run::deletion_task(draft, run, None));
            }
            Some(false) => {}
        }
        self.decisions.work_to_retry.push(Work::Task(task));
    }

    fn fire_timer(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        let run = task.run.run;
        match due::fire(draft, &task) {
            TimerOutcome::Delete => {
                let reason = match draft.runs[&run].state.local.hidden {
                    Some(Hidden::Deleted) => RemovalReason::DeletedEverywhere,
                    Some(Hidden::DeletionDeferred) => RemovalReason::Deleted,
                    Some(Hidden::Expired) | None => RemovalReason::Retention(task.key.id),
                };
                self.decisions.deletions.push(Deletion {
                    run,
                    completed_task: Some((Category::Timer, task.key)),
                    removal: None,
                    reason,
                });
            }
            TimerOutcome::Changed | TimerOutcome::Stale => self.decisions.fired_timers.push(task.key),
        }
        if task.kind == TaskKind::Timer(TimerTask::RunTimeout)
            && draft.runs.get(&run).is_some_and(|it| it.state.execution.is_zombie())
        {
            zombies::abandon_if_stable(draft, run);
        }
        self.decisions.work_to_retry.push(Work::Task(task));
    }

    fn reapply(&mut self, draft: &mut Draft<'_>, task: Box<HistoryTask>) {
        match reapplication::reapply(draft, task.run.run, self.may_wait_for_writer) {
            Err(until) => self.postpone(Work::Task(task), until),
            Ok(ReapplyOutcome::NothingPending) => retire_reapplication_task(draft, &task),
            Ok(ReapplyOutcome::NotActive) => {}
            Ok(ReapplyOutcome::AwaitsWriter) => self.decisions.awaits_writer = Some(true),
            Ok(ReapplyOutcome::Done { source, target, reapplied, duplicates, discarded, expired }) => {
                self.decisions.expired_branches.extend(expired);
                self.decisions.awaits_writer.get_or_insert(false);
                self.decisions.reports.push(Report::Reapplied {
                    from: RunKey { workflow: draft.key.clone(), run: source },
                    into: target,
                    given: reapplied,
                    known: duplicates,
                    lost: discarded,
                });
                if source == task.run.run {
                    self.decisions.work_to_retry.push(Work::Task(task));
                } else {
                    // An earlier run was settled first. The task's own run follows.
                    self.postpone(Work::Task(task), Postponed::AfterWrite);
                }
            }
        }
    }
}

/// Writes a run whose reapplication task has nothing to do, so that closing the draft completes the task. A zombie keeps the task.
fn retire_reapplication_task(draft: &mut Draft<'_>, task: &HistoryTask) {
    let is_active = draft.require_active_for(task.run.run).is_ok();
    let Some(run) = draft.runs.get_mut(&task.run.run) else { return };
    let is_outstanding = run.state.local.outstanding.reapply == Some(task.key);
    if is_active && is_outstanding && !run.state.execution.is_zombie() {
        run.changes.note_update();
    }
}
