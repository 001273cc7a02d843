//! Clusters with different numbers of shards.

use std::boxed::Box;

use proto::temporal::server::api::replication::v1::SyncReplicationState;

use super::world::{A, B, World, name, stream, topology, workflow};
use crate::{
    ids::{ClusterId, ShardId, shard_of},
    io::{Frame, StreamEvent, StreamKey, StreamRole},
    task::Category,
};

/// A cluster with one shard has a stream to each of another cluster's four shards. Only the shard that owns the
/// workflow is sent its tasks. Any other shard that receives one ignores it.
#[test]
fn a_workflow_goes_to_the_one_shard_that_has_it() {
    assert_ne!(shard_of(workflow().namespace, &workflow().workflow, 4), ShardId(1), "the false world has first shards");
    for sender_knows in [true, false] {
        let mut world = World::new(2);
        for cluster in [A, B].into_iter().filter(|cluster| *cluster == B || sender_knows) {
            let mut topology = topology(cluster, 2);
            topology.set_shards(ClusterId(1), 1);
            topology.set_shards(ClusterId(2), 4);
            world.clusters[cluster].shard.handle_topology(world.now, topology);
        }
        world.start(A, 0);
        world.flush();
        assert_eq!(world.wires.is_empty(), sender_knows);
        world.deliver_all();
        world.tick(100);
        assert!(world.current(B).is_none() && world.error_reports().is_empty());
    }
}

/// A task that one peer shard has is not deleted before the peer's other shards have theirs, even if they have never
/// connected.
#[test]
fn a_peer_shard_that_never_connected_blocks_truncation() {
    let mut world = with_two_shards_in_b();
    world.start(A, 0);
    world.flush();
    let before = stored_tasks(&world, Category::Replication);
    acknowledge_all(&mut world, ShardId(1));
    assert_eq!(stored_tasks(&world, Category::Replication), before);
    send_stream_event(&mut world, ShardId(2), StreamEvent::Opened);
    acknowledge_all(&mut world, ShardId(2));
    assert_eq!(stored_tasks(&world, Category::Replication), 0);
}

/// A cluster that leaves a namespace is only known to have what all its shards have acknowledged. It may have the other
/// runs open.
#[test]
fn a_close_that_one_shard_of_a_departed_cluster_has_not_acknowledged_leaves_a_tombstone() {
    for (shards, tombstones) in [(&[1][..], 1), (&[1, 2], 0)] {
        let mut world = with_two_shards_in_b();
        // With barriers, the run would stay until `b` answers or is evicted.
        world.clusters[A].shard.meta.topology.erase_without_barriers();
        send_stream_event(&mut world, ShardId(2), StreamEvent::Opened);
        let run = world.start(A, 0);
        world.terminate(A);
        world.flush();
        shards.iter().for_each(|shard| acknowledge_all(&mut world, ShardId(*shard)));
        world.namespace.clusters.retain(|cluster| cluster.as_str() != name(B));
        world.deliver_namespace(&[A]);
        (1..=2).for_each(|shard| acknowledge_all(&mut world, ShardId(shard)));
        world.tick_far(2 * 86_400);
        assert!(!world.has(A, run));
        assert_eq!(stored_tasks(&world, Category::Tombstone), tombstones, "acknowledged by {shards:?}");
    }
}

fn with_two_shards_in_b() -> World {
    let mut world = World::new(2);
    let mut counts = topology(A, 2);
    counts.set_shards(ClusterId(2), 2);
    world.clusters[A].shard.handle_topology(world.now, counts);
    world
}

/// Delivers an event on the stream from `a` to a shard of `b`.
fn send_stream_event(world: &mut World, shard: ShardId, event: StreamEvent) {
    let key = StreamKey { shard, ..stream(B, StreamRole::Source) };
    world.clusters[A].shard.handle_stream(world.now, key, event);
    world.run_outputs(A);
}

fn acknowledge_all(world: &mut World, shard: ShardId) {
    let state = SyncReplicationState { inclusive_low_watermark: i64::MAX, ..SyncReplicationState::default() };
    send_stream_event(world, shard, StreamEvent::Frame(Box::new(Frame::Ack(state))));
    world.tick(3000);
}

/// How many tasks of a category `a` has in its store.
fn stored_tasks(world: &World, category: Category) -> usize {
    world.clusters[A].store.tasks.keys().filter(|(stored, _)| *stored == category).count()
}
