//! What a workflow of one activity costs a whole server on a SQLite file, in counts that do not depend on the machine's speed.
//!
//! The counters are those of the process, so this program has one test. Client and worker are counted too.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime and sockets of its own")]

mod world;

use std::{alloc::System, fs};

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use store::sqlite::Location;

use crate::world::World;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Name and amount for one workflow. When a change is meant, record what the test prints.
const RECORDED: [(&str, usize); 3] = [("allocations", 2_120), ("bytes allocated", 865_000), ("bytes written", 78_500)];

/// Timers and the grouping of commits move the counts a little. A doubling is far beyond this factor.
const ROOM: f64 = 1.4;

const WARM_UP: usize = 10;
const COUNTED: usize = 50;

#[tokio::test]
async fn a_workflow_of_one_activity_costs_about_what_is_recorded() {
    let folder = tempfile::tempdir().expect("a folder");
    let host = World::on(&Location::File(folder.path().join("a.db")), 0).await.start_alone().await;
    let client = host.client();
    client.register().await;
    let _workers = client.work();
    let run = async |numbers: std::ops::Range<usize>| {
        for id in numbers.map(|number| format!("order-{number}")) {
            client.begin(&id).await;
            client.finished(&id).await;
        }
        counters()
    };
    let before = run(0..WARM_UP).await;
    let after = run(WARM_UP..WARM_UP + COUNTED).await;

    let now: [_; 3] = std::array::from_fn(|at| (RECORDED[at].0, (after[at] - before[at]) / COUNTED));
    // A count that has fallen is recorded too, or it could double unnoticed.
    let is_near =
        |(now, recorded): (&(_, usize), (_, usize))| (1.0 / ROOM..ROOM).contains(&(now.1 as f64 / recorded.1 as f64));
    assert!(now.iter().zip(RECORDED).all(is_near), "a workflow costs {now:?}, and {RECORDED:?} is recorded");
}

/// In the order of [`RECORDED`].
fn counters() -> [usize; 3] {
    let heap = ALLOCATOR.stats();
    // All sockets belong to this thread. The others are SQLite's.
    [heap.allocations + heap.reallocations, heap.bytes_allocated, written("self") - written("thread-self")]
}

/// The bytes that this process or this thread has passed to the system to write.
fn written(by: &str) -> usize {
    let counters =
        fs::read_to_string(format!("/proc/{by}/io")).expect("cannot run: only Linux counts the bytes written");
    counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse().ok()).expect("a line with wchar")
}
