//! Closed runs are archived before retention removes them.

use super::world::{A, B, World, workflow};
use crate::ids::RunId;

fn closed_in_both() -> (World, RunId) {
    let mut world = World::new(2);
    world.enable_archival();
    let run = world.start(A, 0);
    world.terminate(A);
    world.deliver_all();
    world.tick(1);
    (world, run)
}

/// Completes a cluster's pending archival attempts, and returns their number.
fn answer(world: &mut World, cluster: usize, is_archived: bool) -> usize {
    let asked = std::mem::take(&mut world.clusters[cluster].archiving);
    for key in &asked {
        world.clusters[cluster].shard.handle_archived(world.now, workflow().namespace, *key, is_archived);
    }
    world.carry_out(cluster);
    asked.len()
}

#[test]
fn the_active_cluster_archives_at_once_and_the_standby_looks_a_minute_later() {
    let (mut world, _) = closed_in_both();
    assert_eq!((answer(&mut world, A, true), answer(&mut world, B, true)), (1, 0));
    world.restart(A);
    world.tick_far(61);
    assert_eq!((answer(&mut world, A, true), answer(&mut world, B, true)), (0, 1));
}

#[test]
fn retention_waits_for_an_archive_that_refuses() {
    let (mut world, run) = closed_in_both();
    answer(&mut world, A, false);
    world.tick_far(86_400 + 100);
    assert!(world.has(A, run));
    assert_eq!(world.clusters[A].shard.unarchived().map(|(_, runs, _)| runs).sum::<usize>(), 1);
    assert_eq!(answer(&mut world, A, true), 1);
    world.tick_far(3600);
    assert!(!world.has(A, run));
}

#[test]
fn a_restart_asks_again_for_what_was_under_way() {
    let (mut world, _) = closed_in_both();
    world.clusters[A].archiving.clear();
    world.restart(A);
    world.tick(1);
    assert_eq!(answer(&mut world, A, true), 1);
}
