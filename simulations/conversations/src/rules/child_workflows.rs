//! A parent is notified when its child closes, and a child when its parent closes, as the parent's history specifies.

use std::collections::BTreeMap;

use proto::temporal::api::{
    enums::v1::ParentClosePolicy as Policy,
    history::v1::{
        HistoryEvent, StartChildWorkflowExecutionInitiatedEventAttributes as Initiated,
        WorkflowExecutionTerminatedEventAttributes as Terminated, history_event::Attributes as E,
    },
};
use replicator::{
    ids::{EventId, NamespaceId, WorkflowKey},
    version::{FailoverVersion, VersionHistoryItem},
    workflow::MutableState,
};
use simulations::checkers::verdict::{Verdict, require};

use super::{ClusterEvent, Context, Disturbance, Rule, fields::Fields, prompt_replication::is_caught_up};

pub(super) struct ChildWorkflows;

impl Rule for ChildWorkflows {
    fn invariant(&self) -> &'static str {
        "parents and children are notified when the other closes"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        // A request without a response is retried after some seconds, so this rule is checked only at the end.
        if !matches!(observed, ClusterEvent::Step("rest", "ends"))
            || !is_caught_up(context, 100)
            || !context.past.deleted.is_empty()
        {
            return Ok(());
        }
        let is_done =
            |run: &MutableState| run.pending_externals.needing_call().next().is_none() && run.local.buffered.is_empty();
        let mut parents =
            context.writable_runs().filter(|run| !run.run.workflow.workflow.as_str().starts_with("temporal-sys-"));
        if context.here().states().all(is_done) { parents.try_for_each(|run| check(context, run)) } else { Ok(()) }
    }
}

fn check(context: Context<'_>, parent: &MutableState) -> Verdict {
    // The children that have started and not closed, each with its first run.
    let mut children: BTreeMap<i64, (&Initiated, &str)> = BTreeMap::new();
    for event in context.events(parent, EventId::FIRST) {
        match &event.attributes {
            Some(E::ChildWorkflowExecutionStartedEventAttributes(it)) => {
                let initiated =
                    context.event(parent, it.initiated_event_id).and_then(|event| event.attributes.as_ref());
                if let (Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(initiated)), Some(run)) =
                    (initiated, &it.workflow_execution)
                {
                    children.insert(it.initiated_event_id, (initiated, &run.run_id));
                }
            }
            _ if children.is_empty() => {}
            _ => {
                let fields = Fields::of_event(event);
                if let Some((_, first_run)) = children.remove(&fields.id("initiated_event_id").unwrap_or_default()) {
                    let is_running = |run: &MutableState| run.is_open() && run.run.run.to_string() == first_run;
                    let had_conflict = context.past.had(&[Disturbance::NamespaceChange, Disturbance::Restore]);
                    require(
                        had_conflict || !context.here().states().any(is_running),
                        "a child is closed when its parent is notified so",
                    )?;
                }
            }
        }
    }
    for (initiated, first_run) in children.into_values() {
        let namespace =
            NamespaceId::parse(&initiated.namespace_id).ok().filter(|id| context.writable_namespace(*id).is_some());
        let child = namespace.and_then(|namespace| {
            context.here().run(&WorkflowKey { namespace, workflow: initiated.workflow_id.as_str().into() }, None)
        });
        // After a conflict, the child that a losing branch started may have won.
        let is_from_losing_branch = |child: &MutableState| {
            let named = child.execution.start.attributes.parent_workflow_execution.as_ref();
            1 < parent.histories.all().len()
                && named.is_some_and(|it| it.run_id == parent.run.run.to_string())
                && !parent.histories.current().versions.contains(initiated_by(child))
        };
        let Some(child) = child
            .filter(|child| child.execution.start.first_run.to_string() == first_run || is_from_losing_branch(child))
        else {
            continue;
        };
        // The run created by a reset adopts the children.
        let was_reset = termination(context, parent).is_some_and(|it| it.identity == "history-resetter");
        match (parent.is_open(), initiated.parent_close_policy()) {
            (true, _) => require(child.is_open(), "a parent knows that its child has closed")?,
            (false, Policy::Terminate) => {
                let is_terminated = !child.is_open() || is_reset_after_termination(context, child);
                require(is_terminated || was_reset, "a child is terminated when its parent closes")?
            }
            (false, Policy::RequestCancel) => {
                let is_cancel_requested =
                    child.execution.cancel_requested.is_some() || child.run.run != child.execution.start.first_run;
                require(
                    !child.is_open() || is_cancel_requested || was_reset,
                    "a child gets a cancellation request when its parent closes",
                )?
            }
            (false, _) => {}
        }
    }
    Ok(())
}

fn termination<'a>(context: Context<'a>, run: &MutableState) -> Option<&'a Terminated> {
    context.events(run, EventId::FIRST).find_map(|event| match &event.attributes {
        Some(E::WorkflowExecutionTerminatedEventAttributes(it)) => Some(it),
        _ => None,
    })
}

/// Whether the parent close policy terminated a run of the child's chain, which an operator then reset.
fn is_reset_after_termination(context: Context<'_>, child: &MutableState) -> bool {
    let chain = || {
        let runs = context.here().states().filter(|run| run.run.workflow == child.run.workflow);
        runs.filter(|run| run.execution.start.first_run == child.execution.start.first_run)
    };
    let is_reset = |event: &HistoryEvent| matches!(&event.attributes, Some(E::WorkflowTaskFailedEventAttributes(it)) if !it.new_run_id.is_empty());
    chain().any(|run| termination(context, run).is_some_and(|it| it.reason == "by parent close policy"))
        && chain().any(|run| context.events(run, EventId::FIRST).any(is_reset))
}

/// The parent's event that initiated a child.
fn initiated_by(child: &MutableState) -> VersionHistoryItem {
    let start = &child.execution.start.attributes;
    let version = FailoverVersion(start.parent_initiated_event_version);
    VersionHistoryItem { event_id: EventId(start.parent_initiated_event_id), version }
}
