//! Executes the steps and faults of the plan.

use std::time::Duration;

use replicator::{placement::IdSet, shard::Shard};

use super::{Event, World};
use crate::{plan::StepKind, random::Range, trace::Place};

impl World {
    pub(super) fn execute_step(&mut self, what: StepKind) {
        if self.is_healed {
            return;
        }
        if !matches!(what, StepKind::Client(_)) {
            self.note(Place::World, "plan", None, format_args!("{what}"));
        }
        if let Some(fault) = what.fault() {
            self.coverage.hit(fault);
        }
        let now = self.now;
        match what {
            StepKind::Register(namespace) => self.register(namespace),
            StepKind::Client(request) => self.start_client(request),
            StepKind::FailOver { namespace, to, by } => self.fail_over(namespace, &IdSet::ALL, to, by),
            StepKind::HandOver { namespace, to } => self.hand_namespace_over(namespace, &IdSet::ALL, to),
            StepKind::MoveIds { namespace, ids, to, by: Some(by) } => self.fail_over(namespace, &ids.ids(), to, by),
            StepKind::MoveIds { namespace, ids, to, by: None } => self.hand_namespace_over(namespace, &ids.ids(), to),
            StepKind::Coalesce { namespace, by } => self.coalesce(namespace, by),
            StepKind::AbortHandover(namespace) => self.abort_handover(namespace),
            StepKind::CutAtSwitch { namespace, time } => {
                self.cut_at_switch.insert(namespace, time);
            }
            StepKind::Remove(namespace) => self.remove_namespace(namespace),
            StepKind::Edit { namespace, by } => self.edit(namespace, by),
            StepKind::Join(cluster) => self.join(cluster),
            StepKind::Leave(cluster) => self.leave(cluster),
            StepKind::Disconnect(one, other, time) => {
                let pair = (one.min(other), one.max(other));
                let until = self.disconnected.entry(pair).or_default();
                *until = (*until).max(now + time);
                self.break_streams(one, other);
            }
            StepKind::Crash(cluster, time) => {
                if self.clusters[cluster].is_up {
                    self.crash_cluster(cluster);
                    let incarnation = self.clusters[cluster].incarnation;
                    self.after(time, Event::Restart(cluster, incarnation));
                }
            }
            StepKind::BackUp(cluster) => self.back_up(cluster),
            StepKind::SwapBackups(cluster) => self.swap_backups(cluster),
            StepKind::Restore(cluster, time) => self.restore(cluster, time),
            StepKind::Pause(cluster, time) => {
                let here = &mut self.clusters[cluster];
                here.paused_until = here.paused_until.max(now + time);
                self.after(time, Event::Wake(cluster));
            }
            StepKind::Move(cluster, shard, time) => self.move_shard(cluster, shard, time),
            StepKind::Cut(from, to, time) => self.network.cut(from, to, now + time),
            StepKind::Congest(from, to, time) => self.network.clog(from, to, now + time),
            StepKind::Slow(from, to, times, time) => self.network.slow(from, to, times, now + time),
            StepKind::Break(one, other) => self.break_streams(one, other),
            StepKind::Skew(cluster, millis) => {
                self.clusters[cluster].skew += millis * 1_000_000;
                self.rearm(cluster);
            }
            StepKind::Drift(cluster, ppm, time) => {
                let ticks = (time.as_nanos() / DRIFT_TICK.as_nanos()) as u32;
                self.on_drift(cluster, ppm, ticks);
            }
            StepKind::LoseMatchingTasks(cluster) => {
                self.clusters[cluster].matching.forget();
                self.drive_all(cluster, Shard::redispatch_tasks);
            }
            StepKind::DeclareDead(cluster) => self.drive_all(cluster, Shard::reacquire),
            StepKind::Stall(cluster, time) => {
                let here = &mut self.clusters[cluster];
                here.stalled_until = here.stalled_until.max(now + time);
                here.last_stall_ends = here.stalled_until;
            }
            StepKind::Damage(cluster, damage) => self.damage(cluster, damage),
            StepKind::Full(cluster, time) => {
                let here = &mut self.clusters[cluster];
                here.full_until = here.full_until.max(now + time);
            }
        }
    }

    /// Drift is simulated by many small adjustments of the clock.
    pub(super) fn on_drift(&mut self, cluster: usize, ppm: i64, ticks: u32) {
        if ticks == 0 || self.is_healed {
            return;
        }
        self.clusters[cluster].skew += DRIFT_TICK.as_nanos() as i64 * ppm / 1_000_000;
        self.rearm(cluster);
        self.after(DRIFT_TICK, Event::Drift(cluster, ppm, ticks - 1));
    }

    /// Whether operators have disconnected two clusters.
    pub(super) fn are_disconnected(&self, one: usize, other: usize) -> bool {
        self.disconnected.get(&(one.min(other), one.max(other))).is_some_and(|until| self.now < *until)
    }

    /// Another host acquires a shard. The previous owner does not know, and keeps running until it is stopped.
    fn move_shard(&mut self, cluster: usize, shard: u32, lingers: Duration) {
        let old = self.clusters[cluster].owners[shard as usize - 1];
        let (Some(old), true) = (old, self.clusters[cluster].is_up) else { return };
        self.start_node(cluster, shard);
        let lingers = lingers + self.random.streams.duration(Range::micros(0, 1_000));
        self.after(lingers, Event::Retire(old));
    }
}

/// How often a drifting clock is adjusted.
const DRIFT_TICK: Duration = Duration::from_millis(100);
