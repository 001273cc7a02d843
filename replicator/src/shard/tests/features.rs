//! A shard learns its peers' features over a connection in either direction, and writes only what they all can read.

use std::{boxed::Box, string::ToString, vec::Vec};

use proto::{
    meridian::replication::v1::{AckExtension, StreamExtension},
    temporal::{api::workflowservice::v1 as api, server::api::replication::v1 as wire},
};

use super::world::{A, B, C, World, stream, topology};
use crate::{
    ids::ShardId,
    io::{Call, Failure, Frame, StreamEvent, StreamRole},
    shard::Shard,
    version::Feature,
};

/// Restarts a cluster from its store, without opening any stream.
fn restart_alone(world: &mut World, cluster: usize) {
    let seed = world.now.0.unsigned_abs();
    world.clusters[cluster].shard = Shard::new(ShardId(1), topology(cluster, world.clusters.len()), seed);
    world.clusters[cluster].shard.acquire();
    world.run_outputs(cluster);
    world.deliver_namespace(&[cluster]);
}

/// Clusters that have never exchanged a frame.
fn strangers(count: usize) -> World {
    let mut world = World::new(count);
    world.enable_streaming();
    (0..count).for_each(|cluster| restart_alone(&mut world, cluster));
    world
}

fn handle(world: &mut World, at: usize, peer: usize, role: StreamRole, event: StreamEvent) {
    world.clusters[at].shard.handle_stream(world.now, stream(peer, role), event);
    world.run_outputs(at);
}

/// Opens only the stream on which `source` sends its tasks to `target`.
fn open_stream(world: &mut World, source: usize, target: usize) {
    handle(world, target, source, StreamRole::Target, StreamEvent::Opened);
    handle(world, source, target, StreamRole::Source, StreamEvent::Opened);
}

fn deliver_frames(world: &mut World) {
    for _ in 0..10 {
        world.tick(40);
        while world.deliver_frame() {}
    }
}

/// `a` opens a stream to `b` as another release would, with this first frame.
fn open_with(world: &mut World, extension: StreamExtension) {
    let messages = wire::WorkflowReplicationMessages { meridian: Some(extension), ..Default::default() };
    handle(world, B, A, StreamRole::Target, StreamEvent::Opened);
    handle(world, B, A, StreamRole::Target, StreamEvent::Frame(Box::new(Frame::Tasks(messages))));
}

/// Which of two features `b` may use: one of release 0.2, and a later one.
fn usable(world: &World) -> [bool; 2] {
    let features = world.clusters[B].shard.sender.peer_features();
    [Feature::Updates, Feature::UpdateCallbacks].map(|it| features.supports(stream(A, StreamRole::Source).cluster, it))
}

fn pause(world: &mut World, cluster: usize) -> Option<Failure> {
    world.call(cluster, None, Call::Pause(api::PauseWorkflowExecutionRequest::default().into())).err()
}

#[test]
fn a_cluster_that_only_received_from_its_peer_takes_over_with_all_features() {
    let mut world = strangers(2);
    open_stream(&mut world, A, B);
    world.start(A, 0);
    deliver_frames(&mut world);
    restart_alone(&mut world, B);
    world.failover(B, &[B]);
    assert_eq!(pause(&mut world, B), None);
}

#[test]
fn features_are_announced_once_on_each_stream() {
    let mut world = strangers(2);
    for _ in 0..2 {
        open_stream(&mut world, A, B);
        world.write_another(A);
        let announces = |(_, _, frame): (usize, usize, Frame)| match frame {
            Frame::Tasks(messages) => Some(messages.meridian.is_some_and(|ours| !ours.features.is_empty())),
            Frame::Ack(_) => None,
        };
        let frames: Vec<bool> = world.frames.drain(..).filter_map(announces).collect();
        assert!(frames.len() > 1 && frames[0] && !frames[1..].contains(&true), "{frames:?}");
    }
}

#[test]
fn a_third_cluster_that_was_never_heard_is_not_called_outdated() {
    let mut world = strangers(3);
    open_stream(&mut world, B, A);
    deliver_frames(&mut world);
    // This stream breaks before its first acknowledgement.
    handle(&mut world, A, C, StreamRole::Source, StreamEvent::Opened);
    handle(&mut world, A, C, StreamRole::Source, StreamEvent::Closed);
    world.frames.clear();
    world.start(A, 0);
    world.tick(5_000);
    restart_alone(&mut world, A);
    let text = "cluster c of the namespace has not announced whether it supports pauses of workflows: connect it, or \
                remove it from the namespace";
    assert_eq!(pause(&mut world, A), Some(Failure::FailedPrecondition(text.to_string())));
    let status = world.clusters[A].shard.namespace_status(world.namespace.id).expect("the shard is ready");
    assert_eq!(status.unannounced, ["c".into()].into());

    open_stream(&mut world, C, A);
    deliver_frames(&mut world);
    assert_eq!(pause(&mut world, A), None);
}

#[test]
fn a_source_of_release_0_2_is_recognized_by_its_store_incarnation() {
    let mut world = strangers(2);
    open_with(&mut world, StreamExtension::default());
    assert_eq!(usable(&world), [false, false], "it may be release 0.1");
    open_with(&mut world, StreamExtension { life: [7; 16].as_slice().into(), ..StreamExtension::default() });
    assert_eq!(usable(&world), [true, false]);
}

#[test]
fn a_downgraded_peer_loses_its_features_over_either_connection() {
    let mut world = strangers(2);
    open_stream(&mut world, A, B);
    open_stream(&mut world, B, A);
    deliver_frames(&mut world);
    assert_eq!(usable(&world), [true, true]);

    open_with(&mut world, StreamExtension::default());
    world.tick(100);
    restart_alone(&mut world, B);
    assert_eq!(usable(&world), [true, false], "a stream without an announcement");

    let ack = wire::SyncReplicationState { meridian: Some(AckExtension::default()), ..Default::default() };
    handle(&mut world, B, A, StreamRole::Source, StreamEvent::Opened);
    handle(&mut world, B, A, StreamRole::Source, StreamEvent::Frame(Box::new(Frame::Ack(ack))));
    world.tick(100);
    restart_alone(&mut world, B);
    assert_eq!(usable(&world), [false, false], "an acknowledgement without features");

    world.frames.clear();
    open_stream(&mut world, A, B);
    deliver_frames(&mut world);
    assert_eq!(usable(&world), [true, true], "upgraded again");
}
