//! All tasks of a workflow in one frame are decided together.

use std::vec::Vec;

use proto::temporal::server::api::replication::v1::replication_task::Attributes;

use super::world::{A, B, World};
use crate::io::Frame;

/// A run that was started and signalled while the peer was disconnected, sent in one frame.
fn sent_in_one_frame() -> (World, crate::ids::RunId) {
    let mut world = World::new(2);
    world.enable_streaming();
    world.set_link(false);
    let run = world.start(A, 0);
    for name in ["x", "y", "z"] {
        world.signal(A, name);
    }
    world.set_link(true);
    (world, run)
}

#[test]
fn a_frame_is_one_write_for_each_of_its_workflows() {
    for is_known in [false, true] {
        let (mut world, run) = sent_in_one_frame();
        if is_known {
            world.exchange();
            world.set_link(false);
            ["1", "2", "3"].iter().for_each(|name| world.signal(A, name));
            world.set_link(true);
        }
        world.clusters[B].held = Some(Vec::new());
        while world.deliver_frame() {}
        let writes = world.clusters[B].held.as_ref().map(Vec::len);
        assert_eq!(writes, Some(1), "the workflow was known before: {is_known}");
        world.commit_held(B);
        world.exchange();
        assert_eq!(world.signals(B, run), world.signals(A, run));
        world.assert_converged();
    }
}

/// A standby's store is full while tasks of a run keep arriving. The write is retried ten times a second, not once per
/// task. When the store has capacity again, nothing is missing.
#[test]
fn a_failing_write_is_retried_at_a_fixed_rate() {
    let mut world = World::new(2);
    let run = world.start(A, 0);
    world.deliver_all();
    world.clusters[B].store.writes_left = Some(0);
    let begin = world.now;
    for number in 0..30 {
        world.signal(A, &std::format!("{number}"));
        world.deliver_all();
    }
    world.tick(1_000);
    let (refused, tenths) = (world.clusters[B].store.refused, world.now.since(begin).as_millis() / 100);
    assert!((1..=tenths + 1).contains(&(refused as u128)), "{refused} tries in {tenths} tenths of a second");
    world.clusters[B].store.writes_left = None;
    world.tick(200);
    world.deliver_all();
    assert_eq!(world.signals(B, run), world.signals(A, run));
    world.assert_converged();
}

/// An unreadable task goes to quarantine, and so do later tasks of its run. Earlier ones are applied.
#[test]
fn tasks_before_a_corrupt_task_in_a_frame_are_applied() {
    let (mut world, run) = sent_in_one_frame();
    world.exchange();
    world.set_link(false);
    ["before", "damaged", "after"].iter().for_each(|name| world.signal(A, name));
    world.set_link(true);
    for (_, to, frame) in &mut world.frames {
        if let (B, Frame::Tasks(messages)) = (*to, frame)
            && !messages.replication_tasks.is_empty()
        {
            let damaged = messages.replication_tasks[1].attributes.as_mut();
            let Some(Attributes::HistoryTaskAttributes(attributes)) = damaged else { panic!("no events") };
            (attributes.events, attributes.events_batches) = (None, Vec::new());
        }
    }
    while world.deliver_frame() {}
    assert_eq!(world.signals(B, run), "x y z before");
    assert_eq!(world.clusters[B].shard.quarantined().count(), 2);
}
