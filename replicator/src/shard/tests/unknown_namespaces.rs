//! Tasks of a namespace whose record has not arrived.

use super::world::{A, B, World, activity, topology};
use crate::{ids::ShardId, io::Report, shard::Shard};

/// `b` has just started for the first time, and knows no namespace.
fn without_namespace() -> World {
    let mut world = World::new(2);
    world.clusters[B].store = Default::default();
    world.clusters[B].shard = Shard::new(ShardId(1), topology(B, 2), 77);
    world.clusters[B].shard.acquire();
    world.run_outputs(B);
    world.open_streams(B);
    world
}

/// `b` knows no namespace, and `a` has sent it a run with this many signals.
fn with_waiting_tasks(signals: usize) -> World {
    let mut world = without_namespace();
    world.start(A, 0);
    for number in 0..signals {
        world.signal(A, &std::format!("signal {number}"));
        world.flush();
    }
    for wire in std::mem::take(&mut world.wires) {
        world.deliver(&wire);
    }
    world
}

fn dropped(world: &World) -> usize {
    world.clusters[B].reports.iter().filter(|report| matches!(report, Report::UnknownNamespace { .. })).count()
}

#[test]
fn tasks_wait_for_the_namespace_record() {
    let mut world = with_waiting_tasks(3);
    assert!(world.clusters[B].acked.get(&A).is_none_or(|acked| *acked == 0), "nothing is acknowledged");
    world.deliver_namespace(&[B]);
    world.assert_converged();
    assert_eq!(dropped(&world), 0);
}

#[test]
fn tasks_do_not_block_the_stream_indefinitely() {
    let mut world = with_waiting_tasks(3);
    world.tick(6_000);
    assert!(world.clusters[B].acked[&A] > 0, "the stream goes on");
    assert_eq!(dropped(&world), 1, "and operators know");
    // Once the namespace is known, it is resynced.
    world.deliver_namespace(&[B]);
    assert_eq!(world.clusters[B].shard.pending_resyncs().count(), 1);
}

#[test]
fn tasks_do_not_exhaust_memory() {
    let world = with_waiting_tasks(300);
    assert_eq!(dropped(&world), 1);
}

/// An earlier task may have been an activity attempt, which has no event.
#[test]
fn the_digests_of_waiting_tasks_are_not_compared() {
    let mut world = without_namespace();
    world.start(A, 0);
    world.work(A, std::vec![activity("pack")]);
    world.try_start_activity(A).expect("it waits").expect("it starts");
    world.try_end_activity(A, 0).expect("it runs").expect("it shows its life");
    world.flush();
    world.wires.clear();
    world.signal(A, "one");
    world.flush();
    for wire in std::mem::take(&mut world.wires) {
        world.deliver(&wire);
    }
    world.deliver_namespace(&[B]);
    world.deliver_all();
    assert!(world.current(B).is_some());
    assert!(world.error_reports().is_empty(), "{:?}", world.error_reports());
}
