//! Handover of a namespace: what is paused, what proceeds, and when the target cluster is reported as caught up.

use std::{string::String, vec, vec::Vec};

use proto::temporal::server::api::replication::v1::replication_task::Attributes;

use super::{
    seeding::{exchange, wired},
    world::{A, B, C, World, signal_call, timer, workflow},
};
use crate::{
    io::{
        Call, Failure, Frame,
        HandoverProgress::{Drained, Near},
        Reply, Report, Request, RequestId, Response,
    },
    namespace::{Pause, ReplicationState},
    stream::BacklogLimit,
};

/// Two clusters with a fully replicated run.
fn world() -> (World, crate::ids::RunId) {
    let mut world = World::new(2);
    world.stream();
    let run = world.start(A, 0);
    world.exchange();
    (world, run)
}

/// Signals the run without waiting for the reply.
fn signal(world: &mut World, name: &str) -> RequestId {
    world.ask(A, Request { workflow: workflow(), run: None, call: signal_call(name) })
}

fn show(reply: Option<Reply>) -> String {
    match reply {
        None => "waits".into(),
        Some(Ok(Response::Signaled { .. })) => "taken".into(),
        Some(Err(Failure::NotActive { active, .. })) => std::format!("ask {active}"),
        Some(Err(Failure::Unavailable(_))) => "come again".into(),
        Some(other) => std::format!("{other:?}"),
    }
}

#[track_caller]
fn check(world: &mut World, request: RequestId, expected: &str) {
    let reply = world.reply(A, request);
    assert_eq!(show(reply), expected);
}

/// Nothing is in flight: the target cluster is nearly caught up, and the shard is drained as soon as writes are paused.
/// Waiting callers are redirected.
#[test]
fn writes_wait_for_the_new_side() {
    let (mut world, run) = world();
    world.watch(B);
    assert_eq!(world.progress(), [Near]);
    world.pause(B, 15);
    assert_eq!(world.progress(), [Drained]);
    let held = signal(&mut world, "held");
    check(&mut world, held, "waits");
    assert!(matches!(world.call(A, None, Call::View), Ok(Response::View(_))), "looking goes on");
    assert!(matches!(world.call(A, None, Call::Describe), Ok(Response::Described(_))));
    world.failover(B, &[A, B]);
    check(&mut world, held, "ask b");
    world.signal(B, "held");
    world.exchange();
    assert_eq!([world.signals(A, run), world.signals(B, run)], ["held", "held"]);
}

/// The target cluster was removed from the namespace and has rejoined. It has not requested a resync yet.
#[test]
fn a_cluster_that_was_out_has_everything_only_after_its_full_resend() {
    let mut world = wired(2);
    let run = world.start(A, 0);
    exchange(&mut world);
    let clusters = world.namespace.clusters.clone();
    world.namespace.clusters.truncate(1);
    world.hear(&[A]);
    world.signal(A, "missed");
    exchange(&mut world);
    world.namespace.clusters = clusters;
    world.hear(&[A]);
    world.watch(B);
    world.pause(B, 15);
    assert_eq!(world.progress(), []);
    exchange(&mut world);
    assert_eq!(world.progress(), [Near, Drained]);
    assert_eq!(world.signals(B, run), "missed");
}

/// A write is in flight when the pause begins. The target cluster receives it before the shard is reported as drained.
#[test]
fn what_is_under_way_is_waited_for() {
    let (mut world, run) = world();
    world.slow(A, true);
    let slow = signal(&mut world, "slow");
    world.pause(B, 15);
    let held = signal(&mut world, "held");
    world.exchange();
    assert_eq!(world.progress(), []);
    world.written(A);
    check(&mut world, slow, "taken");
    assert_eq!(world.progress(), [], "it is durable here, and nobody has acknowledged it");
    world.exchange();
    assert_eq!(world.progress(), [Drained]);
    assert_eq!(world.signals(B, run), "slow");
    check(&mut world, held, "waits");
}

/// The target cluster cannot apply a task, and quarantines it after its readiness was checked. The handover waits until
/// the task is removed, unless it belongs to another namespace.
#[test]
fn what_the_new_side_cannot_apply_is_waited_for() {
    for is_other in [false, true] {
        let (mut world, _) = world();
        let other = world.another_namespace();
        world.link(false);
        let (workflow, call) = (if is_other { other } else { workflow() }, world.start_call(0));
        let call = if is_other { call } else { signal_call("damaged") };
        world.ask(A, Request { workflow, run: None, call });
        world.link(true);
        damage_tasks(&mut world);
        world.exchange();
        let kept: Vec<_> = world.clusters[B].shard.quarantined().map(|kept| kept.task).collect();
        assert!(!kept.is_empty());
        world.pause(B, 15);
        world.exchange();
        assert_eq!(world.progress(), if is_other { vec![Drained] } else { vec![] });
        world.clusters[B].shard.skip_quarantined(RequestId(1_000), &kept);
        world.tick(100);
        world.exchange();
        assert_eq!(world.progress(), if is_other { vec![] } else { vec![Drained] });
    }
}

/// Removes the events from every task in transit to `b`.
pub(super) fn damage_tasks(world: &mut World) {
    for (_, to, frame) in &mut world.frames {
        let (B, Frame::Tasks(messages)) = (*to, frame) else { continue };
        for task in &mut messages.replication_tasks {
            let Some(Attributes::HistoryTaskAttributes(attributes)) = &mut task.attributes else { continue };
            (attributes.events, attributes.events_batches) = (None, Vec::new());
        }
    }
}

/// The write in flight belongs to another namespace, and allocated its task ids first.
#[test]
fn what_another_namespace_writes_hides_nothing() {
    let (mut world, run) = world();
    let other = world.another_namespace();
    world.slow(A, true);
    let call = world.start_call(0);
    world.ask(A, Request { workflow: other, run: None, call });
    world.slow(A, false);
    world.signal(A, "behind");
    world.pause(B, 15);
    world.exchange();
    assert_eq!(world.progress(), []);
    world.written(A);
    world.exchange();
    assert_eq!(world.progress(), [Drained]);
    assert_eq!(world.signals(B, run), "behind");
}

/// Signals are buffered behind a started workflow task. They were acknowledged, so the task is failed and they are
/// replicated.
#[test]
fn what_was_kept_back_is_told_before_the_switch() {
    for in_memory in [true, false] {
        let (mut world, run) = world();
        world.poll(A);
        world.signal(A, "kept");
        if !in_memory {
            world.link(false);
            world.restart(A);
            world.link(true);
            world.exchange();
        }
        world.pause(B, 15);
        world.exchange();
        assert_eq!(world.progress(), [Drained]);
        assert_eq!(world.signals(B, run), "kept", "in memory: {in_memory}");
    }
}

/// The handover is aborted at any point: parked requests are executed here, in order.
#[test]
fn a_handover_is_given_up() {
    for drains in [true, false] {
        let (mut world, run) = world();
        if !drains {
            world.link(false);
            world.signal(A, "first");
        }
        world.pause(B, 15);
        let held = [signal(&mut world, "second"), signal(&mut world, "third")];
        world.tick(100);
        assert_eq!(world.progress(), if drains { vec![Drained] } else { vec![] });
        world.serve_again();
        for request in held {
            check(&mut world, request, "taken");
        }
        assert_eq!(world.signals(A, run), if drains { "second third" } else { "first second third" });
    }
}

/// The handover's driver is gone. Writes resume at the expiry time in the record, and no caller waits that long.
#[test]
fn a_handover_that_nobody_ends_ends_by_itself() {
    let (mut world, run) = world();
    world.pause(B, 5);
    let early = signal(&mut world, "early");
    world.tick(3_000);
    check(&mut world, early, "come again");
    let late = signal(&mut world, "late");
    world.tick(1_900);
    check(&mut world, late, "waits");
    world.tick(200);
    check(&mut world, late, "taken");
    assert_eq!(world.signals(A, run), "late");
}

/// The process crashes during the pause. After the restart, writes stay paused until the record changes or the pause
/// expires.
#[test]
fn a_restart_forgets_no_handover() {
    let (mut world, _) = world();
    world.pause(B, 5);
    world.link(false);
    world.restart(A);
    world.link(true);
    let held = signal(&mut world, "held");
    world.exchange();
    check(&mut world, held, "waits");
    assert_eq!(world.progress(), [Drained, Drained], "said by each life");
    world.tick(5_000);
    check(&mut world, held, "come again");
    let later = signal(&mut world, "later");
    check(&mut world, later, "taken");
}

/// A host acquires the shard during the pause, and learns of the pause before it has loaded which runs have a started
/// workflow task. Their buffered events are still replicated before the switch.
#[test]
fn a_host_that_takes_the_shard_while_writes_are_held_back_writes_what_was_kept_back() {
    let (mut world, run) = world();
    world.poll(A);
    world.signal(A, "kept");
    let pause = Pause { to: Some("b".into()), until: world.now + core::time::Duration::from_secs(15) };
    world.namespace.replication_state = ReplicationState::Handover(pause);
    world.restart_before_it_has_read(A);
    world.exchange();
    world.tick(100);
    world.exchange();
    assert_eq!(world.progress().last(), Some(&Drained));
    assert_eq!([world.signals(A, run), world.signals(B, run)], ["kept", "kept"]);
}

/// The write that proves the shard drained is slow. Meanwhile the pause ends and another begins. The proof for the
/// first pause does not count for the second.
#[test]
fn a_pause_is_not_drained_because_the_one_before_was() {
    let (mut world, run) = world();
    world.clusters[A].shard.has_rivals = true;
    world.clusters[A].held = Some(vec![]);
    world.pause(B, 15);
    world.serve_again();
    let between = signal(&mut world, "between");
    world.pause(B, 15);
    world.release(A);
    check(&mut world, between, "taken");
    assert_eq!(world.progress(), []);
    world.exchange();
    assert_eq!((world.progress(), world.signals(B, run)), (vec![Drained], "between".into()));
}

/// The target cluster crashes before it has caught up. Progress is reported only once it is back and has caught up.
#[test]
fn a_new_side_that_dies_is_waited_for() {
    let (mut world, run) = world();
    world.signal(A, "lost on the way");
    world.link(false);
    world.restart(B);
    world.watch(B);
    world.pause(B, 15);
    world.tick(200);
    assert_eq!(world.progress(), []);
    world.link(true);
    world.exchange();
    assert_eq!(world.progress(), [Near, Drained]);
    assert_eq!(world.story(B, run), world.story(A, run));
}

/// The peer must acknowledge tasks before it is sent more, and its lane holds the rest: it is not nearly caught up.
#[test]
fn a_peer_that_is_held_back_is_not_near() {
    let (mut world, _) = world();
    for number in 0..20 {
        world.signal(A, &std::format!("{number}{}", "x".repeat(1 << 20)));
    }
    world.watch(B);
    world.tick(100);
    assert_eq!(world.progress(), []);
    world.exchange();
    assert_eq!(world.progress(), [Near]);
}

/// The target cluster was disconnected for so long that it needs a resync. Its acknowledgements meanwhile do not prove
/// that it has everything.
#[test]
fn a_new_side_that_is_told_anew_has_not_everything_before_it_was() {
    let (mut world, _) = world();
    world.clusters[A].shard.sender.limit_backlog(BacklogLimit { rows: 32, ..BacklogLimit::default() });
    world.link(false);
    for _ in 0..100 {
        world.terminate(A);
        world.start(A, 0);
        world.tick(40);
    }
    world.tick(5_000);
    world.watch(B);
    world.pause(B, 60);
    world.link(true);
    let mut said = vec![];
    for _ in 0..2_000 {
        world.tick(20);
        world.deliver_frame();
        said.extend(world.progress());
        if said.contains(&Drained) {
            break;
        }
    }
    assert_eq!(said, [Near, Drained]);
    assert!(
        world.clusters[B].reports.iter().any(|report| matches!(report, Report::Gap { .. })),
        "it was away too long"
    );
    assert_eq!(world.picture(B), world.picture(A));
    assert_eq!(world.picture(A).len(), 101);
}

/// A timer becomes due while writes are paused: it fires once, in the cluster that is active afterwards.
#[test]
fn a_timer_that_is_due_meanwhile_fires_on_the_new_side() {
    let (mut world, run) = world();
    world.work(A, vec![timer("t", 1)]);
    world.exchange();
    world.pause(B, 15);
    world.tick(1_500);
    assert_eq!(world.story(A, run).matches("TimerFired").count(), 0);
    world.failover(B, &[A, B]);
    world.exchange();
    assert!(world.story(A, run).contains("@2:TimerFired"), "{}", world.story(A, run));
    world.agree();
}

/// Three clusters. `b` has handed over to `a`, and `c` is not connected to `b`. `a` has everything, but cannot send `c`
/// what `b` wrote. So `c` reports that it is incomplete until `b` has announced the namespace as quiesced.
#[test]
fn the_new_side_knows_what_it_has_not_heard_of_third_clusters() {
    let mut world = World::new(3);
    world.stream();
    world.failover(B, &[A, B, C]);
    world.exchange();
    let unheard = |world: &World, cluster: usize| {
        let names = world.clusters[cluster].shard.unheard(world.namespace.id);
        names.iter().map(std::string::ToString::to_string).collect::<vec::Vec<_>>()
    };
    assert_eq!(unheard(&world, C), ["a"; 0], "everybody is heard");

    let run = world.start(B, 0);
    world.failover(A, &[A, B, C]);
    for _ in 0..100 {
        world.tick(20);
        world.frames.retain(|(from, to, _)| (*from, *to) != (B, C));
        while world.deliver_frame() {
            world.frames.retain(|(from, to, _)| (*from, *to) != (B, C));
        }
    }
    assert_eq!((unheard(&world, C), unheard(&world, B)), (vec!["b".into()], vec![]));
    assert!(world.has(A, run) && !world.has(C, run));

    world.link(true);
    world.exchange();
    assert_eq!(unheard(&world, C), ["a"; 0]);
    assert!(world.has(C, run));
}
