//! Which task goes next, and to which workers: priorities, fairness, rates and versions.

use std::{sync::Arc, time::Duration};

use matching::{Matched, Output, Poller, QueueKey, QueueKind, TaskName, TaskQueues};
use proto::{
    meridian::routing::v1::{Queue, Record},
    temporal::api::{
        common::v1::Priority,
        enums::v1::TaskQueueType::Activity,
        taskqueue::v1::{RateLimit, RateLimitConfig, TaskQueueConfig},
    },
};
use replicator_types::{
    ids::{EventId, NamespaceId, RunId, RunKey, WorkflowKey},
    io::{Dispatch, DispatchQueue},
    routing::{Affinity, DispatchDirective, Routing, Version},
    time::Timestamp,
};
use uuid::Uuid;

const NAMESPACE: NamespaceId = NamespaceId(Uuid::nil());

/// Each task is named by a letter, which is also its fairness key.
#[derive(Default)]
struct World {
    queues: TaskQueues,
    now: Timestamp,
    record: Record,
    offered: Vec<TaskName>,
    affinity: Affinity,
}

fn queue(version: &str) -> QueueKey {
    QueueKey::new(NAMESPACE, QueueKind::Activity, "q").for_version(Version::parse(version))
}

fn rate(requests_per_second: f32) -> Option<RateLimitConfig> {
    Some(RateLimitConfig { rate_limit: Some(RateLimit { requests_per_second }), metadata: None })
}

impl World {
    fn offer(&mut self, count: usize, key: &str, priority_key: i32, fairness_weight: f32) {
        for _ in 0..count {
            let run = RunKey {
                workflow: WorkflowKey { namespace: NAMESPACE, workflow: key.into() },
                run: RunId(Uuid::nil()),
            };
            let (scheduled, queue) = (EventId(self.offered.len() as i64), DispatchQueue::Activity("q".into()));
            self.offered.push(TaskName { run: run.clone(), scheduled });
            let priority = Some(Priority { priority_key, fairness_key: key.into(), fairness_weight });
            let directive = DispatchDirective { priority, affinity: self.affinity.clone() };
            self.queues.offer(
                self.now,
                Dispatch { run, scheduled, attempt: 1, queue, scheduled_time: self.now, directive },
                0,
            );
        }
    }

    fn dispatched(&mut self) -> String {
        let name = |output| match output {
            Output::PollCompleted(_, Matched::Task(task)) => task.name.run.workflow.workflow.to_string(),
            other => panic!("{other:?}"),
        };
        std::iter::from_fn(|| self.queues.poll_output()).map(name).collect()
    }

    /// Polls that get nothing keep waiting.
    fn poll(&mut self, version: &str, count: usize) -> String {
        for _ in 0..count {
            self.queues.poll(self.now, queue(version), Poller::default()).unwrap();
        }
        self.dispatched()
    }

    fn pass(&mut self, millis: usize) -> String {
        for _ in 0..millis {
            self.now = self.now + Duration::from_millis(1);
            self.queues.handle_timeout(self.now);
        }
        self.dispatched()
    }

    fn route(&mut self) -> String {
        self.queues.route(self.now, NAMESPACE, Arc::new(Routing::new(self.record.clone())));
        self.dispatched()
    }

    fn configure(&mut self, config: TaskQueueConfig) -> String {
        let queue = Queue { changed: 1, config: Some(config) };
        self.record.queues.entry("q".into()).or_default().types.insert(Activity.into(), queue);
        self.route()
    }

    fn make_current(&mut self, build: &str) -> String {
        let version = Version::new("d", build);
        version.register_poller(&mut self.record, Activity, "q", self.now);
        let routing = self.record.deployments.get_mut("d").unwrap().routing.get_or_insert_default();
        routing.current_deployment_version = Some(version.to_wire());
        self.route()
    }
}

#[test]
fn priority_1_overtakes_a_backlog_of_100_000() {
    let mut world = World::default();
    world.offer(100_000, "c", 0, 0.0);
    world.offer(1, "b", 2, 0.0);
    world.offer(2, "a", 1, 0.0);
    assert_eq!(world.poll("", 4), "aabc");
}

#[test]
fn the_lowest_priority_gets_one_task_after_each_hundred() {
    let mut world = World::default();
    world.offer(5, "z", 5, 0.0);
    world.offer(1000, "a", 1, 0.0);
    assert_eq!(world.poll("", 202), format!("{0}z{0}z", "a".repeat(100)));
}

#[test]
fn a_quiet_key_waits_for_one_task_of_a_loud_one_and_does_not_starve_it() {
    let mut world = World::default();
    world.offer(1000, "L", 0, 0.0);
    for _ in 0..100 {
        world.offer(1, "q", 0, 0.0);
        assert_eq!(world.poll("", 2), "Lq");
    }
}

#[test]
fn keys_share_by_weight_and_an_operator_s_weight_counts_for_what_waits() {
    let mut world = World::default();
    world.offer(1000, "a", 0, 4.0);
    world.offer(1000, "b", 0, 1.0);
    assert_eq!(world.poll("", 100).matches('a').count(), 80);
    world.configure(TaskQueueConfig { fairness_weight_overrides: [("a".into(), 0.25)].into(), ..Default::default() });
    assert_eq!(world.poll("", 100).matches('a').count(), 20);
}

#[test]
fn a_key_that_has_used_up_its_rate_holds_up_no_other() {
    let mut world = World::default();
    world.configure(TaskQueueConfig { fairness_keys_rate_limit_default: rate(2.0), ..Default::default() });
    world.offer(7, "a", 1, 0.0);
    world.offer(1, "b", 5, 0.0);
    assert_eq!(world.poll("", 20), "aab");
    assert_eq!(world.pass(1100), "aa");
    world.queues.withdraw(&world.offered[6]);
    assert_eq!(world.configure(TaskQueueConfig::default()), "aa");
}

#[test]
fn tasks_that_wait_follow_the_current_version_unless_they_are_pinned() {
    let mut world = World::default();
    world.make_current("1");
    world.offer(2, "u", 0, 0.0);
    world.affinity = Affinity::Pinned(Version::new("d", "1"));
    world.offer(2, "p", 0, 0.0);
    assert_eq!(world.poll("", 5) + &world.poll("d:2", 5), "");
    assert_eq!(world.make_current("2"), "uu");
    assert_eq!(world.poll("d:1", 5), "pp");
}

#[test]
fn versions_take_turns_at_the_rate_of_their_queue() {
    let mut world = World::default();
    world.configure(TaskQueueConfig { queue_rate_limit: rate(1.0), ..Default::default() });
    let mut dispatched = String::new();
    for build in ["1", "2", "3"] {
        world.make_current(build);
        world.affinity = Affinity::Pinned(Version::new("d", build));
        world.offer(10, build, 0, 0.0);
        dispatched += &world.poll(&format!("d:{build}"), 10);
    }
    assert_eq!(dispatched + &world.pass(8500), "123123123");
}
