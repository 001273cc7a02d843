//! A task that cannot be applied is not lost, and blocks only its own run.

use std::{string::ToString, vec::Vec};

use proto::temporal::server::api::replication::v1::{
    HistoryTaskAttributes, ReplicationTask, replication_task::Attributes,
};

use super::{
    resync::{cut, exchange, reconnect, streaming_world},
    world::{A, B, C, Wire, World, activity, continue_as_new},
};
use crate::{
    ids::{RunId, RunKey},
    io::{Frame, Report},
};

/// The source id and the reason of each task that `b` has quarantined.
fn quarantined(world: &World) -> Vec<(i64, std::string::String)> {
    world.clusters[B].shard.quarantined().map(|quarantined| (quarantined.source.0, quarantined.reason)).collect()
}

fn key(run: RunId) -> RunKey {
    RunKey { workflow: super::world::workflow(), run }
}

/// Changes a task so that it forms a second branch under one version, which no cluster can have written.
pub(super) fn impossible(wire: &Wire) -> Wire {
    let mut wire = wire.clone();
    if let Some(Attributes::HistoryTaskAttributes(history)) = &mut wire.task.attributes {
        history.version_history_items[0].event_id -= 1;
    }
    wire
}

/// Four tasks: the start, and three signals.
pub(super) fn four_tasks() -> (World, RunId, Vec<Wire>) {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    for name in ["one", "two", "three"] {
        world.signal(A, name);
        world.flush();
    }
    let wires = std::mem::take(&mut world.wires);
    assert_eq!(wires.len(), 4);
    (world, run, wires)
}

#[test]
fn a_task_that_cannot_be_decoded_is_quarantined_under_its_run() {
    use prost::{Message as _, encoding::bytes::encode};
    use proto::temporal::server::api::replication::v1::WorkflowReplicationMessages;

    let (mut world, run, mut wires) = four_tasks();
    let mut frame = Vec::new();
    for (number, wire) in wires.iter().enumerate() {
        // A `new_run_id` that is not UTF-8.
        let damage: &[u8] = if number == 2 { &[8 << 3 | 2, 3, 9 << 3 | 2, 1, 0xff] } else { &[] };
        encode(1, &[&wire.task.encode_to_vec(), damage].concat(), &mut frame);
    }
    let tasks = WorkflowReplicationMessages::decode(bytes::Bytes::from(frame)).unwrap().replication_tasks;
    assert_eq!(tasks[3], wires[3].task);
    assert_eq!(crate::stream::incoming::run_key_of(&tasks[2]).map(|key| key.run), Some(run));
    wires[2].task = tasks[2].clone();
    wires[..3].iter().for_each(|wire| world.deliver(wire));
    world.tick(5_000);
    assert_eq!((quarantined(&world).len(), world.signals(B, run)), (1, "one".into()));
}

/// While the store is full, tasks may be written in a different order than they arrived. Fetches from the peer fail.
#[test]
fn tasks_are_retried_in_stream_order() {
    let (mut world, run, wires) = four_tasks();
    world.peers_respond = false;
    wires.iter().rev().for_each(|wire| world.deliver(wire));
    assert_eq!(quarantined(&world).len(), 4);
    world.tick(5_000);
    assert_eq!((quarantined(&world), world.signals(B, run)), (Vec::new(), "one two three".into()));
    world.assert_converged();
}

/// The undelivered tasks of `a`. Those of other clusters are dropped.
fn from_a(world: &mut World) -> Vec<Wire> {
    world.flush();
    std::mem::take(&mut world.wires).into_iter().filter(|wire| wire.from == A).collect()
}

#[test]
fn a_second_branch_of_a_version_is_quarantined_and_the_stream_continues() {
    let mut world = World::new(3);
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[A, B, C]);
    world.signal(B, "one");
    world.deliver_all();
    world.signal(B, "two");
    world.flush();
    let wires: Vec<_> = std::mem::take(&mut world.wires);
    let to_c = wires.iter().find(|wire| wire.to == C).unwrap();
    world.deliver(&impossible(to_c));
    let reason = "it would make a second branch under a version that has one";
    let quarantined: Vec<_> = world.clusters[C].shard.quarantined().collect();
    assert_eq!((quarantined.len(), quarantined[0].reason.as_str(), &quarantined[0].run), (1, reason, &key(run)));
    assert_eq!(world.signals(C, run), "one");
    // The stream continues.
    world.tick(100);
    assert_eq!(world.clusters[C].acked[&B], to_c.task.source_task_id + 1);
}

/// `b` continued a run of `a` as new. `a` has quarantined tasks of the first run, so the second run arrives first. `a`
/// fetches the end of the first run, and does not terminate it.
#[test]
fn a_run_that_overtakes_its_quarantined_predecessor_does_not_terminate_it() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[A, B]);
    world.signal(B, "missed");
    world.flush();
    world.wires.clear();
    world.work(B, [continue_as_new()].into());
    world.flush();
    world.peers_respond = false;
    let sent = std::mem::take(&mut world.wires);
    sent.iter().for_each(|wire| world.deliver(wire));
    assert_eq!(world.clusters[A].shard.quarantined().count(), sent.len());
    // Quarantined tasks are retried after one second, two, four, eight.
    world.tick(10_000);
    world.peers_respond = true;
    world.poll(B);
    let namespace = world.namespace.id;
    assert!(world.clusters[A].shard.receiver.reset_resync(namespace), "it is not being told everything");
    world.deliver_all();
    world.tick(10_000);
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.clusters[A].shard.quarantined().count(), 0);
    assert_eq!(world.signals(A, run), "missed");
    let conflicts = |report: &&Report| matches!(report, Report::Conflict { .. });
    assert_eq!(world.clusters[A].reports.iter().find(conflicts), None);
}

/// Both clusters wrote to a run, and `b` continued it as new. `a` temporarily cannot read its own branch. So the end of
/// the run is quarantined, and fetching it from `b` again does not help. The next run waits for it.
#[test]
fn a_run_waits_for_the_quarantined_tasks_of_the_run_that_it_would_terminate() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(A, "own");
    world.signal(B, "one");
    world.work(B, [continue_as_new()].into());
    world.signal(B, "two");
    world.flush();
    world.clusters[A].store.is_damaged = true;
    world.deliver_namespace(&[A]);
    let sent = std::mem::take(&mut world.wires);
    sent.iter().filter(|wire| wire.to == A).for_each(|wire| world.deliver(wire));
    assert_eq!(world.phase(A, run), "running");
    world.clusters[A].store.is_damaged = false;
    world.tick(10_000);
    sent.iter().filter(|wire| wire.to == B).for_each(|wire| world.deliver(wire));
    world.deliver_all();
    world.tick(10_000);
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.clusters[A].shard.quarantined().count(), 0);
    let current = world.current(A).map(|state| state.run.run).unwrap();
    assert_eq!((world.signals(A, run), world.signals(A, current)), ("one".into(), "two own~".into()));
}

/// As above, but the run's quarantined tasks have been retried for more than two minutes. So its end is fetched, and
/// cannot be applied either. The next run is then quarantined, too, and does not refetch immediately.
#[test]
fn fetched_events_that_cannot_be_applied_are_not_refetched_immediately() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(A, "own");
    world.work(B, [continue_as_new()].into());
    world.flush();
    let end = std::mem::take(&mut world.wires);
    world.signal(B, "two");
    world.flush();
    let next = std::mem::take(&mut world.wires);
    world.clusters[A].store.is_damaged = true;
    world.deliver_namespace(&[A]);
    end.iter().filter(|wire| wire.to == A).for_each(|wire| world.deliver(wire));
    world.tick(200_000);
    next.iter().filter(|wire| wire.to == A).for_each(|wire| world.deliver(wire));
    assert_eq!(world.phase(A, run), "running");
    assert!(world.fetches.len() < 5, "{:?}", world.fetches);
    world.clusters[A].store.is_damaged = false;
    world.tick(300_000);
    end.iter().filter(|wire| wire.to == B).for_each(|wire| world.deliver(wire));
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.clusters[A].shard.quarantined().count(), 0);
}

#[test]
fn tasks_wait_in_order_until_a_fetch_succeeds() {
    let (mut world, run, wires) = four_tasks();
    world.deliver(&wires[0]);
    world.peers_respond = false;
    world.deliver(&wires[2]);
    world.deliver(&wires[3]);
    let reasons: Vec<_> = quarantined(&world).into_iter().map(|(_, reason)| reason).collect();
    assert_eq!(reasons, ["the events before it cannot be fetched: the peer is not connected", ""]);
    world.tick(100);
    assert_eq!(world.clusters[B].acked[&A], wires[3].task.source_task_id + 1, "the stream does not wait");
    // The task is retried automatically, and the task behind it follows immediately.
    world.peers_respond = true;
    world.tick(5_000);
    assert_eq!(quarantined(&world), []);
    assert_eq!(world.signals(B, run), "one two three");
    assert_eq!(world.fetches.last().unwrap(), "2@1..4@1", "exactly the gap");
    world.assert_converged();
    let released = |report: &&Report| matches!(report, Report::Released { .. });
    assert_eq!(world.clusters[B].reports.iter().filter(released).count(), 2);
}

#[test]
fn quarantine_survives_a_restart() {
    let (mut world, run, wires) = four_tasks();
    world.deliver(&wires[0]);
    world.peers_respond = false;
    world.deliver(&wires[2]);
    world.restart(B);
    assert_eq!(quarantined(&world).len(), 1, "{}", world.clusters[B].store.categories());
    world.deliver(&wires[2]);
    assert_eq!(quarantined(&world).len(), 1, "a repetition is kept once");
    world.deliver(&wires[3]);
    assert_eq!(quarantined(&world).len(), 2);
    world.peers_respond = true;
    assert!(world.retry(B, &key(run)), "an operator does not wait");
    assert_eq!(quarantined(&world), []);
    assert_eq!(world.signals(B, run), "one two three");
    world.assert_converged();
}

#[test]
fn an_operator_skips_a_task() {
    let (mut world, run, wires) = four_tasks();
    world.deliver(&wires[0]);
    let mut broken = wires[1].clone();
    if let Some(Attributes::HistoryTaskAttributes(history)) = &mut broken.task.attributes {
        history.events = None;
    }
    world.deliver(&broken);
    world.deliver(&wires[2]);
    assert_eq!(
        quarantined(&world).into_iter().map(|(_, reason)| reason).collect::<Vec<_>>(),
        ["events are missing", ""]
    );
    let first = world.clusters[B].shard.quarantined().next().unwrap().task;
    assert_eq!(world.skip(B, &[first]), [first]);
    assert_eq!(world.skip(B, &[first]), [], "it is gone");
    // The task behind it detects the gap, and fetches the missing events.
    assert_eq!(quarantined(&world), []);
    assert_eq!(world.signals(B, run), "one two");
}

#[test]
fn tasks_that_name_no_run_are_quarantined_too() {
    let (mut world, _, wires) = four_tasks();
    let nothing = ReplicationTask { attributes: None, raw_task_info: None, ..wires[0].task.clone() };
    world.deliver(&Wire { task: nothing, ..wires[0].clone() });
    assert_eq!(quarantined(&world), [(wires[0].task.source_task_id, "attributes are missing".to_string())]);
    world.deliver(&wires[1]);
    world.deliver(&wires[2]);
    assert_eq!(quarantined(&world).len(), 1, "nobody waits behind it");
}

/// A peer that has lost a run responds with "not found", and nothing is deleted.
#[test]
fn a_peer_that_does_not_know_the_run_deletes_nothing() {
    let (mut world, run, wires) = four_tasks();
    world.deliver(&wires[0]);
    world.clusters[A].store.lose_run(&key(run));
    world.deliver(&wires[3]);
    assert_eq!(quarantined(&world)[0].1, "the peer no longer has the run");
    assert_eq!(world.phase(B, run), "running");
}

/// Requests to a workflow are served while its events are being fetched from a peer.
#[test]
fn callers_do_not_wait_for_peers() {
    let (mut world, run, wires) = four_tasks();
    world.deliver(&wires[0]);
    world.failover(B, &[B]);
    world.peers_respond = false;
    world.deliver(&wires[2]);
    world.signal(B, "now");
    assert_eq!(world.signals(B, run), "now");
}

#[test]
fn an_unreadable_branch_blocks_only_its_run() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.poll(A);
    world.poll(B);
    world.flush();
    world.clusters[A].store.is_damaged = true;
    world.deliver_to(A);
    let quarantined: Vec<_> = world.clusters[A].shard.quarantined().map(|quarantined| quarantined.reason).collect();
    assert_eq!(quarantined, ["the branch that it belongs to cannot be read: a page is damaged"]);
    world.signal(A, "still here");
    world.clusters[A].store.is_damaged = false;
    world.tick(5_000);
    world.deliver_all();
    world.assert_converged();
    assert_eq!(world.tree(A, run).split('|').count(), 2);
}

/// All named tasks are removed in one write. Those behind them are not retried before that.
#[test]
fn an_operator_skips_a_set_of_tasks() {
    let (mut world, run, wires) = four_tasks();
    world.deliver(&wires[0]);
    world.peers_respond = false;
    for wire in [&wires[2], &wires[3]] {
        world.deliver(wire);
    }
    let named: Vec<_> = world.clusters[B].shard.quarantined().map(|kept| kept.task).collect();
    assert!(!world.clusters[B].shard.retry_quarantined(world.now, named[1]), "it waits behind the other");
    world.peers_respond = true;
    assert_eq!(world.skip(B, &named), named);
    assert_eq!(quarantined(&world), []);
    world.tick(5_000);
    assert_eq!(world.signals(B, run), "", "none of them was tried");
    // The next task detects the gap, and everything is fetched.
    world.signal(A, "four");
    world.deliver_all();
    assert_eq!(world.signals(B, run), "one two three four");
    world.assert_converged();
}

#[test]
fn an_unreadable_run_blocks_only_itself() {
    let (mut world, run, wires) = four_tasks();
    world.deliver(&wires[0]);
    world.restart(B);
    world.clusters[B].store.damage(&key(run));
    world.deliver(&wires[1]);
    world.deliver(&wires[2]);
    assert_eq!(quarantined(&world).len(), 2);
    assert!(
        quarantined(&world)[0].1.starts_with("what is stored of its workflow cannot be read: "),
        "{:?}",
        quarantined(&world)
    );
    world.tick(100);
    assert_eq!(world.clusters[B].acked[&A], wires[2].task.source_task_id + 1, "the stream does not wait");
}

/// The store rejects the write of one blocked task, so that it ends up behind a later one. When that later task is
/// applied, the first one's activity attempt is missing. This is not reported as a digest mismatch.
#[test]
fn tasks_reordered_in_quarantine_report_no_digest_mismatch() {
    let mut world = World::new(2);
    world.start(A, 0);
    world.work(A, std::vec![activity("pack")]);
    world.deliver_all();
    world.signal(A, "one");
    world.flush();
    world.signal(A, "two");
    world.flush();
    world.try_start_activity(A).unwrap().unwrap();
    world.flush();
    world.signal(A, "three");
    world.flush();
    let wires = std::mem::take(&mut world.wires);
    let [_, two, attempt, three] = wires.as_slice() else { panic!("{wires:?}") };
    world.peers_respond = false;
    world.deliver(two);
    world.clusters[B].store.writes_left = Some(0);
    world.deliver(attempt);
    world.clusters[B].store.writes_left = None;
    world.deliver(three);
    world.tick(500);
    let order: Vec<_> = quarantined(&world).iter().map(|(source, _)| *source).collect();
    assert_eq!(order, [two, three, attempt].map(|wire| wire.task.source_task_id));
    world.peers_respond = true;
    world.tick(60_000);
    assert_eq!(
        (quarantined(&world), world.error_reports().iter().filter(|r| is_about_digests(r)).count()),
        (Vec::new(), 0)
    );
    world.assert_converged();
}

fn is_about_digests(report: &Report) -> bool {
    matches!(report, Report::DigestDiffers { .. })
}

/// The start task was lost in transit, so `b` has fetched the run. A caller that retries its start gets the same run.
#[test]
fn a_run_that_was_fetched_knows_the_request_that_started_it() {
    let (mut world, run, wires) = four_tasks();
    world.deliver(&wires[3]);
    assert_eq!(world.signals(B, run), "one two three");
    let request = |world: &World, cluster| world.state(cluster, run).execution.start.request_id.clone();
    let started_by = request(&world, A);
    assert!(!started_by.is_empty());
    assert_eq!(request(&world, B), started_by);
    assert!(world.fetches.len() == 1);
}

/// The peer found the run, and removed it before it had read the events.
#[test]
fn a_task_whose_run_the_peer_removes_during_the_fetch_is_quarantined() {
    let (mut world, _, wires) = four_tasks();
    world.clusters[A].store.lose_events();
    world.deliver(&wires[1]);
    assert_eq!(quarantined(&world), [(wires[1].task.source_task_id, "the peer no longer has the run".to_string())]);
}

/// A run of `a` continues under a newer version than that of the run which `b` has open. `b` fails to write the
/// preceding task, and meanwhile fetches the end of its own run.
#[test]
fn a_task_whose_write_failed_stays_ahead_of_tasks_that_wait_for_a_fetch() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.failover(B, &[B]);
    world.start(B, 0);
    from_a(&mut world).iter().for_each(|wire| world.deliver(wire));
    assert_eq!(world.phase(B, run), "zombie");
    world.signal(A, "one");
    world.failover(A, &[A, B]);
    world.signal(A, "two");
    let wires = from_a(&mut world);
    world.clusters[B].store.fails_after(0);
    world.deliver_together(&wires);
    world.clusters[B].store.stop_failing();
    world.tick(2_000);
    assert_eq!((world.phase(B, run), world.signals(B, run)), ("running".into(), "one two".into()));
    assert_eq!(world.fetches, ["2@2..-"], "nothing is fetched that had come");
}

/// Delivers all frames except those to `a`, which are returned.
fn held_from_a(world: &mut World) -> Vec<(usize, usize, Frame)> {
    let mut held = Vec::new();
    for _ in 0..100 {
        let (to_a, rest) = std::mem::take(&mut world.frames).into_iter().partition::<Vec<_>, _>(|(_, to, _)| *to == A);
        held.extend(to_a);
        world.frames.extend(rest);
        while world.deliver_frame() {}
        world.tick(60);
    }
    held
}

/// A run of `a` lost to one of `b`, which got its input and was continued as new. `a` is active again. It receives the
/// last run, and cannot apply the changes of `b` to the first.
#[test]
fn an_input_that_a_quarantined_run_has_is_not_reapplied() {
    let mut world = streaming_world(2);
    cut(&mut world, A);
    world.start(A, 0);
    world.signal(A, "one");
    world.failover(B, &[B]);
    let first = world.start(B, 0);
    world.signal(B, "two");
    reconnect(&mut world, A);
    let mut held = held_from_a(&mut world);
    assert_eq!(world.signals(B, first), "two one~");
    world.work(B, std::vec![continue_as_new()]);
    let last = world.current(B).expect("it goes on").run.run;
    world.signal(B, "three");
    held.extend(held_from_a(&mut world));
    let tasks = held.iter_mut().filter_map(|(_, _, frame)| match frame {
        Frame::Tasks(messages) => Some(&mut messages.replication_tasks),
        Frame::Ack(_) => None,
    });
    let is_of_first = |history: &&mut HistoryTaskAttributes| history.run_id == first.to_string();
    let mut of_first = tasks.flatten().filter_map(|task| match &mut task.attributes {
        Some(Attributes::HistoryTaskAttributes(history)) => Some(history),
        _ => None,
    });
    let broken = of_first.find(is_of_first).expect("b wrote to it");
    let events = broken.events.take();
    assert!(events.is_some());
    drop(of_first);
    world.failover(A, &[A, B]);
    world.frames.extend(held);
    exchange(&mut world);
    world.tick(5_000);
    assert!(!world.has(A, first), "it is in quarantine");
    assert_eq!(world.signals(A, last), "three");
    let task = world.clusters[A].shard.quarantined().next().expect("it is in quarantine").task;
    assert_eq!(world.skip(A, &[task]), [task]);
    world.tick(5_000);
    assert_eq!((world.signals(A, first), world.signals(A, last)), ("two one~".into(), "three".into()));
}
