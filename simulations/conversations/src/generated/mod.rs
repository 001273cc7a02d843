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
    let failure = CORPUS.openings(seed).find_map(|opening| {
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

/// A step, and the seed of the fault injected before it.
#[derive(Clone)]
struct GeneratedStep {
    text: String,
    fault: Option<u64>,
}

/// Steps, each with its output.
type Transcript = Vec<(String, String)>;

/// A violation found in a conversation.
struct Failure {
    /// Identifies the violation, so that it is recognized in a shorter conversation.
    kind: String,
    text: String,
    /// The steps so far, with the faults.
    steps: Vec<String>,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}\nafter {}", self.text, self.steps.join(" & "))
    }
}

fn check(generated: &[GeneratedStep]) -> Result<Transcript, Failure> {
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
fn shrink(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_conversations_violate_no_invariant() {
        let violations = (0..1_000)
            .step_by(33)
            .filter_map(|seed| Some(format!("seed {seed}: {}", run_seed(seed, false).violation?.finding.text)));
        assert_eq!(violations.collect::<Vec<_>>(), [""; 0]);
    }

    #[track_caller]
    fn assert_no_violation(steps: &str) {
        let generated = Vec::from_iter(steps.split(" & ").map(|says| GeneratedStep { text: says.into(), fault: None }));
        assert_eq!(check(&generated).err().map(|failure| failure.to_string()), None);
    }

    #[test]
    fn a_blocked_callback_may_have_had_no_attempt() {
        assert_no_violation(
            "start completion_callbacks=[{nexus.url=http://one} {nexus.url=http://two}] & decide done \
             & handler is-blocked 1s & handler accepts",
        );
    }

    #[test]
    fn a_signal_may_exceed_the_limit_of_a_run_that_is_replaced_before_the_reply() {
        assert_no_violation("hold writes & start & signal one & start & set bytes 1 1 1");
    }

    #[test]
    fn the_offer_of_an_evicted_task_has_no_timeout() {
        assert_no_violation("start & decide sticky & update u & move b & at a evict & wait 5s & move a & signal one");
    }

    #[test]
    fn a_query_does_not_wait_for_the_first_task_of_a_zombie() {
        assert_no_violation("cut a b & start cron_schedule='@every 3s' & move b & start & join a b & on w#1 query");
    }

    #[test]
    fn inputs_are_applied_as_soon_as_their_workflow_has_left_quarantine() {
        assert_no_violation(
            "start & cut a b & move b & at a delete & delete & at a start \
             & at a namespace hear failover_version=2 replication_config.active_cluster_name=b & move a",
        );
    }

    #[test]
    fn omitted_events_fill_a_frame() {
        assert_no_violation(
            "set blob 20000000 & start & signal large input=x*16800000 & reset 3 & decide & update u wait_policy=ACCEPTED \
             & wait 11s & decide accept u & reset 4 & signal extra",
        );
    }

    #[test]
    fn a_start_that_waits_for_a_rival_is_retried_with_backoff() {
        assert_no_violation(
            "start & decide child parent_close_policy=ABANDON & move b & decide done & start & decide child & wait 11s \
             & on kid decide done & wait 11s",
        );
    }

    #[test]
    fn a_run_may_continue_a_branch_that_is_not_current() {
        assert_no_violation(
            "start & wait 1s & cut a b & decide continue & move b & decide continue input=1 \
             & at a namespace hear failover_version=2 replication_config.active_cluster_name=b & move a & signal won \
             & join a b & reset 3",
        );
    }

    #[test]
    fn a_shard_counts_only_the_tasks_that_fit_into_its_memory() {
        assert_no_violation("start & repeat 7 signal s input=x*400000 & reset 4 & reset 4 request_id=- & again");
    }

    #[test]
    fn an_invalid_close_command_may_exceed_the_history_limit() {
        assert_no_violation("set events 100 100 3 & start & decide failed failure=-");
    }

    #[test]
    fn a_deleted_child_is_not_started_again_although_its_id_has_been_reused() {
        assert_no_violation(
            "start & decide child parent_close_policy=ABANDON & decide & terminate & on kid delete & start \
             & decide child parent_close_policy=ABANDON & move b & on w#1 reset 9",
        );
    }

    #[test]
    fn any_thousand_seeds_in_a_row_begin_with_every_written_conversation() {
        for first in [0, 777, u64::MAX - 1_000] {
            let mut openings = Vec::from_iter((first..first + 1_000).flat_map(|seed| CORPUS.openings(seed)));
            openings.sort_unstable();
            assert!(1_000 < openings.len() && openings.iter().copied().eq(0..openings.len()), "from {first}");
        }
    }

    #[test]
    fn the_same_seed_generates_the_same_conversation() {
        assert_eq!(run_seed(7, false).hash, run_seed(7, false).hash);
        assert_ne!(run_seed(7, false).hash, run_seed(8, false).hash);
    }

    #[test]
    fn a_finding_has_only_the_steps_that_matter() {
        // A check that reports a violation for a workflow's second signal.
        let strict = |generated: &[GeneratedStep]| {
            let transcript = check(generated)?;
            if transcript.iter().filter(|(_, output)| output.contains("Signaled")).count() < 2 {
                return Ok(transcript);
            }
            let steps = transcript.into_iter().map(|(says, _)| says).collect();
            Err(Failure { kind: "twice".into(), text: String::new(), steps })
        };
        let steps = ["start", "signal one", "wait 1s", "offers", "signal two", "describe"];
        let generated = steps.map(|says| GeneratedStep { text: says.into(), fault: None }).to_vec();
        let failure = strict(&generated).expect_err("there are two signals");
        assert_eq!(shrink(generated, failure, strict).steps, ["start", "signal one", "signal two"]);
    }
}
