//! Handover of a namespace: what is paused, what proceeds, and when the target cluster is reported as caught up.

use std::{string::String, vec, vec::Vec};

use proto::temporal::server::api::replication::v1::replication_task::Attributes;

use super::{
    resync::{exchange, streaming_world},
    world::{A, B, C, World, signal_call, timer, workflow},
};
use crate::{
    io::{
        Call, Failure, Frame,
        HandoverProgress::{Drained, NearlyCaughtUp},
        Reply, Report, Request, RequestId, Response,
    },
    namespace::{Pause, ReplicationState},
    placement::IdSet,
    stream::BacklogLimit,
};

/// Two clusters with a fully replicated run.
fn world() -> (World, crate::ids::RunId) {
    let mut world = World::new(2);
    world.enable_streaming();
    let run = world.start(A, 0);
    world.exchange();
    (world, run)
}

/// Signals the run without waiting for the reply.
fn signal(world: &mut World, name: &str) -> RequestId {
    world.send(A, Request { workflow: workflow(), run: None, call: signal_call(name) })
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
fn paused_writes_are_redirected_to_the_target() {
    let (mut world, run) = world();
    world.watch(B);
    assert_eq!(world.progress(), [NearlyCaughtUp]);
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
fn a_rejoined_target_is_caught_up_only_after_its_resync() {
    let mut world = streaming_world(2);
    let run = world.start(A, 0);
    exchange(&mut world);
    let clusters = world.namespace.clusters.clone();
    world.namespace.clusters.truncate(1);
    world.deliver_namespace(&[A]);
    world.signal(A, "missed");
    exchange(&mut world);
    world.namespace.clusters = clusters;
    world.deliver_namespace(&[A]);
    world.watch(B);
    world.pause(B, 15);
    assert_eq!(world.progress(), []);
    exchange(&mut world);
    assert_eq!(world.progress(), [NearlyCaughtUp, Drained]);
    assert_eq!(world.signals(B, run), "missed");
}

/// A write is in flight when the pause begins. The target cluster receives it before the shard is reported as drained.
#[test]
fn a_handover_waits_for_writes_in_flight() {
    let (mut world, run) = world();
    world.delay_writes(A, true);
    let slow = signal(&mut world, "slow");
    world.pause(B, 15);
    let held = signal(&mut world, "held");
    world.exchange();
    assert_eq!(world.progress(), []);
    world.commit_delayed(A);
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
fn a_handover_waits_for_the_targets_quarantined_tasks() {
    for is_other in [false, true] {
        let (mut world, _) = world();
        let other = world.another_namespace();
        world.set_link(false);
        let (workflow, call) = (if is_other { other } else { workflow() }, world.start_call(0));
        let call = if is_other { call } else { signal_call("damaged") };
        world.send(A, Request { workflow, run: None, call });
        world.set_link(true);
        damage_tasks(&mut world);
        world.exchange();
        let quarantined: Vec<_> = world.clusters[B].shard.quarantined().map(|quarantined| quarantined.task).collect();
        assert!(!quarantined.is_empty());
        world.pause(B, 15);
        world.exchange();
        assert_eq!(world.progress(), if is_other { vec![Drained] } else { vec![] });
        world.clusters[B].shard.skip_quarantined(RequestId(1_000), &quarantined);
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
fn a_handover_waits_for_tasks_behind_another_namespaces_write() {
    let (mut world, run) = world();
    let other = world.another_namespace();
    world.delay_writes(A, true);
    let call = world.start_call(0);
    world.send(A, Request { workflow: other, run: None, call });
    world.delay_writes(A, false);
    world.signal(A, "behind");
    world.pause(B, 15);
    world.exchange();
    assert_eq!(world.progress(), []);
    world.commit_delayed(A);
    world.exchange();
    assert_eq!(world.progress(), [Drained]);
    assert_eq!(world.signals(B, run), "behind");
}

/// Signals are buffered behind a started workflow task. They were acknowledged, so the task is failed and they are
/// replicated.
#[test]
fn buffered_events_are_replicated_before_the_switch() {
    for in_memory in [true, false] {
        let (mut world, run) = world();
        world.poll(A);
        world.signal(A, "kept");
        if !in_memory {
            world.set_link(false);
            world.restart(A);
            world.set_link(true);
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
fn an_aborted_handover_resumes_requests_in_order() {
    for drains in [true, false] {
        let (mut world, run) = world();
        if !drains {
            world.set_link(false);
            world.signal(A, "first");
        }
        world.pause(B, 15);
        let held = [signal(&mut world, "second"), signal(&mut world, "third")];
        world.tick(100);
        assert_eq!(world.progress(), if drains { vec![Drained] } else { vec![] });
        world.resume_writes();
        for request in held {
            check(&mut world, request, "taken");
        }
        assert_eq!(world.signals(A, run), if drains { "second third" } else { "first second third" });
    }
}

/// The handover's driver is gone. Writes resume at the expiry time in the record, and no caller waits that long.
#[test]
fn an_abandoned_handover_expires() {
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
fn a_pause_survives_a_restart() {
    let (mut world, _) = world();
    world.pause(B, 5);
    world.set_link(false);
    world.restart(A);
    world.set_link(true);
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
fn a_host_that_acquires_a_paused_shard_flushes_buffered_events() {
    let (mut world, run) = world();
    world.poll(A);
    world.signal(A, "kept");
    let pause = Pause { to: Some("b".into()), until: world.now + core::time::Duration::from_secs(15), ids: IdSet::ALL };
    world.namespace.replication_state = ReplicationState::Handover(pause);
    world.restart_before_load(A);
    world.exchange();
    world.tick(100);
    world.exchange();
    assert_eq!(world.progress().last(), Some(&Drained));
    assert_eq!([world.signals(A, run), world.signals(B, run)], ["kept", "kept"]);
}

/// The write that proves the shard drained is slow. Meanwhile the pause ends and another begins. The proof for the
/// first pause does not count for the second.
#[test]
fn the_drain_proof_of_one_pause_does_not_count_for_the_next() {
    let (mut world, run) = world();
    world.clusters[A].shard.is_multi_host = true;
    world.clusters[A].held = Some(vec![]);
    world.pause(B, 15);
    world.resume_writes();
    let between = signal(&mut world, "between");
    world.pause(B, 15);
    world.commit_held(A);
    check(&mut world, between, "taken");
    assert_eq!(world.progress(), []);
    world.exchange();
    assert_eq!((world.progress(), world.signals(B, run)), (vec![Drained], "between".into()));
}

/// The target cluster crashes before it has caught up. Progress is reported only once it is back and has caught up.
#[test]
fn a_handover_waits_for_a_target_that_crashes() {
    let (mut world, run) = world();
    world.signal(A, "lost on the way");
    world.set_link(false);
    world.restart(B);
    world.watch(B);
    world.pause(B, 15);
    world.tick(200);
    assert_eq!(world.progress(), []);
    world.set_link(true);
    world.exchange();
    assert_eq!(world.progress(), [NearlyCaughtUp, Drained]);
    assert_eq!(world.story(B, run), world.story(A, run));
}

/// The peer must acknowledge tasks before it is sent more, and its lane holds the rest: it is not nearly caught up.
#[test]
fn a_throttled_peer_is_not_nearly_caught_up() {
    let (mut world, _) = world();
    for number in 0..20 {
        world.signal(A, &std::format!("{number}{}", "x".repeat(1 << 20)));
    }
    world.watch(B);
    world.tick(100);
    assert_eq!(world.progress(), []);
    world.exchange();
    assert_eq!(world.progress(), [NearlyCaughtUp]);
}

/// The target cluster was disconnected for so long that it needs a resync. Its acknowledgements meanwhile do not prove
/// that it has everything.
#[test]
fn a_resyncing_target_is_not_caught_up_until_the_resync_completes() {
    let (mut world, _) = world();
    world.clusters[A].shard.sender.set_backlog_limit(BacklogLimit { rows: 32, ..BacklogLimit::default() });
    world.set_link(false);
    for _ in 0..100 {
        world.terminate(A);
        world.start(A, 0);
        world.tick(40);
    }
    world.tick(5_000);
    world.watch(B);
    world.pause(B, 60);
    world.set_link(true);
    let mut reported = vec![];
    for _ in 0..2_000 {
        world.tick(20);
        world.deliver_frame();
        reported.extend(world.progress());
        if reported.contains(&Drained) {
            break;
        }
    }
    assert_eq!(reported, [NearlyCaughtUp, Drained]);
    assert!(
        world.clusters[B].reports.iter().any(|report| matches!(report, Report::Gap { .. })),
        "it was away too long"
    );
    assert_eq!(world.snapshot(B), world.snapshot(A));
    assert_eq!(world.snapshot(A).len(), 101);
}

/// A timer becomes due while writes are paused: it fires once, in the cluster that is active afterwards.
#[test]
fn a_timer_that_is_due_during_the_pause_fires_in_the_target() {
    let (mut world, run) = world();
    world.work(A, vec![timer("t", 1)]);
    world.exchange();
    world.pause(B, 15);
    world.tick(1_500);
    assert_eq!(world.story(A, run).matches("TimerFired").count(), 0);
    world.failover(B, &[A, B]);
    world.exchange();
    assert!(world.story(A, run).contains("@2:TimerFired"), "{}", world.story(A, run));
    world.assert_converged();
}

/// Three clusters. `b` has handed over to `a`, and `c` is not connected to `b`. `a` has everything, but cannot send `c`
/// what `b` wrote. So `c` reports that it is incomplete until `b` has announced the namespace as quiesced.
#[test]
fn a_target_knows_which_third_clusters_have_not_quiesced() {
    let mut world = World::new(3);
    world.enable_streaming();
    world.failover(B, &[A, B, C]);
    world.exchange();
    let unquiesced = |world: &World, cluster: usize| {
        let names = world.clusters[cluster].shard.unquiesced_peers(world.namespace.id);
        names.iter().map(std::string::ToString::to_string).collect::<vec::Vec<_>>()
    };
    assert_eq!(unquiesced(&world, C), ["a"; 0], "everybody is heard");

    let run = world.start(B, 0);
    world.failover(A, &[A, B, C]);
    for _ in 0..100 {
        world.tick(20);
        world.frames.retain(|(from, to, _)| (*from, *to) != (B, C));
        while world.deliver_frame() {
            world.frames.retain(|(from, to, _)| (*from, *to) != (B, C));
        }
    }
    assert_eq!((unquiesced(&world, C), unquiesced(&world, B)), (vec!["b".into()], vec![]));
    assert!(world.has(A, run) && !world.has(C, run));

    world.set_link(true);
    world.exchange();
    assert_eq!(unquiesced(&world, C), ["a"; 0]);
    assert!(world.has(C, run));
}
