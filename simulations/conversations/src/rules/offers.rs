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

use super::{Moment, Rule, Scene, Trouble};

#[derive(Default)]
pub(super) struct Offers {
    /// The last offer of each task in each cluster, whether or not a worker has taken it.
    made: BTreeMap<(usize, RunKey, EventId), Dispatch>,
    /// Writes for which no notification has been emitted yet.
    untold: Vec<(usize, Notification)>,
}

impl Rule for Offers {
    fn promise(&self) -> &'static str {
        "a task that waits for a worker is offered to matching"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let at = scene.at;
        match *moment {
            Moment::Said(Output::Dispatch(offer)) => {
                drop(self.made.insert((at, offer.run.clone(), offer.scheduled), offer.clone()))
            }
            Moment::Said(Output::Withdraw(run, scheduled)) => drop(self.made.remove(&(at, run.clone(), *scheduled))),
            Moment::Restarted | Moment::Step("forget-offers", _) => self.made.retain(|(of, ..), _| *of != at),
            Moment::Said(Output::Notify(told)) => self.untold.retain(|(of, it)| (*of, it) != (at, told)),
            Moment::Committed(transaction, before) if scene.is_well() => {
                for (old, run) in scene.written(transaction, before) {
                    let first = old.map_or(EventId::FIRST, MutableState::next_event_id);
                    let is_elsewhere = !is_decided_here(at, transaction, &run.run)
                        && run.histories.all().len() == 1
                        && scene.here().records.get(&run.run.workflow.namespace).is_some_and(|it| it.is_replicated());
                    let was_worked_on =
                        || scene.events(run, first).any(|event| event.event_type() == EventType::WorkflowTaskStarted);
                    require(
                        run.local.sticky.is_none() || !is_elsewhere || !was_worked_on(),
                        "the sticky queue is cleared when another cluster starts a workflow task",
                    )?;
                    let told = Notification {
                        run: run.run.clone(),
                        next_event_id: run.next_event_id(),
                        is_open: run.is_open(),
                    };
                    self.untold.push((at, told));
                }
            }
            Moment::Settled => {
                same("a write without a notification", self.untold.pop().map(|(_, it)| it), None)?;
                let mut going = scene.decided().filter(|run| run.is_open() && run.execution.options.pause.is_none());
                going.try_for_each(|run| self.check_made(scene, run))?;
                // After a conflict, a worker that takes a stale offer is rejected.
                let had_conflict = scene.past.had(&[Trouble::Cut]) && scene.past.had(&[Trouble::Change]);
                if !scene.past.had(&[Trouble::Valve]) && !had_conflict {
                    scene.here().offers.values().try_for_each(|offer| check_wanted(scene, offer))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Offers {
    fn check_made(&self, scene: Scene<'_>, run: &MutableState) -> Verdict {
        let mut offers = scene.here().offers.values().filter(|offer| offer.run == run.run);
        // A speculative task is not stored. After a failover it may be evicted, which makes its offer void.
        let stored = run.workflow_task.pending.as_ref().map(|task| task.scheduled);
        let counts = |offer: &Dispatch| stored == Some(offer.scheduled) || !scene.past.had(&[Trouble::Change]);
        if let Some(offer) = offers.find(|offer| matches!(offer.queue, DispatchQueue::Sticky(..)) && counts(offer))
            && let Some(sticky) = run.local.sticky.as_ref().filter(|_| !scene.past.had(&[Trouble::Valve]))
        {
            let end = offer.scheduled_time + sticky.schedule_to_start;
            require(
                scene.stage.now < end,
                "a task stays on a sticky queue no longer than its schedule-to-start timeout",
            )?;
        }
        let check = |scheduled, attempt, queue, own: Option<&Activity>| {
            let offer = self
                .made
                .get(&(scene.at, run.run.clone(), scheduled))
                .ok_or(format!("task {scheduled} is not offered"))?;
            same("its attempt", offer.attempt, attempt)?;
            let since = run.lineage.begin(run.run.run).map(|reset| reset.time);
            require(since.is_none_or(|since| since <= offer.scheduled_time), "a reset reschedules it")?;
            // A worker that has reset its sticky queue may still be offered the run's task.
            require(
                offer.queue == queue
                    || matches!(offer.queue, DispatchQueue::Sticky(..)) && own.is_none() && run.local.sticky.is_none(),
                "it is in its queue",
            )?;
            let wanted = priority(own.and_then(|it| it.attributes.priority.as_ref()), run.execution.priority());
            same("its priority", offer.directions.priority.clone().unwrap_or_default(), wanted)?;
            // A run that started without a build id stays without one.
            let has_begun = EventId::NONE < run.workflow_task.last_completed;
            let affinity = match run.affinity() {
                Affinity::Target | Affinity::Build(_) if own.is_some_and(|it| !it.attributes.use_workflow_build_id) => {
                    Affinity::Target
                }
                Affinity::Target if has_begun => Affinity::Build(None),
                other => other,
            };
            same("its worker affinity", &offer.directions.affinity, &affinity)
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
            run.activities.table.iter().filter(|(_, it)| waits(it) && it.scheduled_time <= scene.stage.now)
        {
            check(*scheduled, activity.attempt, DispatchQueue::Activity(activity.task_queue().into()), Some(activity))?;
        }
        Ok(())
    }
}

/// Checks that a task that matching still holds is waiting for a worker.
fn check_wanted(scene: Scene<'_>, offer: &Dispatch) -> Verdict {
    let Some(run) = scene.here().state(&offer.run) else { return Ok(()) };
    let is_waiting = match offer.queue {
        // A worker that has started the activity did not need matching.
        DispatchQueue::Activity(_) => run.activities.table.get(&offer.scheduled).is_none_or(|it| {
            it.started.is_some() || it.attempt != offer.attempt || waits(it) && it.scheduled_time <= scene.stage.now
        }),
        // A speculative task is not stored. Its id follows the last event.
        _ => {
            let is_stored = run.workflow_task.pending.is_some() || scene.past.had(&[Trouble::Change]);
            let is_done = !run.is_open() || offer.scheduled < run.workflow_task.last_completed;
            is_stored || is_done || run.is_paused() || offer.scheduled == run.next_event_id()
        }
    };
    let is_over = run.execution.phase != Phase::Running && !scene.past.had(&[Trouble::Change]);
    require(is_waiting && !is_over, "an offer is withdrawn when its task no longer waits")
}

fn waits(activity: &Activity) -> bool {
    activity.started.is_none() && activity.control.pause.is_none() && !activity.is_closing
}
