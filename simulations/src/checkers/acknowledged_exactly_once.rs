//! Every acknowledged write is present and took effect once: nothing is lost without a report, and nothing is
//! duplicated.
//!
//! An acknowledged event stays in its run for as long as the run is retained, if only on a losing branch. For a signal
//! or an update that is not enough: it must appear once in the workflow's surviving history, wherever its caller or a
//! failover took it, or the conflict report must name it as discarded.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use proto::temporal::api::history::v1::{self as wire, HistoryEvent, history_event::Attributes};
use replicator::{
    activity,
    divergence::Origin,
    history::event::delivered_update_id,
    ids::{RunId, WorkflowKey},
    task::{HistoryTask, TaskKind},
    workflow::MutableState,
};

use super::{
    Checker, Fact, Finding, Observation,
    api_conformance::has_inherited_signal,
    is_ordinary,
    lost_writes::LostWrites,
    replay::history,
    verdict::{Verdict, require},
    workflows::{History, Run, Workflow, Workflows},
};
use crate::{
    exemption::{Exemption, Exemptions, first_applicable},
    program::{Extra, Program},
    world::INCREMENT,
};

/// Collects all acknowledgements.
pub(super) struct AcknowledgedExactlyOnce {
    /// The cluster that stands for Temporal, which does not know what a chain has consumed.
    temporal: Option<usize>,
    facts: Vec<Fact>,
    lost: LostWrites,
    /// The buffered signals that a conflict report has as discarded, by request id.
    discarded: BTreeSet<(WorkflowKey, String)>,
}

impl AcknowledgedExactlyOnce {
    pub(super) fn new(temporal: Option<usize>) -> Self {
        Self { temporal, facts: Vec::new(), lost: LostWrites::default(), discarded: BTreeSet::new() }
    }

    /// No cluster writes or buffers an input twice, not even on a branch that will lose.
    fn check_written(&self, run: &MutableState, events: &[&HistoryEvent], exemptions: &mut Exemptions) -> Verdict {
        let (mut origins, mut signals) = (BTreeSet::new(), BTreeSet::new());
        for event in events.iter().copied().chain(&run.local.buffered) {
            let is_new = Origin::from_links(event).is_none_or(|origin| origins.insert(origin));
            require(is_new, "a run gets an input once")?;
            if let Some(Input::Signal(id)) = input_of(event) {
                require(signals.insert(id), "a run has a signal once")?;
                let is_repeated = has_inherited_signal(run, id);
                require(!is_repeated || self.is_written_by_temporal(event), "a chain has a signal once")?;
                exemptions.hit_if(is_repeated, Exemption::InputRepeatedWithTemporal);
            }
        }
        Ok(())
    }

    fn is_written_by_temporal(&self, event: &HistoryEvent) -> bool {
        let writer = usize::try_from(event.version % INCREMENT - 1).ok();
        self.temporal.is_some() && writer == self.temporal
    }

    fn note_discarded(&mut self, task: &HistoryTask) {
        let TaskKind::ExpiredBranch(record) = task.kind.unwrapped() else { return };
        let events = wire::History::decode(record.salvaged.clone()).unwrap_or_default().events;
        let signals = events.iter().filter(|event| event.event_id == 0).filter_map(input_of);
        self.discarded
            .extend(signals.map(|(Input::Signal(id) | Input::Update(id))| (task.run.workflow.clone(), id.into())));
    }

    /// No input of a chain occurs twice. Worlds are too small to exceed the bounds of a chain's record.
    fn check_chain(&self, chain: &[History<'_>], exemptions: &mut Exemptions) -> Result<(), Finding> {
        let mut origins = BTreeSet::new();
        let mut inputs: BTreeMap<Input<'_>, (RunId, i64, bool)> = BTreeMap::new();
        for history in chain {
            let mut admitted = BTreeSet::new();
            for (event, input) in history.events().filter_map(|event| Some((event, input_of(event)?))) {
                let twice = |place| Finding::of(history.run.key(), format!("{place} has {input:?} twice"));
                if matches!(event.attributes, Some(Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(_))) {
                    admitted.insert(input);
                } else if admitted.remove(&input) {
                    continue;
                }
                let origin = history.origin(event);
                if !origins.insert(origin) {
                    return Err(twice("by its origin, the surviving chain"));
                }
                let is_copy = Origin::from_links(event).is_some();
                let is_executed_copy = is_copy && is_executed(*history, input) && history.run.entry.removed.is_none();
                let earlier = inputs.insert(input, (history.run.id(), event.version, is_executed_copy));
                let Some((run, version, follows_copy)) = earlier else { continue };
                if run == history.run.id() {
                    return Err(twice("the run"));
                }
                // A caller's update id is one of its run. The copy of a conflict must not add to the winner's own, nor
                // a retry to a copy.
                let is_concurrent = if is_copy { origin.version.0 < version } else { follows_copy };
                let exemption = first_applicable([
                    (matches!(input, Input::Update(_)) && !is_concurrent, Exemption::UpdateRepeatedInLaterRun),
                    (self.temporal.is_some(), Exemption::InputRepeatedWithTemporal),
                ]);
                exemptions.hit(exemption.ok_or_else(|| twice("the surviving chain"))?);
            }
        }
        Ok(())
    }
}

impl Checker for AcknowledgedExactlyOnce {
    fn invariant(&self) -> &'static str {
        "every acknowledged write is present exactly once"
    }

    fn observe(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::Removing { cluster, state, store } => self.lost.on_erasing(*cluster, state, store),
            Observation::Restoring { cluster, lost, others } => self.lost.on_restoring(*cluster, lost, others),
            Observation::Committed { transaction, runs, store, .. } => {
                transaction.tasks.iter().for_each(|task| self.note_discarded(task));
                for run in runs.iter().filter(|run| is_ordinary(run) && !run.local.buffered.is_empty()) {
                    self.check_written(run, &history(run, store), exemptions)
                        .map_err(|text| Finding::of(&run.run, text))?;
                }
            }
            Observation::Decided { after, replay, .. } => {
                self.check_written(after, &replay.events, exemptions).map_err(|text| Finding::of(&after.run, text))?;
            }
            Observation::Acknowledged { fact } => self.facts.push((*fact).clone()),
            _ => {}
        }
        Ok(())
    }

    fn check_workflows(&mut self, workflows: &Workflows<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        for fact in &self.facts {
            let (key, is_lost) = (fact.workflow(), self.lost.contains(fact));
            let missing =
                || Finding { subject: Some(key.workflow.clone()), text: format!("no cluster has had {fact:?}") };
            match (workflows.get(key), fact) {
                (Some(workflow), Fact::Signaled { request_id, .. }) => {
                    let result = check_input(workflow, Input::Signal(request_id), exemptions);
                    let result = exemptions.excuse(result, is_lost, Exemption::OnlyCopyLost);
                    let is_reported = self.discarded.contains(&(key.clone(), request_id.clone()));
                    exemptions.excuse(result, is_reported, Exemption::InputRecordedAsLost)?;
                }
                (Some(workflow), Fact::Updated { request_id, .. }) => {
                    let result = check_input(workflow, Input::Update(request_id), exemptions);
                    exemptions.excuse(result, is_lost, Exemption::OnlyCopyLost)?;
                }
                (Some(workflow), _) if is_present(workflow, fact) => {}
                (workflow, _) => {
                    let exemption = first_applicable([
                        (workflow.is_some_and(|it| it.is_deleted_with(&[])), Exemption::WritesOfDeletedRun),
                        (is_lost, Exemption::OnlyCopyLost),
                    ]);
                    exemptions.hit(exemption.ok_or_else(missing)?);
                }
            }
        }
        for workflow in workflows.values() {
            workflow.histories().try_for_each(check_branch)?;
            workflow.chains().iter().try_for_each(|chain| self.check_chain(chain, exemptions))?;
            check_starts(workflow, exemptions)?;
        }
        Ok(())
    }
}

/// A signal or an update, by the id that its caller gave it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Input<'a> {
    Signal(&'a str),
    Update(&'a str),
}

fn input_of(event: &HistoryEvent) -> Option<Input<'_>> {
    match event.attributes.as_ref()? {
        Attributes::WorkflowExecutionSignaledEventAttributes(it) if it.request_id.is_empty() => None,
        Attributes::WorkflowExecutionSignaledEventAttributes(it) => Some(Input::Signal(&it.request_id)),
        other => delivered_update_id(other).map(Input::Update),
    }
}

/// Whether the input is an update that the workflow has accepted.
fn is_executed(history: History<'_>, input: Input<'_>) -> bool {
    history.events().any(|event| {
        matches!(&event.attributes, Some(Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(it))
            if input == Input::Update(&it.protocol_instance_id))
    })
}

/// An acknowledged input is in the surviving history, or in the report.
fn check_input(workflow: &Workflow<'_>, input: Input<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
    let origin_in = |history: History<'_>| {
        history.events().find(|event| input_of(event) == Some(input)).map(|event| history.origin(event))
    };
    // A reset of a run that had lost continues from the runs before that one.
    if workflow.surviving().chain(workflow.chains().concat()).any(|history| origin_in(history).is_some()) {
        return Ok(());
    }
    let (written, origins): (Vec<_>, Vec<_>) =
        workflow.histories().filter_map(|history| Some((history, origin_in(history)?))).unzip();
    if origins.iter().any(|origin| workflow.is_reported_as_discarded(*origin)) {
        exemptions.hit(Exemption::InputRecordedAsLost);
        return Ok(());
    }
    exemptions.hit(workflow.excuse_for_loss(&written).ok_or_else(|| {
        let outcomes = Vec::from_iter(origins.iter().flat_map(|origin| workflow.outcomes(*origin)));
        workflow
            .finding(format!("{input:?} has not survived; it was written at {origins:?}, with outcomes {outcomes:?}"))
    })?);
    Ok(())
}

/// Whether some branch records a fact.
fn is_present(workflow: &Workflow<'_>, fact: &Fact) -> bool {
    let events = |run: RunId| workflow.runs.get(&run).into_iter().flat_map(Run::histories).flat_map(History::events);
    let has = |run: RunId, what: Once<'_>| events(run).any(|event| once_of(&workflow.key, event) == Some(what));
    match fact {
        // A start that is retried after a reset returns the reset run instead of the original one.
        Fact::Started { run, .. } => workflow.runs.contains_key(run),
        Fact::Attached { request_id, run, .. } => has(*run, Once::Attachment(request_id)),
        Fact::WorkflowTaskCompleted { run, scheduled } => has(run.run, Once::WorkflowTask(scheduled.0)),
        Fact::ActivityCompleted { run, scheduled } => has(run.run, Once::Activity(scheduled.0)),
        Fact::Terminated { .. } => workflow
            .histories()
            .any(|history| matches!(history.end(), Some(Attributes::WorkflowExecutionTerminatedEventAttributes(_)))),
        Fact::Signaled { .. } | Fact::Updated { .. } => false,
    }
}

/// What a branch may record only once.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Once<'a> {
    /// The completion of the workflow task with this scheduled event.
    WorkflowTask(i64),
    /// The completion of the activity with this scheduled event.
    Activity(i64),
    /// A start request that attached to the run.
    Attachment(&'a str),
}

pub(super) fn once_of<'a>(workflow: &WorkflowKey, event: &'a HistoryEvent) -> Option<Once<'a>> {
    Some(match event.attributes.as_ref()? {
        Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(it) if !it.attached_request_id.is_empty() => {
            Once::Attachment(&it.attached_request_id)
        }
        Attributes::WorkflowTaskCompletedEventAttributes(it) => Once::WorkflowTask(it.scheduled_event_id),
        Attributes::ActivityTaskCompletedEventAttributes(it) => Once::Activity(it.scheduled_event_id),
        // A standalone activity is the second event of its run, and ends with it.
        Attributes::WorkflowExecutionCompletedEventAttributes(_)
            if workflow.workflow.as_str().starts_with(activity::PREFIX) =>
        {
            Once::Activity(2)
        }
        _ => return None,
    })
}

fn check_branch(history: History<'_>) -> Result<(), Finding> {
    let (run, mut seen) = (history.run.key(), BTreeSet::new());
    let repeated = history.events().filter_map(|event| once_of(&run.workflow, event)).find(|what| !seen.insert(*what));
    repeated.map_or(Ok(()), |what| Err(Finding::of(run, format!("it records {what:?} twice"))))
}

/// A request starts one chain.
fn check_starts(workflow: &Workflow<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
    let mut requests = BTreeSet::new();
    for run in workflow.runs.values().filter(|run| run.first_run() == run.id()) {
        let start = &run.state().execution.start;
        if start.request_id.is_empty() || requests.insert(&start.request_id) {
            continue;
        }
        // A reset of a parent repeats a start whose response it had not recorded.
        let is_replaced_child =
            start.attributes.parent_workflow_execution.is_some() && workflow.follows_other_request(run);
        let is_reusable =
            is_replaced_child || Program::of_input(start.attributes.input.as_ref()).option(Extra::Reuse).is_some();
        let exemption = first_applicable([
            (is_reusable, Exemption::StartRepeatedWithIdReuse),
            (workflow.has_conflict(), Exemption::StartRepeatedInConflict),
            (workflow.is_deleted() || workflow.has_started_after_removal(), Exemption::StartRepeatedAfterRemoval),
        ]);
        let finding = || Finding::of(run.key(), format!("{} started another run, too", start.request_id));
        exemptions.hit(exemption.ok_or_else(finding)?);
    }
    Ok(())
}
