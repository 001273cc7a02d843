//! Synchronous replication: callers get their replies once another cluster has the namespace's writes.

use std::vec;

use super::handovers::damage_tasks;
use super::world::{A, B, C, World, signal_call, workflow};
use crate::{
    ids::FailoverVersion,
    io::{Call, Failure, Request, RequestId, Response},
};

/// Two clusters that both have a run, whose workflow task is still pending if `is_worked_on`. `b` is the synchronous
/// replica of `a`.
fn world(is_worked_on: bool) -> World {
    let mut world = World::new(2);
    world.enable_streaming();
    world.start(A, 0);
    if !is_worked_on {
        world.work(A, vec![]);
    }
    world.exchange();
    world.set_sync_replica(Some(B));
    world
}

fn signal(world: &mut World, name: &str) -> RequestId {
    world.send(A, Request { workflow: workflow(), run: None, call: signal_call(name) })
}

#[track_caller]
fn check(world: &mut World, request: RequestId, expected: &str) {
    let seen = match world.reply(A, request) {
        None => "waits".into(),
        Some(Ok(Response::Signaled { .. })) => "taken".into(),
        Some(Err(Failure::Unavailable(text))) => text,
        other => std::format!("{other:?}"),
    };
    assert_eq!(seen, expected);
}

#[test]
fn a_reply_waits_until_the_sync_replica_has_the_write() {
    let mut world = world(false);
    let one = signal(&mut world, "one");
    check(&mut world, one, "waits");
    assert!(matches!(world.call(A, None, Call::UnconfirmedView), Ok(Response::View(_))), "a peer waits for nobody");
    world.exchange();
    check(&mut world, one, "taken");
}

/// A write has no replication task for a cluster that is not in the namespace, so an empty queue proves nothing.
#[test]
fn a_reply_waits_while_the_sync_replica_is_not_in_the_namespace() {
    let mut world = world(false);
    world.namespace.clusters.truncate(1);
    world.set_sync_replica(Some(B));
    let one = signal(&mut world, "one");
    world.exchange();
    check(&mut world, one, "waits");
    world.set_sync_replica(None);
    check(&mut world, one, "taken");
}

/// A signal that is buffered behind a started workflow task is replicated at once, if its request id can deduplicate it.
/// One without is replicated when that task ends.
#[test]
fn a_reply_waits_for_buffered_events() {
    let mut world = world(true);
    let task = world.poll(A);
    let Call::Signal(mut without_id) = signal_call("one") else { unreachable!("it is a signal") };
    without_id.request_id.clear();
    let one = world.send(A, Request { workflow: workflow(), run: None, call: Call::Signal(without_id) });
    let two = signal(&mut world, "two");
    check(&mut world, two, "waits");
    world.exchange();
    check(&mut world, two, "taken");
    check(&mut world, one, "waits");
    let completed = world.send_completion(A, &task, vec![]);
    world.exchange();
    check(&mut world, one, "taken");
    assert!(matches!(world.reply(A, completed), Some(Ok(_))));
}

/// `b` has gone on under its own version, so the signal that it acknowledges is on a losing branch.
#[test]
fn a_signal_that_was_buffered_before_an_unseen_takeover_waits_for_its_event() {
    let mut world = world(true);
    world.poll(A);
    world.set_link(false);
    let one = signal(&mut world, "one");
    let replica = world.namespace.sync_replica.take();
    world.failover(B, &[B]);
    world.signal(B, "taken over");
    world.namespace.sync_replica = replica;
    world.delay_writes(A, true);
    world.failover(A, &[A, B]);
    world.set_link(true);
    for _ in 0..20 {
        world.tick(20);
        while world.deliver_frame() {}
    }
    check(&mut world, one, "waits");
    world.commit_delayed(A);
    world.exchange();
    check(&mut world, one, "taken");
}

/// `b` has taken over, and serves without a replica. It acknowledges the signal of `a`, which does not know of the failover.
#[test]
fn a_new_side_without_a_replica_confirms_nothing_to_the_old_side() {
    for is_stream_reopened in [false, true] {
        let mut world = world(false);
        world.namespace.sync_replica = None;
        world.namespace.failover_history.push((world.now, FailoverVersion(2)));
        world.failover(B, &[B]);
        world.exchange();
        let one = signal(&mut world, "one");
        if is_stream_reopened {
            world.set_link(false);
            world.set_link(true);
        }
        world.exchange();
        assert_eq!(world.signals(B, world.current(A).unwrap().run.run).matches("one").count(), 1);
        check(&mut world, one, "waits");
    }
}

/// `c` has taken over, and only `a` does not know.
#[test]
fn a_replica_keeps_the_signal_of_a_deposed_cluster_until_its_event_arrives() {
    let mut world = World::new(3);
    let run = world.start(A, 0);
    world.poll(A);
    world.deliver_all();
    world.set_sync_replica(Some(B));
    world.namespace.sync_replica = None;
    world.failover(C, &[B, C]);
    world.tick(300);
    world.signal(C, "taken over");
    world.deliver_to(B);
    signal(&mut world, "one");
    world.deliver_to(B);
    assert_eq!(world.state(B, run).local.peer_events.len(), 1);
    world.deliver_namespace(&[A]);
    world.deliver_to(B);
    assert_eq!(world.state(B, run).local.peer_events, []);
    world.deliver_all();
    assert_eq!(world.signals(B, run).matches("one").count(), 1);
}

/// The replica had a quarantined task, and skipped it while it was disconnected.
#[test]
fn a_sync_replica_reports_its_quarantine_on_reconnect() {
    let mut world = world(false);
    world.set_link(false);
    signal(&mut world, "damaged");
    world.set_link(true);
    damage_tasks(&mut world);
    world.exchange();
    let quarantined: std::vec::Vec<_> =
        world.clusters[B].shard.quarantined().map(|quarantined| quarantined.task).collect();
    assert!(!quarantined.is_empty());
    world.set_link(false);
    world.skip(B, &quarantined);
    world.set_link(true);
    // The signal is a duplicate, so nothing is sent.
    let again = signal(&mut world, "damaged");
    check(&mut world, again, "waits");
    world.tick(100);
    world.exchange();
    check(&mut world, again, "taken");
}

#[test]
fn an_unresponsive_sync_replica_causes_an_error_and_can_be_removed() {
    let mut world = world(false);
    world.set_link(false);
    let (one, two) = (signal(&mut world, "one"), signal(&mut world, "two"));
    world.tick(4_000);
    check(&mut world, one, "waits");
    world.set_sync_replica(None);
    check(&mut world, one, "taken");
    check(&mut world, two, "taken");
    world.set_sync_replica(Some(B));
    let three = signal(&mut world, "three");
    world.tick(5_001);
    let late =
        "the write is durable in this cluster, but the synchronous replica did not confirm it in time; try again";
    check(&mut world, three, late);
}
