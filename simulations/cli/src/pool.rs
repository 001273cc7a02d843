//! A thread pool: each thread takes the next case, runs its world to completion, and reports the result.

use std::{
    num::NonZeroUsize,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use simulations::{checkers::Violation, coverage::Coverage};

use crate::case::Case;

/// The result of a case.
pub(crate) struct CaseResult {
    /// The index of the case.
    pub(crate) index: usize,
    pub(crate) case: Case,
    pub(crate) violation: Option<Violation>,
    pub(crate) coverage: Coverage,
    /// Simulated time.
    pub(crate) simulated: Duration,
    pub(crate) events: u64,
    pub(crate) hash: u64,
    /// Real time.
    pub(crate) took: Duration,
}

/// Runs cases until none are left or `on_result` asks to stop. `on_result` gets each result in order of completion, and may get
/// a few more after asking to stop.
pub(crate) fn run(
    jobs: NonZeroUsize,
    cases: impl Iterator<Item = Case> + Send,
    on_result: impl FnMut(CaseResult) -> anyhow::Result<Stop>,
) -> anyhow::Result<()> {
    map(jobs, cases.enumerate(), |(index, case)| run_one(index, case), on_result)
}

/// Like [`run`], for any work.
pub(crate) fn map<C, R: Send>(
    jobs: NonZeroUsize,
    cases: impl Iterator<Item = C> + Send,
    work: impl Fn(C) -> R + Sync,
    mut on_result: impl FnMut(R) -> anyhow::Result<Stop>,
) -> anyhow::Result<()> {
    let (cases, work) = (Mutex::new(cases), &work);
    let should_stop = AtomicBool::new(false);
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..jobs.get() {
            let (sender, cases, should_stop) = (sender.clone(), &cases, &should_stop);
            scope.spawn(move || {
                while !should_stop.load(Ordering::Relaxed) {
                    let Some(case) = cases.lock().expect("the lock is not poisoned").next() else { return };
                    // The receiver is gone if the main thread has failed.
                    if sender.send(work(case)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for done in receiver {
            let stop = on_result(done);
            if !matches!(stop, Ok(Stop::No)) {
                should_stop.store(true, Ordering::Relaxed);
            }
            stop?;
        }
        Ok(())
    })
}

/// Whether to stop running cases.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Stop {
    Yes,
    No,
}

/// The default number of jobs: one world per core.
pub(crate) fn cores() -> NonZeroUsize {
    thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

fn run_one(index: usize, case: Case) -> CaseResult {
    let begin = Instant::now();
    let outcome = case.run(false);
    CaseResult {
        index,
        case,
        violation: outcome.violation,
        coverage: outcome.coverage,
        simulated: outcome.elapsed,
        events: outcome.event_count,
        hash: outcome.hash,
        took: begin.elapsed(),
    }
}
