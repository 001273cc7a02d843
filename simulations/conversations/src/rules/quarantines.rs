//! A quarantined task is retried with backoff until it can be applied or an operator skips it.

use std::{collections::BTreeSet, time::Duration};

use replicator::{
    ids::TaskId,
    io::{Output, Report},
    time::Timestamp,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{Moment, Rule, Scene, Trouble};

#[derive(Default)]
pub(super) struct Quarantines {
    /// The task that an operator has just skipped.
    skipped: Option<(usize, TaskId)>,
    /// The clusters in which something has reset the backoff.
    hurried: BTreeSet<usize>,
}

impl Rule for Quarantines {
    fn promise(&self) -> &'static str {
        "a task leaves quarantine when it can"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (at, here) = (scene.at, scene.here());
        match *moment {
            Moment::Step("skip", place) if here.shard.is_ready() && can_write(scene) => {
                let all: BTreeSet<TaskId> = here.shard.quarantined().map(|task| task.task).collect();
                let place = place.parse().ok().and_then(|place: usize| place.checked_sub(1));
                self.skipped = place.and_then(|place| all.into_iter().nth(place)).map(|task| (at, task));
            }
            Moment::Step("retry" | "doubt", _) | Moment::Restarted => drop(self.hurried.insert(at)),
            Moment::Said(Output::Report(report)) if matches!(**report, Report::Released { .. }) => {
                self.hurried.insert(at);
            }
            Moment::Said(Output::Report(report)) if !scene.past.touched(&["writes"]) => check_patience(scene, report)?,
            Moment::Settled if here.shard.is_ready() => {
                if let Some((_, skipped)) = self.skipped.take_if(|(of, _)| *of == at) {
                    require(here.shard.quarantined().all(|it| it.task != skipped), "a task that is skipped is gone")?;
                }
                // A restored peer resends earlier tasks. One of them may become the first of its run.
                let is_in_order = !scene.past.touched(&["writes"]) && !scene.past.had(&[Trouble::Restore]);
                if !self.hurried.contains(&at) && is_in_order {
                    check_tries(scene)?;
                }
                let mut tasks = BTreeSet::new();
                require(
                    here.shard.quarantined().all(|it| tasks.insert((it.from, it.source))),
                    "a task is quarantined only once",
                )?;
                check_released(scene)?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Checks that work that a quarantined task could affect waits for it, though not forever.
fn check_patience(scene: Scene<'_>, report: &Report) -> Verdict {
    let now = scene.stage.now;
    let mut held = scene.here().shard.quarantined().filter(|task| task.since < now);
    match report {
        Report::Recovered { namespace } => require(
            scene.is_calm(&[Trouble::Restore], 10_000) || !held.any(|task| task.run.workflow.namespace == *namespace),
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

fn can_write(scene: Scene<'_>) -> bool {
    scene.here().valves.get("writes").is_none_or(|valve| valve.held.is_none() && valve.fault.is_none())
}

/// The first task of a run is retried after one second, two, four and so on.
fn check_tries(scene: Scene<'_>) -> Verdict {
    let mut runs = BTreeSet::new();
    for task in scene.here().shard.quarantined().filter(|task| runs.insert(task.run.clone())) {
        let next = |(due, wait): &(Timestamp, Duration)| Some((*due + *wait, (*wait * 2).min(LONGEST)));
        let tries = std::iter::successors(Some((task.since + SHORTEST, SHORTEST)), next);
        same("its tries", task.tries as usize, tries.take_while(|(due, _)| *due <= scene.stage.now).count())?;
    }
    Ok(())
}

/// Unless a task was forged, the cause of its quarantine is transient. Its backoff is at most the time that it has
/// spent in quarantine.
fn check_released(scene: Scene<'_>) -> Verdict {
    let causes = [Trouble::Valve, Trouble::Cut, Trouble::Restart, Trouble::Change];
    let is_overdue = |since: Timestamp| {
        let stay = u64::try_from(scene.stage.now.since(since).as_millis()).unwrap_or(u64::MAX);
        scene.is_calm(&causes, stay / 2 + 1_100) && 2_200 < stay
    };
    let left = scene.here().shard.quarantined().find(|task| is_overdue(task.since));
    let may_stay = scene.past.had(&[Trouble::Forgery, Trouble::Restore]);
    same("a task that stays in quarantine", left.filter(|_| !may_stay).map(|task| task.reason), None)
}

const SHORTEST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(300);
