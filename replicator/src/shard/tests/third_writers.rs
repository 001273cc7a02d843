//! A cluster lacks the writes of one that is no longer active.

use super::{
    resync::{cut, exchange, reconnect, streaming_world},
    world::{A, B, C, World},
};
use crate::ids::ClusterId;

fn events_that_c_lacks(world: &World) -> u64 {
    let status = world.clusters[B].shard.peer_statuses().find(|it| it.peer == ClusterId(3)).unwrap();
    status.unreplicated.values().map(|it| it.events).sum()
}

#[test]
fn the_active_cluster_counts_and_relays_the_late_writes_of_its_predecessor() {
    let mut world = streaming_world(3);
    let run = world.start(A, 0);
    exchange(&mut world);
    cut(&mut world, A);
    world.signal(A, "late");
    world.failover(B, &[B, C]);
    for _ in 0..4 {
        world.tick(2_000);
        exchange(&mut world);
    }
    assert_eq!(events_that_c_lacks(&world), 0);

    reconnect(&mut world, A);
    cut(&mut world, C);
    exchange(&mut world);
    assert_eq!(events_that_c_lacks(&world), 1);

    reconnect(&mut world, C);
    cut(&mut world, A);
    exchange(&mut world);
    assert_eq!((world.signals(C, run), events_that_c_lacks(&world)), ("late".into(), 0));
}
