//! A run calls another workflow as its event says. A call that gets no answer is repeated, after twice as long each time.

use std::{collections::BTreeMap, time::Duration};

use proto::{meridian::errand::v1::errand::What, temporal::api::enums::v1::EventType as Kind};
use replicator::{
    io::{Call, CallId, Output, Request},
    time::Timestamp,
};
use simulations::checkers::{
    is_ordinary,
    verdict::{Verdict, require, same},
};

use super::{Moment, Rule, Scene, Trouble};

#[derive(Default)]
pub(super) struct Calls {
    /// When each call was made that a valve has lost, and how often before.
    lost: BTreeMap<(usize, CallId), (Timestamp, u32)>,
}

impl Rule for Calls {
    fn promise(&self) -> &'static str {
        "calls of other workflows are made until they are answered"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        match *moment {
            Moment::Restarted | Moment::Changed | Moment::Step("doubt", _) => self.lost.clear(),
            Moment::Said(Output::Call(id, request)) => {
                check_kind(scene, id, request)?;
                let (key, now) = ((scene.at, id.clone()), scene.stage.now);
                let last = self.lost.remove(&key);
                let is_plain = !scene.past.had(&[Trouble::Change]) && !scene.past.touched(&OTHER_VALVES);
                if let Some((time, tries)) = last.filter(|_| is_plain) {
                    same("its rest", now.since(time), (SHORTEST * 2u32.pow(tries.min(10))).min(LONGEST))?;
                }
                if scene.here().valves.get("calls").is_some_and(|it| it.fault.is_some() && it.held.is_none()) {
                    self.lost.insert(key, (now, last.map_or(0, |(_, tries)| tries + 1)));
                }
            }
            _ => {}
        }
        Ok(())
    }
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
    require(is_meant, "a call is of the kind that its event names")
}

/// These delay a call that is due.
const OTHER_VALVES: [&str; 4] = ["queues", "range", "workflows", "writes"];
const SHORTEST: Duration = Duration::from_millis(50);
const LONGEST: Duration = Duration::from_secs(10);
