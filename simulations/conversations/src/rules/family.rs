//! A parent is notified when its child closes, and a child when its parent closes, as the parent's history specifies.

use std::collections::BTreeMap;

use proto::temporal::api::{
    enums::v1::ParentClosePolicy as Policy,
    history::v1::{StartChildWorkflowExecutionInitiatedEventAttributes as Wanted, history_event::Attributes as E},
};
use replicator::{
    ids::{EventId, NamespaceId, WorkflowKey},
    version::{FailoverVersion, VersionHistoryItem},
    workflow::MutableState,
};
use simulations::checkers::verdict::{Verdict, require};

use super::{Moment, Rule, Scene, Trouble, fields::Fields, peers::is_level};

pub(super) struct Family;

impl Rule for Family {
    fn promise(&self) -> &'static str {
        "parents and children are notified when the other closes"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        // A request without a response is retried after some seconds, so this rule is checked only at the end.
        if !matches!(moment, Moment::Step("rest", "ends")) || !is_level(scene, 100) || !scene.past.deleted.is_empty() {
            return Ok(());
        }
        let is_done = |run: &MutableState| run.ties.wanting().next().is_none() && run.local.buffered.is_empty();
        let mut parents =
            scene.decided().filter(|run| !run.run.workflow.workflow.as_str().starts_with("temporal-sys-"));
        if scene.here().states().all(is_done) { parents.try_for_each(|run| check(scene, run)) } else { Ok(()) }
    }
}

fn check(scene: Scene<'_>, parent: &MutableState) -> Verdict {
    // The children that have started and not closed, each with its first run.
    let mut children: BTreeMap<i64, (&Wanted, &str)> = BTreeMap::new();
    for event in scene.events(parent, EventId::FIRST) {
        match &event.attributes {
            Some(E::ChildWorkflowExecutionStartedEventAttributes(it)) => {
                let wanted = scene.event(parent, it.initiated_event_id).and_then(|event| event.attributes.as_ref());
                if let (Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(wanted)), Some(run)) =
                    (wanted, &it.workflow_execution)
                {
                    children.insert(it.initiated_event_id, (wanted, &run.run_id));
                }
            }
            _ if children.is_empty() => {}
            _ => {
                let fields = Fields::of_event(event);
                if let Some((_, first_run)) = children.remove(&fields.id("initiated_event_id").unwrap_or_default()) {
                    let is_running = |run: &MutableState| run.is_open() && run.run.run.to_string() == first_run;
                    let had_conflict = scene.past.had(&[Trouble::Change, Trouble::Restore]);
                    require(
                        had_conflict || !scene.here().states().any(is_running),
                        "a child is closed when its parent is notified so",
                    )?;
                }
            }
        }
    }
    for (wanted, first_run) in children.into_values() {
        let namespace = NamespaceId::parse(&wanted.namespace_id).ok().filter(|id| scene.deciding(*id).is_some());
        let child = namespace.and_then(|namespace| {
            scene.here().run(&WorkflowKey { namespace, workflow: wanted.workflow_id.as_str().into() }, None)
        });
        // After a conflict, the child that a losing branch started may have won.
        let is_twin = |child: &MutableState| {
            let named = child.execution.start.attributes.parent_workflow_execution.as_ref();
            1 < parent.histories.all().len()
                && named.is_some_and(|it| it.run_id == parent.run.run.to_string())
                && !parent.histories.current().versions.contains(begun(child))
        };
        let Some(child) =
            child.filter(|child| child.execution.start.first_run.to_string() == first_run || is_twin(child))
        else {
            continue;
        };
        // The run created by a reset adopts the children.
        let was_reset = scene.events(parent, EventId::FIRST).any(|event| {
            matches!(&event.attributes, Some(E::WorkflowExecutionTerminatedEventAttributes(it))
            if it.identity == "history-resetter")
        });
        match (parent.is_open(), wanted.parent_close_policy()) {
            (true, _) => require(child.is_open(), "a parent knows that its child has closed")?,
            (false, Policy::Terminate) => {
                require(!child.is_open() || was_reset, "a child is terminated when its parent closes")?
            }
            (false, Policy::RequestCancel) => {
                let is_asked =
                    child.execution.cancel_requested.is_some() || child.run.run != child.execution.start.first_run;
                require(
                    !child.is_open() || is_asked || was_reset,
                    "a child gets a cancellation request when its parent closes",
                )?
            }
            (false, _) => {}
        }
    }
    Ok(())
}

/// The parent's event that initiated a child.
fn begun(child: &MutableState) -> VersionHistoryItem {
    let start = &child.execution.start.attributes;
    let version = FailoverVersion(start.parent_initiated_event_version);
    VersionHistoryItem { event_id: EventId(start.parent_initiated_event_id), version }
}
