//! A peer's acknowledgement confirms nothing unless the peer has what the shard has written, whatever has happened to the shard's rows.

use std::{format, vec::Vec};

use super::{
    resync::{count_reports, cut, exchange, reconnect, streaming_world},
    world::{A, B, World, name, signal_call, workflow},
};
use crate::{
    ids::{RunId, RunKey},
    io::{Report, Request},
    task::Category,
};

/// A run that both clusters have, and whose tasks are deleted.
fn replicated_run() -> (World, RunId) {
    let mut world = streaming_world(2);
    let run = world.start(A, 0);
    settle(&mut world);
    (world, run)
}

/// Delivers everything, and lets both records be written.
fn settle(world: &mut World) {
    exchange(world);
    world.tick(5_000);
    exchange(world);
}

fn is_b_caught_up(world: &World) -> bool {
    let shard = &world.clusters[A].shard;
    shard.sender.has_applied(&name(B).into(), world.namespace.id, shard.storage.next_task_id(), &shard.meta)
}

fn is_rolled_back(world: &World) -> bool {
    0 < count_reports(world, A, |report| matches!(report, Report::RolledBack { .. }))
}

#[test]
fn a_peer_is_not_caught_up_before_it_has_the_writes_of_lost_tasks() {
    // More signals than a lane or a read holds. The last case loses nothing.
    for lost in [0..300, 0..1, 150..151, 299..300, 0..0] {
        let (mut world, run) = replicated_run();
        cut(&mut world, B);
        (0..300).for_each(|number| world.signal(A, &format!("s{number}")));
        let tasks = &mut world.clusters[A].store.tasks;
        let queue = Vec::from_iter(tasks.keys().copied().filter(|(category, _)| *category == Category::Replication));
        assert_eq!(queue.len(), 300);
        queue[lost.clone()].iter().for_each(|key| _ = tasks.remove(key));
        // No time has passed, so the record knows only what has come with the writes.
        world.restart(A);
        reconnect(&mut world, B);
        for _ in 0..100 {
            while world.deliver_frame() {
                assert!(!is_b_caught_up(&world) || world.signals(B, run) == world.signals(A, run), "{lost:?}");
            }
            world.tick(60);
        }
        assert!(is_b_caught_up(&world), "{lost:?}");
        let found = count_reports(&world, A, |report| matches!(report, Report::QueueLacksTasks { .. }));
        assert_eq!(0 < found, !lost.is_empty(), "{lost:?}");
    }
}

#[test]
fn a_queue_that_is_emptied_in_a_crash_is_noticed_before_the_stream_is_known_to_be_cut() {
    for signals in 1..=3 {
        let (mut world, run) = replicated_run();
        (0..signals).for_each(|number| world.signal(A, &format!("s{number}")));
        cut(&mut world, B);
        world.clusters[A].store.tasks.retain(|(category, _), _| *category != Category::Replication);
        world.restart(A);
        reconnect(&mut world, B);
        settle(&mut world);
        assert!(is_b_caught_up(&world));
        assert_eq!(world.signals(B, run), world.signals(A, run));
    }
}

#[test]
fn a_shard_stops_when_it_would_use_task_ids_again() {
    for restarts in 1..=3 {
        for is_peer_away in [false, true] {
            let (mut world, run) = replicated_run();
            let older = world.clusters[A].store.clone();
            for _ in 0..restarts {
                world.restart(A);
                settle(&mut world);
            }
            world.signal(A, "first");
            settle(&mut world);
            cut(&mut world, B);
            world.clusters[A].store.put_back_shard(&older);
            world.restart(A);
            if is_peer_away {
                cut(&mut world, B);
                (0..3).for_each(|_| world.write_another(A));
            }
            reconnect(&mut world, B);
            exchange(&mut world);
            assert!(is_rolled_back(&world) && !world.clusters[A].shard.is_ready(), "{restarts} {is_peer_away}");
            assert_eq!(world.clusters[B].store.current.len(), 1, "the peer takes nothing");
            assert_eq!(world.signals(B, run), "first");
        }
    }
}

#[test]
fn a_run_from_a_later_range_stops_the_shard_without_a_peer() {
    let (mut world, _) = replicated_run();
    let older = world.clusters[A].store.clone();
    (0..2).for_each(|_| world.restart(A));
    world.signal(A, "first");
    settle(&mut world);
    world.clusters[A].store.put_back_shard(&older);
    world.restart(A);
    cut(&mut world, B);
    let request = world.send(A, Request { workflow: workflow(), run: None, call: signal_call("second") });
    assert!(is_rolled_back(&world) && world.reply(A, request).is_none());
}

#[test]
fn a_crash_before_the_record_is_written_is_no_loss() {
    let (mut world, run) = replicated_run();
    for signal in ["one", "two", "three"] {
        world.signal(A, signal);
        exchange(&mut world);
        world.restart(A);
        exchange(&mut world);
    }
    settle(&mut world);
    assert!(is_b_caught_up(&world) && !is_rolled_back(&world));
    assert_eq!(count_reports(&world, B, |report| matches!(report, Report::Gap { .. })), 0);
    assert_eq!(world.signals(B, run), world.signals(A, run));
}

#[test]
fn an_event_in_the_place_of_a_lost_one_is_not_confirmed_as_a_duplicate() {
    let (mut world, run) = replicated_run();
    let older = world.clusters[A].store.clone();
    world.signal(A, "first");
    settle(&mut world);
    world.clusters[A].store.put_back_runs(&older);
    world.restart(A);
    world.set_sync_replica(Some(B));
    let request = world.send(A, Request { workflow: workflow(), run: None, call: signal_call("second") });
    exchange(&mut world);
    assert_eq!(world.signals(B, run), "first");
    assert!(!matches!(world.reply(A, request), Some(Ok(_))) && !is_b_caught_up(&world));
}

#[test]
fn a_run_that_its_writer_has_lost_is_not_removed_from_the_peer() {
    let (mut world, run) = replicated_run();
    cut(&mut world, B);
    world.signal(A, "unsent");
    let key = RunKey { workflow: workflow(), run };
    world.clusters[A].store.lose_run(&key);
    world.clusters[A].store.lose_events();
    world.restart(A);
    reconnect(&mut world, B);
    settle(&mut world);
    assert!(world.clusters[B].store.state(&key).is_some_and(|state| state.is_open()));
}
