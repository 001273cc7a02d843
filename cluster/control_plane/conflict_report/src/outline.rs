//! The outline of a run: which cluster wrote what and when, on every branch, without payloads.

use std::{collections::BTreeSet, ops::Range};

use proto::{
    meridian::divergence::v1::{Outline, OutlineEvent, RunDivergence, Writer},
    temporal::api::history::v1::{HistoryEvent, history_event::Attributes},
};
use replicator::{
    divergence::{Origin, View},
    ids::EventId,
    io::RunView,
    version::{FailoverVersion, VersionHistories},
};
use tonic::Status;

use crate::{events::item, pages::Pages, report::ConflictReport};

impl ConflictReport {
    /// The clusters that own the versions of a run.
    pub(crate) fn writers(&self, run: &RunDivergence) -> Vec<Writer> {
        let items = run.current.iter().chain(run.conflicts.iter().flat_map(|conflict| &conflict.lost));
        let winners = run.conflicts.iter().map(|conflict| conflict.winning_version);
        let view = self.metadata.clusters().view();
        let topology = &view.federation.topology;
        let writer = |version| {
            let cluster = match topology.owner(FailoverVersion(version)) {
                Some(owner) => topology.name_of(owner)?,
                // A local namespace has no versions.
                None => view.current(),
            };
            Some(Writer { version, cluster: cluster.to_string() })
        };
        BTreeSet::from_iter(items.map(|item| item.version).chain(winners)).into_iter().filter_map(writer).collect()
    }

    /// Reads the current branch, and the branches of the latest conflicts.
    pub(crate) async fn outline(&self, diverged: &View, view: &RunView) -> Result<Outline, Status> {
        let (conflicts, current) = (diverged.conflicts(), diverged.histories.current_index());
        let versions = &diverged.histories.current().versions;
        let end = versions.last().event_id.next().0;
        let lost_from = conflicts.iter().find(|it| it.branch == current).map_or(end, |it| it.first.0);
        let losers = Vec::from_iter(conflicts.iter().filter(|it| it.branch != current).rev());
        let failovers = versions.items().iter().rev().skip(1).take(MAX_FAILOVERS).map(|it| it.event_id.0);
        let forks = losers.iter().take(MAX_LOSING_BRANCHES).map(|it| it.first.0);
        let windows = windows(failovers.chain(forks), end).into_iter().map(|window| (current, window));
        let lost = losers.iter().take(MAX_LOSING_BRANCHES);
        let lost = lost.map(|it| (it.branch, it.first.0..it.end.0.min(it.first.0 + 2 * WINDOW)));
        let total = end - 1 + losers.iter().map(|it| it.end.0 - it.first.0).sum::<i64>();
        let mut outline = Outline { events: Vec::new(), omitted_events: total };
        for (branch, range) in Vec::from_iter(windows.chain(lost)) {
            let history = &diverged.histories.all()[branch];
            let histories = VersionHistories::new(history.branch.clone(), history.versions.clone());
            let on_branch = RunView { histories, ..view.clone() };
            let mut pages = Pages::new(&self.history, &on_branch, EventId(range.start)..EventId(range.end));
            while let Some(events) = pages.next().await? {
                for event in &events {
                    outline.omitted_events -= 1;
                    outline.events.push(summarize(event, branch != current || lost_from <= event.event_id));
                }
            }
        }
        Ok(outline)
    }
}

/// The events to read of a branch that ends before `end`: all, or else those near its ends and near these events.
fn windows(centers: impl Iterator<Item = i64>, end: i64) -> Vec<Range<i64>> {
    let radius = if end <= MAX_WHOLE_BRANCH { end } else { WINDOW };
    let mut windows = Vec::<Range<i64>>::new();
    for center in BTreeSet::from_iter(centers.chain([1, end])) {
        let window = (center - radius).max(1)..(center + radius).min(end);
        match windows.last_mut() {
            Some(last) if window.start <= last.end => last.end = window.end,
            _ => windows.push(window),
        }
    }
    windows
}

fn summarize(event: &HistoryEvent, is_lost: bool) -> OutlineEvent {
    let origin = Origin::from_links(event);
    let mut summary = OutlineEvent {
        event_id: event.event_id,
        version: event.version,
        time: event.event_time,
        event_type: event.event_type,
        is_lost,
        origin_run_id: origin.map(|origin| origin.run.to_string()).unwrap_or_default(),
        origin: origin.map(|origin| item(origin.item())),
        ..OutlineEvent::default()
    };
    let Some(attributes) = &event.attributes else { return summary };
    summary.name = shortened(name(attributes).unwrap_or_default());
    summary.opening_event_id = opening_event(attributes).unwrap_or_default();
    match attributes {
        Attributes::ActivityTaskScheduledEventAttributes(it) => summary.activity_id = shortened(&it.activity_id),
        Attributes::ActivityTaskStartedEventAttributes(it) => summary.attempt = it.attempt,
        _ => {}
    }
    summary
}

fn name(attributes: &Attributes) -> Option<&str> {
    Some(match attributes {
        Attributes::ActivityTaskScheduledEventAttributes(it) => &it.activity_type.as_ref()?.name,
        Attributes::StartChildWorkflowExecutionInitiatedEventAttributes(it) => &it.workflow_type.as_ref()?.name,
        Attributes::NexusOperationScheduledEventAttributes(it) => &it.operation,
        Attributes::WorkflowExecutionSignaledEventAttributes(it) => &it.signal_name,
        Attributes::TimerFiredEventAttributes(it) => &it.timer_id,
        Attributes::TimerStartedEventAttributes(it) => &it.timer_id,
        Attributes::WorkflowExecutionUpdateAdmittedEventAttributes(it) => &it.request.as_ref()?.input.as_ref()?.name,
        Attributes::WorkflowExecutionUpdateAcceptedEventAttributes(it) => {
            &it.accepted_request.as_ref()?.input.as_ref()?.name
        }
        _ => return None,
    })
}

fn opening_event(attributes: &Attributes) -> Option<i64> {
    Some(match attributes {
        Attributes::ActivityTaskStartedEventAttributes(it) => it.scheduled_event_id,
        Attributes::ActivityTaskCompletedEventAttributes(it) => it.scheduled_event_id,
        Attributes::ActivityTaskFailedEventAttributes(it) => it.scheduled_event_id,
        Attributes::ActivityTaskTimedOutEventAttributes(it) => it.scheduled_event_id,
        Attributes::ActivityTaskCanceledEventAttributes(it) => it.scheduled_event_id,
        Attributes::TimerFiredEventAttributes(it) => it.started_event_id,
        Attributes::TimerCanceledEventAttributes(it) => it.started_event_id,
        _ => return None,
    })
}

fn shortened(name: &str) -> String {
    name.chars().take(MAX_NAME_CHARS).collect()
}

/// A branch of up to this many events is read whole.
const MAX_WHOLE_BRANCH: i64 = 2_000;
/// Of a longer branch, this many events are read on each side of a fork or a failover.
const WINDOW: i64 = 200;
const MAX_FAILOVERS: usize = 4;
const MAX_LOSING_BRANCHES: usize = 3;
const MAX_NAME_CHARS: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_branch_is_read_near_its_ends_and_its_failovers() {
        assert_eq!(windows([7].into_iter(), 2_000), [Range { start: 1, end: 2_000 }]);
        assert_eq!(windows([9_000, 300, 9_100].into_iter(), 50_001), [1..500, 8_800..9_300, 49_801..50_001]);
    }
}
