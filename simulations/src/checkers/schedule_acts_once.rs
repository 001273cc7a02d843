//! A schedule acts exactly once at each of its times and for each trigger and backfill, and the newest change of each
//! of its settings is in force. The model reads the branches of the schedule's runs; it uses none of the stamps and
//! identities in its state.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use proto::{
    meridian::schedule::v1::{Action, Change, Setting, State},
    temporal::api::{
        history::v1::{HistoryEvent, history_event::Attributes as E},
        schedule::v1::{Schedule, SchedulePatch},
    },
};
use replicator::{
    divergence::{InputOutcome, Origin},
    ids::{EventId, RunId},
    schedule::{self, spec::Times},
    time::Timestamp,
    workflow::{MutableState, kinds::SchedulerState},
};

use super::{
    Checker, Finding, Observation, QuiescentWorld, history, state_of,
    verdict::{Verdict, require, same},
};
use crate::{exemption::Exemptions, store::Store};

/// Compares the state of each schedule with its spec and with what callers asked for.
pub(super) struct ScheduleActsOnce;

/// The same without counting the times of the spec, which needs a schedule that starts unpaused and has no jitter.
pub(super) struct ScheduleFollowsCallers {
    /// With a third cluster, a reapplied patch can arrive before the losing events that carried it out.
    pub(super) has_two_clusters: bool,
}

impl Checker for ScheduleActsOnce {
    fn invariant(&self) -> &'static str {
        "a schedule acts exactly once at each of its times"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        for_each_written(seen, |model| if model.requests.is_empty() { model.check_times() } else { model.check() })
    }

    fn check_quiescent(&mut self, world: &QuiescentWorld<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        for store in &world.stores {
            for run in store.runs().filter(|run| schedule::is_schedule(run.workflow.workflow.as_str())) {
                check_run(&state_of(store, run)?, store, |model| model.check_nothing_is_missing())?;
            }
        }
        Ok(())
    }
}

impl Checker for ScheduleFollowsCallers {
    fn invariant(&self) -> &'static str {
        "a schedule has the newest settings, and takes each manual action once"
    }

    fn observe(&mut self, seen: &Observation<'_>, _: &mut Exemptions) -> Result<(), Finding> {
        for_each_written(seen, |model| {
            model.check()?;
            if self.has_two_clusters { model.check_nothing_is_missing() } else { Ok(()) }
        })
    }
}

fn for_each_written(seen: &Observation<'_>, check: impl Fn(&Model<'_>) -> Verdict) -> Result<(), Finding> {
    let Observation::Committed { runs, store, .. } = seen else { return Ok(()) };
    runs.iter().try_for_each(|run| check_run(run, store, &check))
}

fn check_run(run: &MutableState, store: &Store, check: impl Fn(&Model<'_>) -> Verdict) -> Result<(), Finding> {
    if !run.is_schedule() {
        return Ok(());
    }
    let scheduler = run.kind_state().ok_or_else(|| Finding::of(&run.run, "it has no scheduler state".into()))?;
    let keys = store.runs().filter(|key| key.workflow == run.run.workflow);
    let all = keys.map(|key| Ok((key.run, state_of(store, key)?))).collect::<Result<_, Finding>>()?;
    let model = Model::read(run, scheduler, &all, store);
    model.as_ref().map_or(Ok(()), check).map_err(|text| Finding::of(&run.run, text))
}

/// An update or a patch, as it was first written.
struct Request {
    time: Timestamp,
    update: Option<Schedule>,
    patch: SchedulePatch,
    settings: Vec<Setting>,
}

/// What the histories of a schedule show.
struct Model<'a> {
    scheduler: SchedulerState,
    /// The requests on all branches.
    requests: BTreeMap<Origin, Request>,
    /// The requests that the run's chain has, and those that were reported as overridden. Oldest first.
    settled: Vec<Origin>,
    /// For each nominal time, the request ids with which any branch started a manual action.
    manual_starts: BTreeMap<Timestamp, BTreeSet<&'a str>>,
    /// Whether any branch has skipped or dropped an action.
    has_skipped: bool,
}

impl<'a> Model<'a> {
    /// `None`: the store lacks a part of the history that led to the run.
    fn read(
        run: &MutableState,
        scheduler: SchedulerState,
        all: &BTreeMap<RunId, MutableState>,
        store: &'a Store,
    ) -> Option<Self> {
        let (requests, settled, manual_starts, has_skipped) = Default::default();
        let mut model = Self { scheduler, requests, settled, manual_starts, has_skipped };
        for (id, state) in all {
            for branch in state.histories.all() {
                let batches = store.events(&branch.branch, EventId::FIRST, branch.versions.last().event_id.next());
                model.read_branch(*id, batches.flat_map(|batch| batch.iter()));
            }
        }
        let mut chain = vec![run];
        while let Ok(id) = RunId::parse(&chain[0].execution.start.attributes.continued_execution_run_id) {
            let continues =
                |it: &&MutableState| it.execution.close().is_some_and(|it| it.next_run == Some(chain[0].run.run));
            let before = all.get(&id).filter(continues)?;
            chain.insert(0, before);
        }
        // Of one version, the requests that did not lose were written before those that did.
        let mut lost = BTreeSet::new();
        // A termination leaves the signals of its transaction undecided.
        for state in chain.iter().filter(|_| run.is_open()) {
            for event in history(state, store).into_iter().filter(|event| request(event).is_some()) {
                match Origin::from_links(event) {
                    Some(origin) => drop(lost.insert(origin)),
                    None => model.settled.push(Origin::position(state.run.run, event)),
                }
            }
        }
        let outcomes = all.values().flat_map(|state| state.local.input_outcomes.iter());
        let overridden =
            outcomes.filter(|(_, it)| it.outcome == InputOutcome::Overridden && it.into == Some(run.run.run));
        // The change that overrode them may be on a branch that has lost since, and wait for its own reapplication.
        if run.is_open() && !all.values().any(|state| state.has_pending_reapplications()) {
            lost.extend(overridden.map(|(origin, _)| *origin));
        }
        model.settled.extend(lost);
        model.settled.sort_by_key(|origin| origin.version);
        model.settled.iter().all(|origin| model.requests.contains_key(origin)).then_some(model)
    }

    fn read_branch(&mut self, run: RunId, events: impl Iterator<Item = &'a HistoryEvent>) {
        let mut starting: Vec<Action> = Vec::new();
        for event in events {
            match &event.attributes {
                Some(E::WorkflowPropertiesModifiedEventAttributes(it)) => {
                    let written = it.upserted_memo.as_ref().and_then(|memo| memo.fields.get("meridian-schedule-state"));
                    let Some(state) = written.and_then(|it| State::decode(it.data.clone()).ok()) else { continue };
                    self.has_skipped |= state.info.is_some_and(|it| it.overlap_skipped + it.buffer_dropped > 0);
                    starting = state.starting;
                }
                Some(E::StartChildWorkflowExecutionInitiatedEventAttributes(it)) => {
                    // Several actions with one workflow id may be starting, and the event does not tell which it is.
                    let actions = Vec::from_iter(starting.iter().filter(|action| action.workflow_id == it.workflow_id));
                    #[allow(deprecated, reason = "it carries the request id")]
                    let request_id = if actions.len() == 1 { it.control.as_str() } else { UNKNOWN };
                    for action in actions.into_iter().filter(|action| action.is_manual) {
                        self.manual_starts.entry(time(action.nominal)).or_default().insert(request_id);
                    }
                }
                _ if Origin::from_links(event).is_none() => {
                    self.requests.extend(request(event).map(|request| (Origin::position(run, event), request)));
                }
                _ => {}
            }
        }
    }

    fn check(&self) -> Verdict {
        self.check_settings()?;
        self.check_nothing_repeats()
    }

    /// For a schedule that no caller has changed.
    fn check_times(&self) -> Verdict {
        let State { info, looked: processed_until, starting, waiting, refused, .. } = &self.scheduler.state;
        let info = info.clone().unwrap_or_default();
        let due = self.times().between(time(info.create_time), time(*processed_until)).count();
        let count = |count: i64| usize::try_from(count).unwrap_or(0);
        let acted = count(info.action_count) + count(*refused) + starting.len() + waiting.len();
        let skipped = count(info.overlap_skipped) + count(info.buffer_dropped) + count(info.missed_catchup_window);
        if due == acted + skipped {
            return Ok(());
        }
        Err(format!("it was due {due} times, acted {acted} times, and skipped {skipped}"))
    }

    fn times(&self) -> Times {
        Times::new(&self.scheduler.schedule.spec.clone().unwrap_or_default(), 0)
    }

    fn settled(&self) -> impl DoubleEndedIterator<Item = &Request> {
        self.settled.iter().map(|origin| &self.requests[origin])
    }

    fn check_settings(&self) -> Verdict {
        let newest = |setting| self.settled().rev().find(|request| request.settings.contains(&setting));
        let state = self.scheduler.state.state.clone().unwrap_or_default();
        if let Some(update) = newest(Setting::Definition).and_then(|request| request.update.clone()) {
            require(Schedule { state: None, ..update } == self.scheduler.schedule, "it has the newest definition")?;
        }
        if let Some(set) = newest(Setting::RemainingActions).and_then(|it| it.update.as_ref()?.state.as_ref()) {
            same("whether its actions are limited", state.limited_actions, set.limited_actions)?;
            require(state.remaining_actions <= set.remaining_actions, "it has at most the newest number of actions")?;
        }
        let has_failed = state.paused && state.notes.starts_with("paused due to workflow");
        let Some(Request { update, patch, .. }) = newest(Setting::Pause).filter(|_| !has_failed) else { return Ok(()) };
        let set = match update {
            Some(update) => update.state.as_ref().map_or((false, ""), |it| (it.paused, it.notes.as_str())),
            None if patch.unpause.is_empty() => (true, patch.pause.as_str()),
            None => (false, patch.unpause.as_str()),
        };
        same("whether it is paused, and why", (state.paused, state.notes.as_str()), set)
    }

    fn check_nothing_repeats(&self) -> Verdict {
        for (nominal, request_ids) in &self.manual_starts {
            let asks = |request: &Request| {
                let backfills = request.patch.backfill_request.iter();
                let covering = backfills.filter(|it| (time(it.start_time)..=time(it.end_time)).contains(nominal));
                covering.count() + usize::from(request.trigger() == Some(*nominal))
            };
            let asked: usize = self.requests.values().map(asks).sum();
            let started = request_ids.iter().filter(|id| **id != UNKNOWN).count();
            if asked < started {
                return Err(format!("callers asked for {asked} actions at {nominal:?}, and it started {started}"));
            }
        }
        Ok(())
    }

    fn check_nothing_is_missing(&self) -> Verdict {
        let state = &self.scheduler.state;
        let is_taken = |nominal: Timestamp| {
            let is_waiting = state.waiting.iter().any(|action| action.is_manual && time(action.nominal) == nominal);
            self.has_skipped || is_waiting || self.manual_starts.contains_key(&nominal)
        };
        // The times of a backfill are those of the spec at the moment when they are buffered.
        let knows_times = state.backfills.is_empty() && self.requests.values().all(|request| request.update.is_none());
        let times = self.times();
        for request in self.settled() {
            require(request.trigger().is_none_or(is_taken), "it has taken the action of every trigger")?;
            for backfill in request.patch.backfill_request.iter().filter(|_| knows_times) {
                let first = times.next(Timestamp(time(backfill.start_time).0.saturating_sub(1)));
                let due = std::iter::successors(first, |it| times.next(it.nominal)).map(|it| it.nominal);
                let mut due = due.take_while(|nominal| *nominal <= time(backfill.end_time).min(request.time));
                require(due.all(is_taken), "it has taken every action of every backfill")?;
            }
        }
        Ok(())
    }
}

impl Request {
    /// The nominal time of its trigger.
    fn trigger(&self) -> Option<Timestamp> {
        self.patch.trigger_immediately.map(|trigger| trigger.scheduled_time.map_or(self.time, Timestamp::from))
    }
}

/// The update or patch that an event records.
fn request(event: &HistoryEvent) -> Option<Request> {
    let Some(E::WorkflowExecutionSignaledEventAttributes(signal)) = &event.attributes else { return None };
    let payload = |index: usize| Some(signal.input.as_ref()?.payloads.get(index)?.data.clone());
    let (update, patch, settings) = match signal.signal_name.as_str() {
        schedule::UPDATED => {
            let settings = Change::decode(payload(1)?).ok()?.settings().collect();
            (Some(Schedule::decode(payload(0)?).ok()?), SchedulePatch::default(), settings)
        }
        schedule::PATCHED => {
            let patch = SchedulePatch::decode(payload(0)?).ok()?;
            let sets_pause = !patch.pause.is_empty() || !patch.unpause.is_empty();
            (None, patch, Vec::from_iter(sets_pause.then_some(Setting::Pause)))
        }
        _ => return None,
    };
    Some(Request { time: time(event.event_time), update, patch, settings })
}

fn time(field: Option<impl Into<Timestamp>>) -> Timestamp {
    field.map_or(Timestamp::ZERO, Into::into)
}

/// Stands for a request id that cannot be attributed to one action.
const UNKNOWN: &str = "";
