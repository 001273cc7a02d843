//! The backlog of a queue, in dispatch order.
//!
//! The lowest priority key goes first. Within a priority each fairness key has a lane, and lanes take turns in
//! proportion to their weights (self-clocked fair queueing). Within a lane the oldest task goes first. Each step takes
//! logarithmic time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use proto::temporal::api::{common::v1::Priority, taskqueue::v1::TaskQueueConfig};
use replicator_types::{
    routing::{fairness_weight, priority_level},
    time::Timestamp,
};

use crate::{
    ids::{Serial, TaskName},
    limiter::Permit,
};

/// A task's effective priority, fairness key and weight in its queue.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Rank {
    /// From 1 to 5.
    pub(crate) level: i32,
    pub(crate) key: Arc<str>,
    pub(crate) weight: f32,
}

impl Rank {
    pub(crate) fn new(priority: Option<&Priority>, config: Option<&TaskQueueConfig>) -> Self {
        let key: Arc<str> = priority.map(|priority| priority.fairness_key.as_str().into()).unwrap_or_default();
        Self { level: priority_level(priority), key, weight: fairness_weight(priority, config) }
    }
}

/// Orders the tasks of a lane.
pub(crate) type Age = (Timestamp, Serial);

/// Invariant: no level and no lane is empty.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    levels: BTreeMap<i32, Level>,
}

/// Each lane is in either `turns` or `throttled_lanes`, according to its `wait`.
#[derive(Debug, Default)]
struct Level {
    lanes: BTreeMap<Arc<str>, Lane>,
    turns: BTreeMap<Turn, Arc<str>>,
    throttled_lanes: BTreeSet<(Timestamp, Arc<str>)>,
    /// Virtual time of the last turn that was taken.
    clock: u128,
    /// The number of turns issued.
    turns_issued: u64,
    /// The number of all tasks, and of those in throttled lanes.
    len: usize,
    throttled_tasks: usize,
    /// The number of higher-priority tasks dispatched since this level's last dispatch.
    skipped: u32,
}

/// Virtual time on the level's clock, and a sequence number that breaks ties.
type Turn = (u128, u64);

#[derive(Debug, Default)]
struct Lane {
    /// The tasks, with their weights.
    tasks: BTreeMap<Age, (TaskName, f32)>,
    /// `None` only while the lane is being updated.
    wait: Option<Wait>,
}

#[derive(Clone, Copy, Debug)]
enum Wait {
    Turn(Turn),
    /// The lane's fairness key has exhausted its rate limit.
    Until(Timestamp),
}

impl Backlog {
    pub(crate) fn insert(&mut self, rank: &Rank, age: Age, name: TaskName) {
        let level = self.levels.entry(rank.level).or_default();
        let lane = level.lanes.entry(rank.key.clone()).or_default();
        lane.tasks.insert(age, (name, rank.weight));
        level.len += 1;
        match lane.wait {
            None => level.schedule(rank.key.clone()),
            Some(Wait::Until(_)) => level.throttled_tasks += 1,
            Some(Wait::Turn(_)) => {}
        }
    }

    pub(crate) fn remove(&mut self, rank: &Rank, age: Age) -> Option<TaskName> {
        let level = self.levels.get_mut(&rank.level)?;
        let lane = level.lanes.get_mut(&rank.key)?;
        let (name, _) = lane.tasks.remove(&age)?;
        level.len -= 1;
        level.throttled_tasks -= usize::from(matches!(lane.wait, Some(Wait::Until(_))));
        if level.len == 0 {
            self.levels.remove(&rank.level);
        } else if lane.tasks.is_empty() {
            level.unschedule(&rank.key);
            level.lanes.remove(&rank.key);
        }
        Some(name)
    }

    /// The next task in dispatch order.
    pub(crate) fn peek(&self) -> Option<(Rank, Age)> {
        let ready = || self.levels.iter().filter(|(_, level)| !level.turns.is_empty());
        let (number, level) = ready().find(|(_, level)| MAX_SKIPPED <= level.skipped).or_else(|| ready().next())?;
        let (_, key) = level.turns.first_key_value()?;
        let (age, (_, weight)) = level.lanes[key].tasks.first_key_value()?;
        Some((Rank { level: *number, key: key.clone(), weight: *weight }, *age))
    }

    /// Takes the next task that `permit` allows. Lanes that it denies are throttled.
    pub(crate) fn pop(&mut self, mut permit: impl FnMut(&Rank) -> Permit) -> Option<(i32, Serial, TaskName)> {
        loop {
            let (rank, age) = self.peek()?;
            let level = self.levels.get_mut(&rank.level).expect("the peeked level has a task");
            match permit(&rank) {
                Permit::At(until) => level.throttle(rank.key, until),
                Permit::Never => level.throttle(rank.key, Timestamp::MAX),
                Permit::Now => {
                    level.clock = level.turns.first_key_value().map_or(level.clock, |((at, _), _)| *at);
                    level.skipped = 0;
                    let name = self.remove(&rank, age)?;
                    for (number, level) in self.levels.range_mut(rank.level..) {
                        match *number == rank.level {
                            true => level.schedule(rank.key.clone()),
                            false => level.skipped = level.skipped.saturating_add(1),
                        }
                    }
                    return Some((rank.level, age.1, name));
                }
            }
        }
    }

    /// Reschedules the lanes whose throttling has expired.
    pub(crate) fn wake(&mut self, now: Timestamp) {
        for level in self.levels.values_mut() {
            while let Some((_, key)) = level.throttled_lanes.first().filter(|(until, _)| *until <= now).cloned() {
                level.schedule(key);
            }
        }
    }

    /// When the throttling of a lane next expires.
    pub(crate) fn next_wake(&self) -> Option<Timestamp> {
        let ends = self.levels.values().filter_map(|level| level.throttled_lanes.first());
        ends.map(|(until, _)| *until).min().filter(|until| *until < Timestamp::MAX)
    }

    pub(crate) fn len(&self) -> usize {
        self.levels.values().map(|level| level.len).sum()
    }

    /// The number of tasks that are not throttled.
    pub(crate) fn ready(&self) -> usize {
        self.levels.values().map(|level| level.len - level.throttled_tasks).sum()
    }

    /// Each priority, with its task count and the time of its oldest task. Scans every lane.
    pub(crate) fn levels(&self) -> impl Iterator<Item = (i32, usize, Timestamp)> {
        self.levels.iter().filter_map(|(number, level)| {
            let (oldest, _) = level.lanes.values().filter_map(|lane| lane.tasks.keys().next()).min()?;
            Some((*number, level.len, *oldest))
        })
    }

    pub(crate) fn into_names(self) -> impl Iterator<Item = TaskName> {
        let lanes = self.levels.into_values().flat_map(|level| level.lanes.into_values());
        lanes.flat_map(|lane| lane.tasks.into_values()).map(|(name, _)| name)
    }
}

impl Level {
    /// Schedules a lane's next turn, if the lane exists.
    fn schedule(&mut self, key: Arc<str>) {
        self.unschedule(&key);
        let Some(lane) = self.lanes.get_mut(&key) else { return };
        let weight = lane.tasks.values().next().map_or(1.0, |(_, weight)| *weight);
        self.turns_issued += 1;
        let turn = (self.clock + (STRIDE / f64::from(weight)) as u128, self.turns_issued);
        lane.wait = Some(Wait::Turn(turn));
        self.turns.insert(turn, key);
    }

    fn throttle(&mut self, key: Arc<str>, until: Timestamp) {
        self.unschedule(&key);
        let Some(lane) = self.lanes.get_mut(&key) else { return };
        lane.wait = Some(Wait::Until(until));
        self.throttled_tasks += lane.tasks.len();
        self.throttled_lanes.insert((until, key));
    }

    fn unschedule(&mut self, key: &Arc<str>) {
        let Some(lane) = self.lanes.get_mut(key) else { return };
        match lane.wait.take() {
            Some(Wait::Turn(turn)) => drop(self.turns.remove(&turn)),
            Some(Wait::Until(until)) => {
                self.throttled_lanes.remove(&(until, key.clone()));
                self.throttled_tasks -= lane.tasks.len();
            }
            None => {}
        }
    }
}

/// After this many higher-priority tasks, one task of a lower priority is dispatched.
const MAX_SKIPPED: u32 = 100;

/// Virtual time between two turns of a lane of weight 1.
const STRIDE: f64 = 1e9;
