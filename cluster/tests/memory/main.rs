//! What the server says that it holds is what it keeps alive.
//!
//! Every method is called with a large value in each of its fields in turn. A counting allocator shows whether the live bytes grow by
//! more than the server reports. The counters are process-wide, so this binary has a single test.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime and sockets of its own")]

mod calls;
mod fields;
mod requests;
#[path = "../world/mod.rs"]
mod world;

use std::{alloc::System, time::Duration};

use serde_json::json;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use tokio::time::{Instant, sleep};

use crate::{
    calls::{Session, methods},
    fields::{LARGE, Leaf},
    requests::{Case, Outcome},
    world::{Host, LONG, World},
};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

#[tokio::test]
async fn the_server_reports_what_it_keeps_alive() {
    let mut problems = requests_of_every_method().await;
    problems.extend(replicated_batches().await);
    problems.extend(loaded_rows().await);
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

async fn requests_of_every_method() -> Vec<String> {
    let (mut problems, mut fields) = (Vec::new(), 0);
    for case in methods().flat_map(|method| Case::all_of(&method)) {
        let host = server_that_evicts_nothing().await;
        let session = Session::in_new_namespace(&host, "shop").await;
        let (name, (request, outcome)) = (case.method.full_name(), session.try_plain(&case).await);
        let leaves = match outcome {
            Err(status) if status.code() == tonic::Code::Unimplemented => Vec::new(),
            Err(status) if case.outcome != Outcome::Refusal => {
                problems.push(format!("{name} needs a valid request in cases.txt: {}", status.message()));
                Vec::new()
            }
            _ => Leaf::all_of(&request),
        };
        for leaf in leaves.into_iter().filter(|leaf| case.covers(leaf)) {
            fields += 1;
            let before = unreported(&[&host]);
            let mut waiting = session.try_large(&case, &leaf).await;
            let is_suspect = THRESHOLD <= unreported(&[&host]) - before;
            waiting.shutdown().await;
            if is_suspect && let Some(bytes) = leak(&case, &leaf).await {
                problems.push(format!("{name}: each large {leaf} leaves {bytes} bytes that are not reported"));
            }
        }
        end(host).await;
    }
    assert!(1_000 < fields, "only {fields} fields were tried");
    problems
}

/// The bytes by which each call with a large value raises the unreported memory, if that is much of the value. Many calls tell a leak
/// from a buffer that has grown. They go to a new server, where no work of earlier calls changes the counts.
async fn leak(case: &Case, leaf: &Leaf) -> Option<isize> {
    const REPETITIONS: isize = 24;
    let host = server_that_evicts_nothing().await;
    let session = Session::in_new_namespace(&host, "shop").await;
    let mut waiting = vec![session.try_large(case, leaf).await];
    let before = unreported(&[&host]);
    for _ in 0..REPETITIONS {
        waiting.push(session.try_large(case, leaf).await);
    }
    let leaked = excess(&[&host], before, REPETITIONS * THRESHOLD).await;
    for calls in &mut waiting {
        calls.shutdown().await;
    }
    end(host).await;
    leaked.map(|bytes| bytes / REPETITIONS)
}

/// Kills a server, and lets its tasks release their memory. Otherwise that would hide the next leak.
async fn end(host: Host) {
    host.kill();
    sleep(POLL_INTERVAL).await;
}

async fn server_that_evicts_nothing() -> Host {
    World::new().await.with_memory(16 << 30).start_alone().await
}

/// A standby decodes each run's state from a batch that also has a large signal.
async fn replicated_batches() -> Option<String> {
    // With little memory, the caches of recent events are soon full. They share their bytes, and would hide a leak until then.
    let a = World::of(0).await.with_memory(0).start_alone().await;
    let b = World::of(1).await.with_memory(0).start_alone().await;
    a.cluster.join(&b.address).await.expect("a connects");
    b.cluster.join(&a.address).await.expect("b connects");
    a.cluster.ensure_namespace("shared", vec!["a".into(), "b".into()]).await.expect("it is registered");
    b.cluster.wait_for_namespace("shared").await;
    let (active, standby) = (Session::new(&a, "shared"), Session::new(&b, "shared"));
    let replicate = async || {
        for _ in 0..RUNS {
            let request = json!({"input": fields::payloads(10), "signalInput": fields::payloads(LARGE)});
            active.next_workflow();
            active.call("SignalWithStartWorkflowExecution", request).await.expect("it starts");
        }
        while standby.count_here().await < active.count_here().await {
            sleep(POLL_INTERVAL).await;
        }
    };
    replicate().await;
    let before = unreported(&[&a, &b]);
    replicate().await;
    let leaked = excess(&[&a, &b], before, RUNS * LARGE.cast_signed() / 2).await;
    [a, b].into_iter().for_each(Host::kill);
    leaked.map(|bytes| format!("{RUNS} replicated batches leave {bytes} bytes that are not reported"))
}

/// A restarted server decodes each activity's small input from a row with large heartbeat details, which are then replaced.
async fn loaded_rows() -> Option<String> {
    let world = World::new().await;
    let host = world.start_alone().await;
    let (session, mut ids) = (Session::in_new_namespace(&host, "loaded").await, Vec::new());
    for _ in 0..RUNS {
        ids.push(session.next_workflow());
        session.run_through("PollActivityTaskQueue").await;
        session.call(HEARTBEAT, json!({"details": fields::payloads(LARGE)})).await.expect("it is recorded");
    }
    host.kill();
    let host = world.start_alone().await;
    let (session, before) = (Session::new(&host, "loaded"), unreported(&[&host]));
    for id in ids {
        let request = json!({"workflowId": id, "activityId": id, "details": fields::payloads(10)});
        session.call(HEARTBEAT, request).await.expect("it is recorded");
    }
    let leaked = excess(&[&host], before, RUNS * LARGE.cast_signed() / 2).await;
    leaked.map(|bytes| format!("{RUNS} loaded rows leave {bytes} bytes that are not reported"))
}

/// The growth of the unreported memory, unless it falls below what is allowed once the work in flight has ended.
async fn excess(hosts: &[&Host], before: isize, allowed: isize) -> Option<isize> {
    let deadline = Instant::now() + LONG / 30;
    while allowed <= unreported(hosts) - before {
        if deadline < Instant::now() {
            return Some(unreported(hosts) - before);
        }
        sleep(POLL_INTERVAL).await;
    }
    None
}

/// The live bytes, less those that the hosts say that they hold.
fn unreported(hosts: &[&Host]) -> isize {
    let reported: usize = hosts.iter().flat_map(|host| host.cluster.held_bytes()).map(|(_, bytes)| bytes).sum();
    let heap = ALLOCATOR.stats();
    heap.bytes_allocated.cast_signed() - heap.bytes_deallocated.cast_signed() - reported.cast_signed()
}

const THRESHOLD: isize = LARGE.cast_signed() / 2;
const RUNS: isize = 120;
const HEARTBEAT: &str = "RecordActivityTaskHeartbeatById";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
