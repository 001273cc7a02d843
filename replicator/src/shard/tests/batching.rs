//! Work that a shard defers in order to share it, or drops because nobody waits for it.

use std::vec::Vec;

use super::{
    resync::{exchange, streaming_world},
    world::{A, World, signal_call, workflow},
};
use crate::{ids::ClusterId, io::Request, shard::timers::Timer, task::Category};

#[test]
fn acknowledged_tasks_are_trimmed_together_and_not_with_each_write() {
    let mut world = streaming_world(2);
    let queued = |world: &World| {
        world.clusters[A].store.tasks.keys().filter(|(category, _)| *category == Category::Replication).count()
    };
    world.start(A, 0);
    exchange(&mut world);
    world.tick(5_000);
    for name in ["one", "two", "three"] {
        world.signal(A, name);
        for _ in 0..3 {
            world.tick(40);
            while world.deliver_frame() {}
        }
    }
    assert_eq!(queued(&world), 3);
    world.tick(2_000);
    assert_eq!(queued(&world), 0);
}

#[test]
fn shards_of_a_wide_cluster_send_and_store_their_progress_at_shared_ticks() {
    let mut world = streaming_world(2);
    world.start(A, 0);
    exchange(&mut world);
    world.tick(5_020);
    world.clusters[A].shard.meta.topology.set_shards(ClusterId(1), 512);
    world.signal(A, "one");
    let due = |timer| world.clusters[A].shard.timers.get(timer).expect("it is set").0;
    assert_eq!((due(Timer::Send) % 40_000_000, due(Timer::StoreAcks) % 1_250_000_000), (0, 0));
    assert_eq!(world.frames.len(), 0);
    world.tick(40);
    assert_eq!(world.frames.len(), 1);
}

#[test]
fn a_request_can_be_withdrawn_until_it_is_decided() {
    let mut world = World::new(1);
    let run = world.start(A, 0);
    world.delay_writes(A, true);
    let ids = ["written", "withdrawn", "kept"]
        .map(|name| world.send(A, Request { workflow: workflow(), run: None, call: signal_call(name) }));
    let withdrawn =
        Vec::from_iter(ids[..2].iter().map(|id| world.clusters[A].shard.withdraw_request(&workflow(), *id)));
    assert_eq!(withdrawn, [false, true]);
    world.delay_writes(A, false);
    world.commit_delayed(A);
    assert_eq!(world.signals(A, run), "written kept");
    assert_eq!(ids.map(|id| world.reply(A, id).is_some()), [true, false, true]);
}
