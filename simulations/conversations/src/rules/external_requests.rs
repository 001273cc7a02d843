//! A run sends the external request that its event describes. A request without a response is retried within the
//! maximum backoff.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proto::{meridian::errand::v1::errand::What, temporal::api::enums::v1::EventType as Kind};
use replicator::{
    ids::EventId,
    io::{Call, CallId, Load, Output, Request},
    time::Timestamp,
    version::{FailoverVersion, VersionHistoryItem},
    workflow::external::pending::PendingExternal,
};
use simulations::checkers::{
    is_ordinary,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule};

#[derive(Default)]
pub(super) struct ExternalRequests {
    /// When each request that an interceptor has dropped was sent.
    lost: BTreeMap<(usize, CallId), Timestamp>,
    /// The requests that each cluster has sent since it acquired its shard.
    sent: BTreeSet<(usize, CallId)>,
}

impl Rule for ExternalRequests {
    fn invariant(&self) -> &'static str {
        "external requests are retried until they get a response"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Restarted | ClusterEvent::NamespaceChanged | ClusterEvent::Step("doubt", _) => {
                self.lost.clear()
            }
            ClusterEvent::Emitted(Output::Call(id, request)) => {
                check_kind(context, id, request)?;
                check_compensation(context, id, request)?;
                self.sent.insert((context.at, id.clone()));
                let (key, now) = ((context.at, id.clone()), context.testbed.now);
                let last = self.lost.remove(&key);
                let is_plain =
                    !context.past.had(&[Disturbance::NamespaceChange]) && !context.past.intercepted(&DELAYING_CHANNELS);
                require(last.is_none_or(|time| time + MIN_BACKOFF <= now) || !is_plain, "a retry backs off")?;
                if context.here().interceptors.get("calls").is_some_and(|it| it.fault.is_some() && it.held.is_none()) {
                    self.lost.insert(key, now);
                }
            }
            ClusterEvent::Emitted(Output::Load(_, Load::AcquireShard { .. })) if !context.here().shard.is_ready() => {
                self.sent.retain(|(at, _)| *at != context.at);
            }
            ClusterEvent::Idle => self.check_sent(context).and_then(|()| self.check_retried(context))?,
            _ => {}
        }
        Ok(())
    }
}

impl ExternalRequests {
    fn check_retried(&self, context: Context<'_>) -> Verdict {
        let is_plain =
            !context.past.had(&[Disturbance::NamespaceChange]) && !context.past.intercepted(&DELAYING_CHANNELS);
        let due = self.lost.iter().filter(|(_, time)| **time + MAX_BACKOFF <= context.testbed.now);
        let mut due = due.filter(|((at, _), _)| *at == context.at && is_plain && self.sent.len() < MAX_IN_FLIGHT);
        let is_pending = |id: &CallId| {
            let run = context.here().state(&id.run);
            run.is_some_and(|run| {
                run.pending_externals
                    .needing_call()
                    .any(|(event, external)| (*event, external.is_after_close) == (id.event, id.is_after_close))
            })
        };
        require(!due.any(|((_, id), _)| is_pending(id)), "a request is retried within the maximum backoff")
    }

    /// Checks that every pending request of a run was sent, within the concurrency limits of the run and the shard.
    fn check_sent(&self, context: Context<'_>) -> Verdict {
        let here = context.here();
        let is_stuck =
            |channel| here.interceptors.get(channel).is_some_and(|it| it.held.is_some() || it.fault.is_some());
        let may_back_off = context.past.intercepted(&DELAYING_CHANNELS)
            && !context.is_free_of(&[Disturbance::ChannelFault], context.past.max_backoff_millis());
        if !here.shard.is_ready()
            || context.past.had(&[Disturbance::NamespaceChange, Disturbance::Restore])
            || may_back_off && !is_stuck("calls")
            || DELAYING_CHANNELS.into_iter().any(is_stuck)
        {
            return Ok(());
        }
        let held = here.interceptors.get("calls").and_then(|interceptor| interceptor.held.as_ref()).map_or(0, Vec::len);
        require(
            held <= MAX_IN_FLIGHT || context.past.had(&[Disturbance::Restart]),
            "the requests in flight are within the limit",
        )?;
        // Runs that found no capacity take turns as later responses arrive.
        let has_capacity = self.sent.len() < MAX_IN_FLIGHT;
        for run in here.states().filter(|run| has_capacity && context.is_active(run.run.workflow.namespace)) {
            let id = |(event, external): (&EventId, &PendingExternal)| CallId {
                run: run.run.clone(),
                event: *event,
                is_after_close: external.is_after_close,
            };
            let pending = Vec::from_iter(run.pending_externals.needing_call().map(id));
            let sent = pending.iter().filter(|id| self.sent.contains(&(context.at, (*id).clone()))).count();
            require(pending.len().min(MAX_IN_FLIGHT_PER_RUN) <= sent, "a run sends its pending external requests")?;
        }
        Ok(())
    }
}

fn check_kind(context: Context<'_>, id: &CallId, request: &Request) -> Verdict {
    let run = context.here().state(&id.run).filter(|run| is_ordinary(run) && run.is_open());
    let (Some(event), Call::ExternalRequest(external)) =
        (run.and_then(|run| context.event(run, id.event.0)), &request.call)
    else {
        return Ok(());
    };
    let is_expected_kind = match external.what {
        Some(What::Signal(_)) => event.event_type() == Kind::SignalExternalWorkflowExecutionInitiated,
        Some(What::Cancel(_)) => event.event_type() == Kind::RequestCancelExternalWorkflowExecutionInitiated,
        _ => event.event_type() == Kind::StartChildWorkflowExecutionInitiated,
    };
    require(is_expected_kind, "a request is of the kind that its event names")
}

/// A request that no event of the current branch initiated undoes the effect of an event that has lost.
fn check_compensation(context: Context<'_>, id: &CallId, request: &Request) -> Verdict {
    let (Some(run), Call::ExternalRequest(external)) = (context.here().state(&id.run), &request.call) else {
        return Ok(());
    };
    let undoes = matches!(external.what, Some(What::CloseOrphan(_) | What::RetractClose(_)));
    same("whether it is a compensation", undoes, id.event < EventId::NONE)?;
    let Some(from) = external.from.as_ref().filter(|_| undoes) else { return Ok(()) };
    let cause = VersionHistoryItem { event_id: EventId(from.event_id), version: FailoverVersion(from.version) };
    require(
        run.has_lost() || !run.histories.current().versions.contains(cause),
        "the event that a compensation undoes has lost",
    )
}

/// The channels whose interception delays a request that is due.
const DELAYING_CHANNELS: [&str; 4] = ["queues", "range", "workflows", "writes"];
const MAX_IN_FLIGHT: usize = 200;
const MAX_IN_FLIGHT_PER_RUN: usize = 20;
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
