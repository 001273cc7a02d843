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
pub(crate) struct Done {
    /// The index of the case.
    pub(crate) place: usize,
    pub(crate) case: Case,
    pub(crate) violation: Option<Violation>,
    pub(crate) coverage: Coverage,
    /// Simulated time.
    pub(crate) simulated: Duration,
    pub(crate) happenings: u64,
    pub(crate) hash: u64,
    /// Real time.
    pub(crate) took: Duration,
}

/// Runs cases until none are left or `heard` asks to stop. `heard` gets each result in order of completion, and may get
/// a few more after asking to stop.
pub(crate) fn run(
    jobs: NonZeroUsize,
    cases: impl Iterator<Item = Case> + Send,
    mut heard: impl FnMut(Done) -> anyhow::Result<Enough>,
) -> anyhow::Result<()> {
    let cases = Mutex::new(cases.enumerate());
    let is_enough = AtomicBool::new(false);
    let (sender, receiver) = mpsc::channel();
    thread::scope(|scope| {
        for _ in 0..jobs.get() {
            let (sender, cases, is_enough) = (sender.clone(), &cases, &is_enough);
            scope.spawn(move || {
                while !is_enough.load(Ordering::Relaxed) {
                    let Some((place, case)) = cases.lock().expect("the lock is not poisoned").next() else { return };
                    // The receiver is gone if the main thread has failed.
                    if sender.send(run_one(place, case)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for done in receiver {
            let enough = heard(done);
            if !matches!(enough, Ok(Enough::No)) {
                is_enough.store(true, Ordering::Relaxed);
            }
            enough?;
        }
        Ok(())
    })
}

/// Whether to stop running cases.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Enough {
    Yes,
    No,
}

/// The default number of jobs: one world per core.
pub(crate) fn cores() -> NonZeroUsize {
    thread::available_parallelism().unwrap_or(NonZeroUsize::MIN)
}

fn run_one(place: usize, case: Case) -> Done {
    let begin = Instant::now();
    let outcome = case.run(false);
    Done {
        place,
        case,
        violation: outcome.violation,
        coverage: outcome.coverage,
        simulated: outcome.elapsed,
        happenings: outcome.happenings,
        hash: outcome.hash,
        took: begin.elapsed(),
    }
}
