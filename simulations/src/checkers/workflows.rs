//! Everything that any cluster has stored of each workflow, including removed runs, and the part of it that survived.
//!
//! The surviving history is the one that a single cluster could have written: the last current run, the run that was
//! current where that one started, and so on, each with the branch that it had there. It is derived from the order of
//! writes, and not from the marks by which the core tracks losers.

use std::{collections::BTreeMap, iter::successors, sync::Arc};

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes};
use replicator::{
    divergence::{InputOutcome, Origin},
    history::event::next_run,
    ids::{RunId, RunKey, WorkflowKey},
    ndc::RunClock,
    version::VersionHistoryItem,
    workflow::{MutableState, conflicts::reapplied::is_loss},
};

use super::{
    Finding, QuiescentWorld,
    run_log::{Branch, Replica, RunEntry, RunLog},
    state_of,
};
use crate::exemption::{Exemption, first_applicable};

/// All workflows of a quiescent world.
pub(super) type Workflows<'a> = BTreeMap<WorkflowKey, Workflow<'a>>;

/// The runs of one workflow id.
pub struct Workflow<'a> {
    pub(super) key: WorkflowKey,
    pub(super) runs: BTreeMap<RunId, Run<'a>>,
    /// The runs of the surviving history, newest first, each with the index of its branch.
    surviving: Vec<(RunId, usize)>,
    log: &'a RunLog,
}

/// A run, as all clusters together know it.
pub(super) struct Run<'a> {
    pub(super) entry: &'a RunEntry,
    pub(super) replicas: Vec<Replica>,
    /// The distinct branches of all replicas. The last one has the highest version.
    branches: Vec<Branch>,
}

/// One branch of a run.
#[derive(Clone, Copy)]
pub(super) struct History<'a> {
    pub(super) run: &'a Run<'a>,
    index: usize,
}

/// Collects the workflows from the stores and from the log.
pub(super) fn collect<'a>(world: &QuiescentWorld<'_>, log: &'a RunLog) -> Result<Workflows<'a>, Finding> {
    let mut replicas = log.removed.clone();
    for (cluster, store) in world.stores.iter().enumerate() {
        for run in store.runs() {
            replicas.push(Replica::read(cluster, Arc::new(state_of(store, run)?), store));
        }
    }
    let mut workflows = Workflows::new();
    for replica in replicas {
        let key = replica.state.run.clone();
        let entry = log.runs.get(&key).ok_or_else(|| Finding::of(&key, "no transaction has written it".into()))?;
        let new = || Workflow { key: key.workflow.clone(), runs: BTreeMap::new(), surviving: Vec::new(), log };
        let runs = &mut workflows.entry(key.workflow.clone()).or_insert_with(new).runs;
        runs.entry(key.run).or_insert_with(|| Run { entry, replicas: Vec::new(), branches: Vec::new() }).add(replica);
    }
    for (key, workflow) in &mut workflows {
        let latest = || {
            let states = log.current.get(key).into_iter().flat_map(BTreeMap::values);
            states.max_by_key(|state| RunClock::from_state(state)).map(|state| state.run.run)
        };
        let current = world.stores.iter().find_map(|store| store.current(key)).or_else(latest);
        // A store that was lost may have had a branch with a higher version.
        let copies =
            log.current.get(key).into_iter().flat_map(BTreeMap::values).filter(|it| Some(it.run.run) == current);
        let last =
            copies.max_by_key(|state| RunClock::from_state(state)).map(|it| it.histories.current().versions.last());
        workflow.surviving = workflow.trace_back(current.map(|run| (run, last)));
    }
    Ok(workflows)
}

impl Workflow<'_> {
    /// Skips runs that a restore has erased.
    fn trace_back(&self, current: Option<(RunId, Option<VersionHistoryItem>)>) -> Vec<(RunId, usize)> {
        let before = |(run, _): &(RunId, Option<VersionHistoryItem>)| {
            let (run, last) = self.log.runs.get(&RunKey { workflow: self.key.clone(), run: *run })?.follows?;
            Some((run, Some(last)))
        };
        let steps = successors(current, before).filter_map(|(id, last)| {
            let branches = &self.runs.get(&id)?.branches;
            let index = last.and_then(|last| branches.iter().rposition(|branch| branch.versions.contains(last)));
            Some((id, index.unwrap_or(branches.len() - 1)))
        });
        steps.collect()
    }

    /// The surviving history, newest run first.
    pub(super) fn surviving(&self) -> impl Iterator<Item = History<'_>> {
        self.surviving.iter().map(|(run, index)| History { run: &self.runs[run], index: *index })
    }

    /// Every branch of every run.
    pub(super) fn histories(&self) -> impl Iterator<Item = History<'_>> {
        self.runs.values().flat_map(Run::histories)
    }

    /// The surviving chains, each from its first run to its last. A reset begins another chain, which shares the runs
    /// before its base.
    pub(super) fn chains(&self) -> Vec<Vec<History<'_>>> {
        let mut chains: Vec<Vec<History<'_>>> = Vec::new();
        for last in self.surviving() {
            if !chains.iter().flatten().any(|known| known.run.id() == last.run.id()) {
                let mut chain = Vec::from_iter(successors(Some(last), |later| self.predecessor(later.run)));
                chain.reverse();
                chains.push(chain);
            }
        }
        chains
    }

    /// The branch whose close started a run, or started the base of its reset.
    fn predecessor(&self, run: &Run<'_>) -> Option<History<'_>> {
        let start = &run.state().execution.start.attributes;
        let started = RunId::parse(&start.original_execution_run_id).ok()?;
        let before = self.runs.get(&RunId::parse(&start.continued_execution_run_id).ok()?)?;
        before.histories().find(|history| history.next_run() == Some(started))
    }

    /// The last run that continues `run` over current branches.
    pub(super) fn last_successor<'a>(&'a self, run: &'a Run<'a>) -> History<'a> {
        let next = |history: &History<'a>| Some(self.runs.get(&history.next_run()?)?.current());
        successors(Some(run.current()), next).last().unwrap_or(run.current())
    }

    /// Whether a history is part of a chain that ran to its end and never lost: all of its branches are current, and it
    /// was not terminated in favour of another run.
    pub(super) fn has_ended_unopposed(&self, history: History<'_>) -> bool {
        let is_current = |it: History<'_>| it.index == it.run.current().index;
        let last = self.last_successor(history.run);
        let mut earlier = successors(self.predecessor(history.run), |later| self.predecessor(later.run));
        is_current(history) && earlier.all(is_current) && last.next_run().is_none() && !last.has_lost()
    }

    /// Whether a current branch was continued by a run of which a restore has erased the only copy.
    fn leads_to_lost_run(&self, history: History<'_>) -> bool {
        self.has_lost_data()
            && history.index == history.run.current().index
            && self.last_successor(history.run).next_run().is_some()
    }

    /// The outcomes that the conflict reports of the clusters give for an input.
    pub(super) fn outcomes(&self, origin: Origin) -> impl Iterator<Item = InputOutcome> {
        let replicas = self.runs.values().flat_map(|run| &run.replicas);
        replicas.filter_map(move |replica| Some(replica.state.local.input_outcomes.get(&origin)?.outcome))
    }

    /// Whether a conflict report says that an input had no effect, because no run was there for it.
    pub(super) fn is_reported_as_discarded(&self, origin: Origin) -> bool {
        use InputOutcome::{NotApplicable, Replaced, WorkflowClosed, WriterLost};
        self.outcomes(origin).any(|outcome| matches!(outcome, WorkflowClosed | NotApplicable | Replaced | WriterLost))
    }

    /// Why an input need neither survive nor be reported, if there is a reason. `written`: the histories that have it.
    pub(super) fn excuse_for_loss(&self, written: &[History<'_>]) -> Option<Exemption> {
        first_applicable([
            (written.iter().any(|history| self.has_ended_unopposed(*history)), Exemption::InputInConcurrentChain),
            (written.iter().any(|history| self.leads_to_lost_run(*history)), Exemption::OnlyCopyLost),
            (self.is_deleted_with(written), Exemption::WritesOfDeletedRun),
            (written.iter().any(|it| self.is_reported_as_expired(it.run)), Exemption::ConflictWithExpiredRun),
        ])
    }

    /// Whether a deletion has removed one of these histories, or a run that followed it. If there is none, the write
    /// was only buffered.
    pub(super) fn is_deleted_with(&self, written: &[History<'_>]) -> bool {
        let has_written = |run: &Run<'_>| written.iter().any(|history| history.run.id() == run.id());
        let mut deleted = self.runs.values().filter(|run| run.entry.is_deleted);
        self.log.removed_namespaces.contains(&self.key.namespace)
            || deleted.any(|run| written.is_empty() || self.back_from(run).any(has_written))
    }

    /// Whether the run that was current where this one started belongs to a chain that another request started.
    pub(super) fn follows_other_request(&self, run: &Run<'_>) -> bool {
        let before = self.back_from(&self.runs[&run.id()]).nth(1).and_then(|before| self.runs.get(&before.first_run()));
        before.is_some_and(|first| first.state().execution.start.request_id != run.state().execution.start.request_id)
    }

    /// A run, the run that was current where it started, and so on.
    fn back_from<'a>(&'a self, run: &'a Run<'a>) -> impl Iterator<Item = &'a Run<'a>> {
        successors(Some(run), |later| self.runs.get(&later.entry.follows?.0))
    }

    /// Whether a report says that retention removed a side of a conflict, and this run may belong to that side.
    pub(super) fn is_reported_as_expired(&self, run: &Run<'_>) -> bool {
        let has_lost = |run: &Run<'_>| run.replicas.iter().any(|it| it.state.local.verdict.suppression().is_some());
        let is_closed_remotely = |run: &Run<'_>| {
            run.replicas
                .iter()
                .any(|it| it.state.local.verdict.suppression().is_some_and(|winner| winner.run == run.id()))
        };
        let leads_to = |later: &Run<'_>| self.back_from(later).skip(1).any(|earlier| earlier.id() == run.id());
        // The report lists the inputs of a run as pending if the active cluster has removed the winner.
        let winners = run.replicas.iter().filter_map(|it| self.runs.get(&it.state.local.verdict.suppression()?.run));
        self.back_from(&self.runs[&run.id()]).any(|it| it.entry.has_expired_branch || is_closed_remotely(it))
            || winners.filter_map(|winner| winner.entry.removed).any(|at| run.entry.removed.is_none_or(|own| at < own))
            || run.entry.removed.is_some() && self.runs.values().any(|later| has_lost(later) && leads_to(later))
    }

    /// Whether anything was written outside the surviving history.
    fn has_diverged(&self) -> bool {
        self.surviving.len() < self.runs.len() || self.runs.values().any(|run| 1 < run.branches.len())
    }

    /// Whether both sides of a failover have written to this workflow.
    pub(super) fn has_conflict(&self) -> bool {
        self.log.may_conflict && (self.has_diverged() || self.has_lost_data())
    }

    /// Whether a deletion was requested.
    pub(super) fn is_deleted(&self) -> bool {
        self.log.deleted.contains(&self.key)
    }

    /// Whether a restore erased data that no other cluster had.
    pub(super) fn has_lost_data(&self) -> bool {
        self.log.lost.contains(&self.key)
    }

    /// Whether only lost stores have had an event of a run that was erased.
    pub(super) fn is_lost_with_store(&self, run: &Run<'_>, event: VersionHistoryItem) -> bool {
        let mut holders = run.replicas.iter().filter(|it| it.state.histories.containing(event).is_some());
        self.has_lost_data() && run.entry.removed.is_some() && holders.all(|it| it.is_store_lost)
    }

    /// Whether a chain started after some cluster had hidden or removed a run.
    pub(super) fn has_started_after_removal(&self) -> bool {
        let firsts = self.runs.values().filter(|run| run.first_run() == run.id());
        let started = firsts.filter_map(|run| run.entry.arrived.values().min()).max();
        self.runs
            .values()
            .flat_map(|run| run.entry.removed.iter().chain(&run.entry.hidden))
            .any(|removed| Some(removed) < started)
    }

    /// A finding about the workflow as a whole.
    pub(super) fn finding(&self, text: String) -> Finding {
        Finding { subject: Some(self.key.workflow.clone()), text }
    }
}

impl Run<'_> {
    fn add(&mut self, replica: Replica) {
        for branch in &replica.branches {
            if !self.branches.iter().any(|known| is_prefix(branch, known)) {
                self.branches.retain(|known| !is_prefix(known, branch));
                self.branches.push(branch.clone());
            }
        }
        self.branches.sort_by_key(|branch| (branch.versions.last().version, branch.versions.last().event_id));
        self.replicas.push(replica);
    }

    /// The state of some replica. Only what is fixed at the run's start is the same in all of them.
    pub(super) fn state(&self) -> &MutableState {
        &self.replicas[0].state
    }

    pub(super) fn key(&self) -> &RunKey {
        &self.state().run
    }

    pub(super) fn id(&self) -> RunId {
        self.key().run
    }

    /// The first run of its chain.
    pub(super) fn first_run(&self) -> RunId {
        self.state().execution.start.first_run
    }

    pub(super) fn histories(&self) -> impl Iterator<Item = History<'_>> {
        (0..self.branches.len()).map(|index| History { run: self, index })
    }

    /// The branch with the highest version.
    pub(super) fn current(&self) -> History<'_> {
        History { run: self, index: self.branches.len() - 1 }
    }
}

impl<'a> History<'a> {
    pub(super) fn branch(self) -> &'a Branch {
        &self.run.branches[self.index]
    }

    pub(super) fn events(self) -> impl DoubleEndedIterator<Item = &'a HistoryEvent> + use<'a> {
        events(self.branch())
    }

    /// Where one of its events was first written.
    pub(super) fn origin(self, event: &HistoryEvent) -> Origin {
        self.run.state().origin(event)
    }

    /// The attributes of the last event.
    pub(super) fn end(self) -> Option<&'a Attributes> {
        self.events().next_back()?.attributes.as_ref()
    }

    fn next_run(self) -> Option<RunId> {
        RunId::parse(next_run(self.end()?)?).ok()
    }

    /// Whether it ends with a termination in favour of another run.
    pub(super) fn has_lost(self) -> bool {
        matches!(self.end(), Some(Attributes::WorkflowExecutionTerminatedEventAttributes(it)) if is_loss(it))
    }
}

fn events(branch: &Branch) -> impl DoubleEndedIterator<Item = &HistoryEvent> {
    branch.batches.iter().flat_map(|batch| batch.iter())
}

/// Versions alone do not tell: a cluster closes a run that its writer has removed under the writer's version.
fn is_prefix(short: &Branch, long: &Branch) -> bool {
    let has = |last: &HistoryEvent| events(long).rfind(|event| event.event_id == last.event_id) == Some(last);
    long.versions.contains(short.versions.last()) && events(short).next_back().is_none_or(has)
}
