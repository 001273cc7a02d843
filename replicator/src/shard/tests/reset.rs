//! Resets: which events the new run shares, which inputs are reapplied to it, and that all clusters converge.

use std::{format, string::String, string::ToString, vec, vec::Vec};

use super::world::{A, B, World, activity, continue_as_new, done, timer};
use crate::{
    ids::{EventId, RunId},
    io::{Failure, Reply},
    version::FailoverVersion,
};

/// A run of two workflow tasks in `a`: the first schedules an activity and a timer, and was signalled before and after.
///
/// ```text
/// 1 Started  2 TaskScheduled  3 TaskStarted | 4 TaskCompleted  5 TimerStarted  6 ActivityTaskScheduled
/// | 7 !one  8 TaskScheduled | 9 TaskStarted | 10 TaskCompleted | 11 !two  12 TaskScheduled
/// ```
fn run_with_two_tasks(clusters: usize) -> (World, RunId) {
    let mut world = World::new(clusters);
    let run = world.start(A, 0);
    world.work(A, vec![timer("t", 3600), activity("a")]);
    world.signal(A, "one");
    world.work(A, vec![]);
    world.signal(A, "two");
    (world, run)
}

fn refusal(reply: Reply) -> String {
    match reply {
        Err(Failure::InvalidArgument(text) | Failure::NotFound(text)) => text,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_reset_shares_the_prefix_and_reapplies_later_inputs() {
    let (mut world, run) = run_with_two_tasks(1);
    let new = world.reset(A, run, 4);
    assert_eq!(
        world.story(A, new),
        "1@1:Started 2@1:TaskScheduled 3@1:TaskStarted 4@1:TaskFailed 5@1:!one 6@1:!two 7@1:TaskScheduled"
    );
    assert_eq!((world.phase(A, run), world.phase(A, new)), ("terminated".into(), "running".into()));
    assert_eq!(world.current(A).unwrap().run.run, new);
    let (base, made) = (world.state(A, run), world.state(A, new));
    assert_eq!(base.local.reset_run, Some(new));
    let [shared, own] = [&base, &made].map(|state| &state.histories.current().branch);
    assert_eq!((own.tree, own.begin()), (shared.tree, EventId(4)), "a fork, and no copy");
    assert_eq!(made.start_time(), world.now);
    world.work(A, vec![done()]);
    assert_eq!(world.phase(A, new), "completed");
}

/// The workflow was continued as new, and the next run was deleted. The earlier run is reset by its id. The deleted
/// run's signals are gone.
#[test]
fn an_older_run_is_reset_when_the_last_one_was_deleted() {
    let (mut world, run) = run_with_two_tasks(2);
    world = world.without_barriers();
    world.work(A, vec![continue_as_new()]);
    world.signal(A, "deleted");
    let last = world.current(A).unwrap().run.run;
    world.delete(A, None);
    assert_eq!((last != run, world.has(A, last)), (true, false));
    let new = world.reset(A, run, 4);
    assert_eq!(world.current(A).unwrap().run.run, new);
    assert_eq!((world.phase(A, new), world.signals(A, new)), ("running".into(), "one~ two~".into()));
    world.deliver_all();
    world.assert_converged();
}

#[test]
fn a_reset_to_a_later_task_keeps_what_is_pending() {
    let (mut world, run) = run_with_two_tasks(1);
    world.try_start_activity(A).unwrap().unwrap();
    world.tick(2_000);
    let new = world.reset(A, run, 10);
    let state = world.current(A).unwrap();
    assert_eq!(state.run.run, new);
    let pending = state.activities.table.get(&EventId(6)).unwrap();
    assert_eq!((pending.attempt, pending.started.is_some()), (1, false), "it is scheduled anew");
    assert_eq!(pending.first_scheduled_time, world.now);
    assert!(state.timers.table.get(&EventId(5)).unwrap().expiry < world.now + core::time::Duration::from_secs(3600));
    assert_eq!(world.signals(A, new), "one two");
    world.try_start_activity(A).unwrap().unwrap();
}

#[test]
fn a_task_that_no_worker_had_is_started_first() {
    let (mut world, run) = run_with_two_tasks(1);
    let new = world.reset(A, run, 9);
    let history = world.story(A, new);
    assert!(
        history.ends_with("8@1:TaskScheduled 9@1:TaskStarted 10@1:TaskFailed 11@1:!two 12@1:TaskScheduled"),
        "{history}"
    );
}

#[test]
fn buffered_inputs_are_reapplied_too() {
    let (mut world, run) = run_with_two_tasks(1);
    world.poll(A);
    world.signal(A, "three");
    let new = world.reset(A, run, 4);
    assert_eq!(world.signals(A, new), "one two three");
    assert!(world.story(A, run).ends_with("14@1:TaskFailed 15@1:!three 16@1:Terminated"), "{}", world.story(A, run));
}

#[test]
fn invalid_reset_points_are_rejected_with_the_reason() {
    let (mut world, run) = run_with_two_tasks(1);
    let out_of_range = "Workflow task finish ID must be > 1 && <= workflow last event ID.";
    for event in [i64::MIN, -1, 0, 1, 13, i64::MAX] {
        assert_eq!(refusal(world.try_reset(A, run, event, "x")), out_of_range, "event {event}");
    }
    for event in [2, 5, 6, 8, 12] {
        let message = refusal(world.try_reset(A, run, event, "x"));
        let expected = format!(
            "StateRebuilder unable to Rebuild mutable state to event ID: {}, version: 1, this event must be at the boundary",
            event - 1
        );
        assert_eq!(message, expected, "event {event}");
    }
    let message = refusal(world.try_reset(A, run, 11, "x"));
    assert!(message.starts_with("Can only reset workflow to event ID in range"), "{message}");
    assert_eq!(world.current(A).unwrap().run.run, run, "nothing was changed");
    let unknown = RunId::from_bytes([9; 16]);
    assert!(refusal(world.try_reset(A, unknown, 4, "x")).starts_with("workflow execution not found"));
}

#[test]
fn the_same_request_gets_the_same_run() {
    let (mut world, run) = run_with_two_tasks(1);
    let first = world.try_reset(A, run, 4, "again").unwrap();
    assert_eq!(world.try_reset(A, run, 4, "again"), Ok(first.clone()));
    world.restart(A);
    assert_eq!(world.try_reset(A, run, 4, "again"), Ok(first.clone()));
    assert_ne!(world.try_reset(A, run, 4, "another"), Ok(first));
}

#[test]
fn signals_of_successor_runs_are_reapplied() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    world.signal(A, "one");
    world.work(A, vec![continue_as_new()]);
    world.tick(1_100);
    world.signal(A, "two");
    world.work(A, vec![continue_as_new()]);
    world.tick(1_100);
    world.signal(A, "three");
    let new = world.reset(A, run, 5);
    assert_eq!(world.signals(A, new), "one two three");
}

#[test]
fn a_closed_run_and_one_that_is_not_current_can_be_reset() {
    let (mut world, run) = run_with_two_tasks(1);
    world.work(A, vec![done()]);
    let other = world.start(A, 0);
    world.signal(A, "not meant");
    let new = world.reset(A, run, 4);
    assert_eq!(world.signals(A, new), "one two");
    assert_eq!((world.phase(A, run), world.phase(A, other)), ("completed".into(), "terminated".into()));
    let again = world.reset(A, new, 4);
    assert_eq!(world.signals(A, again), "one two");
    assert_eq!(world.state(A, new).local.reset_run, Some(again));
    world.work(A, vec![]);
    let third = world.reset(A, again, 9);
    assert_eq!((world.signals(A, third), world.current(A).unwrap().run.run), ("one two".into(), third));
}

#[test]
fn unreadable_history_fails_with_unavailable() {
    let (mut world, run) = run_with_two_tasks(1);
    world.clusters[A].store.is_damaged = true;
    assert!(matches!(world.try_reset(A, run, 4, "x"), Err(Failure::Unavailable(_))));
    world.clusters[A].store.is_damaged = false;
    world.reset(A, run, 4);
}

/// A peer that has the base run builds the new run from it, and fetches nothing.
#[test]
fn a_peer_builds_the_new_run_from_its_copy_of_the_base() {
    let (mut world, run) = run_with_two_tasks(2);
    world.deliver_all();
    let new = world.reset(A, run, 4);
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.signals(B, new), "one~ two~");
    assert_eq!((world.fetches.len(), world.state(B, run).local.reset_run), (0, Some(new)));
    let [shared, own] = [run, new].map(|run| world.state(B, run).histories.current().branch.clone());
    assert_eq!((own.tree, own.begin()), (shared.tree, EventId(4)));
    // The run continues there, and the reset's request id is known.
    let first = world.state(A, new).reset_request_id;
    world.failover(B, &[A, B]);
    let again = world.try_reset(B, run, 4, &first);
    assert!(format!("{again:?}").contains(&new.to_string()), "{again:?}");
    world.work(B, vec![done()]);
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.phase(A, new), "completed");
}

/// A peer that lacks the base run, or part of the shared events, fetches the whole new run.
#[test]
fn a_peer_without_the_base_fetches_the_new_run() {
    let (mut world, run) = run_with_two_tasks(2);
    let new = world.reset(A, run, 10);
    world.flush();
    let text = new.to_string();
    let wires: Vec<_> = std::mem::take(&mut world.wires);
    let (of_new, rest): (Vec<_>, Vec<_>) =
        wires.into_iter().partition(|wire| format!("{:?}", wire.task.attributes).contains(&text));
    of_new.iter().for_each(|wire| world.deliver(wire));
    assert_eq!(world.fetches, ["-..-"]);
    assert_eq!((world.phase(B, new), world.signals(B, new)), ("running".into(), "one two~".into()));
    assert_eq!(world.state(B, new).reset_request_id, world.state(A, new).reset_request_id);
    rest.iter().for_each(|wire| world.deliver(wire));
    world.deliver_all();
    assert_eq!((world.phase(B, run), world.phase(B, new)), ("terminated".into(), "running".into()));
    world.assert_converged();
}

/// In whatever order tasks arrive, the new run is current everywhere, and has every input once.
#[test]
fn tasks_of_a_reset_may_arrive_in_any_order() {
    let scenario = || {
        let (mut world, run) = run_with_two_tasks(2);
        world.deliver_all();
        let new = world.reset(A, run, 4);
        world.signal(A, "three");
        world.flush();
        (world, run, new)
    };
    let count = scenario().0.wires.len();
    for order in super::world::permutations(count) {
        let (mut world, run, new) = scenario();
        let wires: Vec<_> = std::mem::take(&mut world.wires);
        order.iter().for_each(|index| world.deliver(&wires[*index]));
        world.deliver_all();
        assert_eq!(
            (world.phase(B, run), world.signals(B, new)),
            ("terminated".into(), "one~ two~ three".into()),
            "{order:?}"
        );
        world.assert_converged();
        assert!(world.error_reports().is_empty(), "{order:?}: {:?}", world.error_reports());
    }
}

/// The namespace fails over, and the new active cluster continues the base run. Meanwhile the old one resets it.
#[test]
fn the_inputs_of_a_losing_reset_are_reapplied_once() {
    let (mut world, run) = run_with_two_tasks(2);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(A, "late");
    let new = world.reset(A, run, 4);
    world.signal(A, "later");
    world.signal(B, "won");
    world.deliver_all();
    world.assert_converged();
    for cluster in [A, B] {
        assert_eq!((world.phase(cluster, run), world.phase(cluster, new)), ("running".into(), "terminated".into()));
        assert_eq!(world.signals(cluster, run), "one two won late~ later~");
    }
}

/// Both clusters reset the run. The new run with the later version is current, and includes the inputs that only the
/// other had.
#[test]
fn two_resets_of_one_run() {
    let (mut world, run) = run_with_two_tasks(2);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(A, "late");
    let lost = world.reset(A, run, 10);
    let won = world.reset(B, run, 4);
    assert_eq!(world.state(B, won).lineage.reset_that_created(won).unwrap().version, FailoverVersion(2));
    world.deliver_all();
    world.assert_converged();
    for cluster in [A, B] {
        assert_eq!(world.current(cluster).unwrap().run.run, won);
        assert_eq!(world.phase(cluster, lost), "terminated");
        assert_eq!(world.signals(cluster, won), "one~ two~ late~");
    }
}

/// If a namespace opts in, a closed workflow is reset to reapply the inputs of a losing branch, and only if there are
/// any.
#[test]
fn a_completed_run_is_reset_unless_its_namespace_opts_out() {
    for (is_enabled, signals) in [(true, vec!["late"]), (true, vec![]), (false, vec!["late"])] {
        let mut world = World::new(2);
        if !is_enabled {
            world.set_data("meridian.closed-runs", "stay");
        }
        let run = world.start(A, 0);
        world.deliver_all();
        world.failover(B, &[B]);
        world.poll(A);
        signals.iter().for_each(|name| world.signal(A, name));
        world.work(B, vec![done()]);
        world.deliver_namespace(&[A]);
        world.deliver_all();
        world.assert_converged();
        let current = world.current(B).unwrap().run.run;
        assert_eq!(world.phase(B, run), "completed");
        assert_eq!(current != run, is_enabled && !signals.is_empty(), "{is_enabled} {signals:?}");
        if current != run {
            assert_eq!(
                world.story(A, current),
                "1@1:Started 2@1:TaskScheduled 3@2:TaskStarted 4@2:TaskFailed 5@2:!late~ 6@2:TaskScheduled"
            );
            world.work(B, vec![done()]);
            world.deliver_all();
            world.assert_converged();
        }
    }
}

/// A caller got no reply to a signal, and retried it after the next run had started.
#[test]
fn a_signal_that_reached_two_runs_is_reapplied_once() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    world.signal(A, "one");
    world.work(A, vec![continue_as_new()]);
    world.tick(2_000);
    world.signal(A, "one");
    let new = world.reset(A, run, 5);
    assert_eq!(world.signals(A, new), "one");
}
