//! In a removed namespace, callers can only delete runs. The active cluster first closes a run, and notifies others of
//! that.

use std::time::Duration;

use replicator::{
    io::{Call, Output},
    workflow::MutableState,
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Disturbance, Rule};

pub(super) struct RemovedNamespaces;

impl Rule for RemovedNamespaces {
    fn invariant(&self) -> &'static str {
        "a removed namespace only loses runs"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let ClusterEvent::Emitted(Output::Reply(id, reply)) = *observed else { return Ok(()) };
        let Some(pending) = context.past.pending.get(id).filter(|pending| pending.time == context.testbed.now) else {
            return Ok(());
        };
        let (here, request) = (context.here(), &pending.request);
        let record = here.records.get(&request.workflow.namespace).filter(|record| record.is_removed());
        let Some(record) = record.filter(|_| !context.past.had(&[Disturbance::ChannelFault, Disturbance::Restore]))
        else {
            return Ok(());
        };
        let Some(before) = pending.before.as_deref() else { return Ok(()) };
        let after = here.state(&before.run);
        match request.call {
            Call::Delete if context.is_active(record.id) && before.newest_version() <= record.home().version => {
                same("whether it succeeds", reply.is_ok(), true)?;
                same("whether the run stays", after.is_some(), is_needed(context, before))?;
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
fn is_needed(context: Context<'_>, run: &MutableState) -> bool {
    let Some(close) = run.execution.close() else { return !run.execution.is_zombie() };
    let has_notifications = run.pending_externals.needing_call().next().is_some() || run.callbacks.blocks_removal();
    has_notifications && context.testbed.now < close.time + Duration::from_mins(1)
}
