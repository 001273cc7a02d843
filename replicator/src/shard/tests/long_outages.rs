//! Clusters that were disconnected for longer than the retention period: no run that was closed or deleted meanwhile is
//! reopened in any cluster.
//!
//! No cluster waits for another here, as after an eviction. `erasure` tests the normal case.

use std::{
    string::{String, ToString},
    vec,
    vec::Vec,
};

use super::{
    resync::{cut, exchange, reconnect, reconnect_pair, set_backlog_limit, streaming_world},
    world::{A, B, C, World, activity, continue_as_new, done, name},
};
use crate::{
    divergence::View,
    ids::RunId,
    io::{Call, Frame, Response},
    task::{Category, TaskKind},
};

/// Runs are retained for a day after they close.
const PAST_RETENTION: u64 = 2 * 86_400;

fn tombstones(world: &World, cluster: usize) -> usize {
    world.clusters[cluster].store.tasks.keys().filter(|(category, _)| *category == Category::Tombstone).count()
}

/// The cluster is disconnected for so long that a run which closed meanwhile was removed.
fn removed_while_away(world: &mut World, away: usize, at: usize, run: RunId) {
    world.tick_far(PAST_RETENTION);
    assert!(!world.has(at, run) && world.has(away, run));
}

/// What the other cluster has retained to send when this one reconnects.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Retained {
    /// All events, in memory.
    Events,
    /// Tasks whose events were deleted.
    Tasks,
    /// Nothing, so that a resync is needed.
    Nothing,
}

const ALL: [Retained; 3] = [Retained::Events, Retained::Tasks, Retained::Nothing];

/// Limits what `at` retains from here on.
fn limit_retained(world: &mut World, at: usize, retained: Retained) {
    if retained == Retained::Nothing {
        set_backlog_limit(world, 0);
        world.write_another(at);
    }
}

/// Reconnects the cluster.
fn come_back(world: &mut World, at: usize, retained: Retained) {
    if retained == Retained::Tasks {
        world.restart(at);
    }
    reconnect(world, at);
    exchange(world);
}

/// Checks that the run is not open in any cluster, and that none of its tasks has been dispatched since.
#[track_caller]
fn check_not_open(world: &mut World, run: RunId) {
    for cluster in 0..world.clusters.len() {
        let is_open = world.has(cluster, run) && matches!(&*world.phase(cluster, run), "running" | "zombie");
        assert!(!is_open, "{} has it open", name(cluster));
        let offers = world.clusters[cluster].dispatches.iter().filter(|offer| offer.run.run == run).count();
        assert_eq!(offers, 0, "{} offered something of it", name(cluster));
    }
}

fn clear_dispatches(world: &mut World) {
    world.clusters.iter_mut().for_each(|cluster| cluster.dispatches.clear());
}

/// `a` goes down, and `b` takes over by a forced failover and completes the workflow. `a` returns after the run was
/// removed.
#[test]
fn a_run_that_another_cluster_completed_stays_closed() {
    for retained in ALL {
        let mut world = streaming_world(2).without_barriers();
        let run = world.start(A, 0);
        exchange(&mut world);
        cut(&mut world, A);
        world.failover(B, &[B]);
        world.work(B, vec![done()]);
        limit_retained(&mut world, B, retained);
        removed_while_away(&mut world, A, B, run);
        assert_eq!(tombstones(&world, B), 1);
        clear_dispatches(&mut world);
        world.deliver_namespace(&[A]);
        come_back(&mut world, B, retained);
        check_not_open(&mut world, run);
        world.failover(A, &[A, B]);
        exchange(&mut world);
        check_not_open(&mut world, run);
    }
}

/// The standby was disconnected. It reconnects and takes over.
#[test]
fn a_run_that_ended_while_the_standby_was_away_is_not_run_there() {
    for retained in ALL {
        let mut world = streaming_world(2).without_barriers();
        let run = world.start(A, 0);
        exchange(&mut world);
        cut(&mut world, B);
        world.work(A, vec![done()]);
        limit_retained(&mut world, A, retained);
        removed_while_away(&mut world, B, A, run);
        clear_dispatches(&mut world);
        come_back(&mut world, A, retained);
        check_not_open(&mut world, run);
        world.failover(B, &[A, B]);
        exchange(&mut world);
        check_not_open(&mut world, run);
    }
}

/// The workflow was continued as new twice while the standby was disconnected, and only the third run is left.
#[test]
fn the_last_run_of_a_chain_is_replicated_and_the_first_stays_closed() {
    for retained in ALL {
        let mut world = streaming_world(2).without_barriers();
        let first = world.start(A, 0);
        exchange(&mut world);
        cut(&mut world, B);
        world.signal(A, "one");
        world.work(A, vec![continue_as_new()]);
        world.tick(2_000);
        world.work(A, vec![continue_as_new()]);
        limit_retained(&mut world, A, retained);
        removed_while_away(&mut world, B, A, first);
        let last = world.current(A).expect("it goes on").run.run;
        clear_dispatches(&mut world);
        come_back(&mut world, A, retained);
        check_not_open(&mut world, first);
        assert_eq!((world.phase(B, last), world.signals(B, last)), ("running".into(), String::new()));
        assert_eq!(world.current(B).map(|state| state.run.run), Some(last));
        world.assert_converged();
    }
}

/// `a` completed a run and removed it. `b` never learned of that, took over and continued the run as new.
#[test]
fn the_successor_of_a_run_that_was_removed_here_is_not_dropped() {
    for retained in ALL {
        let mut world = streaming_world(2).without_barriers();
        let first = world.start(A, 0);
        exchange(&mut world);
        cut(&mut world, B);
        world.work(A, vec![done()]);
        removed_while_away(&mut world, B, A, first);
        world.failover(B, &[A, B]);
        world.work(B, vec![continue_as_new()]);
        limit_retained(&mut world, B, retained);
        let next = world.current(B).expect("it goes on").run.run;
        come_back(&mut world, B, retained);
        assert!(world.has(A, next), "{retained:?}");
        assert_eq!(world.current(A).map(|state| state.run.run), Some(next));
    }
}

/// `b` continued a run as new and removed it. `a`, which never learned of that, took over and continued the same run.
#[test]
fn the_successor_of_a_run_that_was_removed_elsewhere_continues() {
    for retained in ALL {
        for is_closed in [false, true] {
            let mut world = streaming_world(2).without_barriers();
            world.failover(B, &[A, B]);
            let first = world.start(B, 0);
            exchange(&mut world);
            cut(&mut world, A);
            world.work(B, vec![continue_as_new()]);
            let next = world.current(B).expect("it goes on").run.run;
            limit_retained(&mut world, B, retained);
            removed_while_away(&mut world, A, B, first);
            world.failover(A, &[A]);
            match is_closed {
                true => world.work(A, vec![done()]),
                false => world.signal(A, "lost"),
            }
            clear_dispatches(&mut world);
            world.deliver_namespace(&[B]);
            come_back(&mut world, B, retained);
            check_not_open(&mut world, first);
            world.signal(A, "one");
            exchange(&mut world);
            for cluster in [A, B] {
                let found = (world.phase(cluster, next), world.signals(cluster, next));
                assert_eq!(found, ("running".into(), "one".into()), "{retained:?}, {is_closed}, {}", name(cluster));
            }
        }
    }
}

/// `b` leaves the namespace, the run is deleted, and `b` rejoins with its old copy.
#[test]
fn a_run_that_was_deleted_while_a_cluster_had_left_the_namespace_is_not_open_again() {
    for is_deleted in [true, false] {
        let mut world = streaming_world(2).without_barriers();
        let run = world.start(A, 0);
        exchange(&mut world);
        world.namespace.clusters.retain(|cluster| cluster.as_str() != name(B));
        world.deliver_namespace(&[A, B]);
        exchange(&mut world);
        match is_deleted {
            true => world.delete(A, None),
            false => world.work(A, vec![done()]),
        }
        removed_while_away(&mut world, B, A, run);
        world.restart(A);
        clear_dispatches(&mut world);
        world.namespace.clusters.push(name(B).into());
        world.deliver_namespace(&[A, B]);
        reconnect(&mut world, A);
        exchange(&mut world);
        check_not_open(&mut world, run);
        assert!(!world.has(B, run));
        // Every cluster knows of the removal, so the tombstones expire.
        exchange(&mut world);
        world.tick_far(PAST_RETENTION);
        world.tick(3_000);
        assert_eq!((tombstones(&world, A), tombstones(&world, B)), (0, 0));
    }
}

#[test]
fn a_run_that_a_cluster_got_between_two_absences_is_remembered() {
    let mut world = streaming_world(2).without_barriers();
    let set_members = |world: &mut World, members: &[usize]| {
        world.namespace.clusters = members.iter().map(|member| name(*member).into()).collect();
        world.deliver_namespace(&[A]);
    };
    set_members(&mut world, &[A]);
    world.write_another(A);
    set_members(&mut world, &[A, B]);
    let run = world.start(A, 0);
    // `b` has not requested a resync, and the run is in transit to it.
    set_members(&mut world, &[A]);
    world.work(A, vec![done()]);
    exchange(&mut world);
    removed_while_away(&mut world, B, A, run);
    let mut tasks = world.clusters[A].store.tasks.iter();
    assert!(tasks.any(|((category, _), task)| *category == Category::Tombstone && task.run.run == run));
}

/// A write that `a` had acknowledged but not replicated is lost, and operators can find it.
#[test]
fn unreplicated_events_of_a_closed_run_are_reported_as_diverged() {
    for retained in ALL {
        let mut world = streaming_world(2).without_barriers();
        let run = world.start(A, 0);
        exchange(&mut world);
        cut(&mut world, A);
        world.signal(A, "unheard");
        world.failover(B, &[B]);
        world.work(B, vec![done()]);
        limit_retained(&mut world, B, retained);
        removed_while_away(&mut world, A, B, run);
        world.deliver_namespace(&[A]);
        come_back(&mut world, B, retained);
        let end = if retained == Retained::Events { "completed" } else { "terminated" };
        assert_eq!(world.phase(A, run), end, "{retained:?}");
        let Ok(Response::Divergence(view)) = world.call(A, Some(run), Call::Divergence) else { panic!("it is there") };
        let lost = |view: &View| view.conflicts().iter().map(|lost| (lost.first.0, lost.winner.0)).collect::<Vec<_>>();
        assert_eq!(lost(&view), [(3, 2)], "{retained:?}: {}", world.story(A, run));
        assert!(!world.has(B, run), "the news of its end does not bring it back");
    }
}

/// Runs whose close every cluster received leave no tombstone. Of the runs whose close one cluster missed, only those
/// whose start it had received leave one.
#[test]
fn only_runs_that_a_cluster_left_open_are_remembered() {
    let mut world = streaming_world(3).without_barriers();
    for _ in 0..3 {
        world.start(A, 0);
        world.terminate(A);
    }
    exchange(&mut world);
    world.start(A, 0);
    exchange(&mut world);
    cut(&mut world, B);
    world.terminate(A);
    for _ in 0..5 {
        world.start(A, 0);
        world.terminate(A);
    }
    exchange(&mut world);
    world.tick_far(PAST_RETENTION);
    assert_eq!(world.snapshot(A), Vec::<String>::new());
    assert_eq!((tombstones(&world, A), tombstones(&world, C)), (1, 1));
    reconnect(&mut world, B);
    exchange(&mut world);
    world.tick_far(PAST_RETENTION);
    world.tick(3_000);
    exchange(&mut world);
    assert_eq!((tombstones(&world, A), tombstones(&world, B), tombstones(&world, C)), (0, 0, 0));
    assert_eq!(world.snapshot(B), Vec::<String>::new());
}

/// `b` disconnects before it has served the first resync request. That request stays pending while `b` is disconnected.
#[test]
fn a_pending_resync_from_a_disconnected_cluster_causes_no_tombstones() {
    let mut world = World::new(2).without_barriers();
    world.is_streaming = true;
    reconnect(&mut world, A);
    cut(&mut world, B);
    assert_eq!(world.clusters[A].shard.pending_resyncs().count(), 1);
    world.write_another(A);
    for _ in 0..5 {
        world.start(A, 0);
        world.terminate(A);
    }
    world.tick_far(PAST_RETENTION);
    assert_eq!((world.snapshot(A), tombstones(&world, A)), (Vec::new(), 0));
    come_back(&mut world, A, Retained::Tasks);
    assert_eq!(world.snapshot(B), Vec::<String>::new());
}

/// `a` started a workflow, `b` took over and completed it, and both removed its runs. Then `a` resends its old tasks,
/// because it does not know how far `b` had acknowledged them.
#[test]
fn redelivered_tasks_do_not_recreate_runs_that_were_removed_everywhere() {
    let mut world = streaming_world(2).without_barriers();
    let first = world.start(A, 0);
    world.work(A, vec![continue_as_new()]);
    let last = world.current(A).expect("it goes on").run.run;
    world.signal(A, "one");
    world.tick(40);
    let old = world.frames.clone();
    exchange(&mut world);
    world.failover(B, &[A, B]);
    world.tick(2_000);
    world.work(B, vec![done()]);
    exchange(&mut world);
    assert_eq!((world.phase(A, last), world.phase(B, last)), ("completed".into(), "completed".into()));
    world.tick_far(PAST_RETENTION);
    assert_eq!(tombstones(&world, B), 1, "both wrote to the last run");
    world.tick_far(PAST_RETENTION);
    assert_eq!((tombstones(&world, B), world.snapshot(B)), (0, Vec::new()));
    clear_dispatches(&mut world);
    world.frames.extend(old);
    exchange(&mut world);
    check_not_open(&mut world, first);
    check_not_open(&mut world, last);
    assert_eq!(world.clusters[B].shard.quarantined().count(), 0);
    // New runs replicate as usual.
    let next = world.start(B, 0);
    exchange(&mut world);
    assert_eq!((world.phase(A, next), world.phase(B, next)), ("running".into(), "running".into()));
}

/// `a` started a run that was not replicated, and left the namespace. Meanwhile `b` started another run of the same
/// workflow, and removed it after it closed. Then `a` rejoins.
#[test]
fn a_run_that_lost_to_one_that_was_removed_is_ended_when_its_cluster_is_back() {
    let mut world = streaming_world(2).without_barriers();
    cut(&mut world, A);
    let loser = world.start(A, 0);
    world.failover(B, &[B]);
    world.namespace.clusters.retain(|cluster| cluster.as_str() != name(A));
    world.deliver_namespace(&[A, B]);
    let winner = world.start(B, 0);
    reconnect(&mut world, B);
    exchange(&mut world);
    assert_eq!(world.phase(B, loser), "zombie");
    world.work(B, vec![done()]);
    exchange(&mut world);
    world.tick_far(PAST_RETENTION);
    assert!(!world.has(B, winner));
    world.namespace.clusters.push(name(A).into());
    world.deliver_namespace(&[A, B]);
    reconnect(&mut world, B);
    clear_dispatches(&mut world);
    exchange(&mut world);
    check_not_open(&mut world, loser);
}

/// `a` wrote to a run while `b` took over and completed it. The write reaches `b` after `b` has removed the run.
#[test]
fn a_late_task_of_a_losing_branch_does_not_reopen_a_closed_run() {
    let mut world = streaming_world(2).without_barriers();
    let run = world.start(A, 0);
    exchange(&mut world);
    world.signal(A, "late");
    world.failover(B, &[B]);
    world.work(B, vec![done()]);
    let mut held = Vec::new();
    // `a` receives the close ten seconds later, and so removes the run later.
    world.tick(10_000);
    for _ in 0..100 {
        let is_late = |(_, to, frame): &(usize, usize, Frame)| *to == B && matches!(frame, Frame::Tasks(_));
        let (late, rest) = std::mem::take(&mut world.frames).into_iter().partition::<Vec<_>, _>(is_late);
        held.extend(late);
        world.frames.extend(rest);
        while world.deliver_frame() {}
        world.tick(60);
    }
    world.tick_far(86_400 - 8);
    assert_eq!((world.has(A, run), world.has(B, run), tombstones(&world, B)), (true, false, 1));
    clear_dispatches(&mut world);
    world.frames.extend(held);
    exchange(&mut world);
    check_not_open(&mut world, run);
}

/// `b` completed a run, removed it and started the next one. `a`, which had taken over and knew of neither, completed
/// the same run under a newer version. So the next run has lost, and does not stay open.
#[test]
fn the_successor_of_a_run_that_continued_elsewhere_is_closed() {
    let mut world = streaming_world(2).without_barriers();
    world.failover(B, &[A, B]);
    let first = world.start(B, 0);
    exchange(&mut world);
    cut(&mut world, A);
    world.work(B, vec![done()]);
    world.tick_far(86_400);
    world.failover(A, &[A]);
    let next = world.start(B, 0);
    assert!(!world.has(B, first));
    world.work(A, vec![done()]);
    clear_dispatches(&mut world);
    reconnect(&mut world, A);
    exchange(&mut world);
    world.deliver_namespace(&[B]);
    exchange(&mut world);
    check_not_open(&mut world, next);
    assert_eq!(world.phase(A, first), "completed");
}

/// `a` closed a run. `c` received the close and removed the run, without having received the frontier of `a`. `b` was
/// partitioned from `a` only, took over, and replicated an attempt of the run's activity to `c`. So `c` has the run
/// again, until `b` learns that it is closed.
#[test]
fn a_run_that_came_back_from_a_third_cluster_is_removed_again() {
    let mut world = streaming_world(3).without_barriers();
    let run = world.start(A, 0);
    world.work(A, vec![activity("pack")]);
    exchange(&mut world);
    let apart = |world: &mut World| world.frames.retain(|(from, to, _)| (*from, *to) != (A, B));
    world.terminate(A);
    for _ in 0..50 {
        apart(&mut world);
        world.deliver_frame();
        world.tick(20);
    }
    world.tick_far(PAST_RETENTION);
    apart(&mut world);
    assert_eq!((world.has(A, run), world.has(B, run), world.has(C, run)), (false, true, false));
    world.failover(B, &[B, C]);
    world.try_start_activity(B);
    world.try_end_activity(B, 0);
    for _ in 0..50 {
        apart(&mut world);
        world.deliver_frame();
        world.tick(20);
    }
    assert!(world.has(C, run), "it is the older copy of b");
    // The events are gone.
    world.restart(A);
    reconnect_pair(&mut world, A, B);
    exchange(&mut world);
    clear_dispatches(&mut world);
    check_not_open(&mut world, run);
}

/// Delivers everything but the frames from `a` to `b`.
fn exchange_apart(world: &mut World) {
    for _ in 0..50 {
        world.frames.retain(|(from, to, _)| (*from, *to) != (A, B));
        world.deliver_frame();
        world.tick(20);
    }
}

/// `a` closed a run, and `b` is partitioned from `a` only. The frontier of `a` tells `c` that `b` lacks the close.
#[test]
fn a_third_cluster_passes_on_the_removal_of_a_run_whose_close_a_peer_lacks() {
    let mut world = streaming_world(3).without_barriers();
    let run = world.start(A, 0);
    world.work(A, vec![activity("pack")]);
    exchange(&mut world);
    world.terminate(A);
    exchange_apart(&mut world);
    world.tick_far(120);
    exchange_apart(&mut world);
    assert_eq!(world.phase(B, run), "running");
    world.tick_far(PAST_RETENTION);
    assert_eq!(tombstones(&world, C), 1);
    exchange_apart(&mut world);
    clear_dispatches(&mut world);
    world.failover(B, &[B, C]);
    exchange_apart(&mut world);
    check_not_open(&mut world, run);
}

#[test]
fn a_run_whose_close_every_cluster_has_leaves_no_tombstone() {
    let mut world = streaming_world(3).without_barriers();
    let run = world.start(A, 0);
    world.terminate(A);
    exchange(&mut world);
    world.tick_far(120);
    exchange(&mut world);
    // The frontier is stored, so it does not matter that its source is gone.
    world.tick_far(120);
    cut(&mut world, A);
    world.restart_with_peers(C);
    world.tick_far(PAST_RETENTION);
    assert_eq!([A, B, C].map(|cluster| (world.has(cluster, run), tombstones(&world, cluster))), [(false, 0); 3]);
}

#[test]
fn a_conflict_of_which_both_sides_have_expired_is_reported() {
    let mut world = streaming_world(2).without_barriers();
    let run = world.start(A, 0);
    exchange(&mut world);
    cut(&mut world, A);
    world.failover(B, &[B]);
    world.signal(A, "lost");
    world.terminate(A);
    world.terminate(B);
    world.tick_far(PAST_RETENTION);
    world.deliver_namespace(&[A]);
    come_back(&mut world, A, Retained::Tasks);
    let tasks = world.clusters[B].store.tasks.values().filter(|task| task.run.run == run);
    let branches = tasks.filter_map(|task| match &task.kind {
        TaskKind::ExpiredBranch(branch) => Some([&branch.remote, &branch.local].map(ToString::to_string)),
        _ => None,
    });
    assert_eq!(branches.collect::<Vec<_>>(), [["4@1", "2@1 3@2"]]);
}

#[test]
fn events_that_arrive_after_its_removal_do_not_reopen_a_run_that_was_terminated_for_it() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.tick(1_000);
    world.signal(A, "lost");
    world.signal(B, "won");
    world.flush();
    let late = world.wires.iter().rfind(|wire| wire.to == A).unwrap().clone();
    world.terminate(B);
    world.flush();
    removed_while_away(&mut world, A, B, run);
    let removal = world.wires.iter().rfind(|wire| wire.to == A).unwrap().clone();
    world.deliver_namespace(&[A]);
    world.deliver(&removal);
    assert!(!world.state(A, run).is_open());
    world.deliver(&late);
    assert!(!world.has(A, run));
}
