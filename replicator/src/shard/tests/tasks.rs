//! What happens to tasks and attempts when another branch wins and when a cluster is promoted, and what that costs.

use std::{string::String, vec, vec::Vec};

use super::world::{A, B, World, activity, timer};
use crate::{
    ids::EventId,
    task::{TaskKind, TimerTask},
    workflow::tasks::dispatch::dispatch,
};

/// The kinds of the user timers and activity timeouts of `cluster`, in order.
fn timers(world: &World, cluster: usize) -> Vec<String> {
    let tasks = world.clusters[cluster].store.tasks.values();
    let timers = tasks.filter_map(|task| match &task.kind {
        TaskKind::Timer(TimerTask::UserTimer) => Some("timer".into()),
        TaskKind::Timer(TimerTask::ActivityTimeout) => Some("activity".into()),
        _ => None,
    });
    timers.collect()
}

/// No task of the losing branch has an effect: a worker that holds one finds that it is gone, and a timer finds nothing
/// due.
#[test]
fn tasks_of_a_losing_branch_have_no_effect() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.work(A, vec![timer("t", 60), activity("x")]);
    let late = world.try_start_activity(A).unwrap().expect("it starts");
    let stale: Vec<_> = world.clusters[A].store.tasks.values().cloned().collect();
    assert_eq!(timers(&world, A), ["timer", "activity"]);
    let held = world.poll(B);
    world.deliver_to(A);
    let state = world.state(A, run);
    assert_eq!((timers(&world, A).len(), state.activities.table.len(), state.timers.table.len()), (0, 0, 0));
    assert!(stale.iter().all(|task| dispatch(&state, task).is_none()));
    drop(late);
    world.deliver_all();
    world.assert_converged();
    // The winning branch continues.
    world.complete(B, &held, vec![]).expect("its own task is whole");
}

/// An attempt that was replicated before the branches diverged is kept. One that was made on the losing branch is not.
#[test]
fn attempts_of_activities_go_with_their_branch() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.work(A, vec![activity("before"), activity("after")]);
    world.try_start_activity(A).unwrap().expect("the first starts");
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(A, "lost");
    world.try_start_activity(A).unwrap().expect("the second starts");
    world.signal(B, "won");
    world.deliver_all();
    world.assert_converged();
    let state = world.state(A, run);
    let started: Vec<_> = state.activities.table.iter().map(|(_, activity)| activity.started.is_some()).collect();
    assert_eq!(started, [true, false]);
}

/// The active cluster goes down; its timers and timeouts are long overdue when the other cluster is promoted.
#[test]
fn a_promoted_cluster_fires_all_overdue_timers() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.work(A, vec![timer("t", 60)]);
    world.deliver_all();
    world.tick_far(3600);
    assert_eq!(world.story(B, run).matches("TimerFired").count(), 0, "a standby waits");
    world.failover(B, &[B]);
    assert_eq!(world.story(B, run).matches("TimerFired").count(), 1);
}

/// A rebuild reads each event of the winning branch once.
#[test]
fn the_cost_of_a_rebuild_is_the_length_of_the_branch() {
    for length in [10, 200] {
        let mut world = World::new(2);
        let run = world.start(A, 0);
        for n in 0..length {
            world.signal(A, &std::format!("s{n}"));
        }
        world.deliver_all();
        world.failover(B, &[B]);
        world.poll(A);
        world.poll(B);
        world.flush();
        world.clusters[A].store.batches_read = 0;
        world.deliver_to(A);
        assert_eq!(world.state(A, run).next_event_id(), EventId(length + 4));
        let read = i64::try_from(world.clusters[A].store.batches_read).unwrap();
        assert_eq!(read, length + 2, "the start and each signal, and the losing batch");
    }
}

#[test]
fn peers_accept_a_heartbeat_after_the_clock_went_back() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, vec![activity("pack")]);
    world.try_start_activity(A).expect("it is offered").expect("it starts");
    for _ in 0..2 {
        world.try_end_activity(A, 0).expect("it has started").expect("a heartbeat");
        world.deliver_all();
        world.now.0 -= 500_000_000;
    }
    world.tick(1_100);
    world.deliver_all();
    world.assert_converged();
}
