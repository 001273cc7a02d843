//! Retention and deletion hide a run on time. It is erased when it is causally stable.

use super::{
    recovery::resume_namespace,
    resync::{cut, exchange, reconnect, streaming_world},
    world::{A, B, World},
};
use crate::{
    ids::RunId,
    io::{Call, Failure, Report},
};

const DAY: u64 = 86_400;

/// Both clusters have an open run, and then lose contact.
fn partitioned() -> (World, RunId) {
    let mut world = streaming_world(2);
    let run = world.start(A, 0);
    exchange(&mut world);
    cut(&mut world, B);
    (world, run)
}

fn is_hidden(world: &mut World, cluster: usize, run: RunId) -> bool {
    world.has(cluster, run) && matches!(world.call(cluster, Some(run), Call::Describe), Err(Failure::NotFound(_)))
}

fn pass_days(world: &mut World, days: u64) {
    for _ in 0..days {
        world.tick_far(DAY);
        world.stabilize();
    }
}

#[test]
fn a_run_is_hidden_on_time_and_erased_when_the_absent_member_is_back() {
    for is_deleted in [false, true] {
        let (mut world, run) = partitioned();
        if is_deleted {
            world.delete(A, Some(run))
        } else {
            world.terminate(A)
        }
        pass_days(&mut world, 3);
        assert!(is_hidden(&mut world, A, run));
        assert_eq!(world.clusters[A].shard.unstable_runs().map(|(_, waiting)| waiting.runs).sum::<u64>(), 1);
        reconnect(&mut world, B);
        pass_days(&mut world, 2);
        assert!(!world.has(A, run) && !world.has(B, run), "{is_deleted}");
        assert_eq!(world.clusters[A].shard.unstable_runs().count(), 0);
    }
}

#[test]
fn a_conflict_with_an_expired_run_is_resolved_like_any_other() {
    let (mut world, run) = partitioned();
    world.failover(B, &[B]);
    world.signal(A, "lost");
    world.work(A, [super::world::done()].into());
    world.signal(B, "won");
    pass_days(&mut world, 3);
    assert!(is_hidden(&mut world, A, run));
    world.deliver_namespace(&[A]);
    reconnect(&mut world, B);
    world.stabilize();
    assert!(!is_hidden(&mut world, A, run) && world.state(A, run).is_open());
    assert!(world.signals(A, run).contains("lost"));
    world.assert_converged();
}

#[test]
fn a_member_that_stays_away_is_evicted_once_whatever_restarts() {
    let (mut world, run) = partitioned();
    world.terminate(A);
    for _ in 0..2 {
        assert!(world.has(A, run));
        world.restart(A);
        cut(&mut world, B);
        pass_days(&mut world, 6);
    }
    assert!(!world.has(A, run));
    let later = world.start(A, 0);
    world.delete(A, Some(later));
    world.stabilize();
    assert!(!world.has(A, later), "it waits for nobody");
    assert_eq!(world.clusters[A].reports.iter().filter(|it| matches!(it, Report::MemberEvicted { .. })).count(), 1);
    reconnect(&mut world, B);
    world.stabilize();
    assert!(!world.has(B, run) && !world.has(A, run), "its stale copy is removed");
}

#[test]
fn one_round_serves_all_runs_that_had_closed_before_it() {
    let mut world = streaming_world(2);
    let [first, second] = [(); 2].map(|()| {
        let run = world.start(A, 0);
        world.terminate(A);
        run
    });
    world.delete(A, Some(second));
    world.stabilize();
    cut(&mut world, B);
    assert!(world.has(A, first) && !world.has(A, second));
    world.tick_far(2 * DAY);
    assert!(!world.has(A, first));
}

#[test]
fn a_vector_proves_an_erasure_although_its_store_was_restored_too() {
    let mut world = streaming_world(2);
    let run = world.start(A, 0);
    let before = world.back_up(A);
    world.terminate(A);
    exchange(&mut world);
    pass_days(&mut world, 2);
    let after = world.back_up(B);
    for (cluster, backup) in [(B, after), (A, before)] {
        world.restore(cluster, &backup);
        reconnect(&mut world, cluster);
        resume_namespace(&mut world, cluster, &backup);
        world.stabilize();
        assert!(!world.clusters[cluster].shard.is_recovering());
    }
    assert!(!world.has(A, run) && !world.has(B, run));
}

#[test]
fn two_restored_clusters_do_not_wait_for_each_other_to_ask_about_an_open_run() {
    let mut world = streaming_world(2);
    let erased = world.start(A, 0);
    world.terminate(A);
    let open = world.start(A, 0);
    exchange(&mut world);
    world.delete(A, Some(erased));
    pass_days(&mut world, 1);
    let backups = [A, B].map(|cluster| world.back_up(cluster));
    world.restore(A, &backups[A]);
    world.restore(B, &backups[B]);
    reconnect(&mut world, A);
    resume_namespace(&mut world, A, &backups[A]);
    world.stabilize();
    assert!([A, B].iter().all(|it| !world.clusters[*it].shard.is_recovering() && world.has(*it, open)));
}

/// `a` has lost the run's start and got it back from `b`, so the start is in a gap. Then both clusters erase the run, and `b` is
/// restored from a backup in which the run is open. The store of that backup has not responded in the last round.
#[test]
fn a_run_that_started_in_a_gap_stays_erased_after_another_restore() {
    let mut world = streaming_world(2);
    let of_a = world.back_up(A);
    let run = world.start(A, 0);
    exchange(&mut world);
    let of_b = world.back_up(B);
    let recover = |world: &mut World, cluster, backup| {
        world.restore(cluster, backup);
        reconnect(world, cluster);
        resume_namespace(world, cluster, backup);
        world.stabilize();
        assert!(!world.clusters[cluster].shard.is_recovering());
    };
    recover(&mut world, A, &of_a);
    recover(&mut world, B, &of_b);
    world.terminate(A);
    exchange(&mut world);
    pass_days(&mut world, 1);
    assert!(!world.has(A, run) && !world.has(B, run));

    recover(&mut world, B, &of_b);
    assert!(!world.has(A, run) && !world.has(B, run));
}
