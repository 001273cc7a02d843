//! A shard moves to another host: writes in flight get their replies, parked requests are not processed, and nothing is
//! lost.

use std::vec;

use super::{
    resync::{cut, exchange, reconnect, set_backlog_limit, streaming_world},
    world::{A, B, World, signal_call, topology, workflow},
};
use crate::{
    ids::ShardId,
    io::{HandoverProgress, Load, Report, Request, RequestId},
    shard::Shard,
};

/// Another host may have resynced a restored sender meanwhile, which would then never get these events back.
#[test]
fn a_reacquired_shard_applies_no_task_of_a_closed_stream() {
    let mut world = streaming_world(2);
    let run = world.start(A, 0);
    exchange(&mut world);
    world.clusters[B].store.writes_left = Some(0);
    world.signal(A, "one");
    exchange(&mut world);
    cut(&mut world, A);
    world.clusters[B].store.writes_left = None;
    world.clusters[B].shard.reacquire(world.now);
    world.run_outputs(B);
    world.tick(1_000);
    assert_eq!(world.signals(B, run), "");
    reconnect(&mut world, A);
    exchange(&mut world);
    assert_eq!(world.signals(B, run), "one");
}

/// The same holds for the events that were fetched for such a task.
#[test]
fn a_reacquired_shard_applies_nothing_that_was_fetched_for_a_closed_stream() {
    let mut world = streaming_world(2);
    let run = world.start(A, 0);
    world.flush();
    world.frames.clear();
    world.clusters[B].store.writes_left = Some(0);
    world.signal(A, "one");
    exchange(&mut world);
    assert!(!world.fetches.is_empty(), "`b` has fetched the start");
    cut(&mut world, A);
    world.clusters[B].store.writes_left = None;
    world.clusters[B].shard.reacquire(world.now);
    world.run_outputs(B);
    world.tick(1_000);
    assert!(!world.has(B, run));
    reconnect(&mut world, A);
    exchange(&mut world);
    assert_eq!(world.signals(B, run), "one");
}

/// A signal that is being written is committed and acknowledged; one that is parked behind it is left to the next host.
#[test]
fn a_released_shard_finishes_its_writes_and_decides_nothing_else() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    world.delay_writes(A, true);
    let first = signal(&mut world, "first");
    let second = signal(&mut world, "second");
    world.clusters[A].shard.release();
    world.run_outputs(A);
    assert!(world.clusters[A].shard.is_writing());
    world.commit_delayed(A);
    world.tick(10_000);
    assert!(!world.clusters[A].shard.is_writing());
    assert!(matches!(world.reply(A, first), Some(Ok(_))));
    assert_eq!(world.reply(A, second), None);

    world.restart(A);
    world.signal(A, "third");
    assert_eq!(world.signals(A, run), "first third");
}

/// A shard that is not owned yet can be released, too. The result of its acquisition arrives too late.
#[test]
fn a_shard_that_is_being_acquired_can_be_released() {
    let mut world = World::new(1);
    world.start(A, 0);
    world.clusters[A].shard.acquire();
    world.clusters[A].shard.release();
    world.run_outputs(A);
    let asked = signal(&mut world, "late");
    world.tick(10_000);
    assert!(!world.clusters[A].shard.is_ready() && !world.clusters[A].shard.is_writing());
    assert_eq!(world.reply(A, asked), None);
}

/// Another host acquires an idle shard, schedules a task, and is gone. The previous owner writes nothing and does not
/// receive the task, but still detects the change of ownership.
#[test]
fn an_idle_shard_detects_that_another_host_owned_it() {
    for trigger in ["a read of the range", "told"] {
        let mut world = World::new(1);
        let run = world.start(A, 0);
        let task = world.poll(A);
        let mut idle = Shard::new(ShardId(1), topology(0, 1), 7).with_multiple_hosts();
        std::mem::swap(&mut idle, &mut world.clusters[A].shard);
        world.open(A);
        // The other host acquires the shard.
        std::mem::swap(&mut idle, &mut world.clusters[A].shard);
        world.open(A);
        world.complete(A, &task, vec![]).expect("it is its task");
        world.signal(A, "first");
        std::mem::swap(&mut idle, &mut world.clusters[A].shard);
        world.clusters[A].dispatches.clear();
        match trigger {
            "told" => {
                let now = world.now;
                world.clusters[A].shard.reacquire(now);
                world.run_outputs(A);
            }
            _ => {
                world.tick(6_000);
                assert_eq!(world.clusters[A].dispatches, [], "an idle shard writes nothing");
                let (now, stored) = (world.now, world.clusters[A].store.range());
                world.clusters[A].shard.handle_stored_range(now, stored);
                world.run_outputs(A);
            }
        }
        assert_eq!(world.clusters[A].dispatches.len(), 1, "{trigger}: the task that the signal wants");
        world.signal(A, "second");
        assert_eq!(world.signals(A, run), "first second");
    }
}

/// The other host may have acknowledged the gap, and `a` then does not announce it again.
#[test]
fn a_reacquired_shard_continues_the_resync_that_another_host_has_begun() {
    let mut world = streaming_world(2);
    set_backlog_limit(&mut world, 2);
    cut(&mut world, B);
    let run = world.start(A, 0);
    (0..10).for_each(|_| world.write_another(A));
    world.tick(10_000);

    let first_host = std::mem::replace(&mut world.clusters[B].shard, Shard::new(ShardId(1), topology(B, 2), 7));
    world.open(B);
    reconnect(&mut world, B);
    while world.clusters[B].shard.pending_resyncs().count() == 0 {
        assert!(world.deliver_frame(), "`a` announces a gap");
    }
    world.tick(20);
    cut(&mut world, B);

    world.clusters[B].shard = first_host;
    world.clusters[B].shard.reacquire(world.now);
    world.run_outputs(B);
    assert_eq!(world.clusters[B].shard.pending_resyncs().count(), 1);
    reconnect(&mut world, B);
    exchange(&mut world);
    assert!(world.has(B, run));
    world.assert_converged();
}

/// A namespace is being handed over, and the target cluster has everything that this host knows of. But another host
/// owns the shard and may have written, so this one does not report the shard as drained.
#[test]
fn only_the_owner_reports_a_shard_as_drained() {
    for is_taken in [false, true] {
        let mut world = World::new(2);
        world.clusters[A].shard = Shard::new(ShardId(1), topology(0, 2), 7).with_multiple_hosts();
        world.open(A);
        world.enable_streaming();
        world.start(A, 0);
        world.exchange();
        let reports = world.clusters[A].reports.len();
        if is_taken {
            // Acquired by another host, without this one's knowledge.
            let _ = world.clusters[A].store.load(Load::AcquireShard { skip_ahead: false });
        }
        world.pause(B, 15);
        let lost = |report: &Report| matches!(report, Report::OwnershipLost { .. });
        let is_lost = world.clusters[A].reports[reports..].iter().any(lost);
        // The proof shows the host that it had lost the shard. It reacquires the shard, and reports once the target
        // cluster has really caught up.
        assert_eq!((is_lost, world.progress()), (is_taken, vec![HandoverProgress::Drained]));
    }
}

/// Matching has lost a task, which is dispatched again unchanged.
#[test]
fn a_task_that_matching_lost_is_redispatched() {
    let mut world = World::new(1);
    world.start(A, 0);
    let offers = std::mem::take(&mut world.clusters[A].dispatches);
    assert_eq!(offers.len(), 1);
    let now = world.now;
    world.clusters[A].shard.redispatch_tasks(now);
    world.run_outputs(A);
    assert_eq!(world.clusters[A].dispatches, offers);
    assert!(world.try_poll(A).is_some());
    let now = world.now;
    world.clusters[A].dispatches.clear();
    world.clusters[A].shard.redispatch_tasks(now);
    world.run_outputs(A);
    assert_eq!(world.clusters[A].dispatches, vec![], "a started task is nobody else's");
}

fn signal(world: &mut World, name: &str) -> RequestId {
    world.send(A, Request { workflow: workflow(), run: None, call: signal_call(name) })
}
