//! Every conflict, gap, quarantined task and large history is reported to operators, and nothing that did not happen.

use std::{collections::BTreeSet, sync::Arc};

use proto::temporal::api::history::v1::history_event::Attributes as E;
use replicator::{
    divergence::Origin,
    ids::EventId,
    io::{Frame, Load, Measure, Output, Report},
    task::{Category, TaskKind},
    workflow::MutableState,
};
use simulations::{
    checkers::{
        is_ordinary,
        verdict::{Verdict, same},
    },
    world::is_decided_here,
};

use super::{ClusterEvent, Context, Disturbance, Rule};

#[derive(Default)]
pub(super) struct OperatorReports {
    /// What has happened since the testbed was last idle, and what was reported.
    happened: Vec<String>,
    reported: Vec<String>,
    /// The clusters that are acquiring their shard.
    acquiring: BTreeSet<usize>,
}

impl Rule for OperatorReports {
    fn invariant(&self) -> &'static str {
        "a shard reports what happens"
    }

    fn observe(&mut self, context: Context<'_>, observed: &ClusterEvent<'_>) -> Verdict {
        let at = context.at;
        match *observed {
            ClusterEvent::Emitted(Output::Load(_, Load::AcquireShard { .. })) if !context.here().shard.is_ready() => {
                self.acquiring.insert(at);
            }
            ClusterEvent::Emitted(Output::Report(report)) if matches!(**report, Report::Ready { .. }) => {
                self.acquiring.remove(&at);
            }
            ClusterEvent::Idle if context.here().shard.is_ready() && self.acquiring.contains(&at) => {
                return Err("it does not report that it is ready".into());
            }
            ClusterEvent::Emitted(Output::Report(report)) => self.reported.extend(match &**report {
                Report::Conflict { run, .. } => Some(format!("{at} switches the branch of {}", run.run)),
                Report::GapAnnounced { .. } => Some(format!("{at} tells of a gap")),
                Report::Quarantined { task, run, .. } => {
                    Some(format!("{at} quarantines {task:?} of {:?}", run.as_ref().map(|it| it.run)))
                }
                Report::HistoryLimitExceeded { run, .. } | Report::HistoryLimitWarning { run, .. }
                    if context.has_lost_its_peers(run) =>
                {
                    None
                }
                Report::HistoryLimitExceeded { run, .. } => Some(format!("{at} ends {}", run.run)),
                Report::Released { .. } => Some(format!("{at} releases a task")),
                Report::HistoryLimitWarning { run, .. }
                    if context.here().state(run).is_some_and(|run| !run.lineage.resets().is_empty()) =>
                {
                    None
                }
                Report::HistoryLimitWarning { run, measure, now } => {
                    Some(format!("{at} warns of {}: {measure:?} {now}", run.run))
                }
                // Only a workflow's history shows which inputs were reapplied to it.
                Report::Reapplied { into: Some(into), .. }
                    if context.here().states().any(|run| run.run.run == *into && !is_ordinary(run)) =>
                {
                    None
                }
                Report::Reapplied { given: 1.., into, .. } => Some(format!("{at} gives inputs to {into:?}")),
                Report::OwnershipLost { .. }
                    if !context.past.had(&[Disturbance::ChannelFault, Disturbance::Forgery]) =>
                {
                    Some(format!("{at} takes its shard again"))
                }
                _ => None,
            }),
            ClusterEvent::Step("doubt", _) if !context.past.had(&[Disturbance::ChannelFault, Disturbance::Forgery]) => {
                self.happened.push(format!("{at} takes its shard again"));
            }
            ClusterEvent::Emitted(Output::Frame(_, frame))
                if matches!(&**frame, Frame::Tasks(it)
                if it.meridian.as_ref().is_some_and(|it| it.gap)) =>
            {
                self.happened.push(format!("{at} tells of a gap"));
            }
            ClusterEvent::Committed(transaction, before) => {
                for task in &transaction.tasks {
                    if let TaskKind::Quarantined(it) = &task.kind {
                        let run = Some(task.run.run).filter(|run| *run.as_bytes() != [0; 16]);
                        self.happened.push(format!("{at} quarantines {:?} of {run:?}", it.source));
                    }
                }
                let released = transaction.completed.iter().filter(|(kind, _)| *kind == Category::Quarantine);
                self.happened.extend(released.map(|_| format!("{at} releases a task")));
                for (old, run) in context.written(transaction, before) {
                    if old.is_some_and(|old| old.histories.current().branch != run.histories.current().branch) {
                        self.happened.push(format!("{at} switches the branch of {}", run.run.run));
                    }
                    let has_reapplied = |old: &Arc<MutableState>| {
                        old.local.outstanding.reapply.is_some()
                            && context
                                .here()
                                .state(&old.run)
                                .is_some_and(|it| it.local.pending_reapplications != old.local.pending_reapplications)
                    };
                    let inputs = |run: &MutableState| {
                        context
                            .events(run, EventId::FIRST)
                            .chain(&run.local.buffered)
                            .filter(|event| Origin::from_links(event).is_some())
                            .count()
                    };
                    let is_own = is_decided_here(at, transaction, &run.run) || !run.local.buffered.is_empty();
                    if is_own
                        && is_ordinary(run)
                        && before.iter().any(has_reapplied)
                        && old.map_or(0, inputs) < inputs(run)
                    {
                        self.happened.push(format!("{at} gives inputs to {:?}", Some(run.run.run)));
                    }
                    if context.has_decided(transaction, &run.run) && !context.has_lost_its_peers(&run.run) {
                        self.happened
                            .extend(exceeded_limit(context, old, run).then(|| format!("{at} ends {}", run.run.run)));
                        if run.lineage.resets().is_empty() {
                            self.note_growth(context, old, run);
                        }
                    }
                }
            }
            ClusterEvent::Idle => {
                let [mut happened, mut reported] = [&mut self.happened, &mut self.reported].map(std::mem::take);
                for all in [&mut happened, &mut reported] {
                    all.sort();
                    all.dedup();
                }
                // The write that a report waits for may have an unknown outcome, or remove the run.
                let is_uncertain = context.testbed.clusters.iter().any(|it| it.interceptors.contains_key("writes"))
                    && !context.is_free_of(&[Disturbance::ChannelFault], 1);
                if !is_uncertain && context.past.deleted.is_empty() {
                    return same("the reports", reported, happened);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Whether a write has terminated a run because of its size.
fn exceeded_limit(context: Context<'_>, old: Option<&MutableState>, run: &MutableState) -> bool {
    let end = run.execution.close().filter(|_| old.is_none_or(MutableState::is_open));
    let end = end.and_then(|close| context.event(run, close.event.0)?.attributes.as_ref());
    matches!(end, Some(E::WorkflowExecutionTerminatedEventAttributes(it))
        if it.identity == "history-service" && it.reason.starts_with("Workflow history "))
}

/// Reads one measure of a history's size.
type Gauge = fn(&MutableState) -> i64;

impl OperatorReports {
    fn note_growth(&mut self, context: Context<'_>, old: Option<&MutableState>, run: &MutableState) {
        let limits = &context.testbed.settings.limits.defaults;
        let measures: [(_, _, Gauge); 2] = [
            (Measure::Size, limits.history_size.warning, |run| run.local.history_size),
            (Measure::Count, limits.history_count.warning, |run| run.next_event_id().0 - 1),
        ];
        for (measure, warning, of) in measures {
            if old.map_or(0, of) <= warning && warning < of(run) {
                self.happened.push(format!("{} warns of {}: {measure:?} {}", context.at, run.run.run, of(run)));
            }
        }
    }
}
