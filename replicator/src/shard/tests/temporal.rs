//! A peer that is a Temporal cluster: its captured tasks, and what is acknowledged to it.

use std::{string::ToString, vec::Vec};

use prost::Message;
use proto::temporal::api::{
    command::v1::{RecordMarkerCommandAttributes, command::Attributes::RecordMarkerCommandAttributes as Marker},
    common::v1::{Payload, Payloads},
    enums::v1::CommandType,
    history::v1::History,
};
use proto::temporal::server::api::{
    adminservice::v1::{
        StreamWorkflowReplicationMessagesResponse as Response,
        stream_workflow_replication_messages_response::Attributes,
    },
    replication::v1::{ReplicationTask, VerifyVersionedTransitionTaskAttributes, replication_task::Attributes as Task},
};

use super::{
    quarantine::{four_tasks, impossible},
    world::{A, B, Wire, World, command, continue_as_new, name, topology},
};
use crate::{
    ids::RunId,
    stream::{Incoming, incoming::IncomingKind, outgoing::MAX_INLINE_EVENT_BYTES, temporal::is_without_events},
    version::TemporalServer,
};

fn tasks_of(frame: &[u8]) -> Vec<ReplicationTask> {
    let Some(Attributes::Messages(messages)) = Response::decode(frame).unwrap().attributes else { panic!("no tasks") };
    messages.replication_tasks
}

macro_rules! captured {
    ($name:literal) => {
        tasks_of(include_bytes!(concat!("../../../../tests/golden/", $name, ".bin"))).remove(0)
    };
}

#[test]
fn every_kind_of_state_is_a_reference_to_events() {
    // With each task: whether it includes events, and whether it starts the next run.
    let cases = [
        (captured!("st-vt-first"), true, false),
        (captured!("st-vt-update-two-batches"), true, false),
        (captured!("st-vt-continue-as-new"), true, true),
        (captured!("st-backfill"), true, false),
        (captured!("st-vt-heartbeat"), false, false),
        (captured!("st-vt-next-run-snapshot"), false, false),
        (captured!("st-verify"), false, false),
        (captured!("ev-sync-workflow-state"), false, false),
        (captured!("ev-sync-hsm-nexus"), false, false),
    ];
    for (number, (task, has_events, has_new_run)) in cases.into_iter().enumerate() {
        let incoming = Incoming::parse(&task).unwrap();
        let IncomingKind::Reference { new_run, .. } = &incoming.kind else { panic!("case {number}: {incoming:?}") };
        assert_eq!((incoming.preceding.is_some(), new_run.is_some()), (has_events, has_new_run), "case {number}");
        assert!(!is_without_events(&task), "case {number}");
    }
    assert!(is_without_events(&captured!("st-vt-standalone-activity-first")));
}

#[test]
fn a_state_gives_the_heartbeat_that_no_event_has() {
    let incoming = Incoming::parse(&captured!("st-vt-heartbeat")).unwrap();
    let [attempt] = &incoming.peer_state().unwrap().attempts[..] else { panic!("{incoming:?}") };
    assert!(attempt.details.is_some() && attempt.last_heartbeat_time.is_some() && attempt.started_time.is_some());
}

/// Makes a cluster take its peer for a Temporal cluster.
pub(super) fn declare_temporal(world: &mut World, here: usize, peer: usize) {
    let mut topology = topology(here, 2);
    let server =
        TemporalServer { version: "1.32.0".into(), visibility_store: "sqlite".into(), http_address: "a:7243".into() };
    topology.set_temporal(topology.id_of(&name(peer).into()).unwrap(), server);
    let now = world.now;
    world.clusters[here].shard.handle_topology(now, topology);
    world.run_outputs(here);
}

#[test]
fn a_quarantined_task_is_acknowledged_to_temporal_only_once_it_is_skipped() {
    for is_temporal in [false, true] {
        let (mut world, _, wires) = four_tasks();
        if is_temporal {
            declare_temporal(&mut world, B, A);
        }
        world.peers_respond = false;
        world.deliver(&wires[0]);
        world.deliver(&impossible(&wires[1]));
        world.tick(100);
        let (refused, acked) = (wires[1].task.source_task_id, |world: &World| world.clusters[B].acked[&A]);
        assert_eq!(acked(&world) <= refused, is_temporal);
        let quarantined: Vec<_> = world.clusters[B].shard.quarantined().map(|task| task.task).collect();
        assert_eq!(world.skip(B, &quarantined).len(), 1);
        world.tick(100);
        assert!(refused < acked(&world));
    }
}

#[test]
fn a_run_that_temporal_has_started_without_a_workflow_task_gets_one_after_the_failover() {
    let mut world = World::new(2);
    declare_temporal(&mut world, B, A);
    let run = world.start(A, 0);
    world.flush();
    let mut wire = world.wires.remove(0);
    let Some(Task::HistoryTaskAttributes(start)) = &mut wire.task.attributes else { panic!("no events") };
    let batch = start.events.iter_mut().chain(&mut start.events_batches).next().unwrap();
    let mut history = History::decode(batch.data.clone()).unwrap();
    history.events.truncate(1);
    batch.data = history.encode_to_vec().into();
    start.version_history_items[0].event_id = 1;
    wire.task.meridian = None;
    world.deliver(&wire);
    world.tick(5_000);
    assert_eq!(world.state(B, run).next_event_id().0, 2, "a standby schedules nothing");
    world.failover(B, &[B]);
    (0..5).for_each(|_| world.tick(1_000));
    assert!(world.try_poll(B).is_some());
}

/// Lets the run continue as new in `a`, which stands for Temporal, and delivers its events alone. Returns the successor, and
/// a task that only names it.
fn continue_in_temporal(world: &mut World) -> (RunId, Wire) {
    declare_temporal(world, B, A);
    world.work(A, std::vec![continue_as_new()]);
    world.flush();
    let mut wires: Vec<Wire> = world.wires.drain(..).filter(|wire| wire.to == B).collect();
    let mut verification = wires.last().unwrap().clone();
    let Some(Task::HistoryTaskAttributes(close)) = &mut wires.last_mut().unwrap().task.attributes else { panic!() };
    let successor = world.current(A).unwrap().run.run;
    (close.new_run_events, close.new_run_id) = Default::default();
    verification.task.source_task_id += 1;
    verification.task.attributes =
        Some(Task::VerifyVersionedTransitionTaskAttributes(VerifyVersionedTransitionTaskAttributes {
            namespace_id: close.namespace_id.clone(),
            workflow_id: close.workflow_id.clone(),
            run_id: close.run_id.clone(),
            event_version_history: close.version_history_items.clone(),
            new_run_id: successor.to_string(),
            ..Default::default()
        }));
    world.deliver_together(&wires);
    (successor, verification)
}

/// Whether `b` has the run, and whether it has acknowledged the task.
fn stored_and_acked(world: &mut World, run: RunId, wire: &Wire) -> (bool, bool) {
    world.tick(100);
    (world.has(B, run), wire.task.source_task_id < world.clusters[B].acked[&A])
}

#[test]
fn a_task_is_not_acknowledged_to_temporal_while_its_successor_cannot_be_fetched() {
    let mut world = World::new(2);
    world.start(A, 0);
    let (successor, task) = continue_in_temporal(&mut world);
    world.peers_respond = false;
    world.deliver(&task);
    (0..20).for_each(|_| world.tick_far(600));
    assert_eq!(stored_and_acked(&mut world, successor, &task), (false, false));
    world.peers_respond = true;
    world.tick_far(3_600);
    assert_eq!(stored_and_acked(&mut world, successor, &task), (true, true));
}

#[test]
fn a_task_is_not_acknowledged_to_temporal_while_its_fetched_successor_waits_for_another_fetch() {
    for succeeds in [true, false] {
        let mut world = World::new(2);
        world.start(A, 0);
        world.deliver_all();
        world.failover(B, &[B]);
        world.tick(1_000);
        world.work(B, std::vec![continue_as_new()]);
        let rival = world.current(B).unwrap().run.run;
        let (successor, task) = continue_in_temporal(&mut world);
        world.failover(A, &[A, B]);
        world.tick(1_000);
        world.signal(A, "wins");

        world.delay_fetches(B, Some(rival));
        world.deliver(&task);
        assert_eq!(stored_and_acked(&mut world, successor, &task), (false, false));
        world.peers_respond = succeeds;
        world.delay_fetches(B, None);
        assert_eq!(stored_and_acked(&mut world, successor, &task), (succeeds, succeeds));
        world.peers_respond = true;
        world.tick_far(60);
        assert_eq!(stored_and_acked(&mut world, successor, &task), (true, true));
    }
}

#[test]
fn the_successor_that_a_task_of_a_deleted_run_names_is_fetched() {
    let mut world = World::new(2).without_barriers();
    world.start(A, 0);
    world.deliver_all();
    world.failover(B, &[B]);
    world.tick(1_000);
    world.delete(B, None);
    world.tick(3_000);
    let (successor, task) = continue_in_temporal(&mut world);
    world.deliver(&task);
    assert_eq!(stored_and_acked(&mut world, successor, &task), (true, true));
}

#[test]
fn large_events_are_omitted_only_for_a_peer_that_fetches_them() {
    for is_temporal in [false, true] {
        let mut world = World::new(2);
        if is_temporal {
            declare_temporal(&mut world, A, B);
        }
        world.start(A, 0);
        let payload = Payload { data: std::vec![0; MAX_INLINE_EVENT_BYTES / 16].into(), ..Payload::default() };
        let details = [("data".into(), Payloads { payloads: [payload].into() })].into();
        let marker = RecordMarkerCommandAttributes { marker_name: "large".into(), details, ..Default::default() };
        world.work(A, std::vec![command(CommandType::RecordMarker, Marker(marker)); 17]);
        world.flush();
        let task = &world.wires.last().unwrap().task;
        assert_eq!(MAX_INLINE_EVENT_BYTES < task.encoded_len(), is_temporal);
        assert_eq!(task.meridian.as_ref().unwrap().omitted.is_none(), is_temporal);
    }
}
