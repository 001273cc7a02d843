//! A child references its parent. A child or successor run inherits its worker version as the API specifies.
#![allow(deprecated, reason = "workers may still send `inherit_build_id`")]

use proto::temporal::api::{
    common::v1::WorkflowExecution,
    enums::v1::{
        ContinueAsNewInitiator as Initiator, ContinueAsNewVersioningBehavior as InitialBehavior, TaskQueueType,
        VersioningBehavior as Behavior,
    },
    history::v1::{WorkflowExecutionStartedEventAttributes as Started, history_event::Attributes as E},
    workflow::v1::{ResetPointInfo, VersioningOverride, versioning_override::Override},
};
use replicator::{
    ids::RunId,
    routing::{Routing, Version},
    workflow::MutableState,
};
use simulations::{
    checkers::{
        is_ordinary,
        verdict::{Verdict, same},
    },
    world::is_decided_here,
};

use super::{ClusterEvent, Context, Disturbance, Rule};

pub(super) struct RunInheritance;

impl Rule for RunInheritance {
    fn invariant(&self) -> &'static str {
        "a run inherits from the run that started it"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let ClusterEvent::Committed(transaction, before) = *observed else { return Ok(()) };
        for (old, run) in context.written(transaction, before) {
            if !is_decided_here(context.at, transaction, &run.run) {
                continue;
            }
            let next = run.execution.close().and_then(|close| close.next_run);
            if next.is_some() && old.is_none_or(MutableState::is_open) {
                let next = context
                    .here()
                    .run(&run.run.workflow, next)
                    .ok_or("the successor run that it names has not started")?;
                check_next(context, run, next)?;
            }
            if old.is_none() && run.lineage.resets().is_empty() {
                check_started(context, run)?;
            }
        }
        Ok(())
    }
}

fn check_started(context: Context<'_>, run: &MutableState) -> Verdict {
    let start = &run.execution.start.attributes;
    let is_first = start.continued_execution_run_id.is_empty();
    let parent = start.parent_workflow_execution.as_ref().and_then(|parent| RunId::parse(&parent.run_id).ok());
    let parent = parent.filter(|_| is_first).and_then(|id| context.here().states().find(|run| run.run.run == id));
    parent.map_or(Ok(()), |parent| check_child(context, parent, run))
}

fn check_child(context: Context<'_>, parent: &MutableState, child: &MutableState) -> Verdict {
    let (start, workflow) = (&child.execution.start.attributes, &parent.run.workflow);
    same("its parent's namespace", &start.parent_workflow_namespace_id, &workflow.namespace.to_string())?;
    // The parent may since have switched to another branch or version.
    if context.past.had(&[Disturbance::Partition, Disturbance::ChannelFault, Disturbance::NamespaceChange])
        || parent.local.reset_run.is_some()
    {
        return Ok(());
    }
    let itself = WorkflowExecution { workflow_id: workflow.workflow.to_string(), run_id: parent.run.run.to_string() };
    let root = parent.execution.start.attributes.root_workflow_execution.clone().unwrap_or(itself);
    same("its root", &start.root_workflow_execution, &Some(root))?;
    let event = context.event(parent, start.parent_initiated_event_id).ok_or("its parent has no such event")?;
    let Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(initiated)) = &event.attributes else {
        return Err("it names an event that starts no child".into());
    };
    same("the version of that event", start.parent_initiated_event_version, event.version)?;
    if workflow.namespace != child.run.workflow.namespace {
        return same("what it inherits from another namespace", Inherited::of(start).pinned, None);
    }
    let mut expected =
        Inherited::from(context, parent, start, initiated.inherit_build_id, InitialBehavior::Unspecified);
    expected.is_overridden = initiated.versioning_override.is_some() || expected.is_overridden;
    same("what it inherits", Inherited::of(start), expected)
}

fn check_next(context: Context<'_>, run: &MutableState, next: &MutableState) -> Verdict {
    let (old, start) = (&run.execution.start.attributes, &next.execution.start.attributes);
    if !is_ordinary(run) {
        let options = |it: &Started| (it.workflow_type.clone(), it.task_queue.clone(), it.workflow_task_timeout);
        return same("its options", (options(start), start.attempt), (options(old), 1));
    }
    let (now, record) = (context.testbed.now, context.here().records.get(&run.run.workflow.namespace));
    if let Some(record) = record.filter(|_| !context.past.had(&[Disturbance::ChannelFault])) {
        let end = Some((now + record.retention).into());
        let passed = |point: ResetPointInfo| ResetPointInfo { expire_time: point.expire_time.or(end), ..point };
        same(
            "its auto-reset points",
            start.prev_auto_reset_points.clone().unwrap_or_default().points,
            run.reset_points().into_iter().map(passed).collect(),
        )?;
    }
    let end = run.execution.close().and_then(|close| context.event(run, close.event.0)?.attributes.as_ref());
    let is_overridden = run.execution.versioning.as_ref().is_some_and(|it| it.overridden.is_some());
    let expected = match (end, start.initiator()) {
        (Some(E::WorkflowExecutionContinuedAsNewEventAttributes(end)), _) => {
            Inherited::from(context, run, start, end.inherit_build_id, end.initial_versioning_behavior())
        }
        (_, Initiator::Retry) => Inherited { is_overridden, ..Inherited::of(old) },
        _ => Inherited { is_overridden, build: old.inherited_build_id.clone(), ..Inherited::default() },
    };
    same("what it inherits", Inherited::of(start), expected)?;
    let was_notified = run.execution.versioning.as_ref().is_some_and(|it| it.is_notified);
    let declines =
        old.declined_target_version_upgrade.is_some() || was_notified && start.initiator() != Initiator::Retry;
    same(
        "whether it has declined a newer version",
        start.declined_target_version_upgrade.is_some(),
        declines && start.inherited_pinned_version.is_some(),
    )
}

/// The worker versioning recorded in a run's first event.
#[derive(Debug, Default, PartialEq)]
struct Inherited {
    pinned: Option<Version>,
    /// The version from which the run auto-upgrades.
    upgrades: Option<(Version, InitialBehavior)>,
    is_overridden: bool,
    build: String,
}

impl Inherited {
    fn of(start: &Started) -> Self {
        let upgrades = start.inherited_auto_upgrade_info.as_ref().and_then(|it| {
            Some((it.source_deployment_version.as_ref()?.into(), it.continue_as_new_initial_versioning_behavior()))
        });
        Self {
            pinned: start.inherited_pinned_version.as_ref().map(Version::from),
            upgrades,
            is_overridden: start.versioning_override.is_some(),
            build: start.inherited_build_id.clone(),
        }
    }

    /// A version is inherited only if its workers poll the new run's task queue. Only a pinning override is inherited.
    fn from(
        context: Context<'_>,
        run: &MutableState,
        successor: &Started,
        inherits_build: bool,
        initial_behavior: InitialBehavior,
    ) -> Self {
        let Some(has) = &run.execution.versioning else { return Self::default() };
        let nothing =
            Self { build: if inherits_build { has.build_id.clone() } else { String::new() }, ..Self::default() };
        let given = has.overridden.as_ref().and_then(|given: &VersioningOverride| given.r#override.as_ref());
        let (is_pinned, version) = match given {
            Some(Override::Pinned(it)) => (true, it.version.as_ref()),
            Some(Override::AutoUpgrade(_)) => (false, None),
            Some(Override::OneTime(it)) => (has.behavior() == Behavior::Pinned, it.target_deployment_version.as_ref()),
            None => (has.behavior() == Behavior::Pinned, None),
        };
        let queue = successor.task_queue.as_ref().map_or("", |queue| &queue.name);
        let polls = |version: &Version| {
            queue == run.execution.start.task_queue()
                || Routing::new(context.testbed.settings.routing.clone()).polls(version, TaskQueueType::Workflow, queue)
        };
        let Some(version) = version.or(has.version.as_ref()).map(Version::from).filter(polls) else { return nothing };
        let is_overridden = matches!(given, Some(Override::Pinned(_)));
        match is_pinned && initial_behavior == InitialBehavior::Unspecified {
            true => Self { pinned: Some(version), is_overridden, ..nothing },
            false => Self { upgrades: Some((version, initial_behavior)), is_overridden, ..nothing },
        }
    }
}
