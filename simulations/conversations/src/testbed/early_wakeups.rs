//! A sleeping shard has no pending work. So a redundant input has no effect, even just before the shard wakes.
//!
//! Most inputs make a shard check all of its work. In a busy world that hides a timer that is set too late, or a step
//! that was omitted.

use std::time::Duration;

use replicator::time::Timestamp;
use simulations::trace::name;

use super::Testbed;
use crate::rules::Disturbance;

impl Testbed {
    /// Wakes every shard in the last nanosecond of a sleep. A shard that reacts ends the conversation.
    pub(super) fn wake_before(&mut self, end: Timestamp) {
        let (Some(rules), now) = (&self.rules, Timestamp(end.0 - 1)) else { return };
        if now <= self.now {
            return;
        }
        let has_slept = self.now + LONGER_THAN_SEND_INTERVAL < now && !rules.borrow().past.had(&[Disturbance::Forgery]);
        for (at, here) in self.clusters.iter_mut().enumerate() {
            let due = here.shard.poll_timeout();
            here.shard.handle_timeout(now);
            let output = here.shard.poll_output();
            assert!(output.is_none(), "{INVARIANT}: {} is woken early, and emits {output:?}", name(at));
            for record in here.records.values().filter(|_| has_slept) {
                here.shard.handle_namespace(now, record.clone());
                let output = here.shard.poll_output();
                assert!(
                    output.is_none(),
                    "{INVARIANT}: {} gets a namespace record that it already has, and emits {output:?}",
                    name(at)
                );
            }
            let sooner = here.shard.poll_timeout().filter(|time| due.is_none_or(|due| *time < due));
            assert!(sooner.is_none(), "{INVARIANT}: {} is woken early, and moves its timeout forward", name(at));
        }
    }
}

const INVARIANT: &str = "a sleeping shard has no pending work";

/// A write waits for the next send interval, unless something else is sent earlier.
const LONGER_THAN_SEND_INTERVAL: Duration = Duration::from_millis(100);
