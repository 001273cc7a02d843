//! Every acknowledged write is present in every cluster and took effect once: nothing is lost without a report, and
//! nothing is duplicated.
//!
//! An acknowledged event stays in its run permanently, if only on a losing branch. For a signal or an update that is
//! not enough: it must appear once in the workflow's surviving history, wherever its caller or a failover took it, or
//! its loss must be reported. A cluster may crash between recording a loss and reporting it. The record of the losing
//! run then shows the loss.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes};
use replicator::{
    activity,
    divergence::{InputOutcome, Origin},
    history::event::{delivered_update_id, next_run},
    ids::{EventId, RunId, RunKey, WorkflowKey},
    io::Report,
};

use super::{Checker, Fact, Finding, Observation, QuiescentWorld, state_of};
use crate::{
    exemption::{Exemption, Exemptions, first_applicable},
    program::{Extra, Program},
    store::Store,
    trace::name,
};

/// Collects all acknowledgements.
pub(super) struct AcknowledgedExactlyOnce {
    /// Whether both sides of a failover may write in this world.
    may_conflict: bool,
    facts: Vec<Fact>,
    /// Workflows that may have lost a run to a deletion or to retention.
    deleting: BTreeSet<WorkflowKey>,
    /// Those of them for which a deletion was requested.
    deleted: BTreeSet<WorkflowKey>,
    /// Workflows that permanently lost data, because a store was lost and no other cluster had a copy.
    lost: BTreeSet<WorkflowKey>,
    /// Per workflow, the number of inputs of losing branches that were reported as impossible to reapply.
    reported_lost: BTreeMap<WorkflowKey, usize>,
}

impl AcknowledgedExactlyOnce {
    pub(super) fn new(may_conflict: bool) -> Self {
        let (facts, deleting, deleted, lost, reported_lost) = Default::default();
        Self { may_conflict, facts, deleting, deleted, lost, reported_lost }
    }

    /// The exemption of a workflow that may have lost a run to a deletion or to retention.
    fn removal_of(&self, workflow: &WorkflowKey) -> Option<Exemption> {
        first_applicable([
            (self.deleted.contains(workflow), Exemption::WritesOfDeletedWorkflow),
            (self.deleting.contains(workflow), Exemption::WritesOfExpiredWorkflow),
        ])
    }

    fn check_starts(&self, indexed: &HistoryIndex, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let is_duplicated = |((_, id), runs): &(&(WorkflowKey, String), &Vec<RunId>)| runs.len() > 1 && !id.is_empty();
        for _ in indexed.reusable_starts.iter().filter(is_duplicated) {
            exemptions.hit(Exemption::StartRepeatedWithIdReuse);
        }
        for ((workflow, request), runs) in indexed.starts.iter().filter(is_duplicated) {
            // A start that is sent to both sides of a conflict may succeed on both.
            let conflict = self.may_conflict.then_some(Exemption::StartRepeatedIfConflictsPossible);
            let Some(exemption) = self.removal_of(workflow).or(conflict) else {
                let run = RunKey { workflow: workflow.clone(), run: runs[0] };
                return Err(Finding::of(&run, format!("{request} started {} runs", runs.len())));
            };
            exemptions.hit(exemption);
        }
        Ok(())
    }
}

impl Checker for AcknowledgedExactlyOnce {
    fn invariant(&self) -> &'static str {
        "every acknowledged write is present exactly once"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        match seen {
            Observation::ConflictsPossible => self.may_conflict = true,
            Observation::Deleting { workflow } => {
                self.deleting.insert((*workflow).clone());
                self.deleted.insert((*workflow).clone());
            }
            Observation::Committed { transaction, .. } => {
                self.deleting.extend(transaction.removed().map(|run| run.workflow.clone()));
            }
            Observation::Restored { lost, .. } => self.lost.extend(lost.iter().cloned()),
            Observation::Acknowledged { fact } => self.facts.push((*fact).clone()),
            Observation::Reported { report: Report::Reapplied { from, lost, .. }, .. } => {
                *self.reported_lost.entry(from.workflow.clone()).or_default() += lost;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, exemptions: &mut Exemptions) -> Result<(), Finding> {
        let mut noted = BTreeSet::new();
        for store in &world.stores {
            noted.append(&mut recorded_as_lost(store)?);
        }
        for (cluster, store) in world.stores.iter().enumerate() {
            let indexed = HistoryIndex::of(store)?;
            let cluster = name(cluster);
            // An activity that sends a signal and is retried gets more than one acknowledgement for that signal.
            let mut missing: BTreeMap<&WorkflowKey, BTreeSet<&str>> = BTreeMap::new();
            for fact in &self.facts {
                let lost = self.lost.contains(fact.workflow()).then_some(Exemption::WritesLostWithStore);
                if let Some(exemption) = self.removal_of(fact.workflow()).or(lost) {
                    let is_present = match fact {
                        Fact::Signaled { workflow, request_id, .. } | Fact::Updated { workflow, request_id, .. } => {
                            indexed.has_signal(workflow, request_id, exemptions)
                        }
                        fact => indexed.check(fact, cluster).is_ok(),
                    };
                    exemptions.hit_if(!is_present, exemption);
                    continue;
                }
                match fact {
                    Fact::Signaled { workflow, request_id, .. } | Fact::Updated { workflow, request_id, .. } => {
                        if !indexed.has_signal(workflow, request_id, exemptions) {
                            missing.entry(workflow).or_default().insert(request_id);
                        }
                    }
                    fact => indexed.check(fact, cluster)?,
                }
            }
            for (workflow, requests) in missing {
                let reported = self.reported_lost.get(workflow).copied().unwrap_or(0);
                let unnoted =
                    requests.iter().filter(|request| !indexed.is_recorded_as_lost(&noted, workflow, request)).count();
                let noted = requests.len() - unnoted;
                if unnoted > reported.saturating_sub(noted) {
                    let subject = Some(workflow.workflow.clone());
                    let count = requests.len();
                    let accounted = format!("{reported} losses were reported and {noted} recorded");
                    let text = format!("{cluster} lacks {count} signals or updates, {requests:?}, and {accounted}");
                    return Err(Finding { subject, text });
                }
                exemptions.hit_if(0 < noted, Exemption::InputRecordedAsLost);
                exemptions.hit_if(0 < unnoted, Exemption::InputCountedAsLost);
            }
            indexed.check_no_duplicates(exemptions)?;
            self.check_starts(&indexed, exemptions)?;
        }
        Ok(())
    }
}

/// The inputs that the records of losing runs mark as impossible to reapply.
fn recorded_as_lost(store: &Store) -> Result<BTreeSet<Origin>, Finding> {
    let mut noted = BTreeSet::new();
    for run in store.runs() {
        let state = state_of(store, run)?;
        let lost =
            state.local.input_outcomes.iter().filter(|(_, outcome)| outcome.outcome == InputOutcome::WorkflowClosed);
        noted.extend(lost.map(|(origin, _)| *origin));
    }
    Ok(noted)
}

/// An index of the histories of one cluster.
#[derive(Default)]
struct HistoryIndex {
    /// The runs that each request started. Only the first run of a chain counts.
    starts: BTreeMap<(WorkflowKey, String), Vec<RunId>>,
    /// The same for workflows whose ids may be reused.
    reusable_starts: BTreeMap<(WorkflowKey, String), Vec<RunId>>,
    branches: BTreeMap<RunKey, Vec<BranchContents>>,
    /// Runs that were closed because they lost to another run.
    lost: BTreeSet<RunKey>,
    /// For each run that continues another: its original run id, before any reset, and the id of its predecessor.
    continues: BTreeMap<RunKey, (RunId, RunId)>,
    /// Completions on any branch, by run and completed task.
    completions: BTreeSet<(RunKey, Completion)>,
    /// Start requests that attached to an existing run, on any branch.
    joined: BTreeSet<(RunKey, String)>,
    /// Workflows that were terminated externally, on any branch.
    terminated: BTreeSet<WorkflowKey>,
    /// Per workflow, the signals and updates in the surviving history: the run, the origin and the request id.
    survived: BTreeMap<WorkflowKey, Vec<(RunId, Signal)>>,
}

/// The relevant contents of one branch.
#[derive(Default)]
struct BranchContents {
    is_current: bool,
    /// The successor run.
    next: Option<RunId>,
    signals: Vec<Signal>,
    joined: BTreeSet<String>,
}

type Signal = (Origin, String);

/// A task that may complete only once per branch, identified by its scheduled event.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Completion {
    WorkflowTask(i64),
    Activity(i64),
}

impl HistoryIndex {
    fn of(store: &Store) -> Result<Self, Finding> {
        let mut indexed = Self::default();
        for run in store.runs() {
            let state = state_of(store, run)?;
            // If workflow ids may be reused, a request is deduplicated only while its run is the current one.
            let program = Program::of_input(state.execution.start.attributes.input.as_ref());
            if state.execution.start.first_run == run.run {
                let key = (run.workflow.clone(), state.execution.start.request_id.clone());
                let is_reusable = program.option(Extra::Reuse).is_some();
                let starts = if is_reusable { &mut indexed.reusable_starts } else { &mut indexed.starts };
                starts.entry(key).or_default().push(run.run);
            }
            if state.execution.close().is_some_and(|close| close.lost) {
                indexed.lost.insert(run.clone());
            }
            for (index, history) in state.histories.all().iter().enumerate() {
                let is_current = index == state.histories.current_index();
                let end = history.versions.last().event_id.next();
                let mut contents = BranchContents { is_current, ..BranchContents::default() };
                let mut completed = BTreeSet::new();
                for event in store.events(&history.branch, EventId::FIRST, end).flat_map(|batch| batch.iter()) {
                    indexed.add_event(run, event, &mut contents, &mut completed)?;
                }
                indexed.completions.extend(completed.into_iter().map(|what| (run.clone(), what)));
                indexed.branches.entry(run.clone()).or_default().push(contents);
            }
        }
        for run in store.runs().filter(|run| store.current(&run.workflow) == Some(run.run)) {
            indexed.collect_survivors(run);
        }
        Ok(indexed)
    }

    fn add_event(
        &mut self,
        run: &RunKey,
        event: &HistoryEvent,
        contents: &mut BranchContents,
        completed: &mut BTreeSet<Completion>,
    ) -> Result<(), Finding> {
        let Some(attributes) = &event.attributes else { return Ok(()) };
        if let Some(update) = delivered_update_id(attributes) {
            contents.signals.push((Origin::of(run.run, event), update.to_owned()));
            return Ok(());
        }
        contents.next = next_run(attributes).and_then(|next| RunId::parse(next).ok()).or(contents.next);
        let what = match attributes {
            Attributes::WorkflowExecutionStartedEventAttributes(start) => {
                if let Ok(before) = RunId::parse(&start.continued_execution_run_id) {
                    let begun_as = RunId::parse(&start.original_execution_run_id).unwrap_or(run.run);
                    self.continues.insert(run.clone(), (begun_as, before));
                }
                return Ok(());
            }
            Attributes::WorkflowExecutionSignaledEventAttributes(signal) => {
                contents.signals.push((Origin::of(run.run, event), signal.request_id.clone()));
                return Ok(());
            }
            Attributes::WorkflowExecutionOptionsUpdatedEventAttributes(options) => {
                let request = options.attached_request_id.clone();
                self.joined.insert((run.clone(), request.clone()));
                if request.is_empty() || contents.joined.insert(request.clone()) {
                    return Ok(());
                }
                return Err(Finding::of(run, format!("{request} attached to the run twice")));
            }
            Attributes::WorkflowExecutionTerminatedEventAttributes(_) => {
                self.terminated.insert(run.workflow.clone());
                return Ok(());
            }
            Attributes::WorkflowTaskCompletedEventAttributes(task) => Completion::WorkflowTask(task.scheduled_event_id),
            Attributes::ActivityTaskCompletedEventAttributes(activity) => {
                Completion::Activity(activity.scheduled_event_id)
            }
            // A standalone activity is the second event of its run, and ends with it.
            Attributes::WorkflowExecutionCompletedEventAttributes(_)
                if run.workflow.workflow.as_str().starts_with(activity::PREFIX) =>
            {
                Completion::Activity(2)
            }
            _ => return Ok(()),
        };
        if completed.insert(what) { Ok(()) } else { Err(Finding::of(run, format!("{what:?} is completed twice"))) }
    }

    /// Collects the surviving history: the current run, and the branches of its predecessors that lead to it.
    fn collect_survivors(&mut self, current: &RunKey) {
        let (mut run, mut leads_to) = (current.clone(), None);
        loop {
            let run_branches = self.branches.get(&run).map_or(&[][..], Vec::as_slice);
            let leads = run_branches.iter().find(|contents| leads_to.is_some() && contents.next == leads_to);
            let contents = leads.or_else(|| run_branches.iter().find(|contents| contents.is_current));
            let signals = contents.map(|contents| contents.signals.clone()).unwrap_or_default();
            let all = self.survived.entry(run.workflow.clone()).or_default();
            all.extend(signals.into_iter().map(|signal| (run.run, signal)));
            let Some((begun_as, before)) = self.continues.get(&run) else { return };
            leads_to = Some(*begun_as);
            run.run = *before;
        }
    }

    fn check(&self, fact: &Fact, cluster: &str) -> Result<(), Finding> {
        let is_completed = |run: &RunKey, what| self.completions.contains(&(run.clone(), what));
        let (run, is_present, what) = match fact {
            Fact::Started { workflow, request_id, run } => {
                // A start that is retried after a reset returns the reset run instead of the original one.
                let run = RunKey { workflow: workflow.clone(), run: *run };
                let is_present = self.branches.contains_key(&run);
                (run, is_present, format!("start by {request_id}"))
            }
            Fact::Attached { workflow, request_id, run } => {
                let run = RunKey { workflow: workflow.clone(), run: *run };
                let is_present = self.joined.contains(&(run.clone(), request_id.clone()));
                (run, is_present, format!("attachment of {request_id}"))
            }
            Fact::WorkflowTaskCompleted { run, scheduled } => {
                let is_present = is_completed(run, Completion::WorkflowTask(scheduled.0));
                (run.clone(), is_present, format!("completion of workflow task {scheduled}"))
            }
            Fact::ActivityCompleted { run, scheduled } => {
                let is_present = is_completed(run, Completion::Activity(scheduled.0));
                (run.clone(), is_present, format!("completion of activity {scheduled}"))
            }
            Fact::Terminated { workflow } => {
                if self.terminated.contains(workflow) {
                    return Ok(());
                }
                let text = format!("the acknowledged termination is nowhere in {cluster}");
                return Err(Finding { subject: Some(workflow.workflow.clone()), text });
            }
            Fact::Signaled { .. } | Fact::Updated { .. } => return Ok(()),
        };
        if is_present {
            return Ok(());
        }
        Err(Finding::of(&run, format!("the acknowledged {what} is nowhere in {cluster}")))
    }

    /// Whether a signal took effect: in the surviving history, or in a run that closed by itself before it lost.
    fn has_signal(&self, workflow: &WorkflowKey, request_id: &str, exemptions: &mut Exemptions) -> bool {
        let is_it = |signal: &Signal| signal.1 == request_id;
        let survived = self.survived.get(workflow).into_iter().flatten();
        let own_end = self.branches.iter().filter(|(run, _)| run.workflow == *workflow && !self.lost.contains(run));
        let mut own_end = own_end.flat_map(|(_, run_branches)| run_branches).filter(|contents| contents.is_current);
        if survived.into_iter().any(|(_, signal)| is_it(signal)) {
            return true;
        }
        let is_elsewhere = own_end.any(|contents| contents.signals.iter().any(is_it));
        exemptions.hit_if(is_elsewhere, Exemption::InputOutsideSurvivingHistory);
        is_elsewhere
    }

    /// Whether the loss of a signal is recorded, on whichever branch the signal was written.
    fn is_recorded_as_lost(&self, noted: &BTreeSet<Origin>, workflow: &WorkflowKey, request_id: &str) -> bool {
        let run_branches = self
            .branches
            .iter()
            .filter(|(run, _)| run.workflow == *workflow)
            .flat_map(|(_, run_branches)| run_branches);
        let mut signals = run_branches.flat_map(|contents| &contents.signals);
        signals.any(|(origin, request)| request == request_id && noted.contains(origin))
    }

    fn check_no_duplicates(&self, exemptions: &mut Exemptions) -> Result<(), Finding> {
        for (workflow, signals) in &self.survived {
            let (mut origins, mut requests, mut in_chain) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
            for (run, (origin, request)) in signals {
                let found = |text| Err(Finding::of(&RunKey { workflow: workflow.clone(), run: *run }, text));
                if !origins.insert(origin) {
                    return found(format!("the surviving history has {origin:?} of {request} twice"));
                }
                // Request ids are deduplicated within a run. A retry that reaches a later run counts as a new request.
                if !requests.insert((run, request)) {
                    return found(format!("it has the signal or update of {request} twice"));
                }
                exemptions.hit_if(!in_chain.insert(request), Exemption::RequestRepeatedInLaterRun);
            }
        }
        Ok(())
    }
}
