//! A child that only a losing branch or run initiated does not keep running against its parent close policy. The
//! surviving parent may adopt it, and the policy then applies when that parent closes. Nor does the child of a surviving parent that
//! has closed.

use std::time::Duration;

use proto::temporal::api::{enums::v1::ParentClosePolicy, history::v1::history_event::Attributes as E};
use replicator::{
    divergence::Origin,
    history::event::{ExternalEvent, external_event},
    ids::{EventId, NamespaceId, RunId, WorkflowKey},
    time::Timestamp,
    version::FailoverVersion,
};

use super::{
    Checker, Finding, Observation,
    replay::time,
    workflows::{History, Run, Workflow, Workflows},
};
use crate::{
    exemption::{Exemption, Exemptions},
    plan::{BEGIN, Plan},
};

/// Finds the children that ran on until they ended by themselves.
pub(super) struct OrphansAreClosed {
    healed: Timestamp,
    /// The cluster that stands for Temporal.
    temporal: Option<usize>,
}

impl OrphansAreClosed {
    pub(super) fn new(plan: &Plan) -> Self {
        Self { healed: BEGIN + plan.duration, temporal: plan.temporal.map(|it| it.cluster) }
    }

    fn check(
        &self,
        (parent, initiated): (&Workflow<'_>, Origin),
        (child, first): (&Workflow<'_>, &Run<'_>),
        exemptions: &mut Exemptions,
    ) -> Result<(), Finding> {
        let policy_in = |history: History<'_>| {
            history.events().find_map(|event| match &event.attributes {
                Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(it))
                    if history.origin(event) == initiated =>
                {
                    Some(it.parent_close_policy())
                }
                _ => None,
            })
        };
        let written = Vec::from_iter(parent.histories().filter(|history| policy_in(*history).is_some()));
        let is_abandoned = written.iter().any(|history| policy_in(*history) == Some(ParentClosePolicy::Abandon));
        if is_abandoned {
            return Ok(());
        }
        let initiators = Vec::from_iter(parent.surviving().filter(|history| policy_in(*history).is_some()));
        if !initiators.is_empty() {
            // The policy does not apply to a child whose close the parent has seen, even if a restore has undone that close.
            let is_close_lost =
                child.has_lost_data() && initiators.iter().any(|it| has_seen_close(*it, initiated.event));
            let result = self.check_policy(&initiators, (child, first));
            return exemptions.excuse(result, is_close_lost, Exemption::OnlyCopyLost);
        }
        let adopters = Vec::from_iter(parent.surviving().filter(|history| has_started(*history, &child.key)));
        let due =
            adopters.iter().copied().map(end_time).fold(self.healed.max(first.state().execution.start.time), Ord::max);
        let unopposed = written.iter().filter(|history| parent.has_ended_unopposed(**history));
        if adopters.iter().chain(unopposed).any(is_reset) || end_time(child.last_successor(first)) < due + GRACE {
            return Ok(());
        }
        let text = format!("it kept running, and {initiated:?} of {} has lost", parent.key.workflow);
        let is_erased_early = parent.runs.get(&initiated.run).is_some_and(|run| {
            // Replicas are in the order of their erasure.
            run.entry.removed.is_some()
                && Some(run.replicas[0].cluster) == self.temporal
                && (run.entry.arrived.len() == 1
                    || run.replicas.iter().any(|it| it.state.histories.containing(initiated.item()).is_none()))
        });
        let result =
            exemptions.excuse(Err(Finding::of(first.key(), text)), is_erased_early, Exemption::ErasedByTemporal);
        // Only the initiated event has the policy.
        exemptions.excuse(result, written.is_empty() && parent.has_lost_data(), Exemption::OnlyCopyLost)
    }

    /// `initiators`: the surviving histories that have the event which initiated the child.
    fn check_policy(
        &self,
        initiators: &[History<'_>],
        (child, first): (&Workflow<'_>, &Run<'_>),
    ) -> Result<(), Finding> {
        let closed = initiators.iter().copied().map(end_time).max().unwrap_or_default();
        let due = closed.max(self.healed).max(first.state().execution.start.time);
        let is_parent_closed = initiators.iter().all(|history| history.end().is_some() && !is_reset(history));
        if !is_parent_closed || end_time(child.last_successor(first)) < due + GRACE {
            return Ok(());
        }
        Err(Finding::of(first.key(), format!("it kept running, although its parent closed at {closed:?}")))
    }
}

impl Checker for OrphansAreClosed {
    fn invariant(&self) -> &'static str {
        "the child of a losing branch is closed by its parent close policy"
    }

    fn observe(&mut self, _: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        for child in workflows.values() {
            for first in child.runs.values().filter(|run| run.first_run() == run.id()) {
                let Some((key, initiated)) = initiation(first) else { continue };
                let Some(parent) = workflows.get(&key) else { continue };
                self.check((parent, initiated), (child, first), exemptions)?;
            }
        }
        Ok(())
    }
}

/// The parent of a run, and the event that initiated the run.
fn initiation(run: &Run<'_>) -> Option<(WorkflowKey, Origin)> {
    let start = &run.state().execution.start.attributes;
    let parent = start.parent_workflow_execution.as_ref()?;
    let namespace = NamespaceId::parse(&start.parent_workflow_namespace_id).ok()?;
    let initiated = Origin {
        run: RunId::parse(&parent.run_id).ok()?,
        event: EventId(start.parent_initiated_event_id),
        version: FailoverVersion(start.parent_initiated_event_version),
    };
    Some((WorkflowKey { namespace, workflow: parent.workflow_id.as_str().into() }, initiated))
}

/// Whether a history records the start of a child with this workflow id.
fn has_started(history: History<'_>, child: &WorkflowKey) -> bool {
    history.events().any(|event| {
        matches!(&event.attributes, Some(E::ChildWorkflowExecutionStartedEventAttributes(it))
        if it.workflow_execution.as_ref().is_some_and(|it| it.workflow_id == child.workflow.as_str()))
    })
}

/// Whether a history records the close of the child that an event initiated.
fn has_seen_close(history: History<'_>, initiated: EventId) -> bool {
    let mut attributes = history.events().filter_map(|event| event.attributes.as_ref());
    attributes.any(|it| external_event(it) == Some((initiated, ExternalEvent::ChildClosed)))
}

/// The children of a run that was reset keep running.
fn is_reset(history: &History<'_>) -> bool {
    matches!(history.end(), Some(E::WorkflowExecutionTerminatedEventAttributes(it)) if it.identity == RESETTER)
}

fn end_time(history: History<'_>) -> Timestamp {
    history.events().next_back().map_or(Timestamp::ZERO, time)
}

/// The identity with which a reset terminates a run.
const RESETTER: &str = "history-resetter";
/// How long the clusters may take to close an orphan. Retries of earlier failures may be a minute apart.
const GRACE: Duration = Duration::from_secs(75);
