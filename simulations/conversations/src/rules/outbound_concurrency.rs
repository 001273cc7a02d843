//! Each destination gets as many concurrent requests as its limit allows, and no more. A response is applied once, and
//! only if its run still waits for it.

use std::collections::{BTreeMap, BTreeSet};

use replicator::{
    ids::{NamespaceId, RunKey},
    io::{Delivery, Outbound, OutboundId, Output, Report},
    nexus::origin,
    workflow::{MutableState, nexus::pending_outbound},
};
use simulations::checkers::verdict::{Verdict, require, same};

use super::{ClusterEvent, Context, Disturbance, Rule};

#[derive(Default)]
pub(super) struct OutboundConcurrency {
    /// The requests that have received their final response.
    completed: BTreeSet<(usize, OutboundId)>,
    /// A run that has just received a response for which it no longer waits, and its history length at that time.
    late: Option<(usize, RunKey, i64)>,
}

impl Rule for OutboundConcurrency {
    fn invariant(&self) -> &'static str {
        "outbound requests use and respect the concurrency limit"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let (at, here) = (context.at, context.here());
        match *observed {
            ClusterEvent::Restarted | ClusterEvent::NamespaceChanged => self.completed.clear(),
            ClusterEvent::Emitted(Output::Report(report)) if matches!(**report, Report::OwnershipLost { .. }) => {
                self.completed.clear();
            }
            ClusterEvent::Emitted(Output::Outbound(id, _)) => {
                require(
                    !self.completed.contains(&(at, id.clone())),
                    "a request that got its response is not repeated",
                )?;
                require(here.state(&id.run).is_none_or(|run| !run.execution.is_zombie()), "a zombie sends nothing")?;
            }
            ClusterEvent::Delivered(id, delivery)
                if !context.past.had(&[Disturbance::Partition, Disturbance::NamespaceChange]) =>
            {
                let is_last = !matches!(delivery, Delivery::Failed(_) | Delivery::Blocked(..));
                self.completed.extend(is_last.then(|| (at, id.clone())));
                self.note_late(context, id);
            }
            ClusterEvent::Delivered(id, _) => self.note_late(context, id),
            ClusterEvent::Idle => {
                if let Some((_, run, then)) = self.late.take_if(|(of, ..)| *of == at) {
                    same(
                        "a run's history length after a late response",
                        here.state(&run).map_or(then, |run| history_length(run)),
                        then,
                    )?;
                }
                if !here.outbound.is_empty() && !context.past.had(&[Disturbance::ChannelFault, Disturbance::Restart]) {
                    check_capacity(context)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl OutboundConcurrency {
    fn note_late(&mut self, context: Context<'_>, id: &OutboundId) {
        let run = context.here().state(&id.run).filter(|_| !context.past.had(&[Disturbance::ChannelFault]));
        let run = run.filter(|run| pending_outbound(run).all(|it| it.purpose != id.purpose));
        self.late = run.map(|run| (context.at, run.run.clone(), history_length(run)));
    }
}

fn history_length(run: &MutableState) -> i64 {
    run.next_event_id().0 + run.local.buffered.len() as i64
}

fn check_capacity(context: Context<'_>) -> Verdict {
    let mut in_flight: BTreeMap<(NamespaceId, &str), usize> = BTreeMap::new();
    for (id, request) in &context.here().outbound {
        let destination = match request {
            Outbound::Start { operation, .. } | Outbound::Cancel { operation, .. } => &operation.endpoint,
            Outbound::Callback { to, .. } => origin(&to.url),
        };
        *in_flight.entry((id.run.workflow.namespace, destination)).or_default() += 1;
    }
    require(
        in_flight.values().all(|count| *count <= MAX_IN_FLIGHT),
        "the requests in flight to one destination are within the limit",
    )?;
    // A shard checks ten times a second for capacity that a run has not used.
    for run in context.writable_runs().filter(|_| context.is_free_of(&[Disturbance::Write], 200)) {
        for request in pending_outbound(run).filter(|request| request.due <= context.testbed.now) {
            let is_full = in_flight.get(&(run.run.workflow.namespace, request.destination)) == Some(&MAX_IN_FLIGHT);
            let is_in_flight =
                || context.here().outbound.keys().any(|id| (&id.run, id.purpose) == (&run.run, request.purpose));
            require(is_full || is_in_flight(), "a request waits only for capacity")?;
        }
    }
    Ok(())
}

/// The maximum number of requests in flight from one namespace to one destination.
const MAX_IN_FLIGHT: usize = 32;
