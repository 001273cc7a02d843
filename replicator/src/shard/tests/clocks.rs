//! A clock that was behind shortens no retention.

use std::{sync::Arc, vec};

use super::world::{A, B, World, done};
use crate::clock_trust::{ClockTrust, Skew};

#[test]
fn a_run_that_closed_while_a_clock_was_behind_is_kept_that_much_longer() {
    let mut world = World::new(2).without_barriers();
    let run = world.start(A, 0);
    world.work(A, vec![done()]);
    world.deliver_all();
    let retention = world.namespace.retention;
    let skew = Skew { until: world.now, by: 2 * retention };
    let trust = Arc::new(ClockTrust { skews: vec![skew], ..ClockTrust::FULL });
    for cluster in &mut world.clusters {
        cluster.shard.set_clock_trust(trust.clone());
    }
    world.tick_far(skew.by.as_secs());
    assert!(world.has(A, run) && world.has(B, run));
    world.tick_far(2 * retention.as_secs());
    assert!(!world.has(A, run) && !world.has(B, run));
}
