//! No caller waits without a reason. Updates and queries wait for a worker, and are delivered with the next workflow
//! task.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use replicator::{
    ids::WorkflowKey,
    io::{Call, DispatchQueue, Failure, Output, Request, Response, TaskClaim},
    workflow::{MutableState, messages::update::Progress},
};
use simulations::checkers::verdict::{Verdict, require};

use super::{
    ClusterEvent, Context, Disturbance, Rule,
    past::{PendingRequest, target_run},
    prompt_replication::is_caught_up,
    task_of, update_of,
};

#[derive(Default)]
pub(super) struct WaitingCallers {
    /// The started workflow task of each workflow.
    taken: BTreeMap<(usize, WorkflowKey), TaskClaim>,
    /// The workflows whose worker has sent a workflow task heartbeat. The worker still has their updates.
    heartbeating: BTreeSet<(usize, WorkflowKey)>,
    /// Whether a handover has held writes back.
    was_held: bool,
}

impl Rule for WaitingCallers {
    fn invariant(&self) -> &'static str {
        "no caller waits without a reason"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Emitted(Output::Reply(id, reply)) => match (context.past.pending.get(id), &**reply) {
                (Some(pending), Ok(response)) => self.on_response(context, &pending.request, response),
                (Some(PendingRequest { request, .. }), Err(Failure::NotFound(_)))
                    if matches!(request.call, Call::PollUpdate(_)) =>
                {
                    let is_here = context.here().run(&request.workflow, request.run).is_some_and(|run| run.is_open());
                    require(
                        !is_here || context.is_active(request.workflow.namespace),
                        "a standby does not report an update as not found",
                    )
                }
                _ => Ok(()),
            },
            ClusterEvent::NamespaceChanged => {
                self.was_held |= context.here().records.values().any(|it| it.replication_state.pause().is_some());
                Ok(())
            }
            ClusterEvent::Idle if context.is_healthy() => context
                .past
                .pending
                .values()
                .filter(|pending| pending.at == context.at)
                .try_for_each(|pending| self.check(context, pending)),
            ClusterEvent::Idle => check_gate(context),
            _ => Ok(()),
        }
    }
}

impl WaitingCallers {
    fn on_response(&mut self, context: Context<'_>, request: &Request, response: &Response) -> Verdict {
        let key = (context.at, request.workflow.clone());
        if let Call::CompleteWorkflowTask(claim, _) | Call::FailWorkflowTask(claim, _) = &request.call {
            // The response may have waited for a synchronous replica until a worker had the next task.
            self.taken.retain(|of, task| *of != key || task != claim);
            let is_heartbeat =
                matches!(&request.call, Call::CompleteWorkflowTask(_, it) if it.force_create_new_workflow_task);
            _ = if is_heartbeat { self.heartbeating.insert(key.clone()) } else { self.heartbeating.remove(&key) };
        }
        let Some(task) = task_of(response) else { return Ok(()) };
        let is_heartbeating = self.heartbeating.contains(&key);
        let earlier = self.taken.insert(key, task.claim.clone());
        let Some(run) = context.here().state(&task.view.run).filter(|_| matches!(response, Response::WorkflowTask(_)))
        else {
            return Ok(());
        };
        // A task may have waited for a synchronous replica to confirm it. It then lacks the updates that arrived
        // meanwhile.
        let is_late = context.here().records.values().any(|record| record.sync_replica.is_some());
        if is_heartbeating
            || is_late
            || self.was_held
            || earlier.as_ref() == Some(&task.claim)
            || context.past.had(&[Disturbance::ChannelFault])
        {
            return Ok(());
        }
        for pending in
            context.past.pending.values().filter(|it| it.at == context.at && it.request.workflow == request.workflow)
        {
            if let Some(update) = update_of(&pending.request.call).filter(|update| run.updates.get(update).is_none()) {
                let is_it =
                    |message: &&proto::temporal::api::protocol::v1::Message| message.protocol_instance_id == update;
                let message = task.messages.iter().find(is_it).ok_or("a task omits a pending update")?;
                let before_start =
                    proto::temporal::api::protocol::v1::message::SequencingId::EventId(task.claim.started.0 - 1);
                require(
                    message.body.is_some() && message.sequencing_id == Some(before_start),
                    "an update has its sequencing id in the task",
                )?;
            }
            if let Call::Query { query, .. } = &pending.request.call {
                require(
                    task.queries.values().any(|it| Some(it) == query.query.as_ref()),
                    "a task carries the pending query",
                )?;
            }
        }
        Ok(())
    }

    fn check(&self, context: Context<'_>, pending: &PendingRequest) -> Verdict {
        let (here, Request { workflow, call, .. }) = (context.here(), &pending.request);
        let (record, waited) = (here.records.get(&workflow.namespace), context.testbed.now.since(pending.time));
        if context.past.had(&[Disturbance::ChannelFault]) && waited < Duration::from_secs(6) {
            return Ok(());
        }
        // A response waits up to five seconds for a synchronous replica to confirm it, and a started task a minute.
        if let Some(replica) = record.and_then(|record| record.sync_replica.as_ref()) {
            let is_refused = matches!(call, Call::Signal(_)) && pending.before.is_none() && pending.commits == 0;
            let is_read_only = matches!(call, Call::View | Call::Describe);
            let is_held = record.is_some_and(|record| record.replication_state.pause().is_some());
            let has_everything = is_caught_up(context, 100)
                && record.is_some_and(|record| record.is_on(replica))
                && simulations::trace::number(replica.as_str())
                    .is_some_and(|to| context.testbed.are_linked(context.at, to));
            require(
                !is_refused && !is_read_only || is_held || !has_everything,
                "a call that wrote nothing waits only while the synchronous replica may lack a write",
            )?;
            let is_poll = matches!(call, Call::StartWorkflowTask { .. } | Call::StartActivity { .. });
            return require(
                waited < Duration::from_secs(if is_poll { 64 } else { 9 }) || call.may_wait(),
                "a caller is notified when the synchronous replica does not respond",
            );
        }
        if context.writable_namespace(workflow.namespace).is_none() {
            let is_held = record.is_some_and(|record| context.pause(record.id).is_some() || record.is_removed());
            return require(
                is_held && (waited <= Duration::from_secs(3) || call.may_wait()),
                "a cluster that is not active redirects callers",
            );
        }
        require(call.may_wait(), "only updates and queries wait")?;
        let Some(run) = here.run(workflow, target_run(&pending.request)).filter(|run| run.is_open()) else {
            return Err("its run is closed".into());
        };
        check_query(context, pending, run)?;
        let is_failing = pending.time == context.testbed.now
            && pending.commits == 0
            && run.workflow_task.pending.as_ref().is_some_and(|task| FAILING_ATTEMPT <= task.attempt);
        require(!is_failing || !matches!(call, Call::Query { .. }), "no query waits for a task that keeps failing")?;
        let known = match call {
            Call::PollUpdate(poll) => {
                poll.update_ref.as_ref().and_then(|it| run.updates.get(&it.update_id)).map(|it| (it, poll.wait_policy))
            }
            Call::Update(it) | Call::UpdateWithStart(_, it) => {
                update_of(call).and_then(|update| run.updates.get(update)).map(|update| (update, it.wait_policy))
            }
            _ => None,
        };
        match known
            .map(|(update, policy)| (&update.progress, policy.unwrap_or_default().lifecycle_stage().as_str_name()))
        {
            Some((Progress::Completed { .. }, _)) => Err("its update has an outcome".into()),
            Some((Progress::Accepted, stage)) => require(stage.ends_with("COMPLETED"), "it waits for the outcome"),
            _ => {
                let is_offered =
                    here.offers.values().any(|it| it.run == run.run && !matches!(it.queue, DispatchQueue::Activity(_)));
                let is_taken = self
                    .taken
                    .get(&(context.at, workflow.clone()))
                    .is_some_and(|task| context.testbed.now < task.started_time + run.execution.start.task_timeout());
                let is_stored =
                    run.workflow_task.pending.is_some() || run.execution.backoff_pending || run.pause().is_some();
                // The testbed drops an offer when a worker polls, even if a handover then rejects that worker.
                require(
                    is_offered
                        || is_taken
                        || is_stored
                        || self.was_held
                        || context.testbed.settings.routing != Default::default(),
                    "a worker will receive it",
                )
            }
        }
    }
}

/// While only streams are held, a caller waits only in a promoted cluster, and only for a connected peer.
fn check_gate(context: Context<'_>) -> Verdict {
    let here = context.here();
    let stores = ["branches", "fetches", "queues", "range", "workflows", "writes"];
    if context.past.intercepted(&stores) || !here.shard.is_ready() || here.shard.is_recovering() {
        return Ok(());
    }
    let pending = context.past.pending.values().filter(|it| it.at == context.at && !it.request.call.may_wait());
    let records = pending.filter_map(|it| here.records.get(&it.request.workflow.namespace));
    let mut plain = records.filter(|it| it.sync_replica.is_none() && it.replication_state.pause().is_none());
    require(
        plain.all(|record| context.is_active(record.id) && !context.testbed.peers(context.at).is_empty()),
        "a caller waits only for a connected peer",
    )
}

/// Only one query of a run waits for a workflow task, and only if that task is due before the query's deadline.
fn check_query(context: Context<'_>, pending: &PendingRequest, run: &MutableState) -> Verdict {
    let Call::Query { deadline, .. } = pending.request.call else { return Ok(()) };
    let is_late =
        run.execution.backoff_pending && run.workflow_task.pending.is_none() && deadline < run.execution_time();
    require(!is_late || 0 < pending.commits, "a query waits only for a task that comes in time")?;
    let others =
        context.past.pending.values().filter(|it| it.at == context.at && it.request.workflow == run.run.workflow);
    require(others.filter(|it| matches!(it.request.call, Call::Query { .. })).count() == 1, "one query waits")
}

/// From this attempt on, a workflow task counts as failing.
const FAILING_ATTEMPT: i32 = 3;
