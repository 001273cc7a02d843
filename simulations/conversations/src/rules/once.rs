//! An input takes effect once, however many conflicts and successor runs there are. Operators get a report of how many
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

use super::{Moment, Rule, Scene, Trouble};

#[derive(Default)]
pub(super) struct Once {
    /// For each run in each cluster: how many events have lost since the testbed was last idle, and how many were
    /// reported.
    lost: BTreeMap<(usize, RunId), [i64; 2]>,
    /// How many inputs were reapplied since then, and how many were reported.
    given: [usize; 2],
}

impl Rule for Once {
    fn promise(&self) -> &'static str {
        "an input takes effect once"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        match *moment {
            Moment::Committed(transaction, before) => {
                for (old, run) in scene.written(transaction, before) {
                    if 1 < run.histories.all().len() {
                        let new = losers(run).difference(&old.map(losers).unwrap_or_default()).count();
                        self.lost.entry((scene.at, run.run.run)).or_default()[0] += new as i64;
                    }
                    let is_own = is_decided_here(scene.at, transaction, &run.run) || !run.local.buffered.is_empty();
                    if is_own && is_ordinary(run) {
                        check_run(scene, old, run)?;
                        let given = |run| all_events(scene, run).filter_map(Origin::named_by).count();
                        self.given[0] += given(run).saturating_sub(old.map_or(0, given));
                    }
                }
            }
            Moment::Said(Output::Report(report)) => match &**report {
                Report::Lost { run, events, .. } => self.lost.entry((scene.at, run.run)).or_default()[1] += events,
                Report::Reapplied { from, given, .. }
                    if !from.workflow.workflow.as_str().starts_with("temporal-sys-") =>
                {
                    self.given[1] += given;
                }
                _ => {}
            },
            Moment::Settled => {
                let is_sure = !scene.past.touched(&["writes"]) && scene.past.deleted.is_empty();
                let [given, reported] = std::mem::take(&mut self.given);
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
fn losers(run: &MutableState) -> BTreeSet<(i64, i64)> {
    let events = |history: &VersionHistory| {
        let ids = 1..=history.last().event_id.0;
        BTreeSet::from_iter(ids.filter_map(|id| Some((id, history.version_of(EventId(id))?.0))))
    };
    let all: BTreeSet<_> = run.histories.all().iter().flat_map(|history| events(&history.versions)).collect();
    &all - &events(&run.histories.current().versions)
}

/// The events of a run, including buffered ones.
fn all_events<'a>(scene: Scene<'a>, run: &'a MutableState) -> impl Iterator<Item = &'a HistoryEvent> {
    scene.events(run, EventId::FIRST).chain(&run.local.buffered)
}

fn is_stop(event: &HistoryEvent) -> bool {
    matches!(event.event_type(), Kind::WorkflowExecutionCancelRequested | Kind::WorkflowExecutionTerminated)
}

/// A namespace may have a closed run reset for inputs of a losing branch. A termination request alone does not justify
/// that.
fn check_begun_again(scene: Scene<'_>, run: &MutableState) -> Verdict {
    let why = run.lineage.begin(run.run.run).and_then(|reset| scene.events(run, reset.event).find_map(reason));
    let mut given = all_events(scene, run).filter(|event| Origin::named_by(event).is_some());
    let has_input = given.any(|event| event.event_type() != Kind::WorkflowExecutionTerminated);
    require(
        has_input || !why.is_some_and(|it| it.starts_with("inputs came")),
        "a closed run is reset only for an input",
    )
}

/// The failure message of a failed workflow task.
fn reason(event: &HistoryEvent) -> Option<&str> {
    let Some(E::WorkflowTaskFailedEventAttributes(it)) = &event.attributes else { return None };
    Some(&it.failure.as_ref()?.message)
}

fn check_run(scene: Scene<'_>, old: Option<&MutableState>, run: &MutableState) -> Verdict {
    let (mut requests, mut origins) = (BTreeSet::new(), BTreeSet::new());
    for event in all_events(scene, run) {
        require(Origin::named_by(event).is_none_or(|origin| origins.insert(origin)), "a run gets an input once")?;
        match &event.attributes {
            Some(E::WorkflowExecutionSignaledEventAttributes(it)) if !it.request_id.is_empty() => {
                require(requests.insert(&it.request_id), "a run has a signal once")?;
            }
            Some(E::WorkflowExecutionOptionsUpdatedEventAttributes(it)) => {
                require(
                    *it != Default::default() || !event.links.is_empty(),
                    "an options-updated event changes something",
                )?;
            }
            _ => {}
        }
    }
    if old.is_none() {
        check_begun_again(scene, run)?;
    }
    // A reset reapplies inputs a second time.
    let Some(old) = old.filter(|_| scene.past.deleted.is_empty() && !scene.past.had(&[Trouble::Restore])) else {
        return Ok(());
    };
    all_events(scene, old).filter_map(Origin::named_by).for_each(|origin| _ = origins.remove(&origin));
    origins.into_iter().try_for_each(|origin| check_given(scene, run, origin))
}

/// Checks a run to which an input of a losing branch has just been reapplied.
fn check_given(scene: Scene<'_>, run: &MutableState, origin: Origin) -> Verdict {
    let (here, workflow) = (scene.here(), &run.run.workflow);
    // A run created by a reset has another run's inputs, and may be on a losing side.
    let has_won = |other: &&MutableState| {
        other.execution.close().is_some_and(|close| !close.lost) && other.lineage.resets().is_empty()
    };
    let mut earlier =
        here.states().filter(|other| other.run.workflow == *workflow && other.run != run.run).filter(has_won);
    require(
        !earlier.any(|other| all_events(scene, other).any(|event| Origin::named_by(event) == Some(origin))),
        "no earlier run has had the input",
    )?;
    let before = |run: &&MutableState| {
        let id = RunId::parse(&run.execution.start.attributes.continued_execution_run_id).ok()?;
        here.run(workflow, Some(id)).map(AsRef::as_ref)
    };
    let chain = Vec::from_iter(std::iter::successors(Some(run), before).map(|run| run.run.run.to_string()));
    let Some(source) = here.run(workflow, Some(origin.run)) else { return Ok(()) };
    let stops = all_events(scene, run).filter(|event| Origin::named_by(event) == Some(origin)).any(is_stop);
    let is_later = RunClock::of_start(source) < RunClock::of_start(run) && run.lineage.resets().is_empty();
    require(!stops || !is_later, "a cancellation or termination is not reapplied to a run that started later")?;
    let mut branches = source.histories.all().iter().filter(|history| history.versions.contains(origin.item()));
    let has_led_here = branches.any(|history| {
        let events = here.store.events(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
        let last = events.flat_map(|batch| batch.iter()).last().and_then(|last| last.attributes.as_ref());
        last.and_then(next_run).is_some_and(|next| chain.iter().any(|run| run == next))
    });
    require(!has_led_here, "the input was not consumed on the branch that led to this run")
}
