//! Clusters that join late or were disconnected are resynced, and converge with the others.

use std::vec::Vec;

use super::world::{A, B, C, World, activity, continue_as_new, name, stream, topology};
use crate::{
    io::{Report, StreamEvent, StreamRole},
    shard::failover::MAX_REAPPLY_DELAY,
    stream::BacklogLimit,
    task::Category,
};

/// Clusters that exchange whole frames, including acknowledgements.
pub(super) fn streaming_world(count: usize) -> World {
    let mut world = World::new(count);
    world.is_streaming = true;
    for cluster in 0..count {
        world.clusters[cluster].shard.reapplications.set_max_reapply_delay(MAX_REAPPLY_DELAY);
        reconnect(&mut world, cluster);
    }
    exchange(&mut world);
    world
}

/// Delivers frames, and those that they cause, until none is left.
pub(super) fn exchange(world: &mut World) {
    for _ in 0..2000 {
        exchange_some(world, usize::MAX);
        world.tick(60);
        if world.frames.is_empty() {
            return;
        }
    }
    panic!("clusters tell each other things for ever");
}

/// Delivers at most `count` frames.
fn exchange_some(world: &mut World, count: usize) {
    for _ in 0..count {
        if !world.deliver_frame() {
            return;
        }
    }
}

/// Closes the streams between a cluster and all others.
pub(super) fn cut(world: &mut World, cluster: usize) {
    world.frames.retain(|(from, to, _)| *from != cluster && *to != cluster);
    send_stream_event(world, cluster, &StreamEvent::Closed);
}

/// Reopens the streams between a cluster and all others.
pub(super) fn reconnect(world: &mut World, cluster: usize) {
    cut(world, cluster);
    send_stream_event(world, cluster, &StreamEvent::Opened);
}

fn send_stream_event(world: &mut World, cluster: usize, event: &StreamEvent) {
    for peer in (0..world.clusters.len()).filter(|peer| *peer != cluster) {
        for (one, other) in [(peer, cluster), (cluster, peer)] {
            for role in [StreamRole::Source, StreamRole::Target] {
                world.clusters[one].shard.handle_stream(world.now, stream(other, role), event.clone());
            }
            world.run_outputs(one);
        }
    }
}

/// Reopens the streams between two clusters.
pub(super) fn reconnect_pair(world: &mut World, one: usize, other: usize) {
    for (from, to) in [(one, other), (other, one)] {
        for role in [StreamRole::Source, StreamRole::Target] {
            world.clusters[from].shard.handle_stream(world.now, stream(to, role), StreamEvent::Opened);
        }
        world.run_outputs(from);
    }
    exchange(world);
}

/// Sets how many tasks the clusters retain for a disconnected peer.
pub(super) fn set_backlog_limit(world: &mut World, rows: u64) {
    for cluster in &mut world.clusters {
        cluster.shard.sender.set_backlog_limit(BacklogLimit { rows, ..BacklogLimit::default() });
    }
}

/// Four runs: one that was continued as new, one that is closed, and an open one with an activity that is being
/// retried.
fn write_runs(world: &mut World, cluster: usize) {
    world.start(cluster, 0);
    world.signal(cluster, "one");
    world.work(cluster, std::vec![continue_as_new()]);
    world.terminate(cluster);
    world.start(cluster, 0);
    world.work(cluster, std::vec![activity("pack")]);
    world.try_start_activity(cluster).expect("it waits").expect("it starts");
    world.try_end_activity(cluster, 0);
}

pub(super) fn count_reports(world: &World, cluster: usize, predicate: impl Fn(&Report) -> bool) -> usize {
    world.clusters[cluster].reports.iter().filter(|report| predicate(report)).count()
}

/// The number of tasks that a cluster retains for its peers.
fn backlog_len(world: &World, cluster: usize) -> usize {
    world.clusters[cluster].store.tasks.keys().filter(|(category, _)| *category == Category::Replication).count()
}

/// The pending resyncs: which cluster is waiting, and for which peer.
fn pending_resyncs(world: &World) -> Vec<(&'static str, i32)> {
    let all = world.clusters.iter().enumerate();
    all.flat_map(|(index, cluster)| cluster.shard.pending_resyncs().map(move |(_, from)| (name(index), from.cluster.0)))
        .collect()
}

/// `b` is disconnected both when it is removed from the namespace and when it is added again.
#[test]
fn a_cluster_that_never_learned_that_it_had_left_is_resynced() {
    for is_cut in [true, false] {
        let mut world = streaming_world(2);
        write_runs(&mut world, A);
        exchange(&mut world);
        if is_cut {
            cut(&mut world, B);
        }
        world.namespace.clusters.retain(|cluster| cluster.as_str() != name(B));
        world.deliver_namespace(&[A]);
        world.terminate(A);
        write_runs(&mut world, A);
        exchange(&mut world);
        world.namespace.clusters.push(name(B).into());
        world.deliver_namespace(&[A]);
        if is_cut {
            reconnect(&mut world, B);
        }
        exchange(&mut world);
        world.assert_converged();
    }
}

/// A reminder from `b` overtakes the record of a namespace that `c` has never had.
#[test]
fn a_cluster_that_is_reminded_before_it_knows_the_namespace_asks_all_others() {
    let mut world = streaming_world(3);
    let id = streaming_world(3).another_namespace().namespace;
    let shard = &mut world.clusters[C].shard;
    shard.receiver.on_rejoined(world.now, stream(B, StreamRole::Target), id, &shard.meta, &mut shard.timers);
    world.another_namespace();
    let asked: Vec<_> = world.clusters[C].shard.pending_resyncs().map(|(_, from)| from).collect();
    assert_eq!(asked, [A, B].map(|peer| stream(peer, StreamRole::Target)));
}

/// Three clusters, of which only `a` and `b` have the namespace.
fn without_c() -> World {
    let mut world = World::new(3);
    world.namespace.clusters.retain(|cluster| cluster.as_str() != name(C));
    world.deliver_namespace(&[A, B, C]);
    world.is_streaming = true;
    for cluster in [A, B, C] {
        reconnect(&mut world, cluster);
    }
    exchange(&mut world);
    world
}

fn join_c(world: &mut World) {
    world.namespace.clusters.push(name(C).into());
    world.deliver_namespace(&[A, B, C]);
}

/// A run was deleted in `a`, or closed there and was removed after its retention. `b` does not know that, and sends its
/// copy to `c`, which has just joined.
#[test]
fn a_cluster_that_joins_does_not_keep_what_was_removed_in_one_of_the_others() {
    for is_deleted in [true, false] {
        for is_a_first in [true, false] {
            let mut world = without_c().without_barriers();
            let run = world.start(A, 0);
            exchange(&mut world);
            cut(&mut world, B);
            match is_deleted {
                true => world.delete(A, None),
                false => world.terminate(A),
            }
            world.tick_far(2 * 86_400);
            assert!(!world.has(A, run) && world.has(B, run));
            if !is_a_first {
                cut(&mut world, A);
            }
            join_c(&mut world);
            reconnect_pair(&mut world, B, C);
            assert_eq!(world.has(C, run), !is_a_first, "b still has it");
            reconnect_pair(&mut world, A, C);
            reconnect_pair(&mut world, A, B);
            for cluster in [A, B, C] {
                assert!(!world.has(cluster, run), "{is_deleted} {is_a_first}: {}", name(cluster));
            }
        }
    }
}

/// Tasks that every peer has are eventually deleted, although the store rejects writes at first.
#[test]
fn a_failed_truncation_is_retried() {
    let mut world = streaming_world(2);
    world.start(A, 0);
    exchange(&mut world);
    assert!(backlog_len(&world, A) > 0, "it is let go a while after it was acknowledged");
    world.clusters[A].store.fails_after(0);
    world.tick(5_000);
    world.clusters[A].store.stop_failing();
    world.tick(5_000);
    assert_eq!(backlog_len(&world, A), 0);
}

/// The events of some runs cannot be read for half a second, and are sent later. If they can never be read, another
/// cluster sends them.
#[test]
fn a_briefly_unreadable_run_is_resynced_later() {
    for is_permanent in [false, true] {
        let mut world = without_c();
        write_runs(&mut world, A);
        exchange(&mut world);
        world.clusters[A].store.is_damaged = true;
        join_c(&mut world);
        exchange_some(&mut world, usize::MAX);
        world.tick(500);
        world.clusters[A].store.is_damaged = is_permanent;
        world.tick(60_000);
        exchange(&mut world);
        let unreadable = count_reports(&world, A, |report| matches!(report, Report::UnreadableRun { .. }));
        assert_eq!((unreadable, world.snapshot(C).len()), (if is_permanent { 3 } else { 0 }, 3));
    }
}

/// The store of `a` cannot be read for a minute. Until then `b` lacks these runs, and that is reported to operators.
#[test]
fn a_skipped_run_is_resynced_once_it_is_readable() {
    let mut world = streaming_world(2);
    let backup = world.back_up(B);
    let run = world.start(A, 0);
    exchange(&mut world);
    world.restore(B, &backup);
    world.clusters[A].store.is_damaged = true;
    reconnect(&mut world, B);
    exchange(&mut world);
    world.tick(60_000);
    exchange(&mut world);
    assert_eq!(count_reports(&world, A, |report| matches!(report, Report::UnreadableRun { .. })), 1);
    assert!(!world.has(B, run) && !world.clusters[B].shard.is_recovering());
    world.watch(B);
    assert_eq!(world.progress(), [], "no handover leaves the run behind");
    world.clusters[A].store.is_damaged = false;
    world.tick(10_000);
    exchange(&mut world);
    assert_eq!(world.progress(), [crate::io::HandoverProgress::NearlyCaughtUp]);
    world.assert_converged();
    assert!(world.has(B, run));
}

#[test]
fn a_cluster_that_joins_a_namespace_is_resynced() {
    let mut world = without_c();
    write_runs(&mut world, A);
    exchange(&mut world);
    assert!(world.current(C).is_none() && world.current(B).is_some());
    join_c(&mut world);
    exchange(&mut world);
    world.assert_converged();
    assert_eq!(world.snapshot(C).len(), 3);
    assert_eq!((pending_resyncs(&world), world.error_reports()), (Vec::new(), Vec::new()));
    assert_eq!(world.fetches.len(), 0, "whole histories need no fetching");
    // Later writes are replicated as usual.
    world.signal(A, "later");
    exchange(&mut world);
    world.assert_converged();
}

/// What `b` wrote before `c` joined has not reached `a`, which resyncs the namespace to `c`. So `b` sends it.
#[test]
fn writes_that_the_active_cluster_lacks_are_resynced_by_their_writer() {
    let mut world = without_c();
    world.start(A, 0);
    exchange(&mut world);
    cut(&mut world, A);
    world.failover(B, &[B]);
    world.signal(B, "one");
    world.work(B, std::vec![super::world::done()]);
    world.tick(1_000);
    world.failover(A, &[A, B]);
    join_c(&mut world);
    for role in [StreamRole::Source, StreamRole::Target] {
        for (one, other) in [(A, C), (C, A)] {
            world.clusters[one].shard.handle_stream(world.now, stream(other, role), StreamEvent::Opened);
            world.run_outputs(one);
        }
    }
    exchange(&mut world);
    reconnect(&mut world, B);
    exchange(&mut world);
    world.assert_converged();
}

/// The last run of a workflow was deleted. Its id then has no current run, even in a cluster that only ever had the
/// earlier runs.
#[test]
fn the_predecessor_of_a_deleted_run_does_not_become_current() {
    let mut world = without_c().without_barriers();
    let run = world.start(A, 0);
    world.work(A, std::vec![continue_as_new()]);
    world.delete(A, None);
    exchange(&mut world);
    join_c(&mut world);
    exchange(&mut world);
    assert!(world.has(C, run));
    assert_eq!([A, B, C].map(|cluster| world.current(cluster).map(|state| state.run.run)), [None; 3]);
    world.assert_converged();
}

#[test]
fn writes_during_a_resync_are_replicated() {
    let mut world = without_c();
    write_runs(&mut world, A);
    exchange(&mut world);
    join_c(&mut world);
    for number in 0..6 {
        exchange_some(&mut world, 3);
        world.signal(A, &std::format!("signal {number}"));
        world.tick(20);
    }
    exchange(&mut world);
    world.assert_converged();
    assert_eq!((pending_resyncs(&world), world.error_reports()), (Vec::new(), Vec::new()));
}

#[test]
fn losing_branches_are_resynced_too() {
    let mut world = without_c();
    let run = world.start(A, 0);
    exchange(&mut world);
    cut(&mut world, A);
    world.failover(B, &[B]);
    world.signal(A, "here");
    world.signal(B, "there");
    world.deliver_namespace(&[A]);
    reconnect(&mut world, A);
    exchange(&mut world);
    join_c(&mut world);
    exchange(&mut world);
    world.assert_converged();
    assert_eq!(world.tree(C, run).split('|').count(), 2);
}

#[test]
fn a_resync_survives_a_restart_of_either_side() {
    for (victim, delivered) in [(A, 1), (A, 4), (C, 2), (C, 5), (A, 8), (C, 9)] {
        let mut world = without_c();
        write_runs(&mut world, A);
        exchange(&mut world);
        join_c(&mut world);
        exchange_some(&mut world, delivered);
        world.restart(victim);
        for cluster in [A, B, C] {
            reconnect(&mut world, cluster);
        }
        exchange(&mut world);
        world.assert_converged();
        assert_eq!(pending_resyncs(&world), [], "{} after {delivered} frames", name(victim));
    }
}

/// A peer's progress is in the shard record. A peer that connects before the record is loaded is not treated as new,
/// and so is not sent everything.
#[test]
fn a_peer_that_connects_before_the_record_is_loaded_is_sent_no_gap() {
    let mut world = streaming_world(2);
    write_runs(&mut world, A);
    exchange(&mut world);
    world.tick(5_000);
    assert_eq!(backlog_len(&world, A), 0, "b has everything");
    world.restart_with_peers(A);
    reconnect(&mut world, A);
    exchange(&mut world);
    assert_eq!(count_reports(&world, A, |report| matches!(report, Report::GapAnnounced { .. })), 0);
    assert_eq!(pending_resyncs(&world), []);
}

#[test]
fn a_restart_requests_no_new_resync() {
    let mut world = streaming_world(2);
    write_runs(&mut world, A);
    exchange(&mut world);
    world.tick(5_000);
    exchange(&mut world);
    world.restart(B);
    reconnect(&mut world, B);
    assert_eq!(pending_resyncs(&world), []);
}

#[test]
fn a_peer_that_was_switched_off_for_a_while_misses_nothing() {
    let mut world = streaming_world(2);
    write_runs(&mut world, A);
    exchange(&mut world);
    cut(&mut world, B);
    write_more(&mut world, A, 20);
    reconnect(&mut world, B);
    exchange(&mut world);
    world.assert_converged();
    assert_eq!(count_reports(&world, B, |report| matches!(report, Report::Gap { .. })), 0);
}

fn write_more(world: &mut World, cluster: usize, runs: usize) {
    for _ in 0..runs {
        world.terminate(cluster);
        world.start(cluster, 0);
        world.tick(40);
    }
    world.tick(5_000);
}

#[test]
fn a_peer_that_exceeded_the_backlog_limit_is_resynced_on_reconnect() {
    let mut world = streaming_world(3);
    set_backlog_limit(&mut world, 32);
    write_runs(&mut world, A);
    exchange(&mut world);
    cut(&mut world, B);
    write_more(&mut world, A, 30);
    exchange(&mut world);
    world.tick(5_000);
    exchange(&mut world);
    write_more(&mut world, A, 30);
    exchange(&mut world);
    world.tick(5_000);
    assert!(backlog_len(&world, A) <= 34, "{} tasks are kept for a peer that is away", backlog_len(&world, A));
    reconnect(&mut world, B);
    exchange(&mut world);
    world.assert_converged();
    assert_eq!(count_reports(&world, B, |report| matches!(report, Report::Gap { is_new: false, .. })), 1);
    assert_eq!(count_reports(&world, A, |report| matches!(report, Report::GapAnnounced { is_new: false, .. })), 1);
    assert_eq!(
        count_reports(&world, C, |report| matches!(report, Report::Gap { .. })),
        0,
        "who is there is told in order"
    );
    assert_eq!((pending_resyncs(&world), world.error_reports()), (Vec::new(), Vec::new()));
    // Afterwards, only the tasks that it lacks are retained for it.
    world.tick(5_000);
    exchange(&mut world);
    world.tick(5_000);
    assert_eq!(backlog_len(&world, A), 0);
}

/// `a` has deleted the tasks that `b` has before it learns of `c`. That is no reason for a warning.
#[test]
fn a_cluster_that_is_added_to_running_ones_is_new_and_was_not_away() {
    let mut world = World::new(3);
    world.is_streaming = true;
    world.namespace.clusters.retain(|cluster| cluster.as_str() != name(C));
    world.deliver_namespace(&[A, B, C]);
    cut(&mut world, C);
    world.clusters[A].shard.handle_topology(world.now, topology(A, 2));
    reconnect_pair(&mut world, A, B);
    write_runs(&mut world, A);
    exchange(&mut world);
    world.tick(5_000);
    assert_eq!(backlog_len(&world, A), 0);

    world.clusters[A].shard.handle_topology(world.now, topology(A, 3));
    reconnect(&mut world, C);
    join_c(&mut world);
    exchange(&mut world);
    world.assert_converged();
    assert_eq!(count_reports(&world, A, |report| matches!(report, Report::GapAnnounced { is_new: true, .. })), 1);
    assert_eq!(count_reports(&world, C, |report| matches!(report, Report::Gap { is_new: true, .. })), 1);
}

/// `a` started a run, and `b` continued it as new. When `a` reconnects, runs arrive in id order, so later runs arrive
/// before the end of its own. It fetches that end, and does not terminate the run.
#[test]
fn a_run_whose_close_arrives_late_is_not_terminated_by_the_cluster_that_started_it() {
    let mut world = streaming_world(2);
    set_backlog_limit(&mut world, 32);
    world.start(A, 0);
    exchange(&mut world);
    world.failover(B, &[A, B]);
    exchange(&mut world);
    cut(&mut world, A);
    for _ in 0..2 {
        write_more(&mut world, B, 30);
        world.tick(5_000);
    }
    reconnect(&mut world, A);
    exchange(&mut world);
    world.assert_converged();
    assert_eq!(count_reports(&world, A, |report| matches!(report, Report::Gap { .. })), 1);
    assert_eq!(count_reports(&world, A, |report| matches!(report, Report::Conflict { .. })), 0);
    assert_eq!(world.error_reports(), Vec::<&Report>::new());
}

/// The peer persists its need for a resync before it acknowledges the gap.
#[test]
fn a_received_gap_survives_a_restart() {
    for delivered in 1..8 {
        let mut world = streaming_world(2);
        set_backlog_limit(&mut world, 32);
        cut(&mut world, B);
        world.start(A, 0);
        write_more(&mut world, A, 40);
        write_more(&mut world, A, 1);
        reconnect(&mut world, B);
        exchange_some(&mut world, delivered);
        world.restart(B);
        reconnect(&mut world, B);
        exchange(&mut world);
        assert_eq!(world.snapshot(B), world.snapshot(A), "after {delivered} frames");
    }
}

#[test]
fn a_resync_spans_several_pages() {
    let mut world = without_c();
    world.start(A, 0);
    for _ in 0..150 {
        world.terminate(A);
        world.start(A, 0);
    }
    exchange(&mut world);
    join_c(&mut world);
    exchange(&mut world);
    world.assert_converged();
    let runs: Vec<_> = world.snapshot(C);
    assert_eq!(runs.len(), 151);
}

/// Another host acquires the shard. It learns of namespaces and peers before it has loaded which resyncs are complete.
/// A peer may even have announced a gap by then.
#[test]
fn a_synced_shard_is_not_resynced_when_it_changes_hosts() {
    for is_away in [false, true] {
        let mut world = streaming_world(2);
        set_backlog_limit(&mut world, 32);
        write_runs(&mut world, A);
        exchange(&mut world);
        world.tick(5_000);
        cut(&mut world, B);
        if is_away {
            write_more(&mut world, A, 40);
            write_more(&mut world, A, 1);
        }
        world.restart_before_load(B);
        assert_eq!(pending_resyncs(&world), Vec::new(), "it knows what it was told");
        reconnect(&mut world, B);
        exchange(&mut world);
        world.assert_converged();
        let gaps = count_reports(&world, B, |report| matches!(report, Report::Gap { .. }));
        assert_eq!(gaps, usize::from(is_away));
    }
}
