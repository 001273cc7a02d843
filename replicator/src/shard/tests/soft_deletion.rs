//! In a soft-deleted namespace nothing runs, expires or is erased, in any cluster. After the restore, all of that is caught up on.

use std::vec;

use super::world::{A, B, World, done, timer};
use crate::{
    io::{Call, Failure},
    namespace::SoftDeletion,
};

fn soft_delete(world: &mut World) {
    world.set_data(SoftDeletion::KEY, "deleted 1970-01-01T00:00:00Z a");
}

fn restore(world: &mut World) {
    world.set_data(SoftDeletion::KEY, "restored 1970-01-01T00:00:00Z a");
}

#[test]
fn a_timer_waits_for_the_restore_also_across_a_failover_and_a_restart() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.work(A, vec![timer("wait", 10)]);
    world.deliver_all();
    let before = world.story(A, run);
    soft_delete(&mut world);
    assert!(matches!(world.try_signal(A, None, "late"), Err(Failure::Unavailable(_))));
    assert!(world.call(A, None, Call::Describe).is_ok());
    world.tick_far(60);
    world.failover(B, &[A, B]);
    world.restart(B);
    world.tick_far(60);
    world.deliver_all();
    assert_eq!([A, B].map(|cluster| world.story(cluster, run)), [before.clone(), before]);
    restore(&mut world);
    assert!(world.story(B, run).contains("TimerFired"), "{}", world.story(B, run));
    world.work(B, vec![done()]);
    world.deliver_all();
    world.assert_converged();
}

#[test]
fn retention_waits_for_the_restore() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.work(A, vec![done()]);
    world.deliver_all();
    soft_delete(&mut world);
    world.tick_far(2 * world.namespace.retention.as_secs());
    assert!(world.has(A, run) && world.has(B, run));
    assert!(world.call(B, None, Call::Describe).is_ok());
    restore(&mut world);
    assert!(!world.has(A, run) && !world.has(B, run));
}

/// The worker's completion is refused, and the signal behind its task is not replicated yet.
#[test]
fn a_buffered_signal_reaches_the_next_active_cluster() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    let task = world.poll(A);
    world.signal(A, "one");
    soft_delete(&mut world);
    assert!(matches!(world.complete(A, &task, vec![]), Err(Failure::Unavailable(_))));
    world.failover(B, &[A, B]);
    world.deliver_all();
    restore(&mut world);
    assert_eq!(world.signals(B, run), "one");
    world.work(B, vec![done()]);
    world.deliver_all();
    world.assert_converged();
}
