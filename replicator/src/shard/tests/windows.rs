//! A shard with more tasks than it may hold in memory.

use std::{format, vec::Vec};

use super::world::{A, B, World, workflow};
use crate::{
    ids::WorkflowKey,
    io::{Call, Failure, Request},
    queue::QueueLimits,
    task::{Category, HistoryTask},
};

/// Windows of two tasks, and two workflows at a time.
const LIMIT: usize = 16;

fn world() -> World {
    let mut world = World::new(2);
    world.clusters.iter_mut().for_each(|cluster| cluster.shard.set_queue_limits(QueueLimits::new(LIMIT)));
    world
}

fn request(number: usize, call: Call) -> Request {
    Request { workflow: WorkflowKey { workflow: format!("w{number}").as_str().into(), ..workflow() }, run: None, call }
}

/// Starts workflows in `a`, with a start delay in seconds, and replicates them.
fn start(world: &mut World, count: usize, delay: u64) {
    for number in 0..count {
        let id = world.send(A, request(number, world.start_call(delay)));
        assert!(matches!(world.reply(A, id), Some(Ok(_))));
    }
    world.deliver_all();
}

fn rows(world: &World, cluster: usize, category: Category) -> Vec<&HistoryTask> {
    world.clusters[cluster].store.tasks.values().filter(|task| task.kind.category() == category).collect()
}

fn evict(world: &mut World, cluster: usize) {
    world.clusters[cluster].shard.set_cache_limit(0);
    world.clusters[cluster].shard.trim_cache();
}

#[test]
fn a_promotion_offers_a_window_and_reads_nothing() {
    let mut world = world();
    start(&mut world, 100, 0);
    evict(&mut world, B);
    let reads = |world: &World| (world.clusters[B].store.workflows_read, world.clusters[B].store.pages_read);
    let before = reads(&world);
    world.failover(B, &[B]);
    world.tick(1000);
    assert_eq!((world.clusters[B].dispatches.len(), reads(&world)), (2, before));
    assert_eq!(world.clusters[B].shard.held_tasks(), 2);
}

#[test]
fn a_restart_loads_no_run() {
    let mut world = world();
    start(&mut world, 100, 0);
    let before = world.clusters[A].store.workflows_read;
    world.restart(A);
    assert_eq!(world.clusters[A].store.workflows_read, before);
}

#[test]
fn a_burst_of_timers_is_paced_and_callers_do_not_wait_for_it() {
    let mut world = world();
    start(&mut world, 100, 10);
    assert_eq!(world.clusters[A].shard.held_tasks(), LIMIT);
    world.clusters[A].held = Some(Vec::new());
    world.tick_far(60);
    world.tick(100);
    let runs_written = |world: &World| world.clusters[A].held.iter().flatten().flat_map(|write| &write.runs).count();
    assert_eq!(runs_written(&world), 2);
    world.send(A, request(100, world.start_call(0)));
    assert_eq!(runs_written(&world), 3);
    world.commit_held(A);
    world.tick(2000);
    let offers = rows(&world, A, Category::Transfer);
    assert_eq!((rows(&world, A, Category::Timer).len(), offers.len()), (0, 101));
    let mut in_order: Vec<_> = offers.iter().map(|task| (task.key.id, task.run.workflow.workflow.as_str())).collect();
    in_order.sort();
    let numbers = in_order.iter().map(|(_, id)| id[1..].parse::<usize>().unwrap()).filter(|number| *number < 100);
    assert!(numbers.is_sorted(), "{in_order:?}");
}

#[test]
fn waiting_tasks_of_an_earlier_release_are_migrated_in_both_clusters() {
    let mut world = world();
    start(&mut world, 20, 0);
    for cluster in [A, B] {
        world.clusters[cluster].store.downgrade_workflow_tasks();
        world.clusters[cluster].dispatches.clear();
        world.restart(cluster);
        let rows = rows(&world, cluster, Category::Transfer);
        assert_eq!(rows.iter().filter(|task| task.offer().is_some()).count(), 20);
        assert_eq!(rows.len(), 20);
    }
    assert_eq!([A, B].map(|cluster| world.clusters[cluster].dispatches.len()), [20, 0]);
}

#[test]
fn a_caller_learns_why_its_write_was_refused() {
    let mut world = world();
    world.clusters[A].held = Some(Vec::new());
    let id = world.send(A, request(0, world.start_call(0)));
    let write = world.clusters[A].held.take().and_then(|mut held| held.pop()).expect("the start is written");
    world.clusters[A].shard.handle_refused_write(world.now, write.id, "the disk is full");
    world.run_outputs(A);
    let refusal = Failure::Unavailable("nothing was written: the disk is full; try again".into());
    assert_eq!(world.reply(A, id), Some(Err(refusal)));
    start(&mut world, 1, 0);
}
