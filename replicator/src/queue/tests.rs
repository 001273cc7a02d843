//! The queues against a store that is a map.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};
use std::format;

use proto::{
    meridian::routing::v1::{BuildIds, Record},
    temporal::api::{
        common::v1::Priority,
        taskqueue::v1::{BuildIdAssignmentRule, RampByPercentage, build_id_assignment_rule::Ramp},
    },
};

use super::*;
use crate::{
    entropy::Entropy,
    ids::{EventId, NamespaceId, RunId, RunKey, TaskId, WorkflowKey},
    io::{DispatchQueue, Load, Output},
    placement::IdSet,
    routing::{DispatchDirective, Routing, percentile},
    task::{Category, HistoryTask, Offer, TaskKey, TaskKind, TimerTask, TransferTask},
    time::Timestamp,
    version::FailoverVersion,
};

const ACTIVE: NamespaceId = NamespaceId(uuid::Uuid::from_u128(1));
const STANDBY: NamespaceId = NamespaceId(uuid::Uuid::from_u128(2));

#[derive(Default)]
struct Fixture {
    queues: Queues,
    store: BTreeMap<(Category, TaskKey), HistoryTask>,
    last_id: i64,
    reads: usize,
    is_promoted: bool,
    /// What matching has: the offered tasks by id, each with the number of those behind it.
    offered: BTreeMap<i64, u64>,
}

impl Fixture {
    fn new(tasks: usize) -> Self {
        let mut fixture = Self::default();
        fixture.queues.set_limits(QueueLimits::new(tasks));
        fixture.restart();
        fixture.reads = 0;
        fixture
    }

    /// Reads what a shard reads before it is ready.
    fn restart(&mut self) {
        self.queues.clear();
        self.offered.clear();
        for load in [self.queues.read_first_transfer_page(), self.queues.read_first_timer_page(Timestamp(1000))] {
            let (category, page) = self.read(&load);
            self.queues.on_read(category, page, &BTreeSet::new());
        }
    }

    fn read(&mut self, load: &Load) -> (Category, Vec<HistoryTask>) {
        let Load::Tasks { category, after, limit } = *load else { panic!("{load:?}") };
        self.reads += 1;
        let rest = self.store.range((category, after.unwrap_or(TaskKey::MIN))..=(category, TaskKey::MAX));
        (category, rest.map(|(_, task)| task).filter(|task| Some(task.key) != after).take(limit).cloned().collect())
    }

    fn next_read(&mut self, now: i64) -> Option<QueueRead> {
        self.queues.next_read(Timestamp(now), |group| group.namespace == ACTIVE || self.is_promoted)
    }

    /// Performs the reads that are needed, up to the first that is not urgent unless `all`.
    fn settle(&mut self, now: i64, all: bool) {
        while let Some(read) = self.next_read(now) {
            let (category, page) = self.read(&read.load);
            self.queues.on_read(category, page, &BTreeSet::new());
            if !all && !read.is_urgent {
                break;
            }
        }
        self.offer();
    }

    fn offer(&mut self) {
        for output in self.queues.take_offers(|_| true, |_| false) {
            match output {
                Output::Dispatch(task) => self.offered.insert(task.scheduled.0, 0),
                Output::StoredBacklog(backlog) => self.offered.insert(backlog.task.scheduled.0, backlog.count),
                other => panic!("{other:?}"),
            };
        }
    }

    fn write(&mut self, namespace: NamespaceId, fire_time: Timestamp, kind: TaskKind) -> HistoryTask {
        self.last_id += 1;
        let workflow = WorkflowKey { namespace, workflow: format!("w{}", self.last_id).as_str().into() };
        let (key, run) = (TaskKey { fire_time, id: TaskId(self.last_id) }, RunId::from_bytes([3; 16]));
        let task = HistoryTask { key, run: RunKey { workflow, run }, version: FailoverVersion(1), kind };
        self.store.insert((task.kind.category(), key), task.clone());
        self.queues.add(task.clone());
        task
    }

    fn timer(&mut self, namespace: NamespaceId, time: i64) -> HistoryTask {
        self.write(namespace, Timestamp(time), TaskKind::Timer(TimerTask::UserTimer))
    }

    /// The scheduled event of the task is its id.
    fn activity(&mut self, queue: &str, priority: Priority) -> HistoryTask {
        let offer = Offer {
            scheduled: EventId(self.last_id + 1),
            attempt: 1,
            queue: DispatchQueue::Activity(queue.into()),
            scheduled_time: Timestamp::ZERO,
            directive: DispatchDirective { priority: Some(priority), ..DispatchDirective::default() },
        };
        let position = self.queues.backlogs().placement().place(ACTIVE, &offer);
        self.write(ACTIVE, position, TaskKind::Transfer(TransferTask::Dispatch(Box::new(offer))))
    }

    fn activities(&mut self, count: usize, queue: &str, priority: &Priority) -> Vec<HistoryTask> {
        (0..count).map(|_| self.activity(queue, priority.clone())).collect()
    }

    fn complete(&mut self, task: &HistoryTask) {
        assert!(self.store.remove(&(task.kind.category(), task.key)).is_some(), "{task:?} is completed twice");
        self.queues.remove(task.kind.category(), task.key, Some(&task.run.workflow));
        self.offered.remove(&task.key.id.0);
    }

    /// A worker takes the first offered task that it may.
    fn take(&mut self, may_take: impl Fn(&HistoryTask) -> bool) -> Option<HistoryTask> {
        self.settle(0, true);
        let is_offered = |task: &&HistoryTask| self.offered.contains_key(&task.key.id.0);
        let task = self.store.values().filter(is_offered).find(|task| may_take(task)).cloned()?;
        self.complete(&task);
        Some(task)
    }

    /// Fires the due timers that can run, and returns their times.
    fn fire(&mut self, now: i64) -> Vec<i64> {
        let mut fired = Vec::new();
        loop {
            self.settle(now, true);
            assert!(self.queues.held() <= 3 * self.queues.limits().tasks);
            let is_promoted = self.is_promoted;
            let can_run = move |namespace| namespace == ACTIVE || is_promoted;
            match self.queues.pop_due(Timestamp(now), |group| IdSet::uniform(can_run(group.namespace))) {
                Some(task) if can_run(task.run.workflow.namespace) => {
                    self.complete(&task);
                    fired.push(task.key.fire_time.0);
                }
                Some(_) => {}
                None => {
                    let reads = self.reads;
                    self.settle(now, true);
                    if reads == self.reads {
                        return fired;
                    }
                }
            }
        }
    }

    fn backlog(&self) -> u64 {
        self.offered.values().map(|stored| stored + 1).sum()
    }
}

fn tenant(key: &str, fairness_weight: f32) -> Priority {
    Priority { fairness_key: key.into(), fairness_weight, ..Priority::default() }
}

#[test]
fn tasks_within_the_windows_are_never_read() {
    let mut fixture = Fixture::new(16);
    for time in 0..100 {
        fixture.timer(ACTIVE, time);
        fixture.activity("q", Priority::default());
        assert_eq!(fixture.fire(time), [time]);
        assert!(fixture.take(|_| true).is_some());
    }
    assert_eq!((fixture.reads, fixture.queues.held()), (0, 0));
}

#[test]
fn timers_beyond_the_window_fire_once_and_in_order() {
    for limit in 1..5 {
        let mut fixture = Fixture::new(limit);
        (0..50).for_each(|number| drop(fixture.timer(ACTIVE, number * 37 % 50)));
        assert_eq!(fixture.queues.held(), limit);
        assert_eq!(fixture.fire(19), Vec::from_iter(0..20));
        fixture.restart();
        assert_eq!(fixture.fire(99), Vec::from_iter(20..50));
    }
}

#[test]
fn overdue_timers_of_a_standby_hold_up_no_other_and_fire_in_order_after_its_promotion() {
    let mut fixture = Fixture::new(3);
    (0..40).for_each(|time| drop(fixture.timer(if time % 4 == 0 { ACTIVE } else { STANDBY }, time)));
    assert_eq!(fixture.fire(29), Vec::from_iter((0..30).step_by(4)));
    fixture.is_promoted = true;
    fixture.queues.reprocess(STANDBY);
    let fired = fixture.fire(99).into_iter().filter(|time| time % 4 != 0);
    assert_eq!(Vec::from_iter(fired), Vec::from_iter((0..40).filter(|time| time % 4 != 0)));
    assert!(fixture.store.is_empty());
}

#[test]
fn started_workflow_tasks_are_found_beyond_the_window_without_reading_far_timers() {
    let mut fixture = Fixture::new(2);
    (0..10).chain(2000..3000).for_each(|time| drop(fixture.timer(ACTIVE, time)));
    let timeout = TimerTask::WorkflowTaskStartToClose { scheduled: EventId(2), attempt: 1 };
    let started = fixture.write(ACTIVE, Timestamp(500), TaskKind::Timer(timeout));
    fixture.restart();
    assert!(!fixture.queues.knows_started_tasks());
    fixture.settle(0, true);
    assert!(fixture.queues.knows_started_tasks() && fixture.reads < 10);
    assert_eq!(Vec::from_iter(fixture.queues.runs_with_started_task(ACTIVE)), [&started.run]);
}

#[test]
fn a_stored_backlog_is_counted_and_drained_in_order() {
    let mut fixture = Fixture::new(32);
    let tasks = fixture.activities(200, "q", &Priority::default());
    fixture.complete(&tasks[199]);
    for (taken, task) in (0..).zip(&tasks[..199]) {
        if taken % 70 == 69 {
            fixture.restart();
        }
        fixture.settle(0, true);
        assert_eq!(fixture.backlog(), 199 - taken);
        assert!(fixture.offered.len() <= 4);
        assert_eq!(fixture.take(|_| true).as_ref(), Some(task));
    }
    assert_eq!(fixture.queues.held(), 0);
}

#[test]
fn another_queue_or_priority_is_offered_after_one_read_of_each_lane() {
    let mut fixture = Fixture::new(32);
    fixture.activities(2000, "busy", &Priority::default());
    let urgent = fixture.activity("busy", Priority { priority_key: 1, ..Priority::default() });
    let other = fixture.activity("quiet", Priority::default());
    for _ in 0..2 {
        fixture.settle(0, false);
        assert!([&urgent, &other].iter().all(|task| fixture.offered.contains_key(&task.key.id.0)));
        assert!(fixture.reads <= 7, "{}", fixture.reads);
        fixture.restart();
    }
}

#[test]
fn fairness_keys_share_a_stored_backlog_by_their_weights() {
    let mut fixture = Fixture::new(32);
    fixture.activities(600, "q", &tenant("first", 1.0));
    fixture.restart();
    (0..100).for_each(|_| drop(fixture.take(|_| true)));
    fixture.activities(600, "q", &tenant("second", 3.0));
    let taken: Vec<_> = (0..400).filter_map(|_| fixture.take(|_| true)).collect();
    let second = taken.iter().filter(|task| task.offer().is_some_and(|it| it.fairness_key() == "second")).count();
    assert!((295..=305).contains(&second), "{second}");
    let quiet = fixture.activity("q", tenant("third", 1.0));
    fixture.offer();
    assert!(fixture.offered.contains_key(&quiet.key.id.0));
}

#[test]
fn a_version_without_workers_hides_no_task_of_a_ramp() {
    let mut fixture = Fixture::new(32);
    let tasks = fixture.activities(300, "q", &Priority::default());
    let ramp = Some(Ramp::PercentageRamp(RampByPercentage { ramp_percentage: 10.0 }));
    let rule = Some(BuildIdAssignmentRule { target_build_id: "new".into(), ramp });
    let mut ids = BuildIds::default();
    ids.assignments.push(Default::default());
    ids.assignments[0].rule = rule;
    let mut record = Record::default();
    record.queues.entry("q".into()).or_default().build_ids = Some(ids);
    fixture.queues.set_routings(Arc::new([(ACTIVE, Arc::new(Routing::new(record)))].into()));
    let is_ramped = |task: &HistoryTask| percentile(task.run.workflow.workflow.as_str()) < 10.0;
    let taken: Vec<_> = core::iter::from_fn(|| fixture.take(is_ramped)).collect();
    assert_eq!(taken, Vec::from_iter(tasks.into_iter().filter(is_ramped)));
    assert!(!taken.is_empty());
    assert_eq!(fixture.backlog(), 300 - taken.len() as u64);
}

#[test]
fn a_sweep_returns_the_selected_tasks_of_the_window_and_of_the_store() {
    let mut fixture = Fixture::new(3);
    let call = |number| (if number % 3 == 0 { STANDBY } else { ACTIVE }, TaskKind::Transfer(TransferTask::Call));
    let calls: Vec<_> = (0..20).map(call).map(|(namespace, kind)| fixture.write(namespace, CALLS, kind)).collect();
    let reapply = fixture.write(STANDBY, Timestamp::ZERO, TaskKind::Transfer(TransferTask::Reapply));
    assert!(fixture.queues.holds_all_reapplications());
    fixture.queues.sweep(Selection::Calls(ACTIVE));
    fixture.queues.sweep(Selection::Reapplications);
    let mut swept = Vec::new();
    for _ in 0..20 {
        swept.extend(core::iter::from_fn(|| fixture.queues.next_swept()));
        fixture.settle(0, false);
    }
    let expected = [reapply].into_iter().chain(calls.into_iter().filter(|task| task.run.workflow.namespace == ACTIVE));
    assert_eq!(swept, Vec::from_iter(expected));
}

/// A read sees the store as it was when the read began, or when it ended.
#[test]
fn no_task_is_lost_or_repeated_when_writes_overlap_reads() {
    for seed in 0..300 {
        let mut entropy = Entropy::new(seed);
        let mut below = |end: usize| (entropy.next_u64() % end as u64) as usize;
        let mut fixture = Fixture::new(1 + below(20));
        for _ in 0..100 {
            let read = fixture.next_read(0);
            let early = read.as_ref().map(|read| fixture.read(&read.load));
            for _ in 0..below(4) {
                let stored = fixture.store.values().nth(below(fixture.store.len() + 1) / (1 + below(9))).cloned();
                match (below(4), stored) {
                    (0, _) => drop(fixture.timer(ACTIVE, 1 + below(50) as i64)),
                    (1, Some(task)) => fixture.complete(&task),
                    _ => drop(fixture.activity(["a", "b"][below(2)], tenant(["x", "y", "z"][below(3)], 1.0))),
                }
            }
            let late = read.map(|read| fixture.read(&read.load));
            if let Some((category, page)) = if below(2) == 0 { early } else { late } {
                fixture.queues.on_read(category, page, &BTreeSet::new());
            }
            fixture.offer();
            if below(30) == 0 {
                fixture.restart();
            }
        }
        assert!(fixture.fire(99).is_sorted(), "{seed}");
        assert_eq!(fixture.backlog(), fixture.store.len() as u64, "{seed}");
        while fixture.take(|_| true).is_some() {}
        assert_eq!((fixture.store.len(), fixture.offered.len(), fixture.queues.held()), (0, 0, 0), "{seed}");
    }
}
