//! A Nexus operation completes exactly once, and a callback is delivered, despite failures.

use std::{boxed::Box, string::String, sync::Arc, vec, vec::Vec};

use proto::{
    meridian::nexus::v1::Reference,
    temporal::api::{
        command::v1::{Command, ScheduleNexusOperationCommandAttributes, command::Attributes},
        common::v1::{Callback, callback},
        enums::v1::CommandType,
    },
};

use super::{
    resync::{exchange, reconnect, streaming_world},
    world::{A, B, World, command, continue_as_new, done},
};
use crate::{
    ids::RunId,
    io::{Call, Delivery, Failure, Outbound, Reply},
    shard::outbound::MAX_IN_FLIGHT,
    workflow::transaction::limits::{Limits, RunLimits},
};

fn operation(endpoint: &str) -> Command {
    let attributes = ScheduleNexusOperationCommandAttributes { endpoint: endpoint.into(), ..Default::default() };
    command(CommandType::ScheduleNexusOperation, Attributes::ScheduleNexusOperationCommandAttributes(attributes))
}

/// A workflow in `a` has scheduled these operations.
fn calling(operations: Vec<Command>) -> World {
    let mut world = World::new(2);
    let shard = &mut world.clusters[A].shard;
    shard.set_endpoints(Arc::new(["shop", "slow"].map(|name| (name.into(), name.into())).into()));
    shard.set_run_limits(Arc::new(Limits {
        defaults: RunLimits { pending_operations: 100, ..RunLimits::default() },
        ..Limits::default()
    }));
    world.start(A, 0);
    world.work(A, operations);
    world
}

/// Responds to a cluster's oldest outbound request.
fn respond(world: &mut World, cluster: usize, delivery: Delivery) -> Outbound {
    let (id, request) = world.clusters[cluster].outbound.remove(0);
    let now = world.now;
    world.clusters[cluster].shard.handle_delivery(now, id, delivery);
    world.run_outputs(cluster);
    request
}

fn started(world: &mut World) -> Reference {
    let Outbound::Start { reference, .. } = respond(world, A, Delivery::Started("token".into(), vec![])) else {
        panic!("no start")
    };
    reference
}

fn complete(world: &mut World, cluster: usize, named: &Reference) -> Reply {
    world.call(cluster, RunId::parse(&named.run_id).ok(), Call::CompleteOperation(named.clone().into(), Box::default()))
}

fn operation_events(world: &World, cluster: usize) -> String {
    let history = world.story(cluster, world.current(cluster).expect("a run").run.run);
    let words = history.split(' ').filter_map(|word| word.split_once("NexusOperation").map(|(_, rest)| rest));
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_promoted_cluster_repeats_the_same_start() {
    let mut world = calling(vec![operation("shop")]);
    world.deliver_all();
    assert_eq!(world.clusters[B].outbound, []);
    world.failover(B, &[A, B]);
    world.tick(1_000);
    assert_eq!(world.clusters[B].outbound, world.clusters[A].outbound);
}

#[test]
fn a_failed_start_is_retried_after_a_backoff_that_survives_a_restart() {
    let mut world = calling(vec![operation("shop")]);
    let first = respond(&mut world, A, Delivery::Failed(Default::default()));
    world.restart(A);
    world.tick(400);
    assert_eq!(world.clusters[A].outbound, []);
    world.tick(400);
    assert_eq!(respond(&mut world, A, Delivery::Accepted), first);
}

/// Its record may be outdated, and its peers may send it events that a failover has taken back.
#[test]
fn a_restored_cluster_sends_no_request_before_it_resumes() {
    let mut world = streaming_world(2);
    let backup = world.back_up(A);
    world.clusters[A].shard.set_endpoints(Arc::new([("shop".into(), "shop".into())].into()));
    let run = world.start(A, 0);
    world.work(A, vec![operation("shop")]);
    exchange(&mut world);
    world.clusters[A].outbound.clear();
    world.restore(A, &backup);
    reconnect(&mut world, A);
    exchange(&mut world);
    assert!(world.has(A, run) && world.clusters[A].shard.is_recovering());
    assert_eq!(world.clusters[A].outbound, []);
}

/// The resync is ahead of the result, and ends its turn to read the history.
#[test]
fn a_request_is_not_repeated_while_its_result_cannot_be_written() {
    let mut world = streaming_world(2);
    let backup = world.back_up(B);
    world.clusters[A].shard.set_endpoints(Arc::new([("shop".into(), "shop".into())].into()));
    world.start(A, 0);
    world.work(A, vec![operation("shop")]);
    exchange(&mut world);
    world.tick(5_000);
    world.clusters[A].store.writes_left = Some(0);
    world.restore(B, &backup);
    reconnect(&mut world, B);
    exchange(&mut world);
    respond(&mut world, A, Delivery::Failed(Default::default()));
    (0..10).for_each(|_| world.tick(100));
    assert_eq!(world.clusters[A].outbound.len(), 0);
    world.clusters[A].store.writes_left = None;
    (0..30).for_each(|_| world.tick(100));
    assert_eq!(world.clusters[A].outbound.len(), 1, "it is retried after the backoff");
}

#[test]
fn a_completion_takes_effect_once_even_while_it_is_buffered() {
    let mut world = calling(vec![operation("shop")]);
    let named = started(&mut world);
    let task = world.poll(A);
    let guessed = Reference { request_id: "another".into(), ..named.clone() };
    assert!(matches!(complete(&mut world, A, &guessed), Err(Failure::NotFound(_))));
    complete(&mut world, A, &named).unwrap();
    world.restart(A);
    assert!(matches!(complete(&mut world, A, &named), Err(Failure::NotFound(_))));
    world.complete(A, &task, vec![]).unwrap();
    assert_eq!(operation_events(&world, A), "Scheduled Started Completed");
}

#[test]
fn a_completion_that_only_a_losing_branch_has_reaches_the_winner() {
    let mut world = calling(vec![operation("shop")]);
    let named = started(&mut world);
    world.deliver_all();
    world.failover(B, &[B]);
    world.signal(B, "won");
    complete(&mut world, A, &named).unwrap();
    world.deliver_namespace(&[A]);
    for _ in 0..3 {
        world.deliver_all();
        world.tick(100);
    }
    world.assert_converged();
    assert_eq!(operation_events(&world, B), "Scheduled Started Completed");
}

#[test]
fn a_completion_that_arrives_before_its_run_must_be_retried() {
    let mut world = calling(vec![operation("shop")]);
    let named = started(&mut world);
    world.failover(B, &[A, B]);
    world.tick(1_000);
    assert!(matches!(complete(&mut world, B, &named), Err(Failure::WorkflowNotReady(_))));
    world.deliver_all();
    complete(&mut world, B, &named).unwrap();
}

#[test]
fn a_completion_before_or_after_a_reset_reaches_the_new_run() {
    for is_before in [true, false] {
        let mut world = calling(vec![operation("shop")]);
        let named = started(&mut world);
        world.work(A, vec![]);
        if is_before {
            complete(&mut world, A, &named).unwrap();
        }
        world.reset(A, RunId::parse(&named.run_id).unwrap(), 9);
        assert_eq!(complete(&mut world, A, &named).is_ok(), !is_before);
        assert_eq!(operation_events(&world, A), "Scheduled Started Completed");
    }
}

#[test]
fn a_destination_that_hangs_blocks_no_other() {
    let mut world = calling([vec![operation("slow"); MAX_IN_FLIGHT + 5], vec![operation("shop")]].concat());
    let is_shop = |(_, request): &(_, Outbound)| matches!(request, Outbound::Start { operation, .. } if operation.endpoint == "shop");
    assert!(world.clusters[A].outbound.iter().any(is_shop));
    assert_eq!(world.clusters[A].outbound.len(), MAX_IN_FLIGHT + 1);
    respond(&mut world, A, Delivery::Accepted);
    assert_eq!(world.clusters[A].outbound.len(), MAX_IN_FLIGHT + 1, "the next one takes its place");
}

#[test]
fn the_last_run_calls_back_and_a_promoted_cluster_only_does_what_is_left() {
    let mut world = World::new(2);
    let Call::Start(mut start) = world.start_call(0) else { panic!("no start") };
    let to = |url: &str| callback::Variant::Nexus(callback::Nexus { url: url.into(), ..Default::default() });
    start.completion_callbacks =
        ["https://one", "https://two"].map(|url| Callback { variant: Some(to(url)), links: vec![] }).into();
    world.call(A, None, Call::Start(start)).unwrap();
    world.work(A, vec![continue_as_new()]);
    world.tick(1_100);
    assert_eq!(world.clusters[A].outbound, []);
    world.work(A, vec![done()]);
    respond(&mut world, A, Delivery::Accepted);
    world.deliver_all();
    world.failover(B, &[A, B]);
    world.tick(1_000);
    assert!(matches!(&world.clusters[B].outbound[..], [(_, Outbound::Callback { to, .. })] if to.url == "https://two"));
}
