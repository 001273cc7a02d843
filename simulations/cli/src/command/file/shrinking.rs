//! Looks for a smaller scenario with the same failure.

use std::{num::NonZeroUsize, path::Path};

use scenario::{Check, Scenario};
use scenario_runner::{Failure, FailureKind, Outcome};

use super::seed;
use crate::{
    pool::{self, Stop},
    progress::{Goal, Progress},
};

/// Shrinks the scenario of one seed. The result does not depend on `jobs`.
///
/// Only a violated invariant or an exceeded limit is shrunk. Something that fails to happen, such as `active: b`, would also
/// fail in the empty scenario, which explains nothing.
pub(super) fn shrink(
    scenario: &Scenario,
    outcome: &Outcome,
    jobs: NonZeroUsize,
) -> anyhow::Result<Option<(Scenario, Outcome)>> {
    let is_excess = |failure: &&Failure| {
        failure.kind == FailureKind::Invariant
            || scenario.expect.iter().any(|it| is_limit(&it.check) && it.check.to_string() == failure.subject)
    };
    let Some(target) = outcome.failures.iter().find(is_excess) else { return Ok(None) };
    let reproduces = |other: &Outcome| {
        // A violated invariant is a bug whatever has led to it.
        let has_same_cause = target.kind == FailureKind::Invariant || other.has_causes_of(outcome);
        has_same_cause
            && other.failures.iter().any(|it| it.is_like(target))
            && other.failures.iter().all(|it| outcome.failures.iter().any(|known| known.is_like(it)))
    };
    let (mut smallest, mut its_outcome) = (scenario.clone(), None);
    // Two expectations add checks of their own, and the violation may be one of those.
    smallest
        .expect
        .retain(|it| it.check.to_string() == target.subject || matches!(it.check, Check::InOrder | Check::Truthful));
    let (mut progress, mut next, mut rejected) = (Progress::new(Goal::Worlds(MAX_CANDIDATES)), 0, 0);
    for _ in 0..MAX_CANDIDATES {
        let candidates = smallest.simplifications();
        if candidates.len() <= rejected {
            break;
        }
        next %= candidates.len();
        // Parsing rejects what has become invalid, and gives the lines of the new file.
        if let Ok(candidate) = Scenario::parse(&candidates[next].to_string(), Path::new(""))
            && let Some(found) = search(&candidate, jobs, &reproduces)?
        {
            (smallest, its_outcome, rejected) = (candidate.draw(found.seed), Some(found), 0);
        } else {
            (next, rejected) = (next + 1, rejected + 1);
        }
        progress.advance();
    }
    progress.clear();
    Ok(its_outcome.map(|outcome| (smallest, outcome)))
}

fn is_limit(check: &Check) -> bool {
    match check {
        Check::Count(_, range) => *range.start() == 0,
        Check::Rpo(_) | Check::Rto(_) | Check::Converged(_) | Check::InOrder | Check::Truthful => true,
        Check::Active(_) => false,
    }
}

/// The first of a few seeds that reproduces the failure. Any change shifts the timing, so the old seed alone may miss it.
fn search(
    candidate: &Scenario,
    jobs: NonZeroUsize,
    reproduces: &dyn Fn(&Outcome) -> bool,
) -> anyhow::Result<Option<Outcome>> {
    let mut found = Vec::new();
    pool::map(
        jobs,
        0..SEEDS,
        |number| (number, seed::run(candidate, candidate.first_seed.wrapping_add(number))),
        |(number, outcome)| {
            found.extend(Some((number, outcome?)).filter(|(_, it)| reproduces(it)));
            Ok(if found.is_empty() { Stop::No } else { Stop::Yes })
        },
    )?;
    Ok(found.into_iter().min_by_key(|(number, _)| *number).map(|(_, outcome)| outcome))
}

const SEEDS: u64 = 2;
const MAX_CANDIDATES: u64 = 100;
