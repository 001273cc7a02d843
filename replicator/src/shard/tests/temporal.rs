//! A peer that is a Temporal cluster: its captured tasks, and what is acknowledged to it.

use std::vec::Vec;

use prost::Message;
use proto::temporal::server::api::{
    adminservice::v1::{
        StreamWorkflowReplicationMessagesResponse as Response,
        stream_workflow_replication_messages_response::Attributes,
    },
    replication::v1::ReplicationTask,
};

use super::{
    quarantine::{four_tasks, impossible},
    world::{A, B, World, name, topology},
};
use crate::{
    stream::{Incoming, incoming::IncomingKind, temporal::is_without_events},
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

/// Makes `b` take `a` for a Temporal cluster.
fn declare_temporal(world: &mut World) {
    let mut topology = topology(B, 2);
    let server =
        TemporalServer { version: "1.32.0".into(), visibility_store: "sqlite".into(), http_address: "a:7243".into() };
    topology.set_temporal(topology.id_of(&name(A).into()).unwrap(), server);
    let now = world.now;
    world.clusters[B].shard.handle_topology(now, topology);
    world.run_outputs(B);
}

#[test]
fn a_quarantined_task_is_acknowledged_to_temporal_only_once_it_is_skipped() {
    for is_temporal in [false, true] {
        let (mut world, _, wires) = four_tasks();
        if is_temporal {
            declare_temporal(&mut world);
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
