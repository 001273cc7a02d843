//! Events that are too large for a message: the task only references them, and they are fetched.

use proto::{meridian::replication::v1::Omitted, temporal::server::api::replication::v1::replication_task::Attributes};

use super::world::{A, B, Wire, World, continue_as_new};

/// The form that a task takes when its events are too large.
fn by_reference(wire: &Wire) -> Wire {
    let mut wire = wire.clone();
    let Some(Attributes::HistoryTaskAttributes(history)) = &mut wire.task.attributes else { panic!("a history task") };
    let events = history.events.take().expect("one batch");
    let batch = crate::history::HistoryBatch::from_bytes(events.data).expect("a batch");
    let omitted = Omitted { first_event_id: batch.first().0, next_event_id: batch.last().next().0, bytes: 1 << 30 };
    wire.task.meridian.as_mut().expect("ours").omitted = Some(omitted);
    wire
}

fn deliver(world: &mut World, pick: impl Fn(usize) -> bool) {
    world.flush();
    for (index, wire) in std::mem::take(&mut world.wires).into_iter().enumerate() {
        world.deliver(&if pick(index) { by_reference(&wire) } else { wire });
    }
}

#[test]
fn events_sent_by_reference_are_fetched_and_block_nothing_else() {
    for large in 0..4 {
        let mut world = World::new(2);
        world.start(A, 0);
        for name in ["one", "two", "three"] {
            world.signal(A, name);
            world.flush();
        }
        deliver(&mut world, |index| index == large);
        assert_eq!(world.fetches.len(), 1, "task {large}");
        world.assert_converged();
    }
}

#[test]
fn a_new_run_in_the_same_transaction_is_fetched_too() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, std::vec![continue_as_new()]);
    deliver(&mut world, |_| true);
    world.assert_converged();
    assert_eq!(world.snapshot(B).len(), 2);
}

/// If the events are too large to be fetched, or the peer is disconnected, only their run is quarantined, with the
/// cause.
#[test]
fn a_task_whose_events_cannot_be_fetched_is_quarantined() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.deliver_all();
    world.signal(A, "large");
    world.peers_respond = false;
    deliver(&mut world, |_| true);
    let quarantined: std::vec::Vec<_> =
        world.clusters[B].shard.quarantined().map(|quarantined| quarantined.reason).collect();
    assert_eq!(quarantined, ["the events before it cannot be fetched: the peer is not connected"]);
    world.peers_respond = true;
    world.tick(5_000);
    world.assert_converged();
}

#[test]
fn events_sent_by_reference_are_fetched_from_a_branch_that_has_lost() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.deliver_all();
    world.signal(A, "loses");
    world.flush();
    let losing = std::mem::take(&mut world.wires);
    world.failover(B, &[A, B]);
    world.signal(B, "wins");
    world.deliver_all();
    losing.iter().for_each(|wire| world.deliver(&by_reference(wire)));
    assert_eq!(world.clusters[B].shard.quarantined().count(), 0);
    world.deliver_all();
    world.assert_converged();
}
