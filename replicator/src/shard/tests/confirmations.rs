//! Synchronous replication: callers get their replies once another cluster has the namespace's writes.

use std::vec;

use super::handovers::damage_tasks;
use super::world::{A, B, World, signal_call, workflow};
use crate::io::{Call, Failure, Request, RequestId, Response};

/// Two clusters that both have a run, whose workflow task is still pending if `is_worked_on`. `b` is the synchronous
/// replica of `a`.
fn world(is_worked_on: bool) -> World {
    let mut world = World::new(2);
    world.stream();
    world.start(A, 0);
    if !is_worked_on {
        world.work(A, vec![]);
    }
    world.exchange();
    world.pair(Some(B));
    world
}

fn signal(world: &mut World, name: &str) -> RequestId {
    world.ask(A, Request { workflow: workflow(), run: None, call: signal_call(name) })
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
fn an_answer_waits_until_the_partner_has_the_write() {
    let mut world = world(false);
    let one = signal(&mut world, "one");
    check(&mut world, one, "waits");
    assert!(matches!(world.call(A, None, Call::View), Ok(Response::View(_))), "looking waits for nobody");
    world.exchange();
    check(&mut world, one, "taken");
}

/// Events that are buffered behind a started workflow task are replicated when that task ends.
#[test]
fn an_answer_waits_for_events_in_a_buffer() {
    let mut world = world(true);
    let task = world.poll(A);
    let one = signal(&mut world, "one");
    world.exchange();
    check(&mut world, one, "waits");
    let completed = world.ask_to_complete(A, &task, vec![]);
    world.exchange();
    check(&mut world, one, "taken");
    assert!(matches!(world.reply(A, completed), Some(Ok(_))));
}

/// The replica had a quarantined task, and skipped it while it was disconnected.
#[test]
fn a_partner_tells_of_its_quarantine_when_it_is_connected_again() {
    let mut world = world(false);
    world.link(false);
    signal(&mut world, "damaged");
    world.link(true);
    damage_tasks(&mut world);
    world.exchange();
    let kept: std::vec::Vec<_> = world.clusters[B].shard.quarantined().map(|kept| kept.task).collect();
    assert!(!kept.is_empty());
    world.link(false);
    world.skip(B, &kept);
    world.link(true);
    // The signal is a duplicate, so nothing is sent.
    let again = signal(&mut world, "damaged");
    check(&mut world, again, "waits");
    world.tick(100);
    world.exchange();
    check(&mut world, again, "taken");
}

#[test]
fn a_partner_that_does_not_answer_is_named_and_may_be_left_out() {
    let mut world = world(false);
    world.link(false);
    let (one, two) = (signal(&mut world, "one"), signal(&mut world, "two"));
    world.tick(4_000);
    check(&mut world, one, "waits");
    world.pair(None);
    check(&mut world, one, "taken");
    check(&mut world, two, "taken");
    world.pair(Some(B));
    let three = signal(&mut world, "three");
    world.tick(5_001);
    let late = "it is written here, but the other cluster that has to confirm it does not answer; try again";
    check(&mut world, three, late);
}
