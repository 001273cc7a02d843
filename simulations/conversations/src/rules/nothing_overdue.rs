//! Work that is due is not deferred: no timer, removal, external request or reapplication.

use std::time::Duration;

use proto::temporal::api::enums::v1::EventType as Kind;
use replicator::{
    history::event::closes_run,
    ids::EventId,
    task::{HistoryTask, TaskKind, TimerTask, TransferTask},
    workflow::{
        MutableState,
        external::pending::{ExternalKind, PendingExternal},
    },
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Disturbance, Rule, prompt_replication::is_caught_up};

pub(super) struct NothingOverdue;

impl Rule for NothingOverdue {
    fn invariant(&self) -> &'static str {
        "work that is due is done immediately"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Idle if context.is_healthy() => {
                let overdue = context.here().store.tasks().map(|(_, task)| task).find(|task| is_overdue(context, task));
                same("an overdue task", overdue.map(|task| &task.kind), None)?;
                context.here().states().try_for_each(|run| check_retained(context, run))?;
                context.writable_runs().try_for_each(|run| check_run(context, run))
            }
            ClusterEvent::Committed(transaction, before) => {
                let is_usual = !context.past.had(&[
                    Disturbance::Partition,
                    Disturbance::ChannelFault,
                    Disturbance::NamespaceChange,
                    Disturbance::Restore,
                ]) && context.past.deleted.is_empty();
                let leaves_row = transaction.tasks.iter().any(|task| matches!(task.kind, TaskKind::Tombstone(_)));
                require(!is_usual || !leaves_row, "retention leaves no tombstone row while all peers are connected")?;
                let closed = transaction.runs.iter().filter_map(|write| context.here().state(&write.run));
                let mut closed =
                    closed.filter(|run| !run.is_open() && before.iter().all(|old| old.run != run.run || old.is_open()));
                closed.try_for_each(|run| check_closed(context, run))
            }
            _ => Ok(()),
        }
    }
}

fn is_overdue(context: Context<'_>, task: &HistoryTask) -> bool {
    let (here, namespace) = (context.here(), task.run.workflow.namespace);
    let is_decided = || context.writable_runs().any(|run| run.run == task.run);
    let is_free = || here.records.get(&namespace).is_some_and(|record| record.replication_state.pause().is_none());
    task.key.fire_time <= context.testbed.now
        && match task.kind {
            TaskKind::Timer(TimerTask::Archive) => is_free() && context.is_free_of(&[Disturbance::ChannelFault], 1_500),
            TaskKind::Timer(TimerTask::Retention) | TaskKind::Transfer(TransferTask::Delete) => is_free(),
            TaskKind::Timer(_) => is_decided(),
            // A cluster checks every ten minutes whether its peers have received a removal.
            TaskKind::Tombstone(ref it) => {
                let is_back = |cluster| {
                    here.federation
                        .topology
                        .name_of(cluster)
                        .is_some_and(|name| here.records.get(&namespace).is_some_and(|it| it.is_on(name)))
                };
                it.awaits.iter().copied().all(is_back)
                    && is_caught_up(context, if it.awaits.is_empty() { 1 } else { 601_000 })
                    && context.is_free_of(&[Disturbance::ChannelFault], 601_000)
            }
            // Reapplications wait for quarantined tasks and for a resync, for a limited time. A resync follows a restore, and a partition
            // in which a third cluster relays the runs.
            TaskKind::Transfer(TransferTask::Reapply) => {
                let is_resyncing = here.shard.pending_resyncs().any(|(pending, _)| pending == namespace);
                let is_idle = |run: &MutableState| run.execution.is_zombie() && !run.has_inputs_to_reapply();
                is_decided()
                    && !here.states().any(|run| run.run == task.run && is_idle(run))
                    && (!is_resyncing || context.is_free_of(&[Disturbance::Restore, Disturbance::Partition], 6_000))
                    && here.shard.quarantined().next().is_none()
                    && context.is_free_of(&[Disturbance::ChannelFault], 6_000)
                    && !may_wait_for_writer(context, task)
            }
            _ => false,
        }
}

/// A request to stop and the inputs of a schedule wait up to ten seconds for the losing cluster to quiesce. The shard
/// checks that deadline only when it retries.
fn may_wait_for_writer(context: Context<'_>, task: &HistoryTask) -> bool {
    let (here, workflow) = (context.here(), &task.run.workflow);
    let has_stop_request = |run: &MutableState| {
        let mut pending = run.pending_ranges();
        pending.any(|(branch, first, end)| {
            let batches = here.store.events(&run.histories.all()[branch].branch, first, end);
            batches.flat_map(|batch| batch.iter()).any(|event| {
                matches!(event.event_type(), Kind::WorkflowExecutionCancelRequested | Kind::WorkflowExecutionTerminated)
            })
        })
    };
    !here.shard.unquiesced_peers(workflow.namespace).is_empty()
        && !context.is_free_of(&[Disturbance::Write, Disturbance::Restart, Disturbance::NamespaceChange], 16_000)
        && here.states().any(|run| run.run.workflow == *workflow && (run.is_schedule() || has_stop_request(run)))
}

fn check_run(context: Context<'_>, run: &MutableState) -> Verdict {
    // A request without a response is retried after up to ten seconds.
    let is_free = context
        .is_free_of(&[Disturbance::ChannelFault, Disturbance::Partition, Disturbance::NamespaceChange], 10_500)
        || !context.past.had(&[Disturbance::ChannelFault, Disturbance::Partition, Disturbance::NamespaceChange]);
    let is_sole_writer = context.testbed.clusters.iter().all(|other| {
        other.records.values().all(|it| {
            context
                .writable_namespace(it.id)
                .is_some_and(|ours| ours.home().version == it.home().version && ours.sync_replica.is_none())
        })
    });
    // For 30 seconds after a restore, a child that is not found may still arrive, and the question is repeated.
    let may_arrive = context.past.had(&[Disturbance::Restore])
        && !context.is_free_of(&[Disturbance::NamespaceChange], 30_000 + 10_500);
    let is_asked_for =
        |event: &_| run.is_open() && run.pending_externals.started_children().any(|(it, _)| it == *event);
    let pending = run.pending_externals.table.iter().filter(|(event, _)| !may_arrive || !is_asked_for(event));
    let mut due = pending.filter(|(event, external)| {
        external.needs_call() && !waits_for_rival(context, run, external) && !waits_for_start(context, run, **event)
    });
    let unanswered = due.next().map(|(event, _)| event);
    same("an external request that is not sent", unanswered.filter(|_| is_free && is_sole_writer), None)?;
    let (tasks, end) =
        (&run.local.outstanding, run.run_expiration().into_iter().chain(run.execution_expiration()).min());
    let is_before_expiration = [tasks.user_timer, tasks.activity_timeout]
        .iter()
        .flatten()
        .all(|task| end.is_none_or(|end| task.fire_time <= end));
    require(is_before_expiration, "it has no timer after its own expiration")?;
    let first = run.timers.table.iter().filter(|(_, timer)| !timer.is_firing).map(|(_, timer)| timer.expiry).min();
    require(first.is_none_or(|due| context.testbed.now < due), "its timers have fired")
}

/// For 30 seconds after a failover, the start of a child is retried while its id is held by a child that another run of
/// the parent started before that failover. That run may have lost, and be about to close its child.
fn waits_for_rival(context: Context<'_>, run: &MutableState, external: &PendingExternal) -> bool {
    let ExternalKind::Child(child) = &external.kind else { return false };
    let is_rival = |holder: &MutableState| {
        let start = &holder.execution.start.attributes;
        // The next retry finds the id free.
        let has_just_closed =
            holder.execution.close().is_some_and(|close| context.testbed.now.since(close.time).as_millis() < 10_500);
        (holder.execution.is_running() || has_just_closed)
            && holder.run.workflow.workflow.as_str() == child.attributes.workflow_id
            && start.parent_initiated_event_version < external.version.0
            && start.parent_workflow_execution.as_ref().is_some_and(|parent| {
                parent.workflow_id == run.run.workflow.workflow.as_str() && parent.run_id != run.run.run.to_string()
            })
    };
    child.started.is_none()
        && !context.is_free_of(&[Disturbance::NamespaceChange], 30_000 + 10_500)
        && context.here().states().any(is_rival)
}

/// For 20 seconds after a run's close, its parent close policy is retried for a child whose start was sent and not answered. That
/// start may still arrive. The last retry follows within the maximum backoff.
fn waits_for_start(context: Context<'_>, run: &MutableState, initiated: EventId) -> bool {
    let is_unanswered = run.pending_externals.child(initiated).is_some_and(|child| child.started.is_none());
    run.execution.close().is_some_and(|close| {
        is_unanswered && initiated < close.batch && context.testbed.now.since(close.time).as_millis() < 20_000 + 10_500
    })
}

/// A run outlives its retention only while it has pending work. A standby gives the active cluster two minutes for that
/// work.
fn check_retained(context: Context<'_>, run: &MutableState) -> Verdict {
    let (tasks, now, namespace) = (&run.local.outstanding, context.testbed.now, run.run.workflow.namespace);
    let is_held = context.here().records.get(&namespace).is_none_or(|it| it.replication_state.pause().is_some());
    require(!run.local.is_deleted || is_held, "a run that was deleted is removed")?;
    let Some(close) = run.execution.close() else {
        let batches =
            run.histories.all().iter().flat_map(|it| {
                context.here().store.events(&it.branch, EventId::FIRST, it.versions.last().event_id.next())
            });
        let mut ends = batches.filter_map(|batch| batch.last()?.attributes.as_ref());
        require(tasks.archive.is_none() || ends.any(closes_run), "an open run only withdraws a close that lost")?;
        return require(tasks.retention.is_none(), "an open run is not removed");
    };
    require(run.local.sticky.is_none(), "a closed run has no sticky queue")?;
    let is_busy = run.callbacks.due().next().is_some() || run.pending_externals.needing_call().next().is_some();
    let may_be_busy = context.is_active(namespace) || now < close.time + Duration::from_secs(120 + 60);
    // The shard rechecks once a minute.
    let was_busy =
        !run.callbacks.table.is_empty() || run.execution.start.attributes.parent_workflow_execution.is_some();
    let has_reason = (is_busy || was_busy) && may_be_busy || tasks.archive.is_some() || tasks.reapply.is_some();
    let has_had_time =
        close.delete_after + Duration::from_secs(61) <= now && !context.past.had(&[Disturbance::NamespaceChange]);
    require(!has_had_time || has_reason || is_held, "a run whose retention has ended is removed")
}

/// A run that has just closed is kept for its namespace's retention period, and archived if the namespace enables
/// archival.
fn check_closed(context: Context<'_>, run: &MutableState) -> Verdict {
    let (here, now) = (context.here(), context.testbed.now);
    let Some((close, record)) = run.execution.close().zip(here.records.get(&run.run.workflow.namespace)) else {
        return Ok(());
    };
    if context.past.had(&[Disturbance::ChannelFault]) {
        return Ok(());
    }
    if run.local.hidden.is_some() {
        return same("when a deleted run is archived", run.local.outstanding.archive, None);
    }
    let since = run.local.conflict_resolved_at.map_or(close.time, |time| time.max(close.time));
    same("when it is removed", close.delete_after, since + record.retention)?;
    let archives = [&record.extra_config.history_archival, &record.extra_config.visibility_archival]
        .map(|it| it.state.as_str_name().ends_with("ENABLED"));
    let is_archived = archives.contains(&true) && !run.run.workflow.workflow.as_str().starts_with("temporal-sys-");
    let due = run.local.outstanding.archive.map(|task| task.fire_time);
    same("whether it is archived", due.is_some(), is_archived)?;
    // A standby gives the active cluster up to a minute.
    let latest = if context.is_active(record.id) { now } else { now + Duration::from_secs(60) };
    require(due <= Some(latest), "it is archived promptly")
}
