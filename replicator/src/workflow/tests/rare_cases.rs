//! Rules for cases that generated worlds seldom reach, or whose effect no invariant describes.

use core::time::Duration;
use std::{sync::Arc, vec};

use proto::temporal::api::{common::v1::WorkflowExecution, history::v1::WorkflowExecutionStartedEventAttributes};

use super::cluster::{Cluster, namespace, start};
use crate::{
    ids::{EventId, RunId},
    ndc::{self, suppression, zombies},
    stability::Horizon,
    stream::{
        erased_rivals::receive_expired,
        outcome::{Obstacle, Received},
    },
    task::{HistoryTask, Removal, TaskKind, TimerTask},
    version::{FailoverVersion, VersionHistory, VersionHistoryItem},
    workflow::{external::pending::ExternalKey, state::execution::Phase, tasks::due, transaction::changes::ChangeKind},
};

#[test]
fn a_child_that_has_expired_elsewhere_is_terminated_only_after_its_successor_was_fetched() {
    let parent_workflow_execution = Some(WorkflowExecution::default());
    let (mut cluster, run) =
        started(WorkflowExecutionStartedEventAttributes { parent_workflow_execution, ..start(0, 0) });
    let removal = closed_differently(&cluster);
    let received = receive_expired(&mut cluster.draft(), run, &removal);
    assert!(matches!(received, Err(Obstacle::FetchBeforeTerminate { run: SUCCESSOR, .. })));
    assert!(cluster.state().is_open());
}

#[test]
fn a_run_whose_result_nobody_awaits_is_terminated_without_its_successor() {
    let (mut cluster, run) = started(start(0, 0));
    let removal = closed_differently(&cluster);
    let received = receive_expired(&mut cluster.draft(), run, &removal);
    assert!(!matches!(received, Err(Obstacle::FetchBeforeTerminate { .. })));
    assert!(!cluster.runs[&run].state.is_open());
}

#[test]
fn a_closed_run_records_that_it_was_closed_differently_elsewhere() {
    let (mut cluster, run) = closed();
    let removal = closed_differently(&cluster);
    let received = receive_expired(&mut cluster.draft(), run, &removal);
    assert!(matches!(received, Ok(Received::Applied(_))));
    assert_eq!(cluster.state().local.verdict.suppression().map(|it| it.version), Some(removal.last().version));
}

#[test]
fn a_zombie_that_waits_for_stability_makes_no_state_transition() {
    let (mut cluster, run) = started(start(0, 0));
    let mut draft = cluster.draft();
    draft.horizon = Horizon::Tracked { stable_below: None, retry_after: Duration::from_secs(1) };
    draft.runs.get_mut(&run).unwrap().state.execution.phase = Phase::Zombie;
    zombies::abandon_if_stable(&mut draft, run);
    assert!(draft.runs[&run].state.execution.is_zombie());
    assert_eq!(draft.runs[&run].changes.kind, ChangeKind::Bookkeeping);
}

#[test]
fn the_archival_timer_is_bookkeeping_only_for_an_open_run() {
    for ((mut cluster, run), kind) in
        [(started(start(0, 0)), ChangeKind::Bookkeeping), (closed(), ChangeKind::StateTransition)]
    {
        let any_task = cluster.tasks.values().next().unwrap().clone();
        let mut draft = cluster.draft();
        due::fire(&mut draft, &HistoryTask { kind: TaskKind::Timer(TimerTask::Archive), ..any_task });
        assert_eq!(draft.runs[&run].changes.kind, kind);
    }
}

#[test]
fn events_are_new_also_after_their_batch_was_closed() {
    let (mut cluster, run) = started(start(0, 0));
    let mut draft = cluster.draft();
    assert!(!draft.runs[&run].changes.has_new_events());
    draft.transition(run).unwrap().signal("one");
    let changes = &mut draft.runs.get_mut(&run).unwrap().changes;
    changes.finish_batch();
    assert!(changes.events.is_empty() && changes.has_new_events());
}

/// All runs of a chain have the request ID of its first run.
#[test]
fn two_runs_of_one_chain_are_no_repeated_start() {
    let (cluster, _) = started(start(0, 0));
    let mut other = cluster.state().clone();
    Arc::make_mut(&mut other.execution.start).version.0 += 1;
    assert!(!ndc::losers::is_repeated_start(cluster.state(), &other));
    Arc::make_mut(&mut other.execution.start).first_run = SUCCESSOR;
    assert!(ndc::losers::is_repeated_start(cluster.state(), &other));
}

#[test]
fn the_keys_of_externals_are_read_as_they_were_stored() {
    for key in [ExternalKey::Initiated(EventId::FIRST), ExternalKey::Compensation(0), ExternalKey::Compensation(1)] {
        assert_eq!(ExternalKey::from_stored(key.to_stored()), key);
    }
}

fn started(attributes: WorkflowExecutionStartedEventAttributes) -> (Cluster, RunId) {
    let mut cluster = Cluster::new(namespace(), 7);
    cluster.start(attributes);
    let run = cluster.current.unwrap();
    (cluster, run)
}

fn closed() -> (Cluster, RunId) {
    let (mut cluster, run) = started(start(0, 0));
    cluster.step(|transition| suppression::terminate(transition, "by a test"));
    (cluster, run)
}

/// The expiry of a branch that shares only its first event with the current run, and that continued as new.
fn closed_differently(cluster: &Cluster) -> Removal {
    let version = cluster.state().last_write_version();
    let shared = VersionHistoryItem { event_id: EventId::FIRST, version };
    let close = VersionHistoryItem { event_id: EventId(5), version: FailoverVersion(version.0 + 1) };
    Removal {
        versions: VersionHistory::from_items(vec![shared, close]).unwrap(),
        is_expired: true,
        successor: Some(SUCCESSOR),
        current_task_id: None,
        is_hidden: false,
    }
}

const SUCCESSOR: RunId = RunId(uuid::Uuid::from_u128(2));
