//! Conversations generated from a seed. They have no recorded output.
//!
//! Each runs twice: without faults, and with some. Both times the checkers must pass, and the clusters must converge at
//! the end. Until a namespace fails over, no fault may change a response.

mod extra_fields;
mod handover;
mod mix;

use std::{sync::LazyLock, time::Duration};

use simulations::{
    checkers::{Finding, Violation},
    coverage::Coverage,
    plan::BEGIN,
    random::Random,
    run::catch_panic,
    trace::{Place, Trace},
    world::Outcome,
};

use self::mix::Corpus;
use crate::{
    faults::{self, FaultTolerance},
    rules::{Disturbance, Rules},
    runner::{check_converged, strip_varying},
    script::{ALL, Conversation, Step},
    steps::Actors,
    testbed::Cluster,
};

const INVARIANT: &str = "no fault changes a response, and clusters converge, whatever the steps";

/// Parts of the reports that clusters make when replication between them fails.
const REPLICATION_FAILURES: [&str; 3] = ["has another state", "quarantines", "cannot send"];

static CORPUS: LazyLock<Corpus> = LazyLock::new(|| Corpus::of(&ALL));

/// Runs the conversations that a seed generates. A violation is reported with the fewest steps that reproduce it.
#[must_use]
pub fn run_seed(seed: u64, keeps_lines: bool) -> Outcome {
    let mut random = Random::of(seed, "drawn conversation", 0);
    let mut trace = Trace::new(BEGIN, keeps_lines);
    let failure = openings(seed).find_map(|opening| {
        let steps = CORPUS.generate(opening, &mut random);
        let generated: Vec<_> =
            steps.into_iter().map(|text| GeneratedStep { text, fault: Some(random.number()) }).collect();
        let result = check(&generated);
        for (text, output) in result.iter().flatten() {
            trace.note(BEGIN, Place::World, "step", None, format_args!("{text}: {output}"));
        }
        result.err().map(|failure| shrink(generated, failure, check).to_string())
    });
    let finding = failure.or_else(|| handover::run(&mut random).err()).map(Finding::global);
    Outcome {
        violation: finding.map(|finding| Violation { at: Duration::ZERO, invariant: INVARIANT, finding }),
        coverage: Coverage::default(),
        elapsed: Duration::ZERO,
        begin: BEGIN,
        event_count: trace.count(),
        hash: trace.hash(),
        lines: trace.into_lines(),
        final_runs: Vec::new(),
    }
}

/// The numbers of the written conversations that a seed begins with.
pub fn openings(seed: u64) -> impl Iterator<Item = usize> {
    CORPUS.openings(seed)
}

/// A step of a generated conversation.
#[derive(Clone)]
pub struct GeneratedStep {
    /// The step, as it is written in a script.
    pub text: String,
    /// The seed of the fault that is injected before the step.
    pub fault: Option<u64>,
}

/// Steps, each with its output.
pub type Transcript = Vec<(String, String)>;

/// A violation found in a conversation.
pub struct Failure {
    /// Identifies the violation, so that it is recognized in a shorter conversation.
    pub kind: String,
    /// What is wrong.
    pub text: String,
    /// The steps so far, with the faults.
    pub steps: Vec<String>,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\nafter {}", self.text, self.steps.join(" & "))
    }
}

/// Runs the steps without faults, and then with faults if they tolerate any.
pub fn check(generated: &[GeneratedStep]) -> Result<Transcript, Failure> {
    let steps = generated.iter().map(|turn| Step { text: turn.text.clone(), ..Step::default() }).collect();
    let tolerance = FaultTolerance::of(&Conversation { steps, ..Conversation::default() });
    let baseline = run_steps(generated, tolerance, None)?;
    if FaultTolerance::Nothing < tolerance {
        run_steps(generated, tolerance, Some(&baseline))?;
    }
    Ok(baseline)
}

/// Runs the steps without faults, or with faults if `baseline` has the output of the fault-free run.
fn run_steps(
    generated: &[GeneratedStep],
    tolerance: FaultTolerance,
    baseline: Option<&Transcript>,
) -> Result<Transcript, Failure> {
    let (mut executed, mut transcript, mut difference) = (Vec::new(), Transcript::new(), None);
    let mut all_steps = || {
        let mut actors = Actors::new();
        actors.testbed.names_clusters = tolerance < FaultTolerance::Restarts;
        actors.testbed.rules = Some(Rules::new(actors.testbed.clusters.len()).into());
        // After a conflict, the order of reads determines which cluster detects what first.
        let (mut is_comparable, mut has_admitted) = (FaultTolerance::Restarts <= tolerance, false);
        for (number, GeneratedStep { text: step_text, fault }) in generated.iter().enumerate() {
            // An update that is only admitted exists only in memory. A restart loses requests that handlers have not
            // received.
            let is_fragile = has_admitted || !actors.testbed.clusters[actors.at].outbound.is_empty();
            let fault = fault.filter(|_| baseline.is_some() && !is_fragile);
            let fault = fault.and_then(|seed| faults::generate(tolerance, &actors, &mut Random::new(seed)));
            let mut lines = Vec::new();
            for step_text in fault.iter().chain([step_text]) {
                executed.push(step_text.clone());
                lines.extend(run_step(&mut actors, step_text));
            }
            if let Some(report) =
                lines.iter().find(|line| REPLICATION_FAILURES.iter().any(|words| line.contains(words)))
                && !may_fail_replication(&actors)
            {
                return Err(format!("a cluster reports a replication failure: {report}"));
            }
            let output = lines.join("\n");
            if output.contains("an answer that nobody waits for")
                && !executed.iter().any(|step| step.contains("hang-up"))
            {
                return Err("a caller gets two responses".into());
            }
            has_admitted |= output.contains("Admitted") || step_text.contains("hang-up");
            // Much state is local to a cluster, such as the attempts of a request to a handler. A restart reorders such
            // requests.
            is_comparable &= !fault.is_some_and(|fault| fault.starts_with("move")) && !step_text.contains("handler");
            // A shard keeps only in memory that a worker has tried to close a run.
            is_comparable &= !baseline.is_some_and(|baseline| baseline[number].1.contains("workflow is closing"));
            // Workflows that are called concurrently respond in the order in which they are loaded.
            is_comparable &= baseline.is_none_or(|baseline| baseline[number].1.matches("Initiated").count() < 3);
            let expected = baseline.filter(|_| is_comparable).map(|baseline| &baseline[number].1);
            if let Some(expected) = expected.filter(|expected| strip_varying(expected) != strip_varying(&output)) {
                return Err(format!("a fault changes a response: it is\n{output}\nand without faults\n{expected}"));
            }
            transcript.push((step_text.clone(), output));
        }
        // Events buffered behind a started workflow task have not been replicated.
        let is_buffering =
            actors.testbed.clusters.iter().flat_map(Cluster::states).any(|run| !run.local.buffered.is_empty());
        if !is_buffering
            && !had(
                &actors,
                &[Disturbance::Forgery, Disturbance::ChannelFault, Disturbance::ConfigChange, Disturbance::Restore],
            )
            && FaultTolerance::Restarts <= tolerance
        {
            check_converged(&mut actors.testbed).map_err(|mismatch| format!("clusters differ: {mismatch}"))?;
        }
        // Unless the steps name clusters, the standby has only applied replicated events.
        let rests: &[&str] = if tolerance < FaultTolerance::Restarts { &["at a rest", "at b rest"] } else { &["rest"] };
        for rest in rests.iter().filter(|_| baseline.is_none()) {
            executed.push((*rest).into());
            run_step(&mut actors, rest);
        }
        Ok(())
    };
    let assertion = catch_panic(|| difference = all_steps().err());
    match assertion.or(difference) {
        Some(text) => Err(Failure {
            kind: text.split(':').take(2).flat_map(str::chars).filter(char::is_ascii_alphabetic).take(80).collect(),
            text,
            steps: executed,
        }),
        None => Ok(transcript),
    }
}

/// Whether a step has forged data, blocked a cluster's reads, or removed a run that a peer later requested.
fn may_fail_replication(actors: &Actors) -> bool {
    let reads = ["branches", "fetches", "runs", "workflows"];
    actors.testbed.rules.as_ref().is_some_and(|rules| {
        let past = &rules.borrow().past;
        past.had(&[Disturbance::Forgery, Disturbance::RemovedRunFetch]) || past.intercepted(&reads)
    })
}

fn had(actors: &Actors, kinds: &[Disturbance]) -> bool {
    actors.testbed.rules.as_ref().is_some_and(|rules| rules.borrow().past.had(kinds))
}

/// Runs a step and returns its output. The step may refer to a run or task that this conversation does not have.
fn run_step(actors: &mut Actors, step: &str) -> Vec<String> {
    actors.run_line(step).unwrap_or_else(|error| {
        let mut lines = actors.testbed.printer.take();
        lines.push(format!("{error:#}"));
        lines
    })
}

/// Removes steps and faults for as long as the same violation occurs.
pub fn shrink(
    mut generated: Vec<GeneratedStep>,
    mut failure: Failure,
    check: impl Fn(&[GeneratedStep]) -> Result<Transcript, Failure>,
) -> Failure {
    loop {
        let before = failure.steps.len();
        for place in (0..generated.len()).rev() {
            let (mut without_step, mut without_fault) = (generated.clone(), generated.clone());
            without_step.remove(place);
            without_fault[place].fault = None;
            let fails = |fewer: Vec<GeneratedStep>| {
                Some((check(&fewer).err().filter(|same| same.kind == failure.kind)?, fewer))
            };
            if let Some(smaller) = fails(without_step).or_else(|| fails(without_fault)) {
                (failure, generated) = smaller;
            }
        }
        if before <= failure.steps.len() {
            return failure;
        }
    }
}
