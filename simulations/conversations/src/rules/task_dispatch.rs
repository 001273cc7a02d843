//! Every task that waits for a worker is offered to matching immediately, and withdrawn when it no longer waits.
//! Callers that wait for a run's events are notified of each write.
#![allow(deprecated, reason = "workers may still send `use_workflow_build_id`")]

use std::collections::BTreeMap;

use proto::temporal::api::enums::v1::EventType;
use replicator::{
    ids::{EventId, RunKey},
    io::{Dispatch, DispatchQueue, Notification, Output},
    routing::Affinity,
    workflow::{MutableState, activities::activity::Activity, state::execution::Phase},
};
use simulations::{
    checkers::{
        priority,
        verdict::{Verdict, require, same},
    },
    world::is_decided_here,
};

use super::{ClusterEvent, Context, Disturbance, Rule};

#[derive(Default)]
pub(super) struct TaskDispatch {
    /// The last offer of each task in each cluster, whether or not a worker has taken it.
    offered: BTreeMap<(usize, RunKey, EventId), Dispatch>,
    /// Writes for which no notification has been emitted yet.
    unnotified: Vec<(usize, Notification)>,
}

impl Rule for TaskDispatch {
    fn invariant(&self) -> &'static str {
        "a task that waits for a worker is offered to matching"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let at = context.at;
        match *observed {
            ClusterEvent::Emitted(Output::Dispatch(offer)) => {
                drop(self.offered.insert((at, offer.run.clone(), offer.scheduled), offer.clone()))
            }
            ClusterEvent::Emitted(Output::Withdraw(run, scheduled)) => {
                drop(self.offered.remove(&(at, run.clone(), *scheduled)))
            }
            ClusterEvent::Restarted | ClusterEvent::Step("forget-offers", _) => {
                self.offered.retain(|(of, ..), _| *of != at)
            }
            ClusterEvent::Emitted(Output::Notify(notification)) => {
                let without_outcome = Notification { closed_as: None, ..notification.clone() };
                self.unnotified.retain(|(of, it)| (*of, it) != (at, &without_outcome))
            }
            ClusterEvent::Committed(transaction, before) if context.is_healthy() => {
                for (old, run) in context.written(transaction, before) {
                    let first = old.map_or(EventId::FIRST, MutableState::next_event_id);
                    let is_elsewhere = !is_decided_here(at, transaction, &run.run)
                        && run.histories.all().len() == 1
                        && context.here().records.get(&run.run.workflow.namespace).is_some_and(|it| it.is_replicated());
                    let has_task_started =
                        || context.events(run, first).any(|event| event.event_type() == EventType::WorkflowTaskStarted);
                    require(
                        run.local.sticky.is_none() || !is_elsewhere || !has_task_started(),
                        "the sticky queue is cleared when another cluster starts a workflow task",
                    )?;
                    let notification = Notification {
                        run: run.run.clone(),
                        next_event_id: run.next_event_id(),
                        is_open: run.is_open(),
                        closed_as: None,
                    };
                    self.unnotified.push((at, notification));
                }
            }
            ClusterEvent::Idle => {
                same("a write without a notification", self.unnotified.pop().map(|(_, it)| it), None)?;
                let mut running =
                    context.writable_runs().filter(|run| run.is_open() && run.execution.options.pause.is_none());
                running.try_for_each(|run| self.check_offered(context, run))?;
                // After a conflict, a worker that takes a stale offer is rejected.
                let had_conflict =
                    context.past.had(&[Disturbance::Partition]) && context.past.had(&[Disturbance::NamespaceChange]);
                if !context.past.had(&[Disturbance::ChannelFault]) && !had_conflict {
                    context.here().offers.values().try_for_each(|offer| check_still_waiting(context, offer))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl TaskDispatch {
    fn check_offered(&self, context: Context<'_>, run: &MutableState) -> Verdict {
        let mut offers = context.here().offers.values().filter(|offer| offer.run == run.run);
        // A speculative task is not stored. After a failover it may be evicted, which makes its offer void.
        let stored = run.workflow_task.pending.as_ref().map(|task| task.scheduled);
        let counts =
            |offer: &Dispatch| stored == Some(offer.scheduled) || !context.past.had(&[Disturbance::NamespaceChange]);
        if let Some(offer) = offers.find(|offer| matches!(offer.queue, DispatchQueue::Sticky(..)) && counts(offer))
            && let Some(sticky) = run.local.sticky.as_ref().filter(|_| !context.past.had(&[Disturbance::ChannelFault]))
        {
            let end = offer.scheduled_time + sticky.schedule_to_start;
            require(
                context.testbed.now < end,
                "a task stays on a sticky queue no longer than its schedule-to-start timeout",
            )?;
        }
        let check = |scheduled, attempt, queue, own: Option<&Activity>| {
            let offer = self
                .offered
                .get(&(context.at, run.run.clone(), scheduled))
                .ok_or(format!("task {scheduled} is not offered"))?;
            same("its attempt", offer.attempt, attempt)?;
            let since = run.lineage.reset_that_created(run.run.run).map(|reset| reset.time);
            require(since.is_none_or(|since| since <= offer.scheduled_time), "a reset reschedules it")?;
            // A worker that has reset its sticky queue may still be offered the run's task.
            require(
                offer.queue == queue
                    || matches!(offer.queue, DispatchQueue::Sticky(..)) && own.is_none() && run.local.sticky.is_none(),
                "it is in its queue",
            )?;
            let expected = priority(own.and_then(|it| it.attributes.priority.as_ref()), run.execution.priority());
            same("its priority", offer.directive.priority.clone().unwrap_or_default(), expected)?;
            // A run that started without a build id stays without one.
            let has_begun = EventId::NONE < run.workflow_task.last_completed;
            let affinity = match run.affinity() {
                Affinity::Target | Affinity::Build(_) if own.is_some_and(|it| !it.attributes.use_workflow_build_id) => {
                    Affinity::Target
                }
                Affinity::Target if has_begun => Affinity::Build(None),
                other => other,
            };
            same("its worker affinity", &offer.directive.affinity, &affinity)
        };
        if let Some(task) =
            run.workflow_task.pending.as_ref().filter(|task| task.started.is_none() && !task.is_speculative())
        {
            let usual = run.execution.start.task_queue().to_owned();
            let queue = match run.local.sticky.as_ref().filter(|_| task.sticky) {
                Some(sticky) => DispatchQueue::Sticky(sticky.task_queue.clone(), usual),
                None => DispatchQueue::Workflow(usual),
            };
            check(task.scheduled, task.attempt, queue, None)?;
        }
        for (scheduled, activity) in
            run.activities.table.iter().filter(|(_, it)| waits(it) && it.scheduled_time <= context.testbed.now)
        {
            check(*scheduled, activity.attempt, DispatchQueue::Activity(activity.task_queue().into()), Some(activity))?;
        }
        Ok(())
    }
}

/// Checks that a task that matching still holds is waiting for a worker.
fn check_still_waiting(context: Context<'_>, offer: &Dispatch) -> Verdict {
    let Some(run) = context.here().state(&offer.run) else { return Ok(()) };
    let is_waiting = match offer.queue {
        // A worker that has started the activity did not need matching.
        DispatchQueue::Activity(_) => run.activities.table.get(&offer.scheduled).is_none_or(|it| {
            it.started.is_some() || it.attempt != offer.attempt || waits(it) && it.scheduled_time <= context.testbed.now
        }),
        // A speculative task is not stored. Its id follows the last event.
        _ => {
            let is_stored = run.workflow_task.pending.is_some() || context.past.had(&[Disturbance::NamespaceChange]);
            let is_done = !run.is_open() || offer.scheduled < run.workflow_task.last_completed;
            is_stored || is_done || run.is_paused() || offer.scheduled == run.next_event_id()
        }
    };
    let is_stopped = run.execution.phase != Phase::Running && !context.past.had(&[Disturbance::NamespaceChange]);
    require(is_waiting && !is_stopped, "an offer is withdrawn when its task no longer waits")
}

fn waits(activity: &Activity) -> bool {
    activity.started.is_none() && activity.control.pause.is_none() && !activity.is_closing
}
