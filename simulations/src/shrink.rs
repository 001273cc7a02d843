//! Shrinks a failing plan: removes whatever it can, as long as the same invariant is violated in the same way.
//!
//! Steps are removed first, in ever smaller groups; then clusters, namespaces and shards, then noise, then program
//! steps, then time. One removal can make others possible, so the passes repeat until nothing changes.

use std::time::Duration;

use crate::{
    checkers::Violation,
    plan::{ClientCall, Plan, StepKind},
    program::Program,
    random::Range,
    run,
    written::references,
};

/// The result of shrinking a plan.
pub struct Shrunk {
    /// The plan.
    pub plan: Plan,
    /// The violation that it causes.
    pub violation: Violation,
    /// The number of trace events up to the violation.
    pub event_count: u64,
    /// The number of plans tried.
    pub tries: u64,
}

/// Shrinks a plan. Returns `None` if it violates no invariant.
///
/// `should_continue` is called before every try, with the best plan so far; when it returns `false`, that plan is the result.
pub fn shrink(plan: &Plan, should_continue: &mut dyn FnMut(&Plan, u64) -> bool) -> Option<Shrunk> {
    let outcome = run::run(plan, false, None);
    let (violation, event_count) = (outcome.violation?, outcome.event_count);
    let best = Shrunk { plan: plan.clone(), violation, event_count, tries: 0 };
    let mut search = Search { best, should_continue, is_stopped: false };
    loop {
        let before = search.best.plan.clone();
        search.drop_steps();
        search.shrink_topology();
        search.remove_noise();
        search.simplify_programs();
        search.shorten();
        if search.is_stopped || search.best.plan == before {
            return Some(search.best);
        }
    }
}

/// The invariant, and the first words of the finding without names and numbers.
fn cause(violation: &Violation) -> (&'static str, Vec<&str>) {
    let words = violation.finding.text.split_whitespace();
    (violation.invariant, words.filter(|word| 1 < word.len() && !word.contains(char::is_numeric)).take(6).collect())
}

struct Search<'a> {
    best: Shrunk,
    should_continue: &'a mut dyn FnMut(&Plan, u64) -> bool,
    is_stopped: bool,
}

impl Search<'_> {
    /// Applies a change to the best plan, and keeps it if the violation still occurs after no more events than before.
    /// Returns whether the change was kept.
    fn attempt(&mut self, change: impl FnOnce(&mut Plan)) -> bool {
        let mut plan = self.best.plan.clone();
        change(&mut plan);
        if self.is_stopped || plan == self.best.plan {
            return false;
        }
        self.is_stopped = !(self.should_continue)(&self.best.plan, self.best.tries);
        if self.is_stopped {
            return false;
        }
        self.best.tries += 1;
        let outcome = run::run(&plan, false, None);
        let is_smaller = outcome.event_count <= self.best.event_count;
        let same = |broken: &Violation| is_smaller && cause(broken) == cause(&self.best.violation);
        match outcome.violation.filter(same) {
            Some(violation) => {
                self.best.plan = plan;
                self.best.violation = violation;
                self.best.event_count = outcome.event_count;
                true
            }
            None => false,
        }
    }

    fn drop_steps(&mut self) {
        // Steps after the violation are irrelevant.
        let end = self.best.violation.at;
        self.attempt(|plan| plan.steps.retain(|step| step.at <= end));
        let mut size = self.best.plan.steps.len().div_ceil(2);
        while size > 0 {
            let mut at = 0;
            while at < self.best.plan.steps.len() {
                let end = (at + size).min(self.best.plan.steps.len());
                if !self.attempt(|plan| drop(plan.steps.drain(at..end))) {
                    at = end;
                }
            }
            size /= 2;
        }
    }

    fn shrink_topology(&mut self) {
        for cluster in (0..self.best.plan.clusters()).rev() {
            if self.best.plan.clusters() > 1 {
                self.attempt(|plan| drop_cluster(plan, cluster));
            }
        }
        for namespace in (0..self.best.plan.namespaces.len()).rev() {
            if self.best.plan.namespaces.len() > 1 {
                self.attempt(|plan| drop_namespace(plan, namespace));
            }
        }
        self.attempt(|plan| {
            plan.shards.fill(1);
            for step in &mut plan.steps {
                if let StepKind::Move(_, shard, _) = &mut step.what {
                    *shard = 1;
                }
            }
        });
    }

    fn remove_noise(&mut self) {
        const SIMPLIFICATIONS: [fn(&mut Plan); 21] = [
            |plan| plan.temporal.iter_mut().for_each(|temporal| temporal.has_lanes = false),
            |plan| plan.temporal.iter_mut().for_each(|temporal| temporal.sends_states = false),
            |plan| plan.late.clear(),
            |plan| plan.backlog = None,
            |plan| plan.network.loss = 0,
            |plan| plan.network.latency = QUICK,
            |plan| plan.store.unknown = 0,
            |plan| plan.store.failed = 0,
            |plan| plan.store.arrival = QUICK,
            |plan| plan.store.sync = QUICK,
            |plan| plan.store.read = QUICK,
            |plan| plan.store.answer = QUICK,
            |plan| plan.workers.vanish = 0,
            |plan| plan.workers.fail = 0,
            |plan| plan.workers.repeat = 0,
            |plan| plan.workers.sticky = 0,
            |plan| plan.workers.shared = 0,
            |plan| plan.workers.poll = QUICK,
            |plan| plan.workers.think = QUICK,
            |plan| plan.workers.act = QUICK,
            |plan| plan.steps.iter_mut().for_each(|step| step.at = rounded(step.at)),
        ];
        for change in SIMPLIFICATIONS {
            self.attempt(change);
        }
    }

    fn simplify_programs(&mut self) {
        for step in 0..self.best.plan.steps.len() {
            let mut at = 0;
            while program(&mut self.best.plan.steps[step].what).is_some_and(|program| at < program.0.len()) {
                let drop_at = |plan: &mut Plan| {
                    if let Some(program) = program(&mut plan.steps[step].what) {
                        program.0.remove(at);
                    }
                };
                if !self.attempt(drop_at) {
                    at += 1;
                }
            }
        }
    }

    fn shorten(&mut self) {
        let last = self.best.plan.steps.last().map_or(Duration::ZERO, |step| step.at);
        self.attempt(|plan| plan.duration = last + Duration::from_secs(1));
        for step in 0..self.best.plan.steps.len() {
            while self.attempt(|plan| {
                if let Some(time) =
                    fault_duration(&mut plan.steps[step].what).filter(|time| **time > MIN_FAULT_DURATION)
                {
                    *time = rounded(*time / 2);
                }
            }) {}
        }
    }
}

/// Removes a cluster and all of its steps.
pub fn drop_cluster(plan: &mut Plan, gone: usize) {
    plan.shards.remove(gone);
    plan.temporal = None;
    plan.has_sync_replica &= 1 < plan.shards.len();
    let renumbered = |cluster: &mut usize| *cluster -= usize::from(*cluster > gone);
    plan.steps.retain(|step| !references(&step.what).0.contains(&gone));
    for active in &mut plan.namespaces {
        renumbered(active);
        *active = (*active).min(plan.shards.len() - 1);
    }
    plan.late.retain(|late| *late != gone);
    plan.late.iter_mut().for_each(renumbered);
    plan.late.retain(|late| !plan.namespaces.contains(late));
    for step in &mut plan.steps {
        match &mut step.what {
            StepKind::Register(_) | StepKind::Remove(_) | StepKind::AbortHandover(_) | StepKind::CutAtSwitch { .. } => {
            }
            StepKind::HandOver { to, .. } => renumbered(to),
            StepKind::Client(request) => renumbered(&mut request.from),
            StepKind::FailOver { to, by, .. } => {
                renumbered(to);
                renumbered(by);
            }
            StepKind::MoveIds { to, by, .. } => by.iter_mut().chain([to]).for_each(renumbered),
            StepKind::Edit { by: cluster, .. }
            | StepKind::Coalesce { by: cluster, .. }
            | StepKind::Join(cluster)
            | StepKind::Leave(cluster)
            | StepKind::Crash(cluster, _)
            | StepKind::BackUp(cluster)
            | StepKind::SwapBackups(cluster)
            | StepKind::Restore(cluster, _)
            | StepKind::Pause(cluster, _)
            | StepKind::Move(cluster, ..)
            | StepKind::Skew(cluster, _)
            | StepKind::Drift(cluster, ..)
            | StepKind::Stall(cluster, _)
            | StepKind::LoseMatchingTasks(cluster)
            | StepKind::DeclareDead(cluster)
            | StepKind::Damage(cluster, _)
            | StepKind::Full(cluster, _) => renumbered(cluster),
            StepKind::Cut(from, to, _)
            | StepKind::Congest(from, to, _)
            | StepKind::Slow(from, to, ..)
            | StepKind::Break(from, to)
            | StepKind::Disconnect(from, to, _) => {
                renumbered(from);
                renumbered(to);
            }
        }
    }
}

/// Removes a namespace and all of its steps.
pub fn drop_namespace(plan: &mut Plan, gone: usize) {
    plan.namespaces.remove(gone);
    plan.steps.retain(|step| references(&step.what).1 != Some(gone));
    for step in &mut plan.steps {
        if let StepKind::Register(namespace)
        | StepKind::Remove(namespace)
        | StepKind::FailOver { namespace, .. }
        | StepKind::HandOver { namespace, .. }
        | StepKind::MoveIds { namespace, .. }
        | StepKind::Coalesce { namespace, .. }
        | StepKind::AbortHandover(namespace)
        | StepKind::CutAtSwitch { namespace, .. }
        | StepKind::Edit { namespace, .. }
        | StepKind::Client(crate::plan::ClientRequest { namespace, .. }) = &mut step.what
        {
            *namespace -= usize::from(*namespace > gone);
        }
    }
}

/// The program of the workflow that a step starts.
fn program(what: &mut StepKind) -> Option<&mut Program> {
    match what {
        StepKind::Client(request) => match &mut request.call {
            ClientCall::Start(program)
            | ClientCall::SignalWithStart(program)
            | ClientCall::Join(program)
            | ClientCall::UpdateWithStart(program) => Some(program),
            _ => None,
        },
        _ => None,
    }
}

/// How long a fault lasts.
fn fault_duration(what: &mut StepKind) -> Option<&mut Duration> {
    match what {
        StepKind::Crash(_, time)
        | StepKind::Restore(_, time)
        | StepKind::Pause(_, time)
        | StepKind::Move(_, _, time)
        | StepKind::Cut(_, _, time)
        | StepKind::Congest(_, _, time)
        | StepKind::Slow(_, _, _, time)
        | StepKind::Disconnect(_, _, time)
        | StepKind::Drift(_, _, time)
        | StepKind::CutAtSwitch { time, .. }
        | StepKind::Stall(_, time)
        | StepKind::Full(_, time) => Some(time),
        StepKind::Register(_)
        | StepKind::Damage(..)
        | StepKind::Client(_)
        | StepKind::FailOver { .. }
        | StepKind::HandOver { .. }
        | StepKind::MoveIds { .. }
        | StepKind::Coalesce { .. }
        | StepKind::AbortHandover(_)
        | StepKind::Edit { .. }
        | StepKind::Join(_)
        | StepKind::Leave(_)
        | StepKind::Remove(_)
        | StepKind::BackUp(_)
        | StepKind::SwapBackups(_)
        | StepKind::LoseMatchingTasks(_)
        | StepKind::DeclareDead(_)
        | StepKind::Break(..)
        | StepKind::Skew(..) => None,
    }
}

/// Whole hundredths of a second are easier to read.
fn rounded(time: Duration) -> Duration {
    Duration::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX) / 10 * 10)
}

/// A short, constant latency.
const QUICK: Range = Range(Duration::from_micros(200), Duration::from_micros(200));
/// Faults are not made shorter than this.
const MIN_FAULT_DURATION: Duration = Duration::from_millis(20);
