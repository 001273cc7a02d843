//! A quarantined task is retried with backoff until it can be applied or an operator skips it.

use std::{collections::BTreeSet, time::Duration};

use replicator::{
    ids::TaskId,
    io::{Output, Report},
    time::Timestamp,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Disturbance, Rule};

#[derive(Default)]
pub(super) struct QuarantineRetries {
    /// The task that an operator has just skipped.
    skipped: Option<(usize, TaskId)>,
}

impl Rule for QuarantineRetries {
    fn invariant(&self) -> &'static str {
        "a task leaves quarantine when it can"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (at, here) = (context.at, context.here());
        match *observed {
            ClusterEvent::Step("skip", place) if here.shard.is_ready() && can_write(context) => {
                let all: BTreeSet<TaskId> = here.shard.quarantined().map(|task| task.task).collect();
                let place = place.parse().ok().and_then(|place: usize| place.checked_sub(1));
                self.skipped = place.and_then(|place| all.into_iter().nth(place)).map(|task| (at, task));
            }
            ClusterEvent::Emitted(Output::Report(report)) if !context.past.intercepted(&["writes"]) => {
                check_waited(context, report)?
            }
            ClusterEvent::Idle if here.shard.is_ready() => {
                if let Some((_, skipped)) = self.skipped.take_if(|(of, _)| *of == at) {
                    require(here.shard.quarantined().all(|it| it.task != skipped), "a task that is skipped is gone")?;
                }
                let mut tasks = BTreeSet::new();
                require(
                    here.shard.quarantined().all(|it| tasks.insert((it.from, it.source))),
                    "a task is quarantined only once",
                )?;
                check_released(context)?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Checks that work that a quarantined task could affect waits for it, though not forever.
fn check_waited(context: Context<'_>, report: &Report) -> Verdict {
    let now = context.testbed.now;
    let mut held = context.here().shard.quarantined().filter(|task| task.since < now);
    match report {
        Report::Recovered { namespace } => require(
            context.is_free_of(&[Disturbance::Restore], 10_000)
                || !held.any(|task| task.run.workflow.namespace == *namespace),
            "a restored cluster waits ten seconds for its quarantine",
        ),
        Report::Reapplied { from, .. } => {
            let first = held.filter(|task| task.run.workflow == from.workflow).map(|task| task.since).min();
            require(
                first.is_none_or(|since| since + Duration::from_secs(60) <= now),
                "inputs wait a minute for the quarantine of their workflow",
            )
        }
        _ => Ok(()),
    }
}

fn can_write(context: Context<'_>) -> bool {
    context
        .here()
        .interceptors
        .get("writes")
        .is_none_or(|interceptor| interceptor.held.is_none() && interceptor.fault.is_none())
}

/// Unless a task was forged, the cause of its quarantine is transient. Its backoff is at most the time that it has
/// spent in quarantine.
fn check_released(context: Context<'_>) -> Verdict {
    let causes =
        [Disturbance::ChannelFault, Disturbance::Partition, Disturbance::Restart, Disturbance::NamespaceChange];
    let is_overdue = |since: Timestamp| {
        let stay = u64::try_from(context.testbed.now.since(since).as_millis()).unwrap_or(u64::MAX);
        context.is_free_of(&causes, stay / 2 + 1_100) && 2_200 < stay
    };
    let left = context.here().shard.quarantined().find(|task| is_overdue(task.since));
    let may_stay = context.past.had(&[Disturbance::Forgery, Disturbance::Restore]);
    same("a task that stays in quarantine", left.filter(|_| !may_stay).map(|task| task.reason), None)
}
