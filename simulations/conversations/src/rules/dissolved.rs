//! In a removed namespace, callers can only delete runs. The active cluster first closes a run, and notifies others of
//! that.

use std::time::Duration;

use replicator::{
    io::{Call, Output},
    workflow::MutableState,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{Moment, Rule, Scene, Trouble};

pub(super) struct Dissolved;

impl Rule for Dissolved {
    fn promise(&self) -> &'static str {
        "a removed namespace only loses runs"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        let Moment::Said(Output::Reply(id, reply)) = *moment else { return Ok(()) };
        let Some(asked) = scene.past.asked.get(id).filter(|asked| asked.time == scene.stage.now) else { return Ok(()) };
        let (here, request) = (scene.here(), &asked.request);
        let record = here.records.get(&request.workflow.namespace).filter(|record| record.is_removed());
        let Some(record) = record.filter(|_| !scene.past.had(&[Trouble::Valve, Trouble::Restore])) else {
            return Ok(());
        };
        let Some(before) = asked.before.as_deref() else { return Ok(()) };
        let after = here.state(&before.run);
        match request.call {
            Call::Delete if scene.is_active(record.id) && before.newest_version() <= record.failover_version => {
                same("whether it succeeds", reply.is_ok(), true)?;
                same("whether the run stays", after.is_some(), is_needed(scene, before))?;
                require(after.is_none_or(|after| !after.is_open()), "the run is closed")
            }
            Call::Delete => require(reply.is_ok() && after.is_none(), "a standby deletes its own runs"),
            Call::Start(_) | Call::Signal(_) | Call::RequestCancel(_) | Call::Terminate(_) | Call::Reset(_) => {
                require(reply.is_err() && after.is_some(), "a call that would write is refused")
            }
            _ => require(after.is_some(), "no other call deletes a run"),
        }
    }
}

/// Whether others have yet to be notified that a run closed. Such a run is kept for a minute.
fn is_needed(scene: Scene<'_>, run: &MutableState) -> bool {
    let Some(close) = run.execution.close() else { return !run.execution.is_zombie() };
    let has_news = run.ties.wanting().next().is_some() || run.callbacks.are_fresh();
    has_news && scene.stage.now < close.time + Duration::from_mins(1)
}
