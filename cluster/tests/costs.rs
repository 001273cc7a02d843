//! Measures the cost of a one-activity workflow on a whole server with a SQLite file, in counts independent of machine
//! speed.
//!
//! The counters are process-wide, so this binary has a single test. They include the client and the worker.

#![allow(clippy::disallowed_methods, reason = "a test has a runtime and sockets of its own")]

mod world;

use std::{alloc::System, fs};

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use store::sqlite::Location;

use crate::world::World;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Name and amount per workflow. After an intended change, record the values that the test prints.
const RECORDED: [(&str, usize); 4] =
    [("allocations", 2_070), ("bytes allocated", 856_000), ("bytes written", 92_500), ("write calls", 22)];

/// Timers and group commit make the counts vary slightly. A doubling is far beyond this factor.
const TOLERANCE: f64 = 1.4;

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

    let now: [_; 4] = std::array::from_fn(|at| (RECORDED[at].0, (after[at] - before[at]) / COUNTED));
    // A decrease must be recorded too, or the count could later double unnoticed.
    let is_near = |(now, recorded): (&(_, usize), (_, usize))| {
        // Eight of the write calls go to the WAL. The others wake the runtime, and how many are needed depends on the scheduler.
        let least = if now.0 == "write calls" { 0.0 } else { 1.0 / TOLERANCE };
        (least..TOLERANCE).contains(&(now.1 as f64 / recorded.1 as f64))
    };
    assert!(now.iter().zip(RECORDED).all(is_near), "a workflow costs {now:?}, and {RECORDED:?} is recorded");
}

/// In the order of [`RECORDED`].
fn counters() -> [usize; 4] {
    let heap = ALLOCATOR.stats();
    // All sockets belong to this thread. The other threads are SQLite's.
    let of_sqlite = |counter| io("self", counter) - io("thread-self", counter);
    [heap.allocations + heap.reallocations, heap.bytes_allocated, of_sqlite("wchar: "), of_sqlite("syscw: ")]
}

/// Returns an I/O counter of this process or thread.
fn io(by: &str, counter: &str) -> usize {
    let counters =
        fs::read_to_string(format!("/proc/{by}/io")).expect("cannot run: only Linux counts the bytes written");
    counters.lines().find_map(|line| line.strip_prefix(counter)?.parse().ok()).expect("a line with the counter")
}
