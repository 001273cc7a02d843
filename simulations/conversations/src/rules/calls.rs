//! A run sends the external request that its event describes. A request without a response is retried with exponential
//! backoff.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::{meridian::errand::v1::errand::What, temporal::api::enums::v1::EventType as Kind};
use replicator::{
    ids::EventId,
    io::{Call, CallId, Load, Output, Request},
    time::Timestamp,
    workflow::external::ties::Tie,
};
use simulations::checkers::{
    is_ordinary,
    verdict::{Verdict, require, same},
};

use super::{Moment, Rule, Scene, Trouble};

#[derive(Default)]
pub(super) struct Calls {
    /// For each request that an interceptor has dropped: when it was sent, and the number of earlier attempts.
    lost: BTreeMap<(usize, CallId), (Timestamp, u32)>,
    /// The requests that each cluster has sent since it acquired its shard.
    made: BTreeSet<(usize, CallId)>,
}

impl Rule for Calls {
    fn promise(&self) -> &'static str {
        "external requests are retried until they get a response"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        match *moment {
            Moment::Restarted | Moment::Changed | Moment::Step("doubt", _) => self.lost.clear(),
            Moment::Said(Output::Call(id, request)) => {
                check_kind(scene, id, request)?;
                self.made.insert((scene.at, id.clone()));
                let (key, now) = ((scene.at, id.clone()), scene.stage.now);
                let last = self.lost.remove(&key);
                let is_plain = !scene.past.had(&[Trouble::Change]) && !scene.past.touched(&OTHER_VALVES);
                if let Some((time, tries)) = last.filter(|_| is_plain) {
                    same("its backoff", now.since(time), rest(tries))?;
                }
                if scene.here().valves.get("calls").is_some_and(|it| it.fault.is_some() && it.held.is_none()) {
                    self.lost.insert(key, (now, last.map_or(0, |(_, tries)| tries + 1)));
                }
            }
            Moment::Said(Output::Load(_, Load::AcquireShard { .. })) if !scene.here().shard.is_ready() => {
                self.made.retain(|(at, _)| *at != scene.at);
            }
            Moment::Settled => self.check_made(scene).and_then(|()| self.check_repeated(scene))?,
            _ => {}
        }
        Ok(())
    }
}

impl Calls {
    fn check_repeated(&self, scene: Scene<'_>) -> Verdict {
        let is_plain = !scene.past.had(&[Trouble::Change]) && !scene.past.touched(&OTHER_VALVES);
        let due = self.lost.iter().filter(|(_, (time, tries))| *time + rest(*tries) <= scene.stage.now);
        let mut due = due.filter(|((at, _), _)| *at == scene.at && is_plain && self.made.len() < MOST);
        let is_wanted = |id: &CallId| {
            let run = scene.here().state(&id.run);
            run.is_some_and(|run| {
                run.ties.wanting().any(|(event, tie)| (*event, tie.is_left) == (id.event, id.is_left))
            })
        };
        require(!due.any(|((_, id), _)| is_wanted(id)), "a request is retried when its backoff has elapsed")
    }

    /// Checks that every pending request of a run was sent, within the concurrency limits of the run and the shard.
    fn check_made(&self, scene: Scene<'_>) -> Verdict {
        let here = scene.here();
        let is_stuck = |channel| here.valves.get(channel).is_some_and(|it| it.held.is_some() || it.fault.is_some());
        let may_rest =
            scene.past.touched(&OTHER_VALVES) && !scene.is_calm(&[Trouble::Valve], scene.past.longest_rest());
        if !here.shard.is_ready()
            || scene.past.had(&[Trouble::Change, Trouble::Restore])
            || may_rest && !is_stuck("calls")
            || OTHER_VALVES.into_iter().any(is_stuck)
        {
            return Ok(());
        }
        let held = here.valves.get("calls").and_then(|valve| valve.held.as_ref()).map_or(0, Vec::len);
        require(held <= MOST || scene.past.had(&[Trouble::Restart]), "the requests in flight are within the limit")?;
        // Runs that found no capacity take turns as later responses arrive.
        let has_room = self.made.len() < MOST;
        for run in here.states().filter(|run| has_room && scene.is_active(run.run.workflow.namespace)) {
            let id =
                |(event, tie): (&EventId, &Tie)| CallId { run: run.run.clone(), event: *event, is_left: tie.is_left };
            let wanted = Vec::from_iter(run.ties.wanting().map(id));
            let made = wanted.iter().filter(|id| self.made.contains(&(scene.at, (*id).clone()))).count();
            require(wanted.len().min(MOST_OF_RUN) <= made, "a run sends its pending external requests")?;
        }
        Ok(())
    }
}

/// The backoff of a request that was lost `tries` times before.
fn rest(tries: u32) -> Duration {
    (SHORTEST * 2u32.pow(tries.min(10))).min(LONGEST)
}

fn check_kind(scene: Scene<'_>, id: &CallId, request: &Request) -> Verdict {
    let run = scene.here().state(&id.run).filter(|run| is_ordinary(run) && run.is_open());
    let (Some(event), Call::Errand(errand)) = (run.and_then(|run| scene.event(run, id.event.0)), &request.call) else {
        return Ok(());
    };
    let is_meant = match errand.what {
        Some(What::Signal(_)) => event.event_type() == Kind::SignalExternalWorkflowExecutionInitiated,
        Some(What::Cancel(_)) => event.event_type() == Kind::RequestCancelExternalWorkflowExecutionInitiated,
        _ => event.event_type() == Kind::StartChildWorkflowExecutionInitiated,
    };
    require(is_meant, "a request is of the kind that its event names")
}

/// The channels whose interception delays a request that is due.
const OTHER_VALVES: [&str; 4] = ["queues", "range", "workflows", "writes"];
const MOST: usize = 200;
const MOST_OF_RUN: usize = 20;
const SHORTEST: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_secs(10);
