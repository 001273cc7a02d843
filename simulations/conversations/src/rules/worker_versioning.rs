//! An operator can pin a run to a worker version that polls its task queue. A pinned run is notified once of each newer
//! version.
#![allow(deprecated, reason = "callers still use the older fields of an override")]

use proto::temporal::api::{
    command::v1::command::Attributes as C,
    deployment::v1::WorkerDeploymentVersion,
    enums::v1::{TaskQueueType, VersioningBehavior as Behavior},
    history::v1::history_event::Attributes as E,
    workflow::v1::{VersioningOverride, versioning_override::Override},
};
use replicator::{
    ids::EventId,
    io::{Call, Failure, Response},
    routing::{Affinity, Routing, Version},
    workflow::MutableState,
};
use simulations::checkers::{
    Exchange, is_ordinary, is_refused_for,
    verdict::{Verdict, require, same},
};

use super::{ClusterEvent, Context, Disturbance, Rule};
use crate::testbed::FIRST_NAMESPACE;

pub(super) struct WorkerVersioning;

impl Rule for WorkerVersioning {
    fn invariant(&self) -> &'static str {
        "a run is on the expected worker version"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        // The testbed has settings only for its first namespace.
        let is_routed = |run: &&MutableState| is_ordinary(run) && run.run.workflow.namespace == FIRST_NAMESPACE;
        match *observed {
            ClusterEvent::Replied(exchange) if exchange.is_isolated && exchange.context.is_surely_active => {
                let before = exchange.before.filter(is_routed).filter(|run| run.local.buffered.is_empty());
                before
                    .zip(exchange.after)
                    .map_or(Ok(()), |(before, after)| check_call(context, exchange, before, after))
            }
            ClusterEvent::Committed(transaction, before) if !context.past.had(&[Disturbance::ChannelFault]) => {
                let own =
                    context.written(transaction, before).filter(|(_, run)| context.has_decided(transaction, &run.run));
                own.filter(|(_, run)| is_routed(run) && run.execution.versioning.is_some())
                    .try_for_each(|(old, run)| check_notified(context, old, run))
            }
            _ => Ok(()),
        }
    }
}

fn routing(context: Context<'_>) -> Routing {
    Routing::new(context.testbed.settings.routing.clone())
}

/// The version that an override in the newest form names.
fn override_version(given: &VersioningOverride) -> Option<&WorkerDeploymentVersion> {
    match given.r#override.as_ref()? {
        Override::Pinned(it) => it.version.as_ref(),
        Override::OneTime(it) => it.target_deployment_version.as_ref(),
        Override::AutoUpgrade(_) => None,
    }
}

/// For an override that names a version: whether the override is valid, and whether that version polls `queue`.
fn validate_override(context: Context<'_>, given: &VersioningOverride, queue: &str) -> Option<(bool, bool)> {
    let version = override_version(given)?;
    let has_behavior = !matches!(&given.r#override, Some(Override::Pinned(it)) if it.behavior == 0);
    let has_names = !version.build_id.is_empty() && !version.deployment_name.is_empty();
    let polls = routing(context).polls(&version.into(), TaskQueueType::Workflow, queue);
    Some((has_behavior && has_names && !version.deployment_name.contains([':', '.']), polls))
}

fn check_call(context: Context<'_>, exchange: &Exchange<'_>, before: &MutableState, after: &MutableState) -> Verdict {
    let queue = before.execution.start.task_queue();
    match (exchange.call, exchange.reply) {
        (Call::UpdateOptions(request), reply) if before.is_open() => {
            let is_whole = request.update_mask.as_ref().is_some_and(|mask| mask.paths == ["versioning_override"]);
            let given = request.workflow_execution_options.as_ref().and_then(|it| it.versioning_override.as_ref());
            // The change may exceed the run's history limits.
            let Some(given) = given.filter(|_| is_whole && !is_refused_for(reply, "Workflow history ")) else {
                return Ok(());
            };
            let Some((is_valid, polls)) = validate_override(context, given, queue) else { return Ok(()) };
            same("whether it is invalid", matches!(reply, Err(Failure::InvalidArgument(_))), !is_valid)?;
            let Ok(Response::Options(shown)) = reply else { return require(!is_valid || !polls, "it is accepted") };
            let is_same = overridden(before).and_then(override_version) == override_version(given);
            require(polls || is_same, "its version polls")?;
            same("its version", shown.versioning_override.as_ref().and_then(override_version), override_version(given))
        }
        (Call::CompleteWorkflowTask(_, completion), reply) => {
            let children = completion.commands.iter().filter_map(|command| match &command.attributes {
                Some(C::StartChildWorkflowExecutionCommandAttributes(it)) => {
                    Some((it, it.versioning_override.as_ref()?))
                }
                _ => None,
            });
            let mut has_unpolled = false;
            for (child, given) in children {
                let own = child.task_queue.as_ref().map(|it| it.name.as_str()).filter(|name| !name.is_empty());
                let is_same_namespace =
                    child.namespace.is_empty() || child.namespace == context.here().records[&FIRST_NAMESPACE].name;
                has_unpolled |= is_same_namespace
                    && validate_override(context, given, own.unwrap_or(queue)).is_none_or(|(_, polls)| !polls);
                let mut events = context.events(after, before.next_event_id());
                let is_kept = events.any(|event| {
                    matches!(&event.attributes, Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(it))
                        if it.workflow_id == child.workflow_id && it.versioning_override.is_some())
                });
                require(is_kept || reply.is_err(), "a child has its override")?;
            }
            require(has_unpolled || !is_refused_for(reply, "has polled"), "no worker of a child's version polls")
        }
        _ => Ok(()),
    }
}

fn overridden(run: &MutableState) -> Option<&VersioningOverride> {
    run.execution.versioning.as_ref()?.overridden.as_ref()
}

fn check_notified(context: Context<'_>, old: Option<&MutableState>, run: &MutableState) -> Verdict {
    let (routing, start) = (routing(context), &run.execution.start);
    let Some(old) = old else {
        let upgrade = start.attributes.inherited_auto_upgrade_info.as_ref();
        let upgrade = upgrade.filter(|_| start.attributes.attempt == 1 && run.lineage.resets().is_empty());
        return upgrade.map_or(Ok(()), |it| {
            let deployment =
                it.source_deployment_version.as_ref().and_then(|it| routing.deployment(&it.deployment_name));
            let revision = deployment.and_then(|it| it.routing.as_ref()).map_or(0, |it| it.revision_number);
            same("the revision that it inherits", it.source_deployment_revision_number, revision)
        });
    };
    let starts = context.events(run, EventId::FIRST).filter_map(|event| match &event.attributes {
        Some(E::WorkflowTaskStartedEventAttributes(it)) => Some((event.event_id, it)),
        _ => None,
    });
    let Some((id, last)) = starts.last().filter(|(id, _)| old.next_event_id().0 <= *id) else { return Ok(()) };
    let has = run.execution.versioning.clone().unwrap_or_default();
    // The task may have started long before it is written.
    if id + 1 < run.next_event_id().0 {
        return Ok(());
    }
    same("whether it was notified of a newer version", has.is_notified, last.target_worker_deployment_version_changed)?;
    let workflow = run.run.workflow.workflow.as_str();
    let target = routing.version_for(TaskQueueType::Workflow, start.task_queue(), workflow, &Affinity::Target);
    let is_other = |version: Option<&WorkerDeploymentVersion>| version.map(Version::from) != target;
    let declined = start.attributes.declined_target_version_upgrade.as_ref();
    let is_behind = has.behavior() == Behavior::Pinned && has.overridden.is_none() && is_other(has.version.as_ref());
    let is_undeclined = declined.is_none_or(|it| is_other(it.deployment_version.as_ref()));
    same(
        "whether its worker is notified of a newer version",
        last.target_worker_deployment_version_changed,
        is_behind && is_undeclined,
    )
}
