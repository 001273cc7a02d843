//! External inputs of a losing branch or run are not lost with it.

use std::collections::BTreeSet;

use proto::temporal::api::history::v1::{HistoryEvent, history_event::Attributes as E};
use replicator::{history::event::closes_run, ids::EventId, namespace::ClosedRuns, workflow::MutableState};
use simulations::checkers::verdict::{Verdict, require};

use super::{Moment, Rule, Scene, Trouble, peers::is_level};

pub(super) struct Conflicts;

impl Rule for Conflicts {
    fn promise(&self) -> &'static str {
        "the winner of a conflict gets the loser's inputs"
    }

    fn see(&mut self, scene: Scene<'_>, moment: &Moment<'_>) -> Verdict {
        if !scene.past.had(&[Trouble::Cut, Trouble::Valve]) || scene.past.had(&[Trouble::Restore]) {
            return Ok(());
        }
        match *moment {
            Moment::Settled if is_level(scene, 100) => {
                let has_lost = |run: &&MutableState| 1 < run.histories.all().len() || run.local.gave_way.is_some();
                let is_kept = |run: &&MutableState| {
                    !scene.past.deleted.contains(&run.run.workflow) && run.local.outstanding.reapply.is_none()
                };
                scene.decided().filter(has_lost).filter(is_kept).try_for_each(|run| check(scene, run))
            }
            _ => Ok(()),
        }
    }
}

/// `loser` is a run that has lost a conflict, or has a branch that did.
fn check(scene: Scene<'_>, loser: &MutableState) -> Verdict {
    let (here, workflow) = (scene.here(), &loser.run.workflow);
    let runs = || here.states().filter(|run| run.run.workflow == *workflow);
    let Some(current) = here.run(workflow, None).filter(|_| !workflow.workflow.as_str().starts_with("temporal-sys-"))
    else {
        return Ok(());
    };
    // Inputs have no target run if the workflow was closed when they arrived, unless its namespace resets it for them.
    let resets = here.records.get(&workflow.namespace).is_some_and(|record| record.closed_runs() == ClosedRuns::Reset);
    let was_over = runs().any(|run| run.execution.close().is_some_and(|close| close.next_run.is_none() && !close.lost));
    let has_point = runs().all(|run| EventId::NONE < run.workflow_task.last_completed || run.is_open());
    if was_over && !(resets && has_point) || scene.past.had(&[Trouble::Setting]) {
        return Ok(());
    }
    let winning = runs().filter(|run| run.execution.close().is_none_or(|close| !close.lost));
    let branches = Vec::from_iter(loser.histories.all().iter().map(|history| {
        let batches = here.store.events(&history.branch, EventId::FIRST, history.versions.last().event_id.next());
        batches.flat_map(|batch| batch.iter()).collect::<Vec<_>>()
    }));
    // A branch on which the run closed has consumed its inputs.
    let used = branches.iter().filter(|events| {
        let end = events.last().and_then(|last| last.attributes.as_ref());
        end.is_some_and(|it| closes_run(it) && !matches!(it, E::WorkflowExecutionTerminatedEventAttributes(_)))
    });
    let known: BTreeSet<_> = winning
        .flat_map(|run| scene.events(run, EventId::FIRST).chain(&run.local.buffered))
        .chain(used.flatten().copied())
        .filter_map(input)
        .collect();
    for events in &branches {
        let is_there = |event: &&HistoryEvent| input(event).is_none_or(|it| known.contains(&it));
        require(events.iter().all(is_there), "it has every signal and update")?;
        for event in events.iter().filter(|_| current.run == loser.run) {
            match &event.attributes {
                Some(E::WorkflowExecutionCancelRequestedEventAttributes(_)) if current.is_open() => {
                    let mut all = scene.events(current, EventId::FIRST).chain(&current.local.buffered);
                    require(all.any(|it| it.event_type == event.event_type), "it has the cancellation request")?;
                }
                Some(E::WorkflowExecutionTerminatedEventAttributes(it)) if !it.identity.starts_with("history-") => {
                    require(!current.is_open(), "it is terminated")?;
                }
                _ => {}
            }
            let Some(E::NexusOperationCompletedEventAttributes(it)) = &event.attributes else { continue };
            require(
                current.operations.of_request(EventId(it.scheduled_event_id), &it.request_id).is_none(),
                "it has every operation's completion",
            )?;
        }
    }
    Ok(())
}

/// The key that identifies an input.
fn input(event: &HistoryEvent) -> Option<String> {
    match event.attributes.as_ref()? {
        E::WorkflowExecutionSignaledEventAttributes(it) => {
            Some(format!("signal {}", if it.request_id.is_empty() { &it.signal_name } else { &it.request_id }))
        }
        E::WorkflowExecutionUpdateAcceptedEventAttributes(it) => Some(it.protocol_instance_id.clone()),
        E::WorkflowExecutionUpdateAdmittedEventAttributes(it) => Some(it.request.clone()?.meta?.update_id),
        _ => None,
    }
}
