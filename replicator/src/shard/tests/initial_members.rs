//! The clusters with which a namespace was registered need no resync of it, unless they have missed a task.

use super::{
    resync::{cut, exchange, reconnect, set_backlog_limit, streaming_world},
    world::{A, B, World, name, topology},
};
use crate::{
    ids::{ClusterId, NamespaceId, ShardId, StoreIncarnation},
    io::Report,
    shard::Shard,
};

/// Two connected clusters that have no namespace.
fn empty_world() -> World {
    let mut world = streaming_world(2);
    for cluster in [A, B] {
        world.clusters[cluster].store = Default::default();
        world.clusters[cluster].shard = Shard::new(ShardId(1), topology(cluster, 2), 77 + cluster as u64);
        world.clusters[cluster].shard.acquire();
        world.run_outputs(cluster);
    }
    reconnect(&mut world, B);
    exchange(&mut world);
    world.tick(10_000);
    world
}

/// Registers the namespace in `a`, with this store of `b`.
fn register(world: &mut World, store_of_b: StoreIncarnation) -> NamespaceId {
    let members = [(ClusterId(1), world.clusters[A].store.store_incarnation()), (ClusterId(2), store_of_b)];
    world.namespace.initial_members = members.into_iter().collect();
    world.deliver_namespace(&[A]);
    world.namespace.id
}

/// Only `a` knows the namespace so far.
fn registered() -> (World, NamespaceId) {
    let mut world = empty_world();
    let store = world.clusters[B].store.store_incarnation();
    let id = register(&mut world, store);
    (world, id)
}

fn is_synced(world: &World, id: NamespaceId) -> [bool; 2] {
    [A, B].map(|cluster| world.clusters[cluster].shard.is_synced(id))
}

#[test]
fn a_new_namespace_needs_no_resync_and_no_write() {
    let mut world = empty_world();
    let records = |world: &World| [A, B].map(|cluster| world.clusters[cluster].store.shard_record());
    let (before, store) = (records(&world), world.clusters[B].store.store_incarnation());
    let id = register(&mut world, store);
    world.deliver_namespace(&[B]);
    assert_eq!(is_synced(&world, id), [true, true], "before any frame");
    exchange(&mut world);
    world.tick(10_000);
    assert_eq!(records(&world), before);
}

#[test]
fn a_shard_record_has_no_row_for_the_namespace_and_a_restart_needs_none() {
    let (mut world, id) = registered();
    world.deliver_namespace(&[B]);
    world.start(A, 0);
    exchange(&mut world);
    world.tick(10_000);
    world.restart(B);
    assert_eq!(is_synced(&world, id), [true, true]);
    world.tick(10_000);
    exchange(&mut world);
    for record in [A, B].map(|cluster| world.clusters[cluster].store.shard_record()) {
        assert_eq!((record.seeded.len(), record.memberships.len(), record.missed), (0, 0, None));
    }
}

#[test]
fn another_store_of_an_initial_member_is_resynced() {
    let mut world = empty_world();
    let id = register(&mut world, StoreIncarnation::of_new_store(5));
    world.deliver_namespace(&[B]);
    assert_eq!(is_synced(&world, id), [true, false]);
    exchange(&mut world);
    assert_eq!(is_synced(&world, id), [true, true]);
}

/// `b` restarts before the namespace's record arrives, so only its shard record can know of the loss.
fn assert_resynced_after_restart(mut world: World, id: NamespaceId) {
    assert!(world.current(B).is_none());
    cut(&mut world, B);
    world.restart(B);
    assert!(!world.clusters[B].shard.is_synced(id));
    reconnect(&mut world, B);
    exchange(&mut world);
    assert_eq!(is_synced(&world, id), [true, true]);
    assert!(world.current(B).is_some());
    world.assert_converged();
    world.tick(10_000);
    assert_eq!(world.clusters[B].store.shard_record().missed, None);
}

#[test]
fn tasks_that_were_dropped_before_the_namespace_was_known_are_resynced() {
    let (mut world, id) = registered();
    world.start(A, 0);
    exchange(&mut world);
    world.tick(6_000);
    exchange(&mut world);
    assert!(world.clusters[B].reports.iter().any(|report| matches!(report, Report::UnknownNamespace { .. })));
    assert_resynced_after_restart(world, id);
}

#[test]
fn tasks_are_not_dropped_before_the_loss_is_stored() {
    let (mut world, _) = registered();
    world.start(A, 0);
    exchange(&mut world);
    world.clusters[B].store.writes_left = Some(0);
    world.tick(20_000);
    assert!(!world.clusters[B].reports.iter().any(|report| matches!(report, Report::UnknownNamespace { .. })));
}

#[test]
fn a_gap_before_the_namespace_was_known_is_resynced() {
    let (mut world, id) = registered();
    set_backlog_limit(&mut world, 2);
    cut(&mut world, B);
    world.start(A, 0);
    (0..10).for_each(|_| world.write_another(A));
    world.tick(10_000);
    reconnect(&mut world, B);
    exchange(&mut world);
    assert!(world.clusters[B].reports.iter().any(|report| matches!(report, Report::Gap { .. })));
    assert_resynced_after_restart(world, id);
}

#[test]
fn an_initial_member_that_has_left_is_resynced_when_it_returns() {
    let (mut world, id) = registered();
    world.namespace.clusters.retain(|cluster| cluster.as_str() != name(B));
    world.deliver_namespace(&[A, B]);
    world.start(A, 0);
    exchange(&mut world);
    world.namespace.clusters.push(name(B).into());
    world.deliver_namespace(&[A]);
    assert_resynced_after_restart(world, id);
}
