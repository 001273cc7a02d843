//! An input of a losing branch is reapplied only if no other run has consumed it. Operators get a report of how many
//! events lost.

use std::collections::{BTreeMap, BTreeSet};

use proto::temporal::api::{
    enums::v1::EventType as Kind,
    history::v1::{HistoryEvent, history_event::Attributes as E},
};
use replicator::{
    divergence::Origin,
    history::event::next_run,
    ids::{EventId, RunId},
    io::{Output, Report},
    ndc::RunClock,
    version::VersionHistory,
    workflow::MutableState,
};
use simulations::{
    checkers::{
        is_ordinary,
        verdict::{Verdict, require, same},
    },
    world::is_decided_here,
};

use super::{ClusterEvent, Context, Disturbance, Rule};

#[derive(Default)]
pub(super) struct InputsAppliedOnce {
    /// For each run in each cluster: how many events have lost since the testbed was last idle, and how many were
    /// reported.
    lost: BTreeMap<(usize, RunId), [i64; 2]>,
    /// How many inputs were reapplied since then, and how many were reported.
    reapplied: [usize; 2],
}

impl Rule for InputsAppliedOnce {
    fn invariant(&self) -> &'static str {
        "an input takes effect once"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        match *observed {
            ClusterEvent::Committed(transaction, before) => {
                for (old, run) in context.written(transaction, before) {
                    if 1 < run.histories.all().len() {
                        let new = losing_events(run).difference(&old.map(losing_events).unwrap_or_default()).count();
                        self.lost.entry((context.at, run.run.run)).or_default()[0] += new as i64;
                    }
                    let is_own = is_decided_here(context.at, transaction, &run.run) || !run.local.buffered.is_empty();
                    if is_own && is_ordinary(run) {
                        check_run(context, old, run)?;
                        let given = |run| all_events(context, run).filter_map(Origin::from_links).count();
                        self.reapplied[0] += given(run).saturating_sub(old.map_or(0, given));
                    }
                }
            }
            ClusterEvent::Emitted(Output::Report(report)) => match &**report {
                Report::EventsLost { run, events, .. } => {
                    self.lost.entry((context.at, run.run)).or_default()[1] += events
                }
                Report::Reapplied { from, given, .. }
                    if !from.workflow.workflow.as_str().starts_with("temporal-sys-") =>
                {
                    self.reapplied[1] += given;
                }
                _ => {}
            },
            ClusterEvent::Idle => {
                let is_sure = !context.past.intercepted(&["writes"]) && context.past.deleted.is_empty();
                let [given, reported] = std::mem::take(&mut self.reapplied);
                require(!is_sure || reported <= given, "it reports only inputs that it has reapplied")?;
                let mut counts = std::mem::take(&mut self.lost).into_values().filter(|_| is_sure);
                counts.try_for_each(|[lost, reported]| same("the events that are reported as lost", reported, lost))?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// The events of a run that are not on its current branch, each with its version.
fn losing_events(run: &MutableState) -> BTreeSet<(i64, i64)> {
    let events = |history: &VersionHistory| {
        let ids = 1..=history.last().event_id.0;
        BTreeSet::from_iter(ids.filter_map(|id| Some((id, history.version_of(EventId(id))?.0))))
    };
    let all: BTreeSet<_> = run.histories.all().iter().flat_map(|history| events(&history.versions)).collect();
    &all - &events(&run.histories.current().versions)
}

/// The events of a run, including buffered ones.
fn all_events<'a>(context: Context<'a>, run: &'a MutableState) -> impl Iterator<Item = &'a HistoryEvent> {
    context.events(run, EventId::FIRST).chain(&run.local.buffered)
}

fn is_stop(event: &HistoryEvent) -> bool {
    matches!(event.event_type(), Kind::WorkflowExecutionCancelRequested | Kind::WorkflowExecutionTerminated)
}

/// A namespace may have a closed run reset for inputs of a losing branch. A termination request alone does not justify
/// that.
fn check_reset_reason(context: Context<'_>, run: &MutableState) -> Verdict {
    let why = run
        .lineage
        .reset_that_created(run.run.run)
        .and_then(|reset| context.events(run, reset.event).find_map(failure_message));
    let mut given = all_events(context, run).filter(|event| Origin::from_links(event).is_some());
    let has_input = given.any(|event| event.event_type() != Kind::WorkflowExecutionTerminated);
    require(
        has_input || !why.is_some_and(|it| it.starts_with("inputs came")),
        "a closed run is reset only for an input",
    )
}

/// The failure message of a failed workflow task.
fn failure_message(event: &HistoryEvent) -> Option<&str> {
    let Some(E::WorkflowTaskFailedEventAttributes(it)) = &event.attributes else { return None };
    Some(&it.failure.as_ref()?.message)
}

fn check_run(context: Context<'_>, old: Option<&MutableState>, run: &MutableState) -> Verdict {
    for event in all_events(context, run) {
        if let Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) = &event.attributes {
            require(
                *it != Default::default() || !event.links.is_empty(),
                "an options-updated event changes something",
            )?;
        }
    }
    if old.is_none() {
        check_reset_reason(context, run)?;
    }
    // A reset reapplies inputs a second time.
    let Some(old) = old.filter(|_| context.past.deleted.is_empty() && !context.past.had(&[Disturbance::Restore]))
    else {
        return Ok(());
    };
    let mut origins = BTreeSet::from_iter(all_events(context, run).filter_map(Origin::from_links));
    all_events(context, old).filter_map(Origin::from_links).for_each(|origin| _ = origins.remove(&origin));
    origins.into_iter().try_for_each(|origin| check_reapplied(context, run, origin))
}

/// Checks a run to which an input of a losing branch has just been reapplied.
fn check_reapplied(context: Context<'_>, run: &MutableState, origin: Origin) -> Verdict {
    let (here, workflow) = (context.here(), &run.run.workflow);
    // A run created by a reset has another run's inputs, and may be on a losing side.
    let has_won = |other: &&MutableState| {
        other.execution.close().is_some_and(|close| !close.lost)
            && !other.has_lost()
            && other.lineage.resets().is_empty()
    };
    let mut earlier =
        here.states().filter(|other| other.run.workflow == *workflow && other.run != run.run).filter(has_won);
    require(
        !earlier.any(|other| all_events(context, other).any(|event| Origin::from_links(event) == Some(origin))),
        "no earlier run has had the input",
    )?;
    let before = |run: &&MutableState| {
        let id = RunId::parse(&run.execution.start.attributes.continued_execution_run_id).ok()?;
        here.run(workflow, Some(id)).map(AsRef::as_ref)
    };
    let chain = Vec::from_iter(std::iter::successors(Some(run), before).map(|run| run.run.run.to_string()));
    let Some(source) = here.run(workflow, Some(origin.run)) else { return Ok(()) };
    let stops = all_events(context, run).filter(|event| Origin::from_links(event) == Some(origin)).any(is_stop);
    let is_later = RunClock::at_start(source) < RunClock::at_start(run) && run.lineage.resets().is_empty();
    require(!stops || !is_later, "a cancellation or termination is not reapplied to a run that started later")?;
    let mut branches = source.histories.all().iter().filter(|history| history.versions.contains(origin.item()));
    let has_led_here = branches.any(|history| {
        let events = here.store.events(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
        let last = events.flat_map(|batch| batch.iter()).last().and_then(|last| last.attributes.as_ref());
        last.and_then(next_run).is_some_and(|next| chain.iter().any(|run| run == next))
    });
    require(!has_led_here, "the input was not consumed on the branch that led to this run")
}
