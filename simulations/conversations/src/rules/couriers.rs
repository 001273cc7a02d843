//! Each destination gets as many concurrent requests as its limit allows, and no more. A response is applied once, and
//! only if its run still waits for it.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{NamespaceId, RunKey},
    io::{Delivery, Outbound, OutboundId, Output, Report},
    nexus::origin,
    workflow::{MutableState, nexus::wanted},
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{Moment, Rule, Scene, Trouble};

#[derive(Default)]
pub(super) struct Couriers {
    /// The requests that have received their final response.
    answered: BTreeSet<(usize, OutboundId)>,
    /// A run that has just received a response for which it no longer waits, and its history length at that time.
    late: Option<(usize, RunKey, i64)>,
}

impl Rule for Couriers {
    fn promise(&self) -> &'static str {
        "outbound requests use and respect the concurrency limit"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let (at, here) = (scene.at, scene.here());
        match *moment {
            Moment::Restarted | Moment::Changed => self.answered.clear(),
            Moment::Said(Output::Report(report)) if matches!(**report, Report::OwnershipLost { .. }) => {
                self.answered.clear();
            }
            Moment::Said(Output::Outbound(id, _)) => {
                require(!self.answered.contains(&(at, id.clone())), "a request that got its response is not repeated")?;
                require(here.state(&id.run).is_none_or(|run| !run.execution.is_zombie()), "a zombie sends nothing")?;
            }
            Moment::Delivered(id, delivery) if !scene.past.had(&[Trouble::Cut, Trouble::Change]) => {
                let is_last = !matches!(delivery, Delivery::Failed(_) | Delivery::Blocked(..));
                self.answered.extend(is_last.then(|| (at, id.clone())));
                self.note_late(scene, id);
            }
            Moment::Delivered(id, _) => self.note_late(scene, id),
            Moment::Settled => {
                if let Some((_, run, then)) = self.late.take_if(|(of, ..)| *of == at) {
                    same(
                        "a run's history length after a late response",
                        here.state(&run).map_or(then, |run| length(run)),
                        then,
                    )?;
                }
                if !here.outbound.is_empty() && !scene.past.had(&[Trouble::Valve, Trouble::Restart]) {
                    check_room(scene)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Couriers {
    fn note_late(&mut self, scene: Scene<'_>, id: &OutboundId) {
        let run = scene.here().state(&id.run).filter(|_| !scene.past.had(&[Trouble::Valve]));
        let run = run.filter(|run| wanted(run).all(|it| it.purpose != id.purpose));
        self.late = run.map(|run| (scene.at, run.run.clone(), length(run)));
    }
}

fn length(run: &MutableState) -> i64 {
    run.next_event_id().0 + run.local.buffered.len() as i64
}

fn check_room(scene: Scene<'_>) -> Verdict {
    let mut under_way: BTreeMap<(NamespaceId, &str), usize> = BTreeMap::new();
    for (id, request) in &scene.here().outbound {
        let destination = match request {
            Outbound::Start { operation, .. } | Outbound::Cancel { operation, .. } => &operation.endpoint,
            Outbound::Callback { to, .. } => origin(&to.url),
        };
        *under_way.entry((id.run.workflow.namespace, destination)).or_default() += 1;
    }
    require(
        under_way.values().all(|count| *count <= MOST),
        "the requests in flight to one destination are within the limit",
    )?;
    // A shard checks ten times a second for capacity that a run has not used.
    for run in scene.decided().filter(|_| scene.is_calm(&[Trouble::Write], 200)) {
        for request in wanted(run).filter(|request| request.due <= scene.stage.now) {
            let is_full = under_way.get(&(run.run.workflow.namespace, request.destination)) == Some(&MOST);
            let is_out = || scene.here().outbound.keys().any(|id| (&id.run, id.purpose) == (&run.run, request.purpose));
            require(is_full || is_out(), "a request waits only for capacity")?;
        }
    }
    Ok(())
}

/// The maximum number of requests in flight from one namespace to one destination.
const MOST: usize = 32;
